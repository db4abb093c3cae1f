package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/server/service"
	"holdfast.dev/holdfast/internal/server/standby"
)

// abandonFlags holds the flags of `holdfast standby abandon`.
type abandonFlags struct {
	localFlags
	target              cmdutil.Target
	service, yes, force bool
}

func newAbandon() *cobra.Command {
	var f abandonFlags
	cmd := &cobra.Command{
		Use: "abandon", Short: "Undo a failover and make this host a standby again", Args: cobra.NoArgs,
		Long: `Abandon a failover that was a drill or a mistake. Stop all members of the new
cluster, and run this command on the host of the promoted standby.

The command sets the member's data aside and creates a standby in its place. The
previous cluster accepts writes again, and the abandoned cluster can no longer
make it read-only. If the previous cluster is unreachable after a failover with
--lost, the standby informs it later.

Writes to the abandoned cluster are not copied back. To keep those writes, fail
back instead; see "holdfast standby run --help".

By default, the standby uses its previous endpoints and certificate.`,
		Example: `  holdfast standby abandon --data-dir standby.data

  # As root on a host with the package.
  holdfast standby abandon --service`,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			var o standby.Options
			if o.Env, err = quietEnv(cmd); err != nil {
				return err
			}
			// The current context belongs to the cluster that is being abandoned.
			if o.From = onlyEndpoints(&f.target); f.hasCertificate() {
				if o.From, err = f.withCertificate(); err != nil {
					return err
				}
			}
			if f.service {
				return WithService(cmd, nil, func(p *Service) error { return f.abandonService(cmd, p, o) })
			}
			return f.abandon(cmd, o)
		},
	}
	f.define(cmd)
	cmd.Flags().BoolVar(&f.service, "service", false, "stop holdfast.service, abandon its failover and start it as a standby (requires root)")
	cmd.Flags().BoolVar(&f.yes, "yes", false, "abandon the failover without asking; required without a terminal")
	cmd.Flags().BoolVar(&f.force, "force", false, "abandon a cluster that has had a standby of its own")
	f.target.AddFlags(cmd)
	cmd.Flags().Lookup("endpoints").Usage = "comma-separated client URLs of the previous cluster (default: as before the failover)"
	return cmd
}

func (f *abandonFlags) hasCertificate() bool {
	t := f.target.WithEnvironment()
	return t.Context+t.CAFile+t.CertFile+t.KeyFile != ""
}

// withCertificate returns the previous cluster with the certificate that the flags select.
func (f *abandonFlags) withCertificate() (*failover.RemoteCluster, error) {
	if t := f.target.WithEnvironment(); t.Endpoints == "" && t.Context == "" {
		return nil, cmdutil.UsageError(errors.New("certificate files require --endpoints with the client URLs of the previous cluster"))
	}
	from, err := followedCluster(&f.target)
	if err == nil && f.target.Borrowed(contexts.Context{KeyFile: from.KeyFile}) {
		return nil, errNoCluster
	}
	return from, err
}

// plan runs the checks, and asks for confirmation.
func (f *abandonFlags) plan(cmd *cobra.Command, o standby.Options) (*standby.Abandonment, error) {
	a, err := standby.PlanAbandon(cmd.Context(), o)
	if err == nil && a.HadStandby() && !f.force {
		return nil, cmdutil.WithHint(fmt.Errorf("cluster %s has had a standby, which may have taken over from it; nothing was changed", a.Cluster),
			"if that standby was promoted, follow it instead, because two clusters would otherwise accept writes. If it was not, add --force")
	}
	if err != nil || f.yes {
		return a, err
	}
	return a, cmdutil.Confirm(cmd, fmt.Sprintf("Writes to cluster %s since the failover will not be copied to cluster %s.\nAbandon cluster %[1]s?", a.Cluster, a.Former))
}

func (f *abandonFlags) abandon(cmd *cobra.Command, o standby.Options) (err error) {
	if o.Config, err = f.config(cmd); err != nil {
		return err
	}
	if IsServiceDir(o.Config.DataDir, ServiceDefaults()) {
		return cmdutil.WithHint(errors.New("the data directory belongs to "+service.Name), "as root, run `holdfast standby abandon --service`")
	}
	if err := datadir.RefuseRoot(o.Config.DataDir); err != nil {
		return err
	}
	a, err := f.plan(cmd, o)
	if err != nil {
		return err
	}
	if err := a.Commit(cmd.Context()); err != nil {
		return err
	}
	if err := a.Replace(cmd.Context()); err != nil {
		return fmt.Errorf("the failover was abandoned, but this host is not a standby yet: %w", err)
	}
	return f.print(cmd.OutOrStdout(), &a.Abandoned, "the standby is not running; start it with its usual command line")
}

func (f *abandonFlags) abandonService(cmd *cobra.Command, p *Service, o standby.Options) (err error) {
	if !p.orStandby {
		return errNoStandbyUnit
	}
	ctx, env := cmd.Context(), o.Env
	if o.Env, err = p.memberEnv(ctx, env); err != nil {
		return err
	}
	o.Config = p.Config
	a, err := f.plan(cmd, o)
	if err != nil {
		return err
	}
	if len(a.From.Endpoints) == 0 {
		return cmdutil.WithHint(errors.New("the member has no record of the previous cluster's addresses; nothing was changed"), "add --endpoints with the client URLs of that cluster")
	}
	return p.Replace(cmd, true, func(r *Replacement) error {
		a.Certify(ctx)
		from := *a.From // the standby repeats the report, which is harmless
		if err := from.CopyCertificates(r.Credentials); err != nil {
			return err
		}
		if err := r.storeStandby(env, &from); err != nil {
			return err
		}
		from.UseCertificatesIn(r.CredentialsTarget())
		if err := errors.Join(r.storeStandby(env, &from), ctx.Err()); err != nil {
			return err
		}
		if err := p.Stop(ctx); err != nil {
			return err
		}
		if err := a.Commit(ctx); err != nil {
			return fmt.Errorf("%s is stopped, but its failover was not abandoned: %w", service.Name, err)
		}
		err := r.Commit(ctx, service.Once{}, func(ctx context.Context) error {
			_, err := api.StandbyStatus.Call(ctx, standby.Control(p.Config.DataDir), api.None{})
			return err
		})
		if err != nil {
			return fmt.Errorf("the failover was abandoned, but the standby is not running yet: %w", err)
		}
		a.SetAside = r.previous
		return f.print(cmd.OutOrStdout(), &a.Abandoned, service.Name+" is running a standby; `holdfast standby status` shows the progress of its copy")
	})
}

func (f *abandonFlags) print(w io.Writer, a *standby.Abandoned, next string) error {
	if f.output == "json" {
		return cmdutil.PrintJSON(w, a)
	}
	fmt.Fprintf(w, "abandoned the failover to cluster %s\n", a.Cluster)
	switch {
	case a.Writable:
		fmt.Fprintf(w, "cluster %s is in charge and is not read-only\n", a.Former)
	case a.Reported:
		fmt.Fprintf(w, "cluster %s was informed, but may be read-only for another reason; check its status\n", a.Former)
	default:
		fmt.Fprintf(w, "cluster %s was NOT informed (%s). The running standby informs it once it responds; until then, it may be read-only\n", a.Former, cmdutil.Printable(a.Reason))
	}
	if a.NeedsCertificate {
		fmt.Fprintln(w, "the standby uses a certificate of the abandoned cluster. Before you revoke that certificate, restart the standby with new files from `holdfast cert issue admin`")
	}
	if len(a.Members) > 0 {
		fmt.Fprintf(w, "the abandoned cluster had several members (%s). On the other hosts, move the data directories away before a member can restart\n", cmdutil.Printable(strings.Join(a.Members, ",")))
	}
	fmt.Fprintln(w, "certificates that the abandoned cluster issued remain valid; enroll the hosts and Consul agents that were added there again")
	fmt.Fprintln(w, "however, if you rotated its CA or issuers, the certificates that it issued afterwards may be refused; enroll the agents that renewed there again")
	fmt.Fprintln(w, "ACCESS THAT WAS REMOVED ON THE ABANDONED CLUSTER WORKS AGAIN: repeat every `access remove`, revocation and key rotation on the previous cluster")
	fmt.Fprintf(w, "to see those changes: holdfast debug audit --data-dir %s\n", shell.Quote(a.SetAside))
	fmt.Fprintf(w, "the abandoned data is in %s\nto read writes that exist only there: holdfast standby salvage --data-dir %s --listen-client https://127.0.0.1:PORT\n", a.SetAside, shell.Quote(a.SetAside))
	_, err := fmt.Fprintln(w, next)
	return err
}
