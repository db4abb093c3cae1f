package pkicmd

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/clients/certagent"
)

func newCARenew() *cobra.Command {
	var key, origin, output string
	var newKey bool
	cmd := &cobra.Command{
		Use: "renew DIR|CERT", Short: "Renew a certificate on the host that has it; no admin is needed", Args: cobra.ExactArgs(1),
		Long: `Get a certificate that replaces the present one, and write it in its place. The key is the proof, so this needs no admin and no
client context. DIR is what "holdfast ca issue --out DIR" has written; for a certificate from elsewhere name its file, and the key with
--key. The file renew.yaml beside it says where the authority is: "holdfast ca show NAME --output renew" prints it.

The new certificate has the same names and profile, and lives as long, as far as the authority's policy allows that now. The present
one stays valid until its end. One that has ended is renewed too, for 400 days if the policy does not say otherwise (an admin's: never).
A revoked one is not, nor any that was renewed from it or to it, nor one that was issued for less than the authority's usual life.

The program that uses the files has to read them again: "holdfast cert agent" does all of that by itself.`,
		Example: `  holdfast ca renew /etc/nginx/tls
  holdfast ca renew site.crt --key site.key --new-key`,
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := storeAt(args[0], key, origin)
			if err != nil {
				return err
			}
			answer, err := s.Renew(cmd.Context(), cmdutil.HostEnv(), newKey)
			if errors.Is(err, certagent.ErrNoKey) && s.Key == s.Cert {
				return cmdutil.WithHint(err, "the key is in another file: name it with --key FILE")
			}
			if err != nil {
				return err
			}
			if output == "json" {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), answer)
			}
			for _, n := range answer.Notes {
				fmt.Fprintln(cmd.ErrOrStderr(), "note: "+n)
			}
			fmt.Fprintf(cmd.OutOrStdout(), "renewed %s, serial %s, until %s\nwrote %s\n", cmp.Or(answer.Subject, "without a subject"), answer.Serial, answer.NotAfter.UTC().Format(time.DateTime), s.Cert)
			return nil
		},
	}
	f := cmd.Flags()
	f.StringVar(&key, "key", "", "file with the key, if CERT is a file that does not have it")
	f.StringVar(&origin, "origin", "", "file that says where the certificate is renewed (default: renew.yaml beside it)")
	f.BoolVar(&newKey, "new-key", false, "create a new key of the same kind")
	cmdutil.AddOutputFlag(cmd, &output)
	return cmd
}

// storeAt returns the files of a directory, or of a certificate.
func storeAt(name, key, origin string) (certagent.Store, error) {
	info, err := os.Stat(name)
	if err != nil {
		return certagent.Store{}, err
	}
	s := certagent.Store{Cert: name, Key: cmp.Or(key, name), Origin: filepath.Join(filepath.Dir(name), certagent.OriginFile)}
	if info.IsDir() {
		if key != "" {
			return s, cmdutil.UsageError(errors.New("--key is for a certificate that is named by its file"))
		}
		s = certagent.In(name)
	}
	s.Origin = cmp.Or(origin, s.Origin)
	return s, nil
}
