package pkicmd

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/pki/authority"
)

func newCAEST() *cobra.Command {
	var t authorityTarget
	var on, off bool
	var profile string
	cmd := &cobra.Command{
		Use: "est CA", Short: "Show or change the EST settings of a CA", Args: cobra.ExactArgs(1),
		Long: `Show or change a CA's settings for Enrollment over Secure Transport (EST, RFC
7030), which network devices, strongSwan and other clients use to obtain and
renew certificates. EST is disabled until you pass --on. Without flags, the
command shows the settings and the URLs for clients.

To renew a certificate, a client authenticates with its current certificate
instead of a token.

Settings that are not specified remain unchanged. Disabling EST with --off
preserves the profile setting.`,
		Example: `  # Enable EST. Initial enrollments use the server profile.
  holdfast ca est web --on

  # Create a token, which the client sends as its password.
  holdfast ca grant web --to router-7 --host r7.example.com --uses 1 > token`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if on && off {
				return cmdutil.UsageError(errors.New("specify --on or --off, not both"))
			}
			now, err := api.ShowEST.At(args[0]).Call(cmd.Context(), &t.Target, api.None{})
			if err != nil {
				return err
			}
			if before := now.ESTSettings; on || off || profile != "" {
				to := pkitypes.ESTSettings{On: on || before.On && !off, Profile: cmp.Or(profile, before.Profile)}
				body := admintypes.ESTBody{ESTSettings: to, Previous: authority.SettingsDigest(before)}
				if now, err = api.SetEST.At(args[0]).Call(cmd.Context(), &t.Target, body); err != nil {
					return err
				}
				cmdutil.PrintChanges(cmdutil.Notes(cmd), "the EST settings of "+args[0], cmdutil.SettingChanges(estSettings(before), estSettings(now.ESTSettings)))
			}
			w := cmd.OutOrStdout()
			if t.output == "json" {
				return cmdutil.PrintJSON(w, now)
			}
			if !now.On {
				_, err := fmt.Fprintf(w, "EST is off for %s; to enable it, run: holdfast ca est %s --on\n", args[0], args[0])
				return err
			}
			tw := cmdutil.NewTable(w)
			for _, address := range now.Addresses {
				tw.Printf("address\t%s\n", address)
			}
			tw.Printf("profile\t%s\n", now.Profile)
			return tw.Flush()
		},
	}
	f := cmd.Flags()
	f.BoolVar(&on, "on", false, "enable EST")
	f.BoolVar(&off, "off", false, "disable EST; issued certificates remain valid")
	f.StringVar(&profile, "profile", "", "profile for initial enrollments. If the grant does not allow this profile, the grant's first profile is used (default: the current setting, or server)")
	t.flags(cmd)
	return cmd
}

func estSettings(s pkitypes.ESTSettings) []cmdutil.Setting {
	return []cmdutil.Setting{{Name: "EST", Value: cmdutil.OnOff(s.On)}, {Name: "profile", Value: s.Profile}}
}
