package health

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
)

const (
	// copyActive is how long a rejected copy counts as running. Supervisors restart it sooner.
	copyActive = 20 * time.Second
	// copyPatience is how long an outdated DNS record may lead elsewhere than to a restarted member.
	copyPatience = 90 * time.Second
	// copyRemembered is how long the status mentions a copy that has stopped.
	copyRemembered = time.Hour
)

// copyReport describes a replica.Rejection.
type copyReport struct {
	Member    string `json:"member"`
	Host      string `json:"host"`
	Active    bool   `json:"active,omitempty"` // it keeps trying
	Duplicate bool   `json:"duplicate,omitempty"`
}

func (m *Monitor) reportCopies() (list []copyReport) {
	now := m.Env.Now()
	for _, r := range m.Replica.Rejections() {
		if age := now.Sub(r.Last); age < copyRemembered && (r.Duplicate || age < copyActive) {
			lasts := r.Last.Sub(r.First)
			active := age < copyActive && (r.Duplicate && lasts >= time.Second || lasts >= copyPatience)
			list = append(list, copyReport{admintypes.HexID(r.Member), r.Host, active, r.Duplicate})
		}
	}
	return list
}

// assessCopies reports the processes that run on copies of the members' data directories, and the
// members that a forced recovery has left running.
func (a *assessment) assessCopies() {
	copies := map[[2]string]copyReport{}
	for _, id := range slices.Sorted(maps.Keys(a.reports)) {
		r := a.reports[id]
		for _, c := range r.Copies {
			if net.ParseIP(c.Host) == nil || !slices.ContainsFunc(a.Members, func(m admintypes.StatusMember) bool { return m.ID == c.Member }) {
				continue
			}
			key := [2]string{c.Member, c.Host}
			c.Active, c.Duplicate = c.Active || copies[key].Active, c.Duplicate || copies[key].Duplicate
			copies[key] = c
		}
		if r.Forced {
			a.Report(problem.ForcedRecovery, "a recent forced recovery lost any writes that only the removed members had, so revoked access may work again",
				"unless you have already done so, "+admintypes.RepeatLostChanges)
		}
		if len(r.LeftBehind) > 0 {
			a.Report(problem.CopyRunning, fmt.Sprintf("a forced recovery removed members that still run, and may accept writes as a second cluster: %q", r.LeftBehind),
				"choose one cluster, and stop the members of the other. Writes are not replicated between them, so keep the stopped members' data until you have compared both")
		}
	}
	for _, key := range slices.SortedFunc(maps.Keys(copies), func(a, b [2]string) int { return strings.Compare(a[0]+a[1], b[0]+b[1]) }) {
		c, name := copies[key], a.NameOf(key[0])
		what := fmt.Sprintf("a second process with a copy of the data directory of %s has connected from %s, and was rejected", name, c.Host)
		remedy := "if that host is a clone, stop Holdfast there\nif the member is meant to move there, first stop its other process"
		if !c.Duplicate {
			what = fmt.Sprintf("a process has connected as %s from %s, and was rejected because the listed address of that member does not lead to it", name, c.Host)
			remedy = "if that host is a clone, stop Holdfast there\nif the member has moved, write its entry as NAME=NEW-HOST on every host\notherwise, check that the other members reach its peer port"
		}
		if c.Active {
			a.Report(problem.CopyRunning, what, remedy)
		} else {
			a.Report(problem.CopyStopped, what, remedy)
		}
	}
}
