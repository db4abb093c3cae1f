// Package availability checks that `holdfast status --check` tells the truth about availability.
//
// The invariant is: if a client that reaches a member has failed for 30 seconds through the
// cluster's fault, or the cluster tolerates fewer failures than its number of voters gives, the check
// fails on every member that answers. Such problems clear within 30 seconds of healing.
//
// A test describes each outage that it causes or notices with an Outage, and calls AwaitCleared once
// the cluster has healed. A new kind of problem needs an entry in explains.
package availability

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// Limit is how long the status may lag behind an outage or a recovery.
const Limit = 30 * time.Second

// explains reports whether a problem can be the cause of an outage. Other problems are ignored, so
// that an expiring certificate neither satisfies the invariant nor violates it.
func explains(n admintypes.StatusNeed) bool {
	return slices.Contains([]string{
		"cut-off", "no-quorum", "no-leader", "member-silent", "members-disconnected", "member-behind",
		"no-space", "data-differs", "state-damaged", "read-only", "former-cluster",
	}, n.Reason)
}

// Member is a member whose status is judged.
type Member struct {
	Name string
	// Status returns the member's own status, or an error if the member does not answer.
	Status func(context.Context) (*admintypes.Status, error)
}

// Outage follows one condition that the status must report. The zero value is ready for use.
type Outage struct {
	What    string // describes the condition in a violation
	Reduced bool   // the status must also show a reduced failure tolerance
	Judged  int    // number of responses that were judged

	since, checked time.Time
	sampled        time.Time // the latest call of Observe
	unknown        bool      // the latest sample was passed to Unknown
	misses         int       // consecutive checks in which a member hid the outage
	missed         error
}

// Observe records whether the condition holds now. After Limit, it checks the status of members at
// most once a second. It returns a violation if a member hid the outage in two consecutive checks,
// and the condition still holds afterward. A check that races with the recovery is thus harmless.
func (o *Outage) Observe(ctx context.Context, holds bool, members ...Member) error {
	o.sampled, o.unknown = time.Now(), false
	switch {
	case !holds:
		o.since, o.misses = time.Time{}, 0
	case o.since.IsZero():
		o.since = time.Now()
	case o.misses >= 2:
		err := fmt.Errorf("%s for %s, but %w", o.What, time.Since(o.since).Round(time.Second), o.missed)
		o.since, o.misses = time.Time{}, 0
		return err
	case time.Since(o.since) >= Limit && time.Since(o.checked) >= time.Second:
		before := o.Judged
		hidden, _ := o.check(ctx, members)
		if o.checked = time.Now(); hidden != nil {
			o.missed = hidden
			o.misses++
		} else if o.Judged > before { // a check without a response proves nothing
			o.misses = 0
		}
	}
	return nil
}

// Unknown records a sample that cannot tell whether the condition holds, because the client's member
// did not respond. One such sample only stops the clock. A second sample in a row ends the outage,
// because the client no longer reaches its member.
func (o *Outage) Unknown() {
	if o.unknown {
		o.since, o.misses = time.Time{}, 0
	} else if !o.since.IsZero() {
		o.since = o.since.Add(time.Since(o.sampled))
	}
	o.unknown = true
}

var errNoMembers = errors.New("there is no member to judge")

// Await waits until every member answers and reports the condition, which must hold until Await
// returns. It suits a test that cannot afford to wait for Limit.
func (o *Outage) Await(ctx context.Context, members ...Member) error {
	if len(members) == 0 {
		return errNoMembers
	}
	if err := within(ctx, func() error { return errors.Join(o.check(ctx, members)) }); err != nil {
		return fmt.Errorf("%s for %s, but %w", o.What, Limit, err)
	}
	return nil
}

// check returns an error for each member that answers and hides the outage, and for each member that
// does not answer.
func (o *Outage) check(ctx context.Context, members []Member) (hidden, silent error) {
	for _, m := range members {
		s, err := m.Status(ctx)
		if err != nil {
			silent = errors.Join(silent, fmt.Errorf("the status of %s: %w", m.Name, err))
			continue
		}
		o.Judged++
		if q := s.Quorum; !slices.ContainsFunc(s.Needs, explains) || o.Reduced && q.CanLose >= q.Voters-q.Needed && q.CanLose > 0 {
			hidden = errors.Join(hidden, fmt.Errorf("the status of %s says %q, with the problems %+v", m.Name, q.Text, s.Needs))
		}
	}
	return hidden, silent
}

// AwaitCleared waits until all members answer in one round without a problem of availability, and
// with the full failure tolerance. Call it when all members serve clients again.
func AwaitCleared(ctx context.Context, members ...Member) error {
	err := within(ctx, func() (left error) {
		for _, m := range members {
			s, err := m.Status(ctx)
			if err == nil && (slices.ContainsFunc(s.Needs, explains) || s.Quorum.CanLose != s.Quorum.Voters-s.Quorum.Needed) {
				err = fmt.Errorf("it says %q, with the problems %+v", s.Quorum.Text, s.Needs)
			}
			if err != nil {
				left = errors.Join(left, fmt.Errorf("the status of %s: %w", m.Name, err))
			}
		}
		return left
	})
	if err != nil {
		return fmt.Errorf("the cluster healed more than %s ago; %w", Limit, err)
	}
	return nil
}

// within polls until probe succeeds. It gives up after three attempts that began after Limit, so
// that a slow test host does not cause a violation.
func within(ctx context.Context, probe func() error) error {
	began, late := time.Now(), 0
	return testkit.PollSlowly(ctx, time.Hour, func() error {
		if time.Since(began) >= Limit {
			late++
		}
		err := probe()
		if err != nil && late >= 3 {
			return testkit.Permanent(err)
		}
		return err
	})
}
