package pkicmd

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/pki/authority"
)

func newCAACME() *cobra.Command {
	var t authorityTarget
	var f acmeFlags
	var key bool
	var rootOut string
	cmd := &cobra.Command{
		Use: "acme CA", Short: "Show or change the ACME settings of a CA", Args: cobra.ExactArgs(1),
		Long: `Show or change the ACME settings of a CA. ACME clients such as certbot, lego and
Caddy obtain certificates by proving that they control a host name. ACME is
disabled until you pass --on. Without flags, the command shows the settings and
the directory URLs for clients.

Settings that are not specified remain unchanged. Disabling ACME with --off
preserves the settings. --network and --profile replace the stored list. To
remove a setting, use --external=false, --network none, --profile none or
--resolver none.`,
		Example: `  # Serve ACME, and write the root that clients such as Caddy must trust.
  holdfast ca acme web --on --root-out root.pem

  # Require external account binding, and create a key for one account.
  holdfast ca acme web --on --external
  holdfast ca acme web --new-key

  # Accept only names that resolve to one network.
  holdfast ca acme web --on --network 10.0.0.0/8

  # Offer client certificates too. The first profile is the default.
  holdfast ca acme web --on --profile server,client

  # List the accounts. "holdfast credential revoke" revokes an account.
  holdfast credential list --kind acme-account`,
		RunE: func(cmd *cobra.Command, args []string) error {
			given := cmd.Flags().Changed
			changes := f.on || f.off || given("external") || given("network") || given("resolver") || given("profile")
			if f.on && f.off || key && (changes || rootOut != "") {
				return cmdutil.UsageError(errors.New("specify only one of --on, --off and --new-key; --new-key cannot be combined with other settings"))
			}
			if key {
				return newACMEKey(cmd, &t, args[0])
			}
			if _, err := f.apply(cmd, pkitypes.ACMESettings{}); err != nil {
				return err
			}
			roots, err := createRootsFile(cmd.Context(), &t.Target, rootOut)
			if err != nil {
				return err
			}
			defer roots.Discard()
			now, err := api.ShowACME.At(args[0]).Call(cmd.Context(), &t.Target, api.None{})
			if err != nil {
				return err
			}
			if changes {
				before := acmeSettings(now.ACMESettings)
				to, err := f.apply(cmd, now.ACMESettings)
				if err != nil {
					return err
				}
				body := admintypes.ACMEBody{ACMESettings: to, Previous: authority.SettingsDigest(now.ACMESettings)}
				if now, err = api.SetACME.At(args[0]).Call(cmd.Context(), &t.Target, body); err != nil {
					return err
				}
				cmdutil.PrintChanges(cmdutil.Notes(cmd), "the ACME settings of "+args[0], cmdutil.SettingChanges(before, acmeSettings(now.ACMESettings)))
			}
			if err := writeRoots(roots, &now); err != nil {
				return err
			}
			if t.output == "json" {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), now)
			}
			return printACME(cmd, args[0], &now, rootOut)
		},
	}
	fl := cmd.Flags()
	fl.BoolVar(&f.on, "on", false, "enable ACME")
	fl.BoolVar(&f.off, "off", false, "disable ACME, but keep the accounts and settings")
	fl.BoolVar(&f.external, "external", false, "require external account binding (EAB) for new ACME accounts")
	fl.StringArrayVar(&f.networks, "network", nil, "CIDR range that hostnames must resolve to (repeatable); \"none\" allows all addresses except loopback, link-local and metadata addresses")
	fl.StringVar(&f.resolver, "resolver", "", "DNS server (IP:PORT) used to validate hostnames; \"none\" selects each member's system resolver")
	fl.StringSliceVar(&f.profiles, "profile", nil, "profiles that ACME clients can request; the first profile is the default, and \"none\" allows only the server profile")
	fl.StringVar(&rootOut, "root-out", "", rootOutHelp)
	fl.BoolVar(&key, "new-key", false, "create an external account binding key for a single account")
	t.flags(cmd)
	cmdutil.PrintablePublicFile(cmd, "root-out")
	return cmd
}

// acmeFlags holds the flags that change the ACME settings.
type acmeFlags struct {
	on, off, external  bool
	networks, profiles []string
	resolver           string
}

// apply returns s updated with the flags that were set.
func (f *acmeFlags) apply(cmd *cobra.Command, s pkitypes.ACMESettings) (pkitypes.ACMESettings, error) {
	given := cmd.Flags().Changed
	s.On = f.on || s.On && !f.off
	if given("external") {
		s.External = f.external
	}
	if given("resolver") {
		if s.Resolver = f.resolver; s.Resolver == "none" {
			s.Resolver = ""
		}
	}
	if given("profile") {
		var err error
		if s.Profiles, err = cmdutil.ListFromFlag("profile", f.profiles); err != nil {
			return s, err
		}
	}
	if !given("network") {
		return s, nil
	}
	networks, err := cmdutil.ListFromFlag("network", f.networks)
	s.Networks = nil
	for _, text := range networks {
		p, err := netip.ParsePrefix(text)
		if err != nil {
			return s, cmdutil.UsageError(fmt.Errorf("--network %q: expected a network such as 10.0.0.0/8", text))
		}
		s.Networks = append(s.Networks, p.Masked())
	}
	return s, err
}

func acmeSettings(s pkitypes.ACMESettings) []cmdutil.Setting {
	return []cmdutil.Setting{
		{Name: "ACME", Value: cmdutil.OnOff(s.On)}, {Name: "external", Value: cmdutil.OnOff(s.External)},
		{Name: "networks", Value: strings.Trim(fmt.Sprint(s.Networks), "[]")}, {Name: "resolver", Value: s.Resolver}, {Name: "profiles", Value: strings.Join(s.Profiles, ", ")},
	}
}

// newACMEKey creates and prints a key for external account binding.
func newACMEKey(cmd *cobra.Command, t *authorityTarget, name string) (err error) {
	key, err := api.CreateACMEKey.At(name).Call(cmd.Context(), &t.Target, api.None{})
	if err != nil {
		return err
	}
	text := fmt.Sprintf("key id   %s\nHMAC key %s\n", key.ID, key.Key)
	if t.output == "json" {
		if text, err = cmdutil.JSONText(key); err != nil {
			return err
		}
	}
	return cmdutil.PrintCredential(cmd.Context(), cmd.OutOrStdout(), "account key", text)
}

const rootOutHelp = "write the root certificates that ACME clients must trust to this new `file`"

// writeRoots writes the roots that ACME clients must trust to file, if --root-out was set.
func writeRoots(file *cmdutil.PendingFiles, served *pkitypes.ACMEAnswer) error {
	if len(file.Files) > 0 && served.Roots == "" {
		return cmdutil.WithHint(errors.New("the member runs an earlier release, which does not send its roots"), "run `holdfast ca show root --output ca`")
	}
	return file.Write([]byte(served.Roots))
}

// printACME prints the ACME settings. rootFile is the file that the roots were written to, or
// empty.
func printACME(cmd *cobra.Command, name string, now *pkitypes.ACMEAnswer, rootFile string) error {
	w := cmd.OutOrStdout()
	if !now.On {
		fmt.Fprintf(w, "ACME is off for %s; to enable it, run: holdfast ca acme %s --on\n", name, name)
		return nil
	}
	tw := cmdutil.NewTable(w)
	for _, d := range now.Directories {
		tw.Printf("directory\t%s\n", d)
	}
	accounts, to, resolver := "open to anyone", "all but loopback, link-local and metadata addresses", "each member's system resolver"
	if now.External {
		accounts = "only with a key from --new-key"
	}
	if len(now.Networks) > 0 {
		to = strings.Trim(fmt.Sprint(now.Networks), "[]")
	}
	if now.Resolver != "" {
		resolver = now.Resolver
	}
	tw.Printf("accounts\t%s\nnetworks\t%s\nDNS server\t%s\n", accounts, to, resolver)
	tw.Printf("profiles\t%s\n", cmp.Or(strings.Join(now.Profiles, ", "), "server"))
	tw.Printf("clients trust\t%s\n", cmp.Or(rootFile, "the output of `holdfast ca show root --output public`"))
	return tw.Flush()
}
