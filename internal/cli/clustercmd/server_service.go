package clustercmd

import (
	"errors"
	"fmt"
	"log/slog"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/server/service"
)

// serviceFlags are the flags of `holdfast server` that concern holdfast.service.
type serviceFlags struct{ service, replace, orStandby bool }

// ReplaceUsage is the usage text of the --replace flag.
const ReplaceUsage = "with --service: keep the service's current data as DATA-DIR.replaced-TIME without asking"

// ErrReplaceAlone is returned for --replace without --service.
var ErrReplaceAlone = cmdutil.UsageError(errors.New("--replace requires --service"))

func (s *serviceFlags) define(fl *pflag.FlagSet) {
	fl.BoolVar(&s.service, "service", false, "as root, with --force-new-cluster or --join-file: apply that flag to holdfast.service, wait until it serves, and exit")
	fl.BoolVar(&s.replace, "replace", false, ReplaceUsage)
	fl.BoolVar(&s.orStandby, "or-standby", false, "if the data directory belongs to a standby, run the standby, as \"holdfast follow\" does")
}

// change runs `holdfast server --service`. flags contains the values of the command line.
func (s *serviceFlags) change(cmd *cobra.Command, flags *config.Config) error {
	switch force := flags.Bootstrap.ForceNewCluster; {
	case force == (flags.JoinFile != ""):
		return cmdutil.UsageError(errors.New("--service requires either --force-new-cluster or --join-file; `systemctl start holdfast` only starts the service"))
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
	if standby, _ := node.HoldsStandby(p.Config.DataDir); standby {
		return cmdutil.WithHint(errors.New("the service runs a standby, not a member"), "a standby becomes a cluster with `holdfast follow take-over`")
	}
	// The member checks this at its start too. Checking now avoids stopping a healthy member.
	if s, err := p.status(ctx); err == nil {
		if err := refuseForce(s); err != nil {
			return err
		}
	}
	err := p.Restart(ctx, service.Once{Flag: "--force-new-cluster"})
	if errors.Is(err, service.ErrStillStarting) {
		return cmdutil.WithHint(errors.New("interrupted: the service may have removed the other members already"), "`holdfast status` lists the members")
	}
	if err != nil {
		return err
	}
	// The flag counts again only after a start without it.
	var alone *node.Status
	if err = p.Restart(ctx, service.Once{}); err == nil {
		err = awaitService(ctx, p.Serves(func(s *node.Status) error {
			if alone = s; len(s.Members) != 1 {
				return fmt.Errorf("the cluster has %d members", len(s.Members))
			}
			return nil
		}))
	}
	if err != nil {
		return cmdutil.WithHint(fmt.Errorf("the service was started with --force-new-cluster, but was not seen serving alone: %v", err), "check it with `holdfast status` and `journalctl -u holdfast`")
	}
	_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s runs the only member of cluster %s, at revision %d\nwrites that only the other members had are lost\n%s",
		service.Name, alone.Cluster, alone.Revision, AddMembersHint)
	return err
}

// refuseForce returns an error if the member with status s reaches another member.
func refuseForce(s *node.Status) error {
	for _, m := range s.Members {
		if m.ID != s.Member && m.Answers {
			return cmdutil.WithHint(fmt.Errorf("--force-new-cluster is refused: member %q answers; nothing was changed", m.Name),
				"while a majority of the members remains, replace the lost members instead. If the majority is lost permanently, stop every other member first")
		}
	}
	return nil
}

// AddMembersHint tells the user how to add the other hosts to a cluster of one member.
const AddMembersHint = `
add each other host: run "holdfast token create > token" here, and there:
  holdfast server --service --join-file token
`

// join has the service join a cluster as a new member.
func (p *Service) join(cmd *cobra.Command, r *Replacement, token string) error {
	// The token applies to one start only. Ctrl-C or a reboot can lead to a start without it.
	data, err := datadir.Open(r.Config, datadir.System(slog.New(slog.DiscardHandler)))
	if err != nil {
		return err
	}
	if err := errors.Join(data.Reserve(), data.Close()); err != nil {
		return err
	}
	var joined *node.Status
	err = r.Commit(cmd.Context(), service.Once{Variable: "HOLDFAST_JOIN=" + token}, p.Serves(func(s *node.Status) error {
		if joined = s; len(s.Members) < 2 {
			return errors.New("the member is alone in its cluster")
		}
		return nil
	}))
	if err != nil {
		return err
	}
	fmt.Fprintf(cmd.OutOrStdout(), "%s runs a member of cluster %s, which has %d members; %s\n", service.Name, joined.Cluster, len(joined.Members), joined.Quorum.Text)
	r.PrintPrevious(cmd.OutOrStdout())
	return nil
}
