package securitycmd

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// kmsCaution explains why a key without objects may still be needed.
const kmsCaution = `A key that looks unused may still be needed. kube-apiserver caches what it has
decrypted, so it may not ask for a key until its next start. Holdfast cannot
count objects that are stored in another etcd, objects in backups, or members of
other clusters whose key encryption key (KEK) is this key.`

const kmsRecentRotation = `The key was rotated in the last few minutes, so API servers may still encrypt
new objects with a previous key. Run "holdfast kms keys" again in five minutes.`

func printKMSCautions(w io.Writer, recentRotation bool) {
	fmt.Fprintf(w, "\n%s\n", kmsCaution)
	if recentRotation {
		fmt.Fprintf(w, "\n%s\n", kmsRecentRotation)
	}
}

func newKMSKeys() *cobra.Command {
	var t cmdutil.Target
	cmd := &cobra.Command{
		Use: "keys", Short: "List the KMS keys and count the objects that use them", Args: cobra.NoArgs,
		Long: `List all KMS keys. The current key encrypts new data, an enabled key only
decrypts, and a disabled key does neither. Keys are never deleted.

OBJECTS is the number of Kubernetes objects in this cluster that are encrypted
with the key. To count them, a member reads the current value of every etcd key.

` + kmsCaution,
		Example: "  holdfast kms keys",
		RunE: func(cmd *cobra.Command, _ []string) error {
			list, err := api.ListKMSKeys.Call(cmd.Context(), &t, api.None{})
			if err != nil {
				return err
			}
			if cmdutil.WantsJSON(cmd) || len(list.Keys) == 0 {
				return cmdutil.PrintResult(cmd, list, "there are no KMS keys yet; the first request of a plugin creates a key\n")
			}
			w := cmdutil.NewTable(cmd.OutOrStdout())
			w.Printf("ID\tNUMBER\tCREATED\tSTATE\tOBJECTS\n")
			for _, k := range list.Keys {
				created := "unknown"
				if !k.Created.IsZero() {
					created = cmdutil.FormatTime(k.Created)
				}
				w.Printf("%s\t%d\t%s\t%s\t%d\n", k.KeyID, k.Number, created, string(k.State), k.Objects)
			}
			if err := w.Flush(); err != nil {
				return err
			}
			if len(list.Keys) > 1 {
				printKMSCautions(cmd.OutOrStdout(), list.RecentRotation)
			}
			return nil
		},
	}
	cmdutil.AddResultFlag(cmd)
	t.AddFlags(cmd)
	return cmd
}

func newKMSDisable() *cobra.Command {
	var t cmdutil.Target
	var force bool
	cmd := &cobra.Command{
		Use: "disable KEY", Short: "Stop decrypting with a previous KMS key", Args: cobra.ExactArgs(1),
		Long: `Disable a previous KMS key, given by its ID or number. All members immediately
refuse to decrypt with the key. The key is never deleted, and "holdfast kms
enable" reverses the change. The current key cannot be disabled.

The command fails while this cluster stores objects that use the key. To
re-encrypt them, rewrite each encrypted resource through the API server:

  kubectl get secrets --all-namespaces -o json | kubectl replace -f -

` + kmsCaution + `

Afterwards, restart one API server to check that it can read all objects.
"holdfast status" reports attempts to decrypt with a disabled key.`,
		Example: `  holdfast kms keys
  holdfast kms disable 1`,
		RunE: func(cmd *cobra.Command, args []string) error {
			k, err := api.DisableKMSKey.Call(cmd.Context(), &t, pkitypes.DisableKeyRequest{Key: args[0], Force: force})
			if err != nil {
				return err
			}
			w, id := cmdutil.Notes(cmd), cmdutil.Printable(k.KeyID)
			if k.Changed {
				fmt.Fprintf(w, "disabled the KMS key %s (number %d)\n", id, k.Number)
			} else {
				fmt.Fprintf(w, "the KMS key %s (number %d) is already disabled\n", id, k.Number)
			}
			if k.Objects > 0 {
				fmt.Fprintf(w, "WARNING: an API server that starts now cannot read the objects that use this key (%d)\n", k.Objects)
			}
			printKMSCautions(w, k.RecentRotation)
			fmt.Fprintf(w, "\nRestart one API server to check that it can read all objects. If it cannot, run:\n  holdfast kms enable %s\n", id)
			return cmdutil.PrintIfJSON(cmd, k)
		},
	}
	cmdutil.AddResultFlag(cmd)
	t.AddFlags(cmd)
	cmd.Flags().BoolVar(&force, "force", false, "disable the key even if stored objects use it, which makes them unreadable")
	return cmd
}

func newKMSEnable() *cobra.Command {
	var t cmdutil.Target
	cmd := &cobra.Command{
		Use: "enable KEY", Short: "Decrypt with a disabled KMS key again", Args: cobra.ExactArgs(1),
		Long: `Enable a disabled KMS key, given by its ID or number. All members immediately
decrypt with the key again. The current key does not change.`,
		Example: "  holdfast kms enable 1",
		RunE: func(cmd *cobra.Command, args []string) error {
			k, err := api.EnableKMSKey.Call(cmd.Context(), &t, pkitypes.EnableKeyRequest{Key: args[0]})
			if err != nil {
				return err
			}
			format := "enabled the KMS key %s (number %d)\n"
			if !k.Changed {
				format = "the KMS key %s (number %d) is not disabled\n"
			}
			return cmdutil.PrintResult(cmd, k, format, cmdutil.Printable(k.KeyID), k.Number)
		},
	}
	cmdutil.AddResultFlag(cmd)
	t.AddFlags(cmd)
	return cmd
}
