package pkicmd

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/certs"
)

const rotateJoinStep = "run `holdfast rotate join-secret --out FILE`, and copy the file to every host"

func newRotateJoinSecret() *cobra.Command {
	var t authorityTarget
	var out, confirm string
	var patch bool
	cmd := &cobra.Command{
		Use: "join-secret --out FILE", Short: "Write a new join secret and revoke the previous secrets", Args: cobra.NoArgs,
		PostRunE: t.checkRevocation,
		Long: `Write a new join secret to a file, and revoke all previous join secrets. The
secret is generated on this host, and the cluster receives only its ID.

Afterward, copy the file to the path in cluster.secret-file on every host.
Members read it without a restart. Until then, the cluster serves requests, but
a member that loses its disk cannot replace itself.

The first backup signing key is derived from the secret of "holdfast init". To
rotate that secret, run "holdfast rotate backup" first.

If the command is interrupted, run it again with the same file. With --out -,
the secret is printed first, and each run creates another secret. If it is
printed to a pipe or a terminal, as under "kubectl exec", the previous secret
stays in force until you pass the saved output to --confirm.`,
		Example: `  holdfast rotate join-secret --out join-secret.new
  holdfast rotate join-secret --out - --patch > join-secret.json
  holdfast rotate join-secret --confirm - < join-secret.json`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if out == "" && confirm == "" || patch && out != cmdutil.Stdout {
				return cmdutil.UsageError(errors.New("--out must name a file for the new join secret, or be - for standard output, which --patch requires"))
			}
			if err := cmdutil.RequireDurable(cmd, "out", t.Throwaway(cmd)); err != nil {
				return err
			}
			// Leave no file behind if the cluster is unreachable or does not support join secrets.
			if _, err := listJoinSecrets(cmd.Context(), &t.Target); err != nil {
				return err
			}
			switch {
			case confirm != "":
				return confirmJoinSecret(cmd, &t.Target, confirm)
			case out == cmdutil.Stdout:
				stdout := cmdutil.DivertReport(cmd)
				secret, err := printJoinSecret(cmd.Context(), stdout, patch)
				if err != nil {
					return err
				}
				advice := cmdutil.ConfirmAdvice("rotate join-secret")
				if cmdutil.IsRelay(stdout) {
					return cmdutil.PrintResult(cmd, map[string]any{"pending": secret.ID(), "changed": false},
						"the previous join secret is NOT revoked yet. To rotate it, %s\n", advice)
				}
				return activateJoinSecret(cmd, &t.Target, secret, "standard output", advice)
			}
			secret, err := saveJoinSecret(out)
			if err != nil {
				return err
			}
			return activateJoinSecret(cmd, &t.Target, secret, out, "keep "+out+" and run the command again")
		},
	}
	cmd.Flags().StringVar(&out, "out", "", "write the new join secret to this `FILE`")
	cmdutil.AcceptStdout(cmd, "out")
	cmdutil.AddPatchFlag(cmd, &patch, joinSecretKey)
	cmd.Flags().StringVar(&confirm, "confirm", "", "activate the printed secret or patch that you have saved in `FILE`; - reads standard input")
	cmd.MarkFlagsMutuallyExclusive("confirm", "out")
	cmdutil.AddEphemeralFlag(cmd)
	t.flags(cmd)
	return cmd
}

func confirmJoinSecret(cmd *cobra.Command, t *cmdutil.Target, file string) error {
	text, err := cmdutil.ReadConfirmed(cmd, file)
	if err != nil {
		return err
	}
	secret, err := certs.ParseJoinSecret(text)
	if err != nil {
		return cmdutil.WithHint(errors.New("the input of --confirm is not a complete join secret; nothing was changed"), "repeat the rotation with --out -")
	}
	return activateJoinSecret(cmd, t, secret, "the saved file", "run the command again")
}

// activateJoinSecret revokes the predecessors of a secret that the admin has received in the named
// place. again says how to complete an interrupted call.
func activateJoinSecret(cmd *cobra.Command, t *cmdutil.Target, secret certs.JoinSecret, name, again string) error {
	r, err := api.RotateJoinSecret.Call(cmd.Context(), t, pkitypes.NewJoinSecret{ID: secret.ID()})
	w := cmd.OutOrStdout()
	switch {
	case errors.Is(err, pkitypes.ErrSecretNotNew):
		return cmdutil.WithHint(fmt.Errorf("%s: %w", name, err), "nothing was changed. To create another secret, give --out the name of a file that does not exist, or -")
	case errors.Is(err, pkitypes.ErrSecretSigns):
		return err
	case err != nil:
		fmt.Fprintf(cmd.ErrOrStderr(), "note: the rotation is unconfirmed; to complete it, %s\n", again)
		return err
	case cmdutil.WantsJSON(cmd):
		return cmdutil.PrintJSON(w, r)
	case r.Changed:
		fmt.Fprintf(w, "%s contains the new %v\n", name, secret)
	default:
		fmt.Fprintf(w, "nothing changed: %s already contains the current %v; to rotate again, name a new file\n", name, secret)
	}
	for _, id := range r.Revoked {
		fmt.Fprintf(w, "revoked join-secret/%s\n", cell(id))
	}
	fmt.Fprintln(w, "copy the file to the path in cluster.secret-file on every host; members read it without a restart")
	return nil
}

// joinSecretKey is the key in the Helm chart's Secret.
const joinSecretKey = "join-secret"

// printJoinSecret creates a secret, and returns it once w has received it.
func printJoinSecret(ctx context.Context, w io.Writer, patch bool) (certs.JoinSecret, error) {
	secret, err := certs.NewJoinSecret(rand.Reader)
	if err == nil && cmdutil.IsNullDevice(w) {
		err = errors.New("standard output is " + os.DevNull)
	}
	if err == nil {
		err = cmdutil.WriteSecret(ctx, w, cmdutil.KeyText(patch, joinSecretKey, secret.Text()+"\n"))
	}
	if err != nil {
		return secret, fmt.Errorf("the new join secret could not be written, so nothing was changed: %w", err)
	}
	return secret, nil
}

// saveJoinSecret writes a new secret to the named file, or returns the secret that an earlier run
// has written there. It rejects a file whose content another user may know.
func saveJoinSecret(name string) (certs.JoinSecret, error) {
	if info, err := os.Lstat(name); err == nil {
		uid, known := cmdutil.OwnerOf(name)
		if !info.Mode().IsRegular() || known && (uid != os.Geteuid() || info.Mode().Perm()&0o077 != 0) {
			return certs.JoinSecret{}, fmt.Errorf("%s exists, is not a private file of this user, and %w", name, cmdutil.ErrFileExists)
		}
		if info.Size() > 0 {
			text, err := userfile.ReadSecret(name)
			if err != nil {
				return certs.JoinSecret{}, err
			}
			secret, err := certs.ParseJoinSecret(text)
			if err != nil {
				err = fmt.Errorf("%s exists, is not a join secret, and %w", name, cmdutil.ErrFileExists)
			}
			return secret, err
		}
		if err := os.Remove(name); err != nil { // an earlier run was killed before it wrote the file
			return certs.JoinSecret{}, err
		}
	}
	secret, err := certs.NewJoinSecret(rand.Reader)
	if err != nil {
		return secret, err
	}
	file, err := cmdutil.CreateFile(name, 0o600)
	if err != nil {
		return secret, err
	}
	defer file.Discard()
	return secret, file.Write([]byte(secret.Text() + "\n"))
}

func listJoinSecrets(ctx context.Context, t *cmdutil.Target) ([]pkitypes.Credential, error) {
	found, err := cmdutil.ListCredentials(ctx, t, pkitypes.CredentialQuery{Kind: pkitypes.KindJoinSecret})
	return found.Credentials, err
}

// printJoinSecrets prints the valid join secrets for `holdfast rotate status`.
func printJoinSecrets(ctx context.Context, t *cmdutil.Target, w io.Writer) {
	list, _ := listJoinSecrets(ctx, t) // earlier releases reject the kind
	for _, c := range list {
		fmt.Fprintf(w, "%s has been valid since %s; to rotate it, %s\n", cell(c.ID), c.Created.Local().Format("2006-01-02 15:04 MST"), rotateJoinStep)
	}
}
