package clustercmd

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/server/node"
)

// NewStatus returns the command `holdfast status`.
func NewStatus() *cobra.Command {
	var t cmdutil.Target
	var output string
	var check bool
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the health of the cluster and any problems",
		Long: `Show the problems that you have to solve, and then the status of a member and its cluster: members, which of them answer and how
many more may fail, leader, revision and size, how the data directory is sealed, certificates and when they expire, and every
weakening in force.

The member that answers also contacts the others. If it cannot reach any, the command tries the other endpoints.

--check is for monitoring and scripts: it prints only the problems, and exits with 1 if there is one or if no member answers.
--output json prints everything as JSON; its field names are stable.`,
		Args: cobra.NoArgs,
		Example: `  holdfast status

  # For monitoring: print only problems, and exit with 1 if there are any.
  holdfast status --check`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			members, err := t.Client()
			if err != nil {
				return err
			}
			var s node.Status
			if err := members.Status(cmd.Context(), &s); err != nil {
				return err
			}
			switch {
			case output == "json":
				err = cmdutil.PrintJSON(cmd.OutOrStdout(), s)
			case check:
				err = printNeeds(cmd.OutOrStdout(), &s)
			default:
				err = printStatus(cmd.OutOrStdout(), &s, time.Now())
			}
			if err == nil && check && (len(s.Needs) > 0 || s.Quorum.Voters == 0) {
				return cmdutil.ExitCode(1)
			}
			return err
		},
	}
	t.AddFlags(cmd)
	t.AddUserFlag(cmd)
	cmdutil.AddOutputFlag(cmd, &output)
	cmd.Flags().BoolVar(&check, "check", false, "print only problems that you have to solve, and exit with 1 if there is one")
	return cmd
}

// printNeeds prints the problems that an operator has to solve.
func printNeeds(w io.Writer, s *node.Status) error {
	switch {
	case s.Quorum.Voters == 0:
		_, err := fmt.Fprintln(w, "the member that answered is of a release that does not say what needs you: update it")
		return err
	case len(s.Needs) == 0:
		_, err := fmt.Fprintf(w, "nothing needs you; %s\n", s.Quorum.Text)
		return err
	}
	fmt.Fprintln(w, "this needs you:")
	for _, n := range s.Needs {
		if _, err := fmt.Fprintf(w, "  ! %s\n    %s\n", n.What, n.Remedy); err != nil {
			return err
		}
	}
	return nil
}

// printStatus prints s as text.
func printStatus(w io.Writer, s *node.Status, now time.Time) error {
	if err := printNeeds(w, s); err != nil {
		return err
	}
	for _, a := range s.Advice {
		fmt.Fprintf(w, "worth doing: %s\n    %s\n", a.What, a.Remedy)
	}
	fmt.Fprintln(w)
	tw := tabwriter.NewWriter(w, 0, 4, 2, ' ', 0)
	line := func(key, format string, args ...any) { fmt.Fprintf(tw, "%s\t%s\n", key, fmt.Sprintf(format, args...)) }
	line("cluster", "%s (holdfast %s, feature level %d)", s.Cluster, s.Mode, s.FeatureLevel)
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
	line("revision", "%d (term %d, index %d, applied %d)", s.Revision, s.Term, s.RaftIndex, s.AppliedIndex)
	line("size", "%s in use, %s on disk, quota %s", bytesOf(s.SizeInUse), bytesOf(s.Size), bytesOf(s.Quota))
	line("connections", "%d", s.Connections)
	line("sealing", "key %s, generation %d, opened by %s", s.Sealing.Fingerprint, s.Sealing.Generation, s.Sealing.Key)
	line("", "%s", s.Sealing.Protects)
	line("", "key slots: %s", strings.Join(s.Sealing.Slots, ", "))
	if b := s.Backups; b != nil && b.Schedule != nil {
		line("backups", "to %s", b.Schedule.To)
		if b.Progress != nil {
			line("", "newest whole state %s, covered until %s", cmdutil.FormatTime(b.Progress.State), cmdutil.FormatTime(b.Progress.Covered))
		}
	}
	for i, t := range s.Audit {
		key, state := "", fmt.Sprintf("sent up to event %d", t.Sent)
		if i == 0 {
			key = "audit record"
		}
		if t.Error != "" || t.Since != nil && now.Sub(*t.Since) > 5*time.Second { // events that have just come are on their way
			state += fmt.Sprintf(", %d wait", t.Pending)
		}
		if t.Error != "" {
			state += ": " + cmdutil.Printable(t.Error)
		}
		line(key, "to %s, %s", t.Target, state)
	}
	if s.Damage > 0 {
		line("DAMAGE", "the scrub has found %d damaged files; see the log", s.Damage)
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
		fmt.Fprintf(tw, "  %s %s\t%s%s\tpeers %s\tclients %s\t%s\n", mark, m.ID, name, kind, strings.Join(m.PeerURLs, ","), strings.Join(m.ClientURLs, ","), heard(s, m))
	}
	if err := tw.Flush(); err != nil {
		return err
	}
	printCertificates(tw, s, now)
	if err := tw.Flush(); err != nil {
		return err
	}
	fmt.Fprintln(w, "\nweakenings in force")
	if len(s.Weakenings) == 0 {
		fmt.Fprintln(w, "  none")
	}
	for _, weak := range s.Weakenings {
		fmt.Fprintf(w, "  ! %s\n", weak)
	}
	return nil
}

// heard returns the text that says whether a member answers.
func heard(s *node.Status, m node.StatusMember) string {
	switch {
	case s.Quorum.Voters == 0: // an older release does not know
		return ""
	case m.Repairs:
		return "replaces its damaged state by that of another member"
	case m.ID == s.Member:
		return "was asked"
	case m.Answers:
		return "answers"
	case m.LastHeard != nil:
		return "DOES NOT ANSWER since " + m.LastHeard.UTC().Format("2006-01-02 15:04:05 UTC")
	}
	return "DOES NOT ANSWER"
}

func printCertificates(tw *tabwriter.Writer, s *node.Status, now time.Time) {
	if len(s.Certificates) == 0 {
		return
	}
	fmt.Fprintln(tw, "\ncertificates")
	for _, c := range s.Certificates {
		renews := "replace it in time"
		if c.RenewsItself {
			renews = "renews itself"
		}
		left := c.NotAfter.Sub(now)
		state := fmt.Sprintf("%d days left", int(left.Hours()/24))
		if left < 0 {
			state = "EXPIRED"
		}
		fmt.Fprintf(tw, "  %s\t%s\t%s\tuntil %s\t%s\t%s\n", c.Side, c.Use, c.Subject, c.NotAfter.UTC().Format("2006-01-02 15:04"), state, renews)
	}
}

// bytesOf returns a size as text.
func bytesOf(n int64) string {
	if n < 0 {
		return "none"
	}
	const unit = 1024
	if n < unit {
		return fmt.Sprintf("%d B", n)
	}
	value, i := float64(n), -1
	for value >= unit && i < 4 {
		value, i = value/unit, i+1
	}
	return fmt.Sprintf("%.1f %ciB", value, "KMGTP"[i])
}
