package pkicmd

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

func newCADelta() *cobra.Command {
	var t authorityTarget
	var s pkitypes.DeltaSettings
	var off bool
	cmd := &cobra.Command{
		Use: "delta NAME", Short: "Show whether an authority offers delta revocation lists, or change that", Args: cobra.ExactArgs(1),
		Long: `A delta list has only the latest revocations. Programs that know such lists fetch the full list every few days, and the short one as
often as they like. With --on the full list says where the delta list is; it still has every revocation, and certificates do not change.

OpenSSL needs -extended_crl and -use_deltas. Without the first it takes a delta list for the full one, and accepts what was revoked earlier.
So do not give one to nginx, haproxy or curl, and leave this off if such programs fetch lists over a network that you do not trust.

The addresses change only with --pki-url, and --off keeps them for the next --on.`,
		Example: `  holdfast ca delta web --on
  holdfast ca crl web --delta --out delta.pem`,
		RunE: func(cmd *cobra.Command, args []string) error {
			var err error
			if s.PKIURLs, err = cmdutil.ListFromFlag("pki-url", s.PKIURLs); err != nil {
				return err
			}
			urls := cmd.Flags().Changed("pki-url")
			if s.On && off {
				return cmdutil.UsageError(errors.New("give --on or --off, not both"))
			}
			var i pkitypes.Info
			if err := cmdutil.Call(cmd.Context(), &t.Target, cmdutil.AuthorityPath(args[0], ""), nil, &i); err != nil {
				return err
			}
			if s.On || off || urls {
				before, wasOn := deltaSettings(&i), len(i.DeltaURLs) > 0
				s.On, s.Default = s.On || wasOn && !off, urls && len(s.PKIURLs) == 0
				if urls && !s.On {
					return cmdutil.UsageError(errors.New("--pki-url is for --on"))
				}
				if urls || s.On != wasOn { // a member of an earlier release resets the addresses
					i = pkitypes.Info{}
					if err := cmdutil.Call(cmd.Context(), &t.Target, cmdutil.AuthorityPath(args[0], "/delta"), s, &i); err != nil {
						return err
					}
				}
				cmdutil.PrintChanges(cmdutil.Notes(cmd), "the delta CRL settings of "+args[0], cmdutil.SettingChanges(before, deltaSettings(&i)))
			}
			w := cmd.OutOrStdout()
			if t.output == "json" {
				return cmdutil.PrintJSON(w, map[string]any{"on": len(i.DeltaURLs) > 0, "urls": append([]string{}, i.DeltaURLs...), "delta": i.Delta})
			}
			if len(i.DeltaURLs) == 0 {
				_, err := fmt.Fprintf(w, "the full list of %s names no delta list; to change that: holdfast ca delta %[1]s --on\n", i.Name)
				return err
			}
			_, err = fmt.Fprintf(w, "the full list of %s names the delta list at %s\nas a file: holdfast ca crl %[1]s --delta --out FILE\n", i.Name, strings.Join(i.DeltaURLs, ", "))
			return err
		},
	}
	f := cmd.Flags()
	f.BoolVar(&s.On, "on", false, "make delta lists, and name them in the full list")
	f.BoolVar(&off, "off", false, "make none any more")
	f.StringArrayVar(&s.PKIURLs, "pki-url", nil, "http://HOST:PORT at which members serve lists (repeatable; none, and at first: as in the authority's CRL URLs)")
	t.flags(cmd)
	return cmd
}

func deltaSettings(i *pkitypes.Info) []cmdutil.Setting {
	return []cmdutil.Setting{{Name: "delta CRLs", Value: cmdutil.OnOff(len(i.DeltaURLs) > 0)}, {Name: "URLs", Value: strings.Join(i.DeltaURLs, ", ")}}
}
