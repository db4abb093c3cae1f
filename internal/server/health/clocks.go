package health

import (
	"slices"
	"time"
)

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
