package pkicmd

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/certs"
)

func newCAPolicy() *cobra.Command {
	var t authorityTarget
	var p policyFlags
	var set string
	var dry bool
	cmd := &cobra.Command{
		Use: "policy CA", Short: "Show or change the issuance policy of a CA", Args: cobra.ExactArgs(1),
		Long: `Show or change the issuance policy of a CA. The policy is printed in the format
that --set and "holdfast ca create --policy" accept.

Existing certificates remain valid after a change. Renewals are checked against
the current policy, so a certificate with a name that is no longer allowed
cannot be renewed. --set replaces the entire policy, and omitted keys are reset
to their defaults. Each change is recorded in the audit log.`,
		Example: `  # Edit the policy, see which certificates it would refuse, and apply it.
  holdfast ca policy web > web.yaml
  holdfast ca policy web --set web.yaml --dry-run
  holdfast ca policy web --set web.yaml

  # Change a single value.
  holdfast ca policy web --max-ttl 90d`,
		RunE: func(cmd *cobra.Command, args []string) error {
			i, err := api.ShowCA.At(args[0]).Call(cmd.Context(), &t.Target, api.None{})
			if err != nil {
				return err
			}
			next, err := p.next(cmd, set, i.Policy)
			if err != nil {
				return err
			}
			switch {
			case next == nil && dry:
				return cmdutil.UsageError(errors.New("--dry-run requires a change: specify --set FILE or individual policy flags"))
			case next == nil:
				return printPolicy(cmd.OutOrStdout(), t.output, &i)
			case dry:
				return dryRunPolicy(cmd, &t, args[0], next)
			}
			changes, err := i.Policy.Changes(next)
			if err != nil {
				return err
			}
			now, err := api.SetPolicy.At(args[0]).Call(cmd.Context(), &t.Target, admintypes.PolicyBody{Policy: *next, Revision: i.Revision})
			if err != nil {
				return err
			}
			cmdutil.PrintChanges(cmdutil.Notes(cmd), "the policy of "+now.Name, changes)
			if t.output == "json" {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), now.Policy)
			}
			return nil
		},
	}
	f := cmd.Flags()
	f.StringVar(&set, "set", "", "YAML or JSON file with the new policy, or - for standard input")
	f.BoolVar(&dry, "dry-run", false, "list the valid certificates that the new policy would reject, without applying the policy")
	p.valueFlags(cmd)
	t.flags(cmd)
	return cmd
}

// next returns the new policy that the flags specify, or nil if they specify no change.
func (p *policyFlags) next(cmd *cobra.Command, file string, current certs.Policy) (*certs.Policy, error) {
	var own policyFlags
	single := &cobra.Command{}
	own.valueFlags(single)
	changed := file != ""
	single.Flags().VisitAll(func(f *pflag.Flag) { changed = changed || cmd.Flags().Changed(f.Name) })
	if !changed {
		return nil, nil
	}
	if file != "" {
		data, err := cmdutil.ReadText(cmd.InOrStdin(), file, userfile.MaxConfig)
		if err != nil {
			return nil, err
		}
		if strings.TrimSpace(string(data)) == "" { // probably the output of a failed command
			return nil, cmdutil.UsageError(fmt.Errorf("--set %s is empty, so nothing was changed; to reset the policy to the defaults, use a file that contains {}", file))
		}
		if current, err = readPolicy(data); err != nil {
			return nil, fmt.Errorf("--set %s: %w", file, err)
		}
	}
	return p.apply(cmd, current)
}

func printPolicy(w io.Writer, output string, i *pkitypes.Info) error {
	if output == "json" {
		return cmdutil.PrintJSON(w, i.Policy)
	}
	text, err := userfile.FormatYAML(i.Policy)
	if err != nil {
		return err
	}
	_, err = w.Write(text)
	return err
}

// dryRunPolicy prints the valid certificates that the policy next would reject, one page at a time.
func dryRunPolicy(cmd *cobra.Command, t *authorityTarget, name string, next *certs.Policy) error {
	w := cmd.OutOrStdout()
	tw := cmdutil.NewTable(w)
	all := pkitypes.PolicyTrial{Refused: []pkitypes.Refusal{}}
	refused := 0
	for from := ""; ; {
		page, err := api.TryPolicy.At(name).Call(cmd.Context(), &t.Target, admintypes.PolicyBody{Policy: *next, From: from})
		if err != nil {
			return err
		}
		all.Checked += page.Checked
		if t.output == "json" {
			all.Refused = slices.Concat(all.Refused, page.Refused)
		}
		for _, r := range page.Refused {
			if refused++; refused == 1 && t.output == "text" {
				tw.Printf("SERIAL\tPROFILE\tSUBJECT\tNAMES\tEXPIRES\tREASON\n")
			}
			if t.output == "text" {
				tw.Printf("%s\t%s\t%s\t%s\t%s\t%s\n", r.Serial, r.Profile, r.Subject, strings.Join(r.Names, ","), r.NotAfter.UTC().Format("2006-01-02"), r.Why)
			}
		}
		if err := tw.Flush(); err != nil {
			return err
		}
		if from = page.Next; from == "" {
			break
		}
	}
	if t.output == "json" {
		return cmdutil.PrintJSON(w, all)
	}
	_, err := fmt.Fprintf(w, "%d of %d valid certificates would be rejected by the new policy; nothing was changed\n", refused, all.Checked)
	return err
}

func newCAConfirm() *cobra.Command {
	var t authorityTarget
	cmd := &cobra.Command{
		Use: "confirm CA", Short: "Confirm that copies of a CA's previous ca.pem were replaced", Args: cobra.ExactArgs(1),
		Long: `When a CA is extended, copies of its previous ca.pem still expire on the
previous date, and "holdfast status" reports that date. Replace the copies,
restart the programs that read the file only at startup, and then run this
command to end the report.`,
		Example: `  holdfast ca show web --output ca > ca.pem
  holdfast ca confirm web`,
		RunE: func(cmd *cobra.Command, args []string) error {
			i, err := api.ConfirmCA.At(args[0]).Call(cmd.Context(), &t.Target, api.Empty{})
			if err != nil {
				return err
			}
			if t.output == "json" {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), i)
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "confirmed that all copies of the ca.pem of CA %s are current; `holdfast status` no longer reports them\n", i.Name)
			return err
		},
	}
	t.flags(cmd)
	return cmd
}

func newCAEnd() *cobra.Command {
	var t authorityTarget
	var undo bool
	cmd := &cobra.Command{
		Use: "disable CA", Short: "Stop a CA from issuing certificates", Args: cobra.ExactArgs(1),
		Long: `Disable a CA, so that it no longer issues or renews certificates. Existing
certificates remain valid until they expire and can still be revoked. The
certificate revocation list (CRL) is reissued until the CA certificate expires.
Nothing is deleted, and the CA can be re-enabled with --undo.`,
		Example: `  holdfast ca disable web

  # Let the CA issue certificates again.
  holdfast ca disable web --undo`,
		RunE: func(cmd *cobra.Command, args []string) error {
			i, err := api.DisableCA.At(args[0]).Call(cmd.Context(), &t.Target, admintypes.EndBody{Undo: undo})
			if err != nil {
				return err
			}
			if t.output == "json" {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), i)
			}
			text := "no longer issues certificates; existing certificates remain valid and can be revoked\n" +
				"to enable it again, repeat the command with --undo"
			if undo {
				text = "issues certificates"
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "CA %s %s\n", i.Name, text)
			return err
		},
	}
	cmd.Flags().BoolVar(&undo, "undo", false, "re-enable a disabled CA")
	t.flags(cmd)
	return cmd
}
