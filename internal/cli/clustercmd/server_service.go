package clustercmd

import (
	"errors"
	"fmt"
	"log/slog"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/server/service"
)

// serviceFlags holds the flags of `holdfast server` that apply to holdfast.service.
type serviceFlags struct{ service, replace, orStandby, checkKey bool }

// ReplaceUsage is the usage text of the --replace flag.
const ReplaceUsage = "with --service, rename the existing data directory to DATA-DIR.replaced-TIME without prompting"

// ErrReplaceAlone is returned for --replace without --service.
var ErrReplaceAlone = cmdutil.UsageError(errors.New("--replace requires --service"))

func (s *serviceFlags) define(fl *pflag.FlagSet) {
	fl.BoolVar(&s.service, "service", false, "apply --force-new-cluster or --join-file to holdfast.service, wait until it is ready, and exit (requires root)")
	fl.BoolVar(&s.replace, "replace", false, ReplaceUsage)
	fl.BoolVar(&s.orStandby, "or-standby", false, "run as a standby, like \"holdfast standby run\", if the data directory contains standby data")
	fl.BoolVar(&s.checkKey, checkKeyFlag, false, "open the keyring without modifying it, and exit")
	fl.Lookup(checkKeyFlag).Hidden = true // only Service.checkKey uses it
}

// runKeyCheck runs `holdfast server --check-key`. It does not open the log of the running member.
func runKeyCheck(cmd *cobra.Command, flags *config.Config, f *serverFlags) error {
	c, err := f.loadWithEnv(cmd, flags)
	if err == nil {
		_, err = c.Validate()
	}
	if err != nil {
		return err
	}
	_, err = datadir.Peek(c, datadir.System(slog.New(slog.DiscardHandler)))
	return err
}

// change runs `holdfast server --service`. flags holds the values from the command line.
func (s *serviceFlags) change(cmd *cobra.Command, flags *config.Config) error {
	switch force := flags.Bootstrap.ForceNewCluster; {
	case force == (flags.JoinFile != ""):
		return cmdutil.UsageError(errors.New("--service requires either --force-new-cluster or --join-file; to start the service normally, run `systemctl start holdfast`"))
	case force && s.replace:
		return cmdutil.UsageError(errors.New("--force-new-cluster keeps the member's data: omit --replace"))
	case force:
		return WithService(cmd, []string{"force-new-cluster"}, func(p *Service) error { return p.force(cmd) })
	}
	text, err := joinToken(flags.JoinFile, nil, cmd.InOrStdin())
	if err != nil {
		return err
	}
	if _, err := certs.ParseToken(text); err != nil {
		return err
	}
	return WithService(cmd, []string{"join-file"}, func(p *Service) error {
		return p.Replace(cmd, s.replace, func(r *Replacement) error { return p.join(cmd, r, text) })
	})
}

// force makes the service's member the only member of its cluster.
func (p *Service) force(cmd *cobra.Command) error {
	ctx := cmd.Context()
	if standby, _ := failover.HoldsStandby(p.Config.DataDir); standby {
		return cmdutil.WithHint(errors.New("the service runs a standby, not a member"), "to fail over to the standby, run `holdfast standby promote`")
	}
	// The member also checks this at startup. Checking now avoids stopping a healthy member.
	if s, err := p.status(ctx); err == nil {
		if err := refuseForce(s); err != nil {
			return err
		}
	}
	p.Running = true // after a refusal, start without the flag, so that a later attempt is not ignored
	err := p.Restart(ctx, service.Once{Flag: "--force-new-cluster"})
	if errors.Is(err, service.ErrStillStarting) {
		return cmdutil.WithHint(errors.New("interrupted: the service may have removed the other members already"), "run `holdfast status` to list the members")
	}
	if err != nil {
		return err
	}
	// Restart without the flag, because it can take effect again only after such a start.
	var alone *admintypes.Status
	if err = p.Restart(ctx, service.Once{}); err == nil {
		err = awaitService(ctx, p.Serves(func(s *admintypes.Status) error {
			if alone = s; len(s.Members) != 1 {
				return fmt.Errorf("the cluster has %d members", len(s.Members))
			}
			return nil
		}))
	}
	if err != nil {
		return cmdutil.WithHint(fmt.Errorf("the service was started with --force-new-cluster, but did not become ready as the only member: %v", err), "check the service with `holdfast status` and `journalctl -u holdfast`")
	}
	_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s is running the only member of cluster %s, at revision %d\nwrites that existed only on the other members are lost\n%s\n%s",
		service.Name, alone.Cluster, alone.Revision, admintypes.RepeatLostChanges, AddMembersHint)
	return err
}

// refuseForce returns an error if s shows that another member is reachable.
func refuseForce(s *admintypes.Status) error {
	for _, m := range s.Members {
		if m.ID != s.Member && m.Answers {
			return cmdutil.WithHint(fmt.Errorf("--force-new-cluster is refused: another member of the cluster is running (%q); nothing was changed", m.Name),
				"while a majority of the members remains, replace the lost members instead. If the majority is lost permanently, stop every other member first")
		}
	}
	return nil
}

// AddMembersHint tells the user how to add the other hosts to a cluster of one member.
const AddMembersHint = `
to add a host, run "holdfast token create > token" here, and on that host:
  holdfast server --service --join-file token
`

// join starts the service as a new member of the cluster that issued token.
func (p *Service) join(cmd *cobra.Command, r *Replacement, token string) error {
	// The join token is passed only to the first start of the service. Reserve the data directory
	// so that a restart after Ctrl-C or a reboot does not bootstrap a new cluster.
	data, err := datadir.Open(r.Config, datadir.System(slog.New(slog.DiscardHandler)))
	if err != nil {
		return err
	}
	if err := errors.Join(data.Reserve(), data.Close()); err != nil {
		return err
	}
	var joined *admintypes.Status
	err = r.Commit(cmd.Context(), service.Once{Variable: "HOLDFAST_JOIN=" + token}, p.Serves(func(s *admintypes.Status) error {
		if joined = s; len(s.Members) < 2 {
			return errors.New("the cluster has no other members")
		}
		return nil
	}))
	if err != nil {
		return err
	}
	fmt.Fprintf(cmd.OutOrStdout(), "%s is running a member of cluster %s, which has %d members; %s\n", service.Name, joined.Cluster, len(joined.Members), joined.Quorum.Text)
	PrintSealing(cmd.OutOrStdout(), joined.Sealing)
	r.PrintPrevious(cmd.OutOrStdout())
	return nil
}
