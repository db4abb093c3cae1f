package pkicmd

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/hostcert"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

func newCARenew() *cobra.Command {
	var key, origin, output string
	var newKey bool
	cmd := &cobra.Command{
		Use: "renew DIR|CERT", Short: "Renew a local certificate without admin credentials", Args: cobra.ExactArgs(1),
		Long: `Renew a certificate and replace its file. The private key authenticates the
request, so neither admin permissions nor a client context is required.

DIR is a directory written by "holdfast cert issue --out DIR". Alternatively,
specify a certificate file and pass the private key with --key. The file
renew.yaml next to the certificate contains the connection settings for the CA.
"holdfast ca show NAME --output renew" prints the contents of renew.yaml.

The new certificate has the same names, profile and lifetime, subject to the
CA's current policy. The previous certificate remains valid until it expires. An
expired certificate can be renewed for 400 days, unless the policy sets another
limit. The following certificates cannot be renewed:

  - expired admin certificates
  - revoked certificates, and their predecessors and renewals
  - certificates issued for less than the CA's default lifetime

Applications must reload the certificate files after a renewal.
"holdfast cert agent" automates both renewal and reloading.`,
		Example: `  holdfast cert renew /etc/nginx/tls
  holdfast cert renew site.crt --key site.key --new-key`,
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := storeAt(args[0], key, origin)
			if err != nil {
				return err
			}
			answer, err := s.Renew(cmd.Context(), cmdutil.HostEnv(), newKey)
			if errors.Is(err, hostcert.ErrNoKey) && s.Key == s.Cert {
				return cmdutil.WithHint(err, "if the key is in a separate file, specify it with --key FILE")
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
			fmt.Fprintf(cmd.OutOrStdout(), "renewed %s, serial %s, until %s UTC\nwrote %s\n", cmp.Or(answer.Subject, "(no subject)"), answer.Serial, answer.NotAfter.UTC().Format(time.DateTime), s.Cert)
			return nil
		},
	}
	f := cmd.Flags()
	f.StringVar(&key, "key", "", "path to the private key file, if the key is not in the certificate file")
	f.StringVar(&origin, "origin", "", "file containing the connection settings for renewal (default: renew.yaml in the certificate's directory)")
	f.BoolVar(&newKey, "new-key", false, "generate a new key of the same type")
	cmdutil.AddOutputFlag(cmd, &output)
	return cmd
}

// storeAt returns the certificate store for name, which is a directory or a certificate file.
func storeAt(name, key, origin string) (hostcert.Store, error) {
	info, err := os.Stat(name)
	if err != nil {
		return hostcert.Store{}, err
	}
	s := hostcert.Store{Cert: name, Key: cmp.Or(key, name), Origin: filepath.Join(filepath.Dir(name), hostcert.OriginFile)}
	if info.IsDir() {
		if key != "" {
			return s, cmdutil.UsageError(errors.New("--key applies only to a certificate file, not to a directory"))
		}
		s = hostcert.In(name)
	}
	s.Origin = cmp.Or(origin, s.Origin)
	return s, nil
}
