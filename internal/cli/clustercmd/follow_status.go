package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// localFlags holds the flags of commands that act on the standby on this host.
type localFlags struct {
	server serverFlags
	given  *config.Config
	output string
}

// define registers the server flags. Most server flags are hidden because they apply only if the
// standby is stopped.
func (l *localFlags) define(cmd *cobra.Command) {
	l.given = config.Server()
	l.server.define(cmd.Flags(), l.given)
	cmd.Flags().VisitAll(func(fl *pflag.Flag) {
		fl.Hidden = fl.Name != "data-dir" && fl.Name != "seal-kek" && fl.Name != "config"
	})
	cmdutil.AddOutputFlag(cmd, &l.output)
}

// config returns the configuration that the flags describe.
func (l *localFlags) config(cmd *cobra.Command) (*config.Config, error) {
	if defaultsToService(cmd) {
		l.server.file = packagedConfig
	}
	return l.server.loadWithEnv(cmd, l.given)
}

func newFollowStatus() *cobra.Command {
	var l localFlags
	var check bool
	cmd := &cobra.Command{
		Use: "status", Short: "Show the state of the standby on this host", Args: cobra.NoArgs,
		Example: "  holdfast standby status --check --data-dir standby.data",
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := l.config(cmd)
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeoutCause(cmd.Context(), 10*time.Second, errors.New("the standby is not responding"))
			defer cancel()
			s, err := askLocal(ctx, c.DataDir, api.StandbyStatus, api.None{})
			if err != nil {
				return err
			}
			if s.Problems == nil { // the standby runs an earlier release
				s.Problems = append([]string{}, s.Lags(time.Now())...)
			}
			if l.output == "json" {
				err = cmdutil.PrintJSON(cmd.OutOrStdout(), s)
			} else {
				err = printStandby(cmd.OutOrStdout(), &s, c.DataDir, time.Now())
			}
			if err == nil && check && len(s.Problems) > 0 {
				return cmdutil.ExitCode(1)
			}
			return err
		},
	}
	l.define(cmd)
	cmd.Flags().BoolVar(&check, "check", false, "exit with status 1 unless the standby is up to date and ready for failover")
	return cmd
}

func printStandby(w io.Writer, s *admintypes.StandbyStatus, dataDir string, now time.Time) error {
	tw := cmdutil.NewTable(w)
	tw.Printf("follows\t%s at %s\n", cmp.Or(s.Cluster, "an unknown cluster (no data received yet)"), strings.Join(s.From, ","))
	switch s.State {
	case admintypes.StateCopying:
		tw.Printf("state\tcopying the full state: %s\n", userfile.RoundedSize(s.Copied))
	case admintypes.StateWaiting:
		tw.Printf("state\tNOT CONNECTED: %s\n", s.Reason)
	case admintypes.StateDiverged:
		tw.Printf("state\tDIVERGED: %s\n", s.Reason)
	default:
		tw.Printf("state\t%s\n", s.State)
	}
	if s.Hint != "" {
		tw.Printf("what to do\t%s\n", withDataDir(s.Hint, dataDir))
	}
	if s.Successor != "" {
		tw.Printf("NOT NEEDED\tanother cluster has taken over at %s. %s\n", s.Successor, withDataDir("To follow it, run `holdfast standby reseed`", dataDir))
	}
	if !s.Covered.IsZero() {
		tw.Printf("revision\t%d\nup to date as of\t%s (%s ago)\n", s.Revision, s.Covered.Format(time.RFC3339), now.Sub(s.Covered).Round(time.Second))
	}
	for _, p := range s.Problems {
		tw.Printf("problem\t%s\n", p)
	}
	for _, a := range s.Advice {
		tw.Printf("recommended\t%s: %s\n", a.What, a.Remedy)
	}
	return tw.Flush()
}

// withDataDir adds --data-dir to the commands in hint that require it.
func withDataDir(hint, dataDir string) string {
	for _, command := range []string{"`holdfast standby reseed", "`holdfast standby status"} {
		hint = strings.ReplaceAll(hint, command+"`", command+" --data-dir "+shell.Quote(dataDir)+"`")
	}
	return hint
}
