package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/server/hostadmin"
)

// NewStatus returns the command `holdfast status`.
func NewStatus() *cobra.Command {
	var t cmdutil.Target
	var output string
	var check bool
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the health of the cluster and any problems",
		Long: `Show the health of the cluster. The output starts with any problems and their
recommended fixes, followed by:

  - the members, their reachability, and the remaining failure tolerance
  - the leader, the revision and the database size
  - the state of encryption at rest
  - the certificates and their expiry dates
  - any insecure settings

The queried member also probes the other members. If none of the other members
is reachable, the command tries the other endpoints.

Use --check for monitoring and scripts. With --check, the command prints only
problems, and exits with status 1 if a problem is found or no member responds.
--output json prints the full status with stable field names.`,
		Args: cobra.NoArgs,
		Example: `  holdfast status

  # For monitoring: print only problems, and exit with 1 if there are any.
  holdfast status --check`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := readStatus(cmd.Context(), &t)
			if err != nil {
				return err
			}
			switch {
			case output == "json":
				err = cmdutil.PrintJSON(cmd.OutOrStdout(), s)
			case check || s.Waiting:
				err = printProblems(cmd.OutOrStdout(), &s)
			default:
				err = printStatus(cmd.OutOrStdout(), &s, time.Now())
			}
			if err == nil && (s.Waiting || check && !s.Healthy()) {
				return cmdutil.ExitCode(1)
			}
			return err
		},
	}
	t.AddFlags(cmd)
	t.AddUserFlag(cmd)
	cmdutil.AddOutputFlag(cmd, &output)
	cmd.Flags().BoolVar(&check, "check", false, "print only problems, and exit with status 1 if a problem is found")
	return cmd
}

// readStatus returns the status of the target. If the default target fails, it looks for a listed
// host that waits to become a member, because such a host has not written a client context.
func readStatus(ctx context.Context, t *cmdutil.Target) (s admintypes.Status, err error) {
	members, err := t.Client()
	if err == nil {
		s, err = members.Status(ctx)
	}
	if err == nil || t.Context != "" || t.WithEnvironment().Endpoints != "" || errors.Is(err, cmdutil.ErrUsage) {
		return s, err
	}
	for _, dir := range cmdutil.ContextDirs() {
		sockets := hostadmin.DefaultSockets(dir)
		if dir == contexts.ServiceDir {
			sockets = append(sockets, contexts.ServiceSocket)
		}
		for _, path := range sockets {
			local := adminclient.New(adminclient.Options{Endpoints: []string{contexts.SocketScheme + path}, Env: cmdutil.ClientEnv()})
			if s, err := local.Status(ctx); err == nil && s.Waiting {
				return s, nil
			}
		}
	}
	return s, err
}

// printProblems prints the problems that require operator action.
func printProblems(w io.Writer, s *admintypes.Status) error {
	if len(s.Needs) == 0 {
		summary, detail := s.Verdict()
		_, err := fmt.Fprintf(w, "%s; %s\n", summary, detail)
		return err
	}
	fmt.Fprintln(w, "problems:")
	for _, n := range s.Needs {
		if n.Manual != "" {
			n.Remedy += "\nmore about " + n.Reason + ": " + n.Manual
		}
		if _, err := fmt.Fprint(w, "  ! ", formatNeed(n)); err != nil {
			return err
		}
	}
	return nil
}

// formatNeed returns a problem or a recommendation, with the lines of its remedy indented.
func formatNeed(n admintypes.StatusNeed) string {
	text := cmdutil.Printable(n.What) + "\n"
	for line := range strings.SplitSeq(n.Remedy, "\n") {
		text += "    " + cmdutil.Printable(line) + "\n"
	}
	return text
}

// printStatus prints s as text.
func printStatus(w io.Writer, s *admintypes.Status, now time.Time) error {
	if err := printProblems(w, s); err != nil {
		return err
	}
	for _, a := range s.Advice {
		fmt.Fprint(w, "recommendation: ", formatNeed(a))
	}
	fmt.Fprintln(w)
	tw := cmdutil.NewTable(w)
	line := tw.Field
	line("cluster", "%s (holdfast %s, feature level %d)", s.Cluster, s.Mode, s.FeatureLevel)
	if s.Generation != "" {
		line("generation", "%s", s.Generation)
	}
	role := "follower"
	switch {
	case s.Learner:
		role = "learner"
	case s.Leader == s.Member:
		role = "leader"
	case s.Leader == "":
		role = "no leader known"
	}
	line("member", "%s %s, %s", s.Member, s.Name, role)
	if s.Mode == string(config.ModeConsul) { // the revision and the quota describe etcd keys
		line("raft", "term %d, index %d, applied %d", s.Term, s.RaftIndex, s.AppliedIndex)
		line("size", "%s on disk", userfile.BinarySize(s.Size))
	} else {
		line("revision", "%d (term %d, index %d, applied %d)", s.Revision, s.Term, s.RaftIndex, s.AppliedIndex)
		line("size", "%s in use, %s on disk, quota %s", userfile.BinarySize(s.SizeInUse), userfile.BinarySize(s.Size), userfile.BinarySize(s.Quota))
	}
	if s.Mode == string(config.ModeServer) && s.CASize > 0 {
		line("", "%s of certificate records, outside the quota", userfile.BinarySize(s.CASize))
	}
	line("connections", "%d", s.Connections)
	line("encryption", "key %s, generation %d, unlocked by %s", s.Sealing.Fingerprint, s.Sealing.Generation, s.Sealing.Key)
	line("", "%s", s.Sealing.Protects)
	line("", "key slots: %s", strings.Join(s.Sealing.Slots, ", "))
	if b := s.Backups; b != nil && b.Schedule != nil {
		line("backups", "to %s", b.Schedule.To)
		if b.Progress != nil {
			line("", "latest full backup %s, covered until %s", cmdutil.FormatTime(b.Progress.State), cmdutil.FormatTime(b.Progress.Covered))
		}
	}
	for i, t := range s.Audit {
		key, state := "", fmt.Sprintf("sent up to event %d", t.Sent)
		if i == 0 {
			key = "audit log"
		}
		if t.Error != "" || t.Since != nil && now.Sub(*t.Since) > 5*time.Second { // very recent events are still in transit
			state += fmt.Sprintf(", %d pending", t.Pending)
		}
		if t.Error != "" {
			state += ": " + cmdutil.Printable(t.Error)
		}
		line(key, "to %s, %s", t.Target, state)
	}
	if s.Damage > 0 {
		line("CORRUPTION", "the scrub found %d corrupt files; see the log", s.Damage)
	}
	for _, a := range s.Alarms {
		line("ALARM", "%s", a)
	}
	if err := tw.Flush(); err != nil {
		return err
	}
	printUpgrade(w, s.Upgrade)
	fmt.Fprintln(w, "\nmembers")
	for _, m := range s.Members {
		mark := " "
		if m.Leader {
			mark = "*"
		}
		kind := ""
		if m.Learner {
			kind = " (learner)"
		}
		name := m.Name
		if name == "" {
			name = "(not started)"
		}
		tw.Printf("  %s %s\t%s%s\tpeers %s\tclients %s\t%s\n", mark, m.ID, name, kind, strings.Join(m.PeerURLs, ","), cmp.Or(strings.Join(m.ClientURLs, ","), "-"), reachability(s, m))
	}
	if err := tw.Flush(); err != nil {
		return err
	}
	printCertificates(tw, s, now)
	if err := tw.Flush(); err != nil {
		return err
	}
	fmt.Fprintln(w, "\ninsecure settings")
	if len(s.Weakenings) == 0 {
		fmt.Fprintln(w, "  none")
	}
	for _, weak := range s.Weakenings {
		fmt.Fprintf(w, "  ! %s\n", weak)
	}
	return nil
}

// reachability describes whether m is reachable.
func reachability(s *admintypes.Status, m admintypes.StatusMember) string {
	switch {
	case s.Quorum.Voters == 0: // earlier releases do not report reachability
		return ""
	case m.Repairs:
		return "repairing its corrupt state from another member"
	case m.Answers && m.Behind:
		return "reachable, but BEHIND"
	case m.ID == s.Member:
		return "queried member"
	case m.Answers:
		return "reachable"
	case m.LastHeard != nil:
		return "UNREACHABLE since " + m.LastHeard.UTC().Format("2006-01-02 15:04:05 UTC")
	}
	return "UNREACHABLE"
}

func printCertificates(tw *cmdutil.Table, s *admintypes.Status, now time.Time) {
	if len(s.Certificates) == 0 {
		return
	}
	tw.Printf("\ncertificates\n")
	for _, c := range s.Certificates {
		renews := "needs manual renewal"
		if c.RenewsItself {
			renews = "renews automatically"
		}
		left := c.NotAfter.Sub(now)
		state := fmt.Sprintf("%d days left", int(left.Hours()/24))
		if left < 0 {
			state = "EXPIRED"
		}
		tw.Printf("  %s\t%s\t%s\tuntil %s\t%s\t%s\n", c.Side, c.Use, c.Subject, c.NotAfter.UTC().Format("2006-01-02 15:04"), state, renews)
	}
}
