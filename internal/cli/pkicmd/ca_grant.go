package pkicmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
)

const grantHelp = `Create a grant, which allows a host, job or team to request certificates from
one CA without admin permissions. The command prints a request token only once,
because the cluster stores only a hash of the token. Transfer the token as a
file over a secure channel.

With --client, no token is created. --to specifies the common name of a client
certificate ("holdfast cert issue client --name WHO"), and that client can then
request certificates with "holdfast cert issue".

With --cfssl, the command prints a cfssl configuration with a secret auth key
instead. The auth key also authorizes revocation of the certificates issued with
that key.

With --oidc-issuer, no secret is created. Instead, workloads present an OIDC
token, such as a Kubernetes service account token or a CI job token. The command
prints a file with the cluster's connection settings, which workloads pass to
--origin. {CLAIM} in --name and --host is replaced with the value of the
corresponding token claim. An OIDC grant of the built-in CA "client" gives one
workload (--claim sub=...) the permissions of the subject --to, with
certificates that last 24 hours by default.

Without --host, a grant certifies only the value of --to, or the names in
--name, as the common name and as hosts. --host allows other hosts, and
--all-hosts allows every host that the CA's policy now allows. A host can also
be the common name. The common name of a client certificate is used as a
username, so it can be a hostname only if the grant lists the hostname's domain.

A grant is always limited by the CA's policy, which is evaluated on every
request. By default, a grant allows the profiles and lifetimes that the policy
allows when the grant is created. All other subject fields are set by --subject
and cannot be overridden. Fields that must match the CA's subject are filled in
automatically. --subject '/serialNumber=FOC*' allows devices to request any
serialNumber that matches the pattern.

Certificate renewal does not require the token. Certificates can be renewed
after the grant expires, but not after the grant is revoked. If --max-ttl is
shorter than the CA's default lifetime, holders cannot renew and must request
new certificates.`

func newCAGrant() *cobra.Command {
	var t authorityTarget
	var b admintypes.GrantBody
	var life, maxLife string
	var allHosts bool
	var oidc oidcFlags
	cmd := &cobra.Command{
		Use: "grant CA --to WHO", Short: "Allow a host, job or team to request certificates", Args: cobra.ExactArgs(1),
		Long: grantHelp,
		Example: `  # Create a token, and request a certificate with it.
  holdfast ca grant web --to ci --profile server --host '*.ci.example.com' \
      --max-ttl 7d > token
  holdfast cert issue web --token-file token --profile server \
      --name a.ci.example.com --host a.ci.example.com --out a

  # Create a configuration for cfssl.
  holdfast ca grant web --to ci --cfssl --profile server \
      --host '*.ci.example.com' > cfssl.json
  holdfast ca show root --output public > root.pem
  cfssl gencert -config cfssl.json -tls-remote-ca root.pem csr.json |
      cfssljson -bare a

  # Trust the service accounts of one Kubernetes namespace.
  holdfast ca grant web --to shop --profile server \
      --oidc-issuer https://oidc.example.com --audience holdfast \
      --claim kubernetes.io/namespace=shop \
      --host '{kubernetes.io/serviceaccount/name}.shop.svc' > origin.yaml
  holdfast cert issue web --oidc-token-file token --origin origin.yaml \
      --profile server --name cart.shop.svc --host cart.shop.svc`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if b.To == "" {
				return cmdutil.UsageError(errors.New("--to WHO is required: specify a name for the holder, such as ci"))
			}
			if allHosts && len(b.Limits.Hosts) > 0 {
				return cmdutil.UsageError(errors.New("specify --host or --all-hosts, not both"))
			}
			var err error
			if b.Life, err = parseTTL("--ttl", life); err != nil {
				return err
			}
			if b.Limits.MaxLife, err = parseTTL("--max-ttl", maxLife); err != nil {
				return err
			}
			if b.OIDC, err = oidc.read(); err != nil {
				return err
			}
			if allHosts {
				ca, err := api.ShowCA.At(args[0]).Call(cmd.Context(), &t.Target, api.None{})
				if err != nil {
					return err
				}
				b.Limits.Hosts = ca.Policy.SANs
			}

			g, existed, err := createGrant(cmd.Context(), &t.Target, args[0], b)
			if existed { // printGrant might revoke it
				return cmdutil.PrintResult(cmd, g, "%s already has the grant %s until %s; nothing was changed\n", cell(g.To), g.ID, g.Expires.Local().Format(time.RFC1123))
			}
			if err != nil {
				return err
			}
			if err := printGrant(cmd, &t, &g); err != nil || t.output == "json" {
				return err
			}
			_, err = fmt.Fprintf(cmd.ErrOrStderr(), "grant %s: until %s, %s may request %s\n", g.ID, g.Expires.Local().Format(time.RFC1123), g.To, describeGrant(&g.Grant))
			return err
		},
	}
	f := cmd.Flags()
	f.StringVar(&b.To, "to", "", "name of the grant's holder")
	f.BoolVar(&b.Client, "client", false, "authenticate the holder with a client certificate instead of a token; --to specifies the common name")
	f.BoolVar(&b.CFSSL, "cfssl", false, "print a cfssl configuration with an auth key instead of a token")
	f.StringSliceVar(&b.Limits.Profiles, "profile", nil, "allowed profiles, comma-separated or repeated (default: from the policy)")
	f.StringSliceVar(&b.Limits.Hosts, "host", nil, "allowed hostname and IP address patterns, such as *.example.com or 10.0.0.0/8; policy syntax is also accepted (default: the names in --name, or the value of --to)")
	f.BoolVar(&allHosts, "all-hosts", false, "allow every host that the CA's policy allows, so that the holder can pose as any of its servers")
	f.StringSliceVar(&b.Limits.Names, "name", nil, "common names to allow besides the hosts; * is a wildcard (default: the value of --to)")
	f.StringVar(&b.Limits.Subject, "subject", "", "subject fields to set in all issued certificates, excluding the common name, such as /O=Example/OU=ci")
	f.StringVar(&maxLife, "max-ttl", "", "maximum lifetime of a certificate (default: from the policy)")
	f.StringVar(&life, "ttl", "30d", "lifetime of the grant, at most 3650d")
	f.IntVar(&b.Uses, "uses", 0, "maximum number of certificates to issue (default: unlimited)")
	oidc.flags(cmd)
	t.flags(cmd)
	return cmd
}

// createGrant creates a grant, or returns the client's grant if it exists with the same settings.
func createGrant(ctx context.Context, t *cmdutil.Target, ca string, b admintypes.GrantBody) (g pkitypes.GrantAnswer, existed bool, err error) {
	route := api.CreateGrant.At(ca)
	request := authority.GrantRequest{Authority: ca, To: b.To, Limits: b.Limits}
	b.Limits = request.StatedLimits()
	g, conflict := route.Call(ctx, t, b)
	if !errors.Is(conflict, pkitypes.ErrGrantExists) {
		return g, false, conflict
	}

	b.Existing = true
	g, err = confirm(ctx, t, route, b, conflict)
	if errors.Is(err, pkitypes.ErrGrantExists) && len(request.Limits.Hosts) == 0 {
		b.Limits = request.Limits // With an earlier release, the same command has stored other hosts.
		g, err = confirm(ctx, t, route, b, conflict)
	}
	return g, err == nil, err
}

// printGrant prints the secret of a new grant. If printing fails, printGrant revokes the grant,
// because part of the secret may have been written and the grant would otherwise be listed as
// usable.
func printGrant(cmd *cobra.Command, t *authorityTarget, g *pkitypes.GrantAnswer) (err error) {
	text := g.Token + "\n"
	switch {
	case t.output == "json":
		text, err = cmdutil.JSONText(g)
	case g.CFSSL:
		text, err = cmdutil.JSONText(cfsslConfig(g))
	case g.Origin != nil:
		var data []byte
		data, err = g.Origin.Text()
		text = string(data)
	case g.Token == "":
		return nil
	}
	if err == nil {
		err = cmdutil.WriteSecret(cmd.Context(), cmd.OutOrStdout(), text)
	}
	if err == nil {
		return nil
	}
	err = fmt.Errorf("cannot write grant %s: %w", g.ID, err)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(cmd.Context()), cmdutil.WithdrawTimeout)
	defer cancel()
	if _, revokeErr := api.RevokeGrant.At(g.ID).Call(ctx, &t.Target, api.Empty{}); revokeErr != nil {
		return cmdutil.WithHint(err, "revoking the grant also failed; run: holdfast ca revoke-grant "+g.ID)
	}
	return cmdutil.WithHint(err, "the grant was revoked; fix the output destination and run the command again")
}

// cfsslConfig returns a cfssl configuration that uses the members as remote signers. cfssl tries
// the members in order until a member responds.
func cfsslConfig(g *pkitypes.GrantAnswer) any {
	type object = map[string]any
	return object{
		"signing":   object{"default": object{"auth_remote": object{"remote": g.Authority, "auth_key": g.Authority}}},
		"auth_keys": object{g.Authority: object{"type": "standard", "key": g.Key}},
		"remotes":   object{g.Authority: strings.Join(g.Remotes, ",")},
	}
}

// describeGrant returns a description of what a grant allows.
func describeGrant(g *pkitypes.Grant) string {
	number := "certificates"
	if g.Uses > 0 {
		number = fmt.Sprintf("%d of %d certificates", g.Uses-g.Used, g.Uses)
	}
	l := &g.Limits
	hosts := cmp.Or(strings.Join(l.Hosts, ", "), "none")
	if l.HostSource == certs.HostsFromNames {
		hosts = "only its own names"
	}
	text := fmt.Sprintf("%s from %s, valid for at most %s; profiles %s; hosts %s; common names %s", number, g.Authority, l.MaxLife, strings.Join(l.Profiles, ", "),
		hosts, strings.Join(l.Names, ", "))
	if l.Subject != "" {
		text += "; subject " + l.Subject
	}
	if g.OIDC != nil {
		text += "; with " + describeIssuer(g.OIDC)
	}
	return cell(text)
}

func newCAGrants() *cobra.Command {
	var t authorityTarget
	var includeInactive bool
	cmd := &cobra.Command{
		Use: "grants [CA]", Short: "List the grants to request certificates", Args: cobra.MaximumNArgs(1),
		Example: `  holdfast ca grants web
  holdfast ca grants --all`,
		RunE: func(cmd *cobra.Command, args []string) error {
			query, now := api.GrantQuery{}, time.Now()
			if len(args) > 0 {
				query.Authority = args[0]
			}
			all := []pkitypes.Grant{}
			tw := cmdutil.NewTable(cmd.OutOrStdout())
			if t.output == "text" {
				tw.Printf("ID\tTO\tEXPIRES\tMAY REQUEST\n")
			}
			for {
				page, err := api.ListGrants.Call(cmd.Context(), &t.Target, query)
				if err != nil {
					return err
				}
				for _, g := range page.Grants {
					until := g.Expires.UTC().Format(time.DateTime)
					if g.Revoked != nil {
						until = "revoked"
					} else if g.Invalidated {
						until = "invalidated by a restore or failover"
					}
					if inactive := g.Revoked != nil || now.After(g.Expires) || g.Uses > 0 && g.Used >= g.Uses; inactive && !includeInactive {
						continue
					}
					if t.output == "json" {
						all = append(all, g)
						continue
					}
					to := cell(g.To)
					if g.Name != "" {
						to += " (declared as " + cell(g.Name) + ")"
					}
					if g.CFSSL {
						to += " (cfssl)"
					}
					if g.Client {
						to += " (client certificate)"
					}
					tw.Printf("%s\t%s\t%s\t%s\n", g.ID, to, until, describeGrant(&g))
				}
				if err := tw.Flush(); err != nil {
					return err
				}
				if page.Next == "" {
					break
				}
				query.From = page.Next
			}
			if t.output == "json" {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), all)
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&includeInactive, "all", false, "include revoked, expired and exhausted grants")
	t.flags(cmd)
	return cmd
}

func newCARevokeGrant() *cobra.Command {
	var t authorityTarget
	var issued bool
	var reason string
	cmd := &cobra.Command{
		Use: "revoke-grant ID", Short: "Revoke a grant and, optionally, its certificates", Args: cobra.ExactArgs(1),
		PostRunE: t.checkRevocation,
		Long: `Revoke a grant. A revoked grant can no longer be used to request certificates,
and the certificates issued with the grant can no longer be renewed. Existing
certificates remain valid until they expire. Use --certificates to also revoke
these certificates and their renewals.`,
		Example: "  holdfast ca revoke-grant 93b1d07c55e2a6f1 --certificates",
		RunE: func(cmd *cobra.Command, args []string) error {
			if reason != "" && !issued {
				return cmdutil.UsageError(errors.New("--reason requires --certificates"))
			}
			if _, err := certs.ParseReason(reason); err != nil {
				return err
			}
			w := cmd.OutOrStdout()
			g, all, err := revokeGrant(cmd.Context(), &t.Target, args[0], issued, reason)
			if g != nil && t.output == "text" {
				fmt.Fprintf(w, "revoked grant %s: %s can no longer use it to request certificates from %s\n", g.ID, cell(g.To), g.Authority)
				printRevoked(w, all)
			}
			if err != nil {
				return err
			}
			if t.output == "json" {
				return cmdutil.PrintJSON(w, map[string]any{"grant": g, "revoked": all})
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&issued, "certificates", false, "also revoke every certificate issued with the grant")
	cmd.Flags().StringVar(&reason, "reason", "", "revocation reason for the certificates (default: unspecified)")
	t.flags(cmd)
	return cmd
}

// revokeGrant revokes a grant. If certificates is true, revokeGrant also revokes the certificates
// issued with the grant, one page at a time. On error, the result contains the certificates revoked
// so far.
func revokeGrant(ctx context.Context, t *cmdutil.Target, id string, certificates bool, reason string) (*pkitypes.Grant, []pkitypes.Revoked, error) {
	all := []pkitypes.Revoked{}
	g, err := api.RevokeGrant.At(id).Call(ctx, t, api.Empty{})
	if err != nil {
		return nil, nil, err
	}
	for more, b := certificates, (admintypes.RevokeGrantBody{Reason: reason}); more; more = b.From != "" {
		page, err := api.RevokeGranted.At(id).Call(ctx, t, b)
		if err != nil {
			return &g, all, err
		}
		b.From, all = page.Next, append(all, page.Revoked...)
	}
	return &g, all, nil
}
