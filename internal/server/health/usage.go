package health

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/usage"
)

const (
	methodUsage = "node/usage"
	// usageTimeout exceeds reportTimeout, because the usage matters most while members are overloaded.
	usageTimeout = 2 * reportTimeout
	// maxCallerName limits the names in a response, in characters.
	maxCallerName = 128
)

// memberUsage is the response of methodUsage.
type memberUsage struct {
	Since   time.Time      `json:"since"`
	Callers []memberCaller `json:"callers"`
}

// memberCaller holds one member's counters for a caller. Leases and sessions are listed instead of
// counted, because a client may create a lease through one member and renew it through another. The
// values are the milliseconds since the creation or the last renewal.
type memberCaller struct {
	admintypes.CallerUsage
	LeaseAges   map[int64]int64  `json:"leaseAges,omitempty"`
	SessionAges map[string]int64 `json:"sessionAges,omitempty"`
}

func callerName(c usage.Caller) string { return fmt.Sprintf("%.*s", maxCallerName, c.Name) }

func (m *Monitor) ownUsage() (u memberUsage) {
	index := map[usage.Caller]int{}
	row := func(c usage.Caller) *memberCaller {
		if _, ok := index[c]; !ok {
			index[c] = len(u.Callers)
			u.Callers = append(u.Callers, memberCaller{admintypes.CallerUsage{Kind: c.Kind, Name: callerName(c)}, map[int64]int64{}, map[string]int64{}})
		}
		return &u.Callers[index[c]]
	}
	for c, n := range m.Registry.Usage().Counts() {
		row(c).Add(admintypes.CallerUsage{
			Requests: uint64(n[usage.Requests]), Errors: uint64(n[usage.Errors]),
			BytesRead: uint64(n[usage.BytesRead]), BytesWritten: uint64(n[usage.BytesWritten]),
			WorkSeconds: time.Duration(n[usage.WorkNanoseconds]).Seconds(),
			Renewals:    uint64(n[usage.Renewals]), CheckUpdates: uint64(n[usage.CheckUpdates]),
			Connections: n[usage.Connections], Watches: n[usage.Watches],
		})
	}
	leases, sessions := m.Core.Holders.All()
	now := m.Env.Now()
	for id, h := range leases {
		row(h.By).LeaseAges[id] = now.Sub(h.At).Milliseconds()
	}
	for id, h := range sessions {
		row(h.By).SessionAges[id] = now.Sub(h.At).Milliseconds()
	}
	u.Since = m.Registry.Usage().Since().UTC()
	return u
}

// serveUsage handles a request from another member.
func (m *Monitor) serveUsage(context.Context, policy.Principal, []byte) ([]byte, error) {
	return json.Marshal(m.ownUsage())
}

func (m *Monitor) usageOf(ctx context.Context, member uint64) (u memberUsage, err error) {
	if member == m.MemberID() {
		return m.ownUsage(), nil
	}
	ctx, cancel := context.WithTimeout(ctx, usageTimeout)
	defer cancel()
	answer, err := m.Replica.Call(ctx, member, methodUsage, nil)
	if err == nil {
		err = json.Unmarshal(answer, &u)
	} else if fault.From(err).Kind == fault.Unsupported {
		err = errNoCounters
	}
	return u, err
}

var errNoCounters = fault.New(fault.Unsupported, "the member runs an earlier release, which has no counters")

// Usage returns the sum of all members' counters. It needs no quorum, and checks no permissions.
func (m *Monitor) Usage(ctx context.Context) (admintypes.Usage, error) {
	return m.Holder(ctx, admintypes.UsageQuery{})
}

// Holder is like Usage, but lists only the callers that q selects.
func (m *Monitor) Holder(ctx context.Context, q admintypes.UsageQuery) (admintypes.Usage, error) {
	members, err := m.Members(ctx)
	if err != nil {
		return admintypes.Usage{}, err
	}
	out := admintypes.Usage{Time: m.Env.Now().UTC(), Members: make([]admintypes.UsageMember, len(members))}
	answers := make([]memberUsage, len(members))
	var asking sync.WaitGroup
	for i, peer := range members {
		asking.Go(func() {
			out.Members[i] = admintypes.UsageMember{ID: admintypes.HexID(peer.ID), Name: peer.Name}
			if u, err := m.usageOf(ctx, peer.ID); err != nil {
				out.Members[i].Error = err.Error()
			} else {
				answers[i], out.Members[i].Since = u, u.Since
			}
		})
	}
	asking.Wait()
	out.Callers = sumUsage(answers, q)
	if q.Holders != "" {
		out.Holders = holdersOf(answers, strings.Split(q.Holders, ","))
	}
	return out, nil
}

// holdersOf returns the known holders of the leases and sessions with the given IDs.
func holdersOf(answers []memberUsage, ids []string) (holders []admintypes.Holder) {
	leases, sessions := map[int64]claim{}, map[string]claim{}
	for _, u := range answers {
		for _, c := range u.Callers {
			keepLatest(leases, &c.CallerUsage, c.LeaseAges)
			keepLatest(sessions, &c.CallerUsage, c.SessionAges)
		}
	}

	for _, id := range ids {
		by := sessions[strings.ToLower(id)].by
		if lease, err := strconv.ParseInt(id, 16, 64); err == nil {
			by = leases[lease].by
		}
		if by != nil {
			holders = append(holders, admintypes.Holder{ID: id, Kind: by.Kind, Name: by.Name})
		}
	}
	return holders
}

// claim is the latest creation or renewal of a lease or a session on any member.
type claim struct {
	by  *admintypes.CallerUsage
	age int64
}

func keepLatest[ID comparable](claims map[ID]claim, by *admintypes.CallerUsage, ages map[ID]int64) {
	for id, age := range ages {
		if c, ok := claims[id]; !ok || age < c.age {
			claims[id] = claim{by, age}
		}
	}
}

// sumUsage returns the callers that q selects, with the most requests first.
func sumUsage(answers []memberUsage, q admintypes.UsageQuery) []admintypes.CallerUsage {
	sums, leases, sessions := map[usage.Caller]*admintypes.CallerUsage{}, map[int64]claim{}, map[string]claim{}
	for _, u := range answers {
		for _, c := range u.Callers {
			key := usage.Caller{Kind: c.Kind, Name: c.Name}
			if sums[key] == nil {
				sums[key] = &admintypes.CallerUsage{Kind: c.Kind, Name: c.Name}
			}
			sums[key].Add(c.CallerUsage)
			keepLatest(leases, sums[key], c.LeaseAges)
			keepLatest(sessions, sums[key], c.SessionAges)
		}
	}
	for _, c := range leases {
		c.by.Leases++
	}
	for _, c := range sessions {
		c.by.Sessions++
	}
	list := []admintypes.CallerUsage{}
	for _, sum := range sums {
		holds := sum == leases[int64(q.Lease)].by || sum == sessions[strings.ToLower(q.Session)].by
		unused := *sum == admintypes.CallerUsage{Kind: sum.Kind, Name: sum.Name}
		if holds || q == (admintypes.UsageQuery{}) && !unused {
			list = append(list, *sum)
		}
	}
	slices.SortFunc(list, func(a, b admintypes.CallerUsage) int {
		return cmp.Or(cmp.Compare(b.Requests, a.Requests), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Kind, b.Kind))
	})
	return list
}

// mostConnections describes the caller with the most connections, if descriptors are short.
func (m *Monitor) mostConnections(now time.Time) string {
	if !m.Registry.ShortOfDescriptors(now) {
		return ""
	}
	c, n := m.Registry.MostConnections()
	if n == 0 {
		return ""
	}
	return fmt.Sprintf("%s %q has the most connections (%d)", c.Kind, callerName(c), n)
}

func openFilesText(member string) string {
	return member + " rejects new clients, because it is close to its limit on open files"
}

const openFilesRemedy = "find a client that leaks connections with `holdfast top --sort connections`, and stop it\n" +
	"or raise that member's limit (LimitNOFILE, or ulimit -n) and restart it"

// nameCallers adds the names of callers to the problems in s, if who may read them. The assessment
// itself has no names, because every subject and the metrics receive it.
func (m *Monitor) nameCallers(s *admintypes.Status, who policy.Principal) {
	for i := range s.Needs {
		need := &s.Needs[i]
		if need.Reason != problem.OpenFiles.Reason || !m.Core.Allows(who, policy.UsageRead) {
			continue
		}
		for id, r := range m.reports() {
			if r.MostConnections != "" && need.What == openFilesText(s.NameOf(id)) {
				need.What += "; " + r.MostConnections
			}
		}
	}
}
