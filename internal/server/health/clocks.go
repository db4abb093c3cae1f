package health

import (
	"context"
	"fmt"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/security/certs"
)

// checkClocks reports clocks that differ by more than certificates are backdated.
func (m *Monitor) checkClocks(_ context.Context, a *assessment) {
	type clock struct {
		member string
		ahead  time.Duration
	}
	slow, fast := clock{member: a.Member}, clock{member: a.Member}
	for _, p := range m.Replica.Status().Peers {
		switch c := (clock{admintypes.HexID(p.ID), m.contacts.of(p.ID).ahead}); {
		case c.ahead < slow.ahead:
			slow = c
		case c.ahead > fast.ahead:
			fast = c
		}
	}
	if skew := fast.ahead - slow.ahead; skew > certs.Backdate {
		a.Report(problem.ClockSkew, fmt.Sprintf("the clock of %s is %s behind the clock of %s, so a member rejects newly issued certificates",
			a.NameOf(slow.member), skew.Round(time.Minute), a.NameOf(fast.member)), "synchronize the clocks of all members, for example with NTP")
	}
}

// AgreedTime returns two times that one wrong clock cannot change: the clocks of most voters have
// reached the first, and the clocks of most voters have not passed the second. ok is false if too few
// voters have reported their time.
func (m *Monitor) AgreedTime() (reached, notPassed time.Time, ok bool) {
	status := m.Replica.Status()
	var clocks []time.Time
	voters := 0
	if !status.Learner {
		clocks, voters = append(clocks, m.Env.Now().Round(0)), 1
	}
	for _, p := range status.Peers {
		if p.Learner {
			continue
		}
		voters++
		if c := m.contacts.of(p.ID); c.answers && c.report != nil && !c.report.Time.IsZero() {
			clocks = append(clocks, c.report.Time.Add(time.Since(c.asked))) // unaffected by a step of this member's clock
		}
	}
	return agree(clocks, voters)
}

func agree(clocks []time.Time, voters int) (reached, notPassed time.Time, ok bool) {
	majority := voters/2 + 1
	if len(clocks) < majority {
		return time.Time{}, time.Time{}, false
	}
	slices.SortFunc(clocks, time.Time.Compare)
	return clocks[len(clocks)-majority], clocks[majority-1], true
}
