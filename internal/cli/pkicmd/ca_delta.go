package pkicmd

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

func newCADelta() *cobra.Command {
	var t authorityTarget
	var s pkitypes.DeltaSettings
	var off bool
	cmd := &cobra.Command{
		Use: "delta CA", Short: "Show or change the delta CRL settings of a CA", Args: cobra.ExactArgs(1),
		Long: `Show or change whether a CA publishes delta certificate revocation lists (CRLs).
A delta CRL contains only recent revocations. Clients that support delta CRLs
can fetch the full CRL every few days and the delta CRL more frequently. With
--on, the full CRL includes the URL of the delta CRL. The full CRL still
contains every revocation, and certificates do not change.

OpenSSL requires -extended_crl and -use_deltas. Without -extended_crl, OpenSSL
treats a delta CRL as a full CRL and accepts certificates that were revoked
earlier. Do not use delta CRLs with nginx, haproxy or curl. Leave delta CRLs
disabled if nginx, haproxy or curl fetches CRLs over an untrusted network.

Use --pki-url to change the delta CRL URLs. Disabling delta CRLs with --off
preserves the URLs.`,
		Example: `  holdfast ca delta web --on
  holdfast ca crl web --delta --out delta.pem`,
		RunE: func(cmd *cobra.Command, args []string) error {
			var err error
			if s.PKIURLs, err = cmdutil.ListFromFlag("pki-url", s.PKIURLs); err != nil {
				return err
			}
			urls := cmd.Flags().Changed("pki-url")
			if s.On && off {
				return cmdutil.UsageError(errors.New("specify --on or --off, not both"))
			}
			i, err := api.ShowCA.At(args[0]).Call(cmd.Context(), &t.Target, api.None{})
			if err != nil {
				return err
			}
			if s.On || off || urls {
				before, wasOn := deltaSettings(&i), len(i.DeltaURLs) > 0
				s.KeepOn = wasOn && !s.On && !off
				s.On, s.Default = s.On || s.KeepOn, urls && len(s.PKIURLs) == 0
				if urls && !s.On {
					return cmdutil.UsageError(errors.New("--pki-url requires --on"))
				}
				if urls || s.On != wasOn { // on earlier releases, a redundant request resets the URLs
					if i, err = api.SetDeltaCRL.At(args[0]).Call(cmd.Context(), &t.Target, s); err != nil {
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
				_, err := fmt.Fprintf(w, "delta CRLs are off for %s; to enable them, run: holdfast ca delta %[1]s --on\n", i.Name)
				return err
			}
			_, err = fmt.Fprintf(w, "the full CRL of %s points to the delta CRL at %s\nto write it to a file, run: holdfast ca crl %[1]s --delta --out FILE\n", i.Name, strings.Join(i.DeltaURLs, ", "))
			return err
		},
	}
	f := cmd.Flags()
	f.BoolVar(&s.On, "on", false, "publish delta CRLs and include their URLs in the full CRL")
	f.BoolVar(&off, "off", false, "stop publishing delta CRLs")
	f.StringArrayVar(&s.PKIURLs, "pki-url", nil, "base URL (http://HOST:PORT) at which members serve CRLs (repeatable); if unset or \"none\", the URL is derived from the CA's CRL URLs")
	t.flags(cmd)
	return cmd
}

func deltaSettings(i *pkitypes.Info) []cmdutil.Setting {
	return []cmdutil.Setting{{Name: "delta CRLs", Value: cmdutil.OnOff(len(i.DeltaURLs) > 0)}, {Name: "URLs", Value: strings.Join(i.DeltaURLs, ", ")}}
}
