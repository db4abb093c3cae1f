package securitycmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/audit"
)

// NewAudit returns the command `holdfast audit`.
func NewAudit() *cobra.Command {
	cmd := &cobra.Command{
		Use: "audit", Short: "Read and verify the audit log",
		Long: `Read and verify the audit log. Each member keeps its own audit log of denied
requests, logins, and changes to permissions, keys and members. These commands
read the logs of all members at the given endpoints. Reading an audit log
requires the role auditor or admin, and is recorded as an audit event.

For a cluster of Consul agents, specify the HTTP address of each server:

  --endpoints http://10.0.0.1:8500,http://10.0.0.2:8500

For a stopped member, use ` + "`holdfast debug audit`.",
		Example: `  holdfast audit show --since 2h
  holdfast audit verify`,
	}
	cmd.AddCommand(newAuditShow(), newAuditVerify(), newAuditKeys())
	return cmd
}

// auditMember is a member whose audit log is being read.
type auditMember struct{ adminclient.AuditMember }

// findAuditMembers returns the members at the endpoints, without duplicates. missing contains an
// error for each endpoint that did not respond.
func findAuditMembers(ctx context.Context, t *cmdutil.Target) (found []auditMember, missing []error, err error) {
	client, err := t.ClientForAll()
	if err != nil {
		return nil, nil, err
	}
	members, missing := client.AuditMembers(ctx)
	if len(members) == 0 {
		return nil, nil, errors.Join(missing...)
	}
	for _, m := range members {
		found = append(found, auditMember{m})
	}
	return found, missing, nil
}

// errAuditIncomplete reports that the output is incomplete. The causes have already been printed.
var errAuditIncomplete = errors.New("the output is incomplete: failed to retrieve the audit logs listed above")

func printMissing(w io.Writer, missing []error) error {
	if len(missing) == 0 {
		return nil
	}
	for _, err := range missing {
		fmt.Fprintf(w, "no audit log from %v\n", err)
	}
	return errAuditIncomplete
}

func newAuditShow() *cobra.Command {
	var t cmdutil.Target
	var since, until, output string
	var filter audit.Filter
	var follow bool
	cmd := &cobra.Command{
		Use: "show", Short: "Print the audit logs of all members, oldest event first", Args: cobra.NoArgs,
		Long: `Print the audit logs of all members at the given endpoints, sorted by time. Each
line shows the time, the member and sequence number, the actor, the action, the
target of the action and the outcome. The outcome "asked" indicates an event
that was logged before the action was performed.

With --output json, each line is a JSON object signed by the member. To verify
the saved output on any host, run ` + "`holdfast audit verify FILE`" + `.

The exit code is 1 if a member does not respond.`,
		Example: `  # Show the last two hours of all members, oldest first.
  holdfast audit show --since 2h

  # Show the requests of ann that were refused.
  holdfast audit show --actor ann --outcome refused

  # Show new events as they occur.
  holdfast audit show --follow`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			q := admintypes.AuditQuery{Follow: follow, Signed: output == "json"}
			if err := parseSince(since, time.Now(), &q); err != nil {
				return cmdutil.UsageError(err)
			}
			if err := completeFilter(&filter, until, time.Now()); err != nil {
				return cmdutil.UsageError(err)
			}
			if follow && since == "" {
				q.Last = 10
			}
			members, missing, err := findAuditMembers(cmd.Context(), &t)
			if err != nil {
				return err
			}
			show := printEvent
			if output == "json" {
				show = func(w io.Writer, e auditEvent) error { _, err := fmt.Fprintf(w, "%s\n", e.text); return err }
			}
			failed, err := mergeAudits(cmd.Context(), members, q, func(e auditEvent) error {
				if !filter.Match(e.Event) {
					return nil
				}
				return show(cmd.OutOrStdout(), e)
			})
			if err != nil || follow && cmd.Context().Err() != nil {
				return err
			}
			return printMissing(cmd.ErrOrStderr(), append(missing, failed...))
		},
	}
	t.AddFlags(cmd)
	t.AddUserFlag(cmd)
	cmd.Flags().StringVar(&since, "since", "", "show events since this sequence number, timestamp (2026-01-31 14:00, or RFC 3339) or relative duration (2h, 7d)")
	cmd.Flags().StringVar(&until, "until", "", "show only events before this timestamp or relative duration")
	cmd.Flags().StringVar(&filter.Actor, "actor", "", "show only events of this name, etcd user or accessor ID")
	cmd.Flags().StringVar(&filter.Action, "action", "", "show only actions with a word that begins with this text, such as delete")
	cmd.Flags().StringVar(&filter.Outcome, "outcome", "", "show only events with this outcome: asked, done or refused")
	cmd.Flags().StringVar(&filter.Text, "search", "", "show only events that contain this text, ignoring case, or whose range of keys contains it")
	cmd.Flags().BoolVarP(&follow, "follow", "f", false, "stream new events; without --since, the last 10 events are printed first")
	cmdutil.AddOutputFlag(cmd, &output)
	return cmd
}

// parseSince parses the value of --since into q.
func parseSince(text string, now time.Time, q *admintypes.AuditQuery) error {
	if text == "" {
		return nil
	}
	if n, err := strconv.ParseUint(text, 10, 64); err == nil {
		q.From = n
		return nil
	}
	for _, layout := range []string{time.RFC3339Nano, "2006-01-02 15:04:05", "2006-01-02 15:04", time.DateOnly} {
		if at, err := time.ParseInLocation(layout, text, time.Local); err == nil {
			q.Since = at
			return nil
		}
	}
	ago, err := userfile.ParseDuration(text)
	if err != nil || ago <= 0 {
		return fmt.Errorf("--since %q: expected a number, a time such as 2026-01-31 14:00, or a duration such as 2h", text)
	}
	q.Since = now.Add(-ago)
	return nil
}

// completeFilter checks --outcome, and parses the value of --until into f.
func completeFilter(f *audit.Filter, until string, now time.Time) error {
	if !audit.ValidOutcome(f.Outcome) {
		return fmt.Errorf("--outcome %q: expected asked, done or refused", f.Outcome)
	}
	var q admintypes.AuditQuery
	if parseSince(until, now, &q) != nil || until != "" && q.Since.IsZero() {
		return fmt.Errorf("--until %q: expected a time such as 2026-01-31 14:00, or a duration such as 2h", until)
	}
	f.Until = q.Since
	return nil
}

// auditEvent is a parsed audit event, together with the line that the member sent.
type auditEvent struct {
	audit.Line
	text []byte
}

// mergeAudits reads the audit logs of all members concurrently and calls f for each event in time
// order. With AuditQuery.Follow, events are delivered in arrival order. failed contains an error
// for each log that could not be read to the end.
func mergeAudits(ctx context.Context, members []auditMember, q admintypes.AuditQuery, f func(auditEvent) error) (failed []error, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	errs := make([]error, len(members))
	streams := make([]chan auditEvent, len(members))
	if q.Follow {
		streams = streams[:1]
	}
	for i := range streams {
		streams[i] = make(chan auditEvent, 64)
	}
	var reading sync.WaitGroup
	for i, m := range members {
		to := streams[min(i, len(streams)-1)]
		reading.Go(func() {
			errs[i] = m.read(ctx, q, to)
			if !q.Follow {
				close(to)
			}
		})
	}
	if q.Follow {
		go func() { reading.Wait(); close(streams[0]) }()
	}
	heads := make([]*auditEvent, len(streams))
	for err == nil {
		oldest := -1
		for i, s := range streams {
			if heads[i] == nil {
				if e, ok := <-s; ok {
					heads[i] = &e
				}
			}
			if heads[i] != nil && (oldest < 0 || heads[i].Time.Before(heads[oldest].Time)) {
				oldest = i
			}
		}
		if oldest < 0 {
			break
		}
		err = f(*heads[oldest])
		heads[oldest] = nil
	}
	cancel()
	reading.Wait()
	for i, e := range errs {
		if e != nil {
			failed = append(failed, fmt.Errorf("%s: %w", members[i], e))
		}
	}
	return failed, err
}

// read sends the member's events to a channel. With AuditQuery.Follow, read reconnects after a
// failure and resumes after the last event received.
func (m auditMember) read(ctx context.Context, q admintypes.AuditQuery, to chan<- auditEvent) error {
	for {
		_, err := m.Client.Audit(ctx, q, func(text []byte) error {
			e := auditEvent{text: slices.Clone(text)}
			if err := json.Unmarshal(text, &e.Line); err != nil {
				return fmt.Errorf("invalid response from %s: %w", m, err)
			}
			select {
			case to <- e:
				q.From, q.Last, q.Since = e.Seq+1, 0, time.Time{}
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		})
		if !q.Follow || ctx.Err() != nil || err != nil && fault.From(err).Kind == fault.Denied {
			return err
		}
		if !wait.For(ctx, time.Second) {
			return ctx.Err()
		}
	}
}

// printEvent prints an event as text.
func printEvent(w io.Writer, e auditEvent) error {
	who := cmdutil.Printable(e.Principal())
	switch {
	case e.User != "" && e.User != e.Who:
		who = strings.TrimSpace(who + " as user " + cmdutil.Printable(e.User))
	case who == "":
		who = "-"
	}
	if e.Token != "" && !strings.Contains(e.Subject, e.Token) {
		who += " with token " + cmdutil.Printable(e.Token)
	}
	text := fmt.Sprintf("%s  %s/%d  %s  %s", e.Time.Local().Format("2006-01-02 15:04:05.000"), cmdutil.Printable(e.Name), e.Seq, who, cmdutil.Printable(e.Action))
	if e.Subject != "" {
		text += "  " + admintypes.ShortenIssuers(cmdutil.Printable(e.Subject))
	}
	_, err := fmt.Fprintf(w, "%s: %s\n", text, cmdutil.Printable(e.Outcome))
	return err
}
