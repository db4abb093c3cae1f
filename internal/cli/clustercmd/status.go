package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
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
	var ignore []string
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
A problem whose reason is passed to --ignore is still shown, but does not fail
the check. --output json prints the full status with stable field names.`,
		Args: cobra.NoArgs,
		Example: `  holdfast status

  # For monitoring: print only problems, and exit with 1 if there are any.
  holdfast status --check

  # Between the restarts of two members: a lack of space is no reason to wait.
  holdfast status --check --ignore store-fills,disk-fills`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := checkIgnored(ignore, check); err != nil {
				return err
			}
			s, err := readStatus(cmd.Context(), &t)
			if err != nil {
				return err
			}
			counted, ignored := withoutProblems(s, ignore)
			switch {
			case output == "json":
				err = cmdutil.PrintJSON(cmd.OutOrStdout(), s)
			case check || s.Waiting:
				err = printCheck(cmd.OutOrStdout(), &counted, ignored)
			default:
				err = printStatus(cmd.OutOrStdout(), &s, time.Now())
			}
			if err == nil && (s.Waiting || check && !counted.Healthy()) {
				return cmdutil.ExitCode(1)
			}
			return err
		},
	}
	t.AddFlags(cmd)
	t.AddUserFlag(cmd)
	cmdutil.AddOutputFlag(cmd, &output)
	cmd.Flags().BoolVar(&check, "check", false, "print only problems, and exit with status 1 if a problem is found")
	cmd.Flags().StringSliceVar(&ignore, "ignore", nil, "with --check, do not fail for problems with this `reason` (repeatable or comma-separated)")
	return cmd
}

// checkIgnored validates the values of --ignore.
func checkIgnored(reasons []string, check bool) error {
	if len(reasons) > 0 && !check {
		return cmdutil.UsageError(errors.New("--ignore requires --check"))
	}
	for _, reason := range reasons {
		if problem.Of(reason, "").Severity != "" {
			continue
		}
		hint := "docs/reference/problems.md lists the reasons"
		if similar := similarReasons(reason); len(similar) > 0 {
			hint = "did you mean " + strings.Join(similar, " or ") + "? " + hint
		}
		return cmdutil.WithHint(cmdutil.UsageError(fmt.Errorf("--ignore: no problem has the reason %q", reason)), hint)
	}
	return nil
}

// similarReasons returns up to three reasons whose words match the most letters of text.
func similarReasons(text string) (similar []string) {
	best := 4 // shorter matches are accidental
	for _, p := range problem.All() {
		letters := 0
		for word := range strings.SplitSeq(p.Reason, "-") {
			if strings.Contains(strings.ToLower(text), word) {
				letters += len(word)
			}
		}
		if letters > best {
			best, similar = letters, nil
		}
		if letters == best {
			similar = append(similar, p.Reason)
		}
	}
	return similar[:min(len(similar), 3)]
}

// withoutProblems returns s without the problems that have one of the reasons, and those problems.
func withoutProblems(s admintypes.Status, reasons []string) (rest admintypes.Status, removed []admintypes.StatusNeed) {
	rest = s
	rest.Needs = nil
	for _, n := range s.Needs {
		if slices.Contains(reasons, n.Reason) {
			removed = append(removed, n)
		} else {
			rest.Needs = append(rest.Needs, n)
		}
	}
	return rest, removed
}

// printCheck prints the ignored problems, followed by the problems of s.
func printCheck(w io.Writer, s *admintypes.Status, ignored []admintypes.StatusNeed) error {
	for _, n := range ignored {
		fmt.Fprintf(w, "ignored (%s): %s\n", n.Reason, cmdutil.Printable(n.What))
	}
	if len(ignored) > 0 && s.Healthy() {
		_, err := fmt.Fprintf(w, "no other problems found; %s\n", s.Quorum.Text)
		return err
	}
	return printProblems(w, s)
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
	if site := (config.Site{Datacenter: s.Datacenter, Domain: s.Domain}); site.Match(config.DefaultSite()) != nil {
		line("datacenter", "%s (DNS domain %s)", s.Datacenter, s.Domain)
	}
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
	printSizes(tw, s)
	line("connections", "%d", s.Connections)
	line("encryption", "key %s, generation %d, unlocked by %s", s.Sealing.Fingerprint, s.Sealing.Generation, s.Sealing.Key)
	line("", "%s", s.Sealing.Protects)
	line("", "key slots: %s", strings.Join(s.Sealing.Slots, ", "))
	if b := s.Backups; b != nil && b.Schedule != nil {
		line("backups", "to %s", b.Schedule.To)
		if b.Progress != nil {
			line("", "latest full backup %s, covered until %s", cmdutil.FormatTime(b.Progress.State), cmdutil.FormatTime(b.Progress.Covered))
		}
		if b.Progress != nil && b.Progress.HasChain() {
			line("", "%s", cmdutil.DescribeOpened(b.Progress.Opened))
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

// printSizes prints the position in the log and the size of the data.
func printSizes(tw *cmdutil.Table, s *admintypes.Status) {
	line := tw.Field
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
	var sizes []string
	for _, k := range s.Keyspaces {
		if k.SizeInUse > 0 {
			sizes = append(sizes, cmdutil.Printable(k.Name)+" "+userfile.BinarySize(k.SizeInUse))
		}
	}
	switch {
	case len(sizes) > 0 && s.Quota > 0:
		line("keyspaces", "%s; the quota counts only etcd", strings.Join(sizes, ", "))
	case len(sizes) > 0:
		line("keyspaces", "%s", strings.Join(sizes, ", "))
	}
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
