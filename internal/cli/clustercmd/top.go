package clustercmd

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/base/uuid"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// top holds the flags of `holdfast top`.
type top struct {
	found uint64 // the reading of --lease that has a holder

	target           cmdutil.Target
	by, sort         string
	limit            int
	interval         time.Duration
	lease, session   string
	keyspace, prefix string
}

// NewTop returns the command `holdfast top`.
func NewTop() *cobra.Command {
	var t top
	cmd := &cobra.Command{
		Use: "top", Short: "Show which callers and prefixes use the cluster", Args: cobra.NoArgs,
		Long: `Show which callers use the cluster, or which prefixes fill it.

A caller is a subject, an etcd user, a certificate name, a Consul token or else
an address. Each member counts from its start, and the command adds up the
members that respond. This needs the operator role, but no quorum.

--by prefix scans the keys, and shows the size of a prefix and of its largest
children. This needs permission to read the prefix.`,
		Example: `  holdfast top

  # Who reads the most right now?
  holdfast top --interval 5s --sort read

  # What fills the store?
  holdfast top --by prefix
  holdfast top --prefix /registry/

  # Who holds the lease of a lock?
  holdfast top --lease 694d7a8c5b3e1f05`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := t.check(cmd); err != nil {
				return cmdutil.UsageError(err)
			}
			if t.by == "prefix" {
				return t.showPrefixes(cmd)
			}
			return t.showCallers(cmd)
		},
	}
	f := cmd.Flags()
	f.StringVar(&t.by, "by", "caller", "`view` to show: caller or prefix")
	f.StringVar(&t.sort, "sort", "requests", "`column` to sort callers by: "+columnNames())
	f.IntVar(&t.limit, "limit", 20, "maximum `number` of callers or prefixes")
	cmdutil.DurationVar(f, &t.interval, "interval", 0, "count only what happens during this `duration`, starting now")
	f.StringVar(&t.lease, "lease", "", "show the holder of the lease with this hexadecimal or decimal `ID`")
	f.StringVar(&t.session, "session", "", "show the holder of the Consul session with this `ID`")
	f.StringVar(&t.prefix, "prefix", "", "`prefix` to measure; implies --by prefix")
	cmdutil.AddKeyspaceFlag(cmd, &t.keyspace)
	f.Lookup("keyspace").Usage = "`name` of the keyspace to measure: etcd or consul-kv (default all)"
	cmdutil.AddResultFlag(cmd)
	t.target.AddFlags(cmd)
	t.target.AddUserFlag(cmd)
	return cmd
}

// check validates the flags, and selects the view.
func (t *top) check(cmd *cobra.Command) error {
	given := cmd.Flags().Changed
	ofPrefixes := given("prefix") || given("keyspace")
	if ofPrefixes && !given("by") {
		t.by = "prefix"
	}
	switch {
	case t.by != "caller" && t.by != "prefix":
		return fmt.Errorf("--by must be caller or prefix, not %q", t.by)
	case t.by == "caller" && ofPrefixes:
		return errors.New("--prefix and --keyspace apply only to --by prefix")
	case t.by == "prefix" && slices.ContainsFunc([]string{"sort", "interval", "lease", "session"}, given):
		return errors.New("--sort, --interval, --lease and --session apply only to --by caller")
	case given("lease") && given("session"):
		return errors.New("use either --lease or --session")
	case given("lease") && len(leaseIDs(t.lease)) == 0:
		return fmt.Errorf("--lease must be a hexadecimal or decimal lease ID, not %q", t.lease)
	case given("session") && !uuid.Valid(strings.ToLower(t.session)):
		return fmt.Errorf("--session must be a session's UUID, not %q", t.session)
	case t.limit < 1:
		return errors.New("--limit must be at least 1")
	case t.by == "prefix" && t.limit > 1000:
		return errors.New("--limit must be at most 1000 for prefixes")
	case t.interval < 0:
		return errors.New("--interval must not be negative")
	case t.sortColumn().value == nil:
		return fmt.Errorf("--sort must be one of %s, not %q", columnNames(), t.sort)
	}
	return nil
}

// leaseIDs returns the IDs that text can stand for. etcdctl prints an ID in hexadecimal, but in
// decimal with -w json, and some texts are valid in both bases.
func leaseIDs(text string) (ids []uint64) {
	if id, err := strconv.ParseUint(strings.TrimPrefix(text, "0x"), 16, 64); err == nil && id != 0 {
		ids = append(ids, id)
	}
	if id, err := strconv.ParseInt(text, 10, 64); err == nil && id != 0 && text[0] != '0' {
		ids = append(ids, uint64(id))
	}
	return ids
}

type callerUsage = admintypes.CallerUsage

// column is a counter in the table of callers.
type column struct {
	name     string
	value    func(callerUsage) int64
	format   func(int64) string
	optional bool // the column is omitted if all its values are zero
}

func columns() []column {
	count := func(n int64) string { return strconv.FormatInt(n, 10) }
	duration := func(n int64) string { return time.Duration(n).Round(time.Millisecond).String() }
	return []column{
		{"requests", func(c callerUsage) int64 { return int64(c.Requests) }, count, false},
		{"errors", func(c callerUsage) int64 { return int64(c.Errors) }, count, false},
		{"read", func(c callerUsage) int64 { return int64(c.BytesRead) }, userfile.BinarySize, false},
		{"written", func(c callerUsage) int64 { return int64(c.BytesWritten) }, userfile.BinarySize, false},
		{"work", func(c callerUsage) int64 { return int64(c.WorkSeconds * 1e9) }, duration, false},
		{"connections", func(c callerUsage) int64 { return c.Connections }, count, false},
		{"watches", func(c callerUsage) int64 { return c.Watches }, count, false},
		{"leases", func(c callerUsage) int64 { return c.Leases }, count, true},
		{"sessions", func(c callerUsage) int64 { return c.Sessions }, count, true},
		{"renewals", func(c callerUsage) int64 { return int64(c.Renewals) }, count, true},
		{"checks", func(c callerUsage) int64 { return int64(c.CheckUpdates) }, count, true},
	}
}

func columnNames() string {
	var names []string
	for _, c := range columns() {
		names = append(names, c.name)
	}
	return strings.Join(names, ", ")
}

// sortColumn returns the column of --sort, or the zero value if there is no such column.
func (t *top) sortColumn() column {
	for _, c := range columns() {
		if c.name == strings.ToLower(t.sort) {
			return c
		}
	}
	return column{}
}

// sample returns the counters of all callers, or of the holder of the selected lease or session.
func (t *top) sample(cmd *cobra.Command) (u admintypes.Usage, err error) {
	if t.lease == "" {
		return api.ShowUsage.UpTo(adminclient.MaxResponse).Call(cmd.Context(), &t.target, admintypes.UsageQuery{Session: t.session})
	}
	for _, id := range leaseIDs(t.lease) {
		t.found = id
		if u, err = api.ShowUsage.UpTo(adminclient.MaxResponse).Call(cmd.Context(), &t.target, admintypes.UsageQuery{Lease: id}); err != nil || len(u.Callers) > 0 {
			break
		}
	}
	return u, err
}

// measure returns a sample or, with --interval, the difference of two samples.
func (t *top) measure(cmd *cobra.Command) (admintypes.Usage, error) {
	before, err := t.sample(cmd)
	if err != nil || t.interval == 0 {
		return before, err
	}
	if !wait.For(cmd.Context(), t.interval) {
		return before, cmd.Context().Err()
	}
	after, err := t.sample(cmd)
	if err != nil {
		return after, err
	}
	return usageBetween(before, after)
}

// usageBetween returns the growth of the totals between two samples, with the later current values.
func usageBetween(before, after admintypes.Usage) (admintypes.Usage, error) {
	sameCounters := func(a, b admintypes.UsageMember) bool { return a.ID == b.ID && a.Since.Equal(b.Since) }
	if !slices.EqualFunc(before.Members, after.Members, sameCounters) {
		return after, cmdutil.WithHint(errors.New("a member started or stopped responding during the interval"), "run the command again")
	}
	for i := range after.Members {
		if m := &after.Members[i]; m.Error == "" {
			m.Since = before.Time
		}
	}
	earlier := map[[2]string]callerUsage{}
	for _, c := range before.Callers {
		earlier[[2]string{c.Kind, c.Name}] = c
	}
	growth := func(now, then uint64) uint64 { return now - min(now, then) } // a full table may have dropped the caller
	for i := range after.Callers {
		c := &after.Callers[i]
		e := earlier[[2]string{c.Kind, c.Name}]
		c.Requests, c.Errors = growth(c.Requests, e.Requests), growth(c.Errors, e.Errors)
		c.BytesRead, c.BytesWritten = growth(c.BytesRead, e.BytesRead), growth(c.BytesWritten, e.BytesWritten)
		c.Renewals, c.CheckUpdates = growth(c.Renewals, e.Renewals), growth(c.CheckUpdates, e.CheckUpdates)
		c.WorkSeconds = max(0, c.WorkSeconds-e.WorkSeconds)
	}
	return after, nil
}

func (t *top) showCallers(cmd *cobra.Command) error {
	u, err := t.measure(cmd)
	if err != nil {
		return err
	}
	for _, m := range u.Members {
		if m.Error != "" {
			fmt.Fprintf(cmd.ErrOrStderr(), "warning: the counters of %s are missing: %s\n", cmdutil.Printable(cmp.Or(m.Name, m.ID)), cmdutil.Printable(m.Error))
		}
	}
	held := cmp.Or(t.lease, t.session)
	if held != "" && len(u.Callers) == 0 {
		return cmdutil.WithHint(fmt.Errorf("no member knows a holder of %s", held),
			"check that the ID still exists. A member forgets holders when it restarts, and learns them again at their next renewal")
	}
	value := t.sortColumn().value
	slices.SortStableFunc(u.Callers, func(a, b callerUsage) int { return cmp.Compare(value(b), value(a)) })
	all := len(u.Callers)
	if all > 0 && held == "" && value(u.Callers[0]) == 0 {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: the column %s is zero for all callers, so the order means nothing\n", t.sortColumn().name)
	}
	if !cmdutil.WantsJSON(cmd) || cmd.Flags().Changed("limit") {
		u.Callers = u.Callers[:min(all, t.limit)]
	}
	if cmdutil.WantsJSON(cmd) {
		return cmdutil.PrintJSON(cmd.OutOrStdout(), u)
	}
	w := cmdutil.NewTable(cmd.OutOrStdout())
	if held != "" {
		w.Printf("The holder of %s is %s %s.\n\n", held, u.Callers[0].Kind, u.Callers[0].Name)
	}
	t.printCallers(w, u.Callers)
	if all > len(u.Callers) {
		w.Printf("(%d more; raise --limit to see them)\n", all-len(u.Callers))
	}
	t.printPeriod(w, u)
	return w.Flush()
}

func (t *top) printCallers(w *cmdutil.Table, callers []callerUsage) {
	shown := slices.DeleteFunc(columns(), func(c column) bool {
		used := slices.ContainsFunc(callers, func(u callerUsage) bool { return c.value(u) != 0 })
		return c.optional && !used && c.name != t.sortColumn().name
	})
	cells := []string{"CALLER", "KIND"}
	for _, c := range shown {
		cells = append(cells, strings.ToUpper(c.name))
	}
	w.Row(cells...)
	for _, u := range callers {
		cells = []string{cmp.Or(u.Name, "-"), u.Kind}
		for _, c := range shown {
			cells = append(cells, c.format(c.value(u)))
		}
		w.Row(cells...)
	}
}

// printPeriod says since when the totals count, and gives the next step.
func (t *top) printPeriod(w *cmdutil.Table, u admintypes.Usage) {
	if t.interval > 0 {
		w.Printf("\nThe totals cover the last %s.\nTo see what fills the store, run: holdfast top --by prefix\n", t.interval)
		return
	}
	var starts []string
	for _, m := range u.Members {
		if m.Error == "" {
			starts = append(starts, cmdutil.FormatTime(m.Since)+" on "+cmp.Or(m.Name, m.ID))
		}
	}
	w.Printf("\nThe totals count since %s.\n", strings.Join(starts, ", "))
	if name := t.sortColumn().name; name == "leases" || name == "sessions" {
		w.Printf("Older %s count only after their next renewal.\n", name)
	}
	switch {
	case t.lease != "":
		w.Printf("To release its locks, stop that client, or run: holdfast ctl lease revoke %x\n", t.found)
	case t.session != "":
		w.Printf("To release its locks, stop that client and destroy the session.\n")
	default:
		w.Printf("To see what happens now, run: holdfast top --interval 5s --sort %s\n", t.sortColumn().name)
	}
}
