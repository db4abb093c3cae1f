package pkicmd

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/server/adminapi"
)

func newCAGrant() *cobra.Command {
	var t authorityTarget
	var b admintypes.GrantBody
	var life, maxLife string
	var oidc oidcFlags
	cmd := &cobra.Command{
		Use: "grant NAME --to WHO", Short: "Let a host, a job or a team request certificates from an authority", Args: cobra.ExactArgs(1),
		Long: `Let somebody who is no admin request certificates from one authority. The command prints a request token, once: the cluster keeps only
its hash. Copy it in a secure way, as a file.

With --client there is no token: WHO is the common name of a client certificate ("holdfast ca issue client --name WHO"), whose holder runs
"holdfast ca issue" like an admin.

With --cfssl it prints a configuration for cfssl instead, with a secret auth key. Its holder may also revoke what was issued with it.

With --oidc-issuer there is no secret: workloads show an OIDC token, such as that of a Kubernetes service account or a CI job. The
command prints where the cluster is. {CLAIM} in --name and --host stands for a claim of the token.

A grant can only narrow the authority's policy, as that is at each request. Without a flag it allows the hosts, profiles and lifetimes that
the policy allows today. The common name has to be WHO or one of the certified hosts, unless --name allows others. In a client certificate
the common name is a user, so there a host counts only if --host names its domain. All other fields of the subject are fixed: --subject
sets them, and fields that have to match the authority's are filled in. --subject '/serialNumber=FOC*' lets devices keep a serial number
that matches.

The holders renew their certificates without the token, also after the grant has expired, but not once it is revoked; and not if --max-ttl
is below the authority's usual life: then they request new ones.`,
		Example: `  # Create a token, and request a certificate with it.
  holdfast ca grant web --to ci --profile server --host '*.ci.example.com' \
      --max-ttl 7d > token
  holdfast ca issue web --token-file token --profile server \
      --name a.ci.example.com --host a.ci.example.com --out a

  # Create a configuration for cfssl.
  holdfast ca grant web --to ci --cfssl --profile server > cfssl.json
  holdfast ca show root --output public > root.pem
  cfssl gencert -config cfssl.json -tls-remote-ca root.pem csr.json |
      cfssljson -bare a

  # Trust the service accounts of one Kubernetes namespace.
  holdfast ca grant web --to shop --profile server \
      --oidc-issuer https://oidc.example.com --audience holdfast \
      --claim kubernetes.io/namespace=shop \
      --host '{kubernetes.io/serviceaccount/name}.shop.svc' > origin.yaml
  holdfast ca issue web --oidc-token-file token --origin origin.yaml \
      --profile server --name cart.shop.svc --host cart.shop.svc`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if b.To == "" {
				return cmdutil.UsageError(errors.New("--to WHO is missing: a name for the holder, such as ci"))
			}
			var err error
			if b.Life, err = parseLife("--ttl", life); err != nil {
				return err
			}
			if b.Limits.MaxLife, err = parseLife(cmdutil.TypedFlag(cmd.Flags(), "max-ttl"), maxLife); err != nil {
				return err
			}
			if b.OIDC, err = oidc.read(); err != nil {
				return err
			}
			var g adminapi.GrantAnswer
			if err := cmdutil.Call(cmd.Context(), &t.Target, cmdutil.AuthorityPath(args[0], "/grants"), b, &g); err != nil {
				return err
			}
			if err := printGrant(cmd, &t, &g); err != nil || t.output == "json" {
				return err
			}
			_, err = fmt.Fprintf(cmd.ErrOrStderr(), "grant %s: until %s %s may request %s\n", g.ID, g.Expires.Local().Format(time.RFC1123), g.To, allowed(&g.Grant))
			return err
		},
	}
	f := cmd.Flags()
	f.StringVar(&b.To, "to", "", "who gets the right: a name for the holder of the token")
	f.BoolVar(&b.Client, "client", false, "--to is the common name of a client certificate, and there is no token")
	f.BoolVar(&b.CFSSL, "cfssl", false, "print a configuration for cfssl with an auth key, instead of a token")
	f.StringSliceVar(&b.Limits.Profiles, "profile", nil, "profiles, comma-separated or repeated (default: those of the policy)")
	f.StringSliceVar(&b.Limits.Hosts, "host", nil, "patterns of hosts and addresses, such as *.example.com or 10.0.0.0/8, or as in a policy (default: those of the policy)")
	f.StringSliceVar(&b.Limits.Names, "name", nil, "common names besides the hosts; * stands for any text (default: WHO)")
	f.StringVar(&b.Limits.Subject, "subject", "", "the other fields of every subject, such as /O=Example/OU=ci")
	f.StringVar(&maxLife, "max-ttl", "", "maximum lifetime of a certificate (default: that of the policy)")
	cmdutil.AddFlagAlias(f, "max-life", "max-ttl")
	f.StringVar(&life, "ttl", "30d", "how long the grant is valid, at most 3650d")
	f.IntVar(&b.Uses, "uses", 0, "how many certificates may be issued (default: any number)")
	oidc.flags(cmd)
	t.flags(cmd)
	return cmd
}

// printGrant prints the secret of a new grant. If that fails, it revokes the grant: a part of the
// secret may have been written, and the grant would be listed as usable.
func printGrant(cmd *cobra.Command, t *authorityTarget, g *adminapi.GrantAnswer) (err error) {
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
	err = fmt.Errorf("the grant %s could not be written: %w", g.ID, err)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(cmd.Context()), cmdutil.WithdrawTimeout)
	defer cancel()
	if cmdutil.Call(ctx, &t.Target, "ca/grants/"+url.PathEscape(g.ID)+"/revoke", struct{}{}, new(authority.Grant)) != nil {
		return cmdutil.WithHint(err, "revoking the grant failed too: holdfast ca revoke-grant "+g.ID)
	}
	return cmdutil.WithHint(err, "the grant was revoked; correct the output and run the command again")
}

// cfsslConfig returns the configuration with which cfssl has the members sign, one after the other until one answers.
func cfsslConfig(g *adminapi.GrantAnswer) any {
	type object = map[string]any
	return object{
		"signing":   object{"default": object{"auth_remote": object{"remote": g.Authority, "auth_key": g.Authority}}},
		"auth_keys": object{g.Authority: object{"type": "standard", "key": g.Key}},
		"remotes":   object{g.Authority: strings.Join(g.Remotes, ",")},
	}
}

// allowed describes what a grant allows.
func allowed(g *authority.Grant) string {
	number := "certificates"
	if g.Uses > 0 {
		number = fmt.Sprintf("%d of %d certificates", g.Uses-g.Used, g.Uses)
	}
	l := &g.Limits
	text := fmt.Sprintf("%s of %s for %s at most; profiles %s; hosts %s; common names %s", number, g.Authority, l.MaxLife, strings.Join(l.Profiles, ", "),
		orNone(strings.Join(l.Hosts, ", ")), strings.Join(l.Names, ", "))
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
	var every bool
	cmd := &cobra.Command{
		Use: "grants [NAME]", Short: "List who may request certificates", Args: cobra.MaximumNArgs(1),
		Example: `  holdfast ca grants web
  holdfast ca grants --all`,
		RunE: func(cmd *cobra.Command, args []string) error {
			query, now := url.Values{}, time.Now()
			if len(args) > 0 {
				query.Set("authority", args[0])
			}
			all := []authority.Grant{}
			tw := tabwriter.NewWriter(cmd.OutOrStdout(), 0, 4, 2, ' ', 0)
			if t.output == "text" {
				fmt.Fprintln(tw, "ID\tTO\tUNTIL\tMAY REQUEST")
			}
			for {
				var page authority.GrantPage
				if err := cmdutil.Call(cmd.Context(), &t.Target, "ca/grants?"+query.Encode(), nil, &page); err != nil {
					return err
				}
				for _, g := range page.Grants {
					until := g.Expires.UTC().Format(time.DateTime)
					if g.Revoked != nil {
						until = "revoked"
					}
					if over := g.Revoked != nil || now.After(g.Expires) || g.Uses > 0 && g.Used >= g.Uses; over && !every {
						continue
					}
					if t.output == "json" {
						all = append(all, g)
						continue
					}
					to := cell(g.To)
					if g.CFSSL {
						to += " (cfssl)"
					}
					if g.Client {
						to += " (client certificate)"
					}
					fmt.Fprintf(tw, "%s\t%s\t%s\t%s\n", g.ID, to, until, allowed(&g))
				}
				if err := tw.Flush(); err != nil {
					return err
				}
				if page.Next == "" {
					break
				}
				query.Set("from", page.Next)
			}
			if t.output == "json" {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), all)
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&every, "all", false, "those that are revoked, expired or used up too")
	t.flags(cmd)
	return cmd
}

func newCARevokeGrant() *cobra.Command {
	var t authorityTarget
	var issued bool
	var reason string
	cmd := &cobra.Command{
		Use: "revoke-grant ID", Short: "Revoke the right to request certificates, and what was issued with it", Args: cobra.ExactArgs(1),
		PostRunE: t.checkRevocation,
		Long: `Revoke a grant: nothing is issued with it any more, and certificates that were issued with it are not renewed. They stay valid until their
end, unless --certificates revokes them too, with all that were renewed from them.`,
		Example: "  holdfast ca revoke-grant 93b1d07c55e2a6f1 --certificates",
		RunE: func(cmd *cobra.Command, args []string) error {
			if reason != "" && !issued {
				return cmdutil.UsageError(errors.New("--reason is for the certificates: give --certificates too"))
			}
			if _, err := certs.ParseReason(reason); err != nil {
				return err
			}
			w := cmd.OutOrStdout()
			g, all, err := revokeGrant(cmd.Context(), &t.Target, args[0], issued, reason)
			if g != nil && t.output == "text" {
				fmt.Fprintf(w, "revoked the grant %s: %s requests nothing from %s with it any more\n", g.ID, cell(g.To), g.Authority)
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
	cmd.Flags().BoolVar(&issued, "certificates", false, "revoke every certificate that was issued with it, too")
	cmd.Flags().StringVar(&reason, "reason", "", "the reason for that (default: unspecified)")
	t.flags(cmd)
	return cmd
}

// revokeGrant revokes a grant, and with certificates what was issued with it, a page at a time.
// After an error it returns what it has revoked until then.
func revokeGrant(ctx context.Context, t *cmdutil.Target, id string, certificates bool, reason string) (*authority.Grant, []pkitypes.Revoked, error) {
	path, g, all := "ca/grants/"+url.PathEscape(id), new(authority.Grant), []pkitypes.Revoked{}
	if err := cmdutil.Call(ctx, t, path+"/revoke", struct{}{}, g); err != nil {
		return nil, nil, err
	}
	for more, b := certificates, (admintypes.RevokeGrantBody{Reason: reason}); more; more = b.From != "" {
		var page pkitypes.RevokedPage
		if err := cmdutil.Call(ctx, t, path+"/certificates", b, &page); err != nil {
			return g, all, err
		}
		b.From, all = page.Next, append(all, page.Revoked...)
	}
	return g, all, nil
}
