package authority

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// Each Consul agent has a row that names the member that hears from it. The member claims the row
// at the agent's first call and releases it when the calls stop, so steady contact needs only one
// write per hour.

const (
	// contactSilence is how long a member keeps a row without a call. Agents call every five seconds.
	contactSilence = 20 * time.Second
	// contactReview is the interval at which a member compares the rows with the calls.
	contactReview = 5 * time.Second
)

var contactPrefix = caspace.UsedRows + "agent/"

// contactRecord is the row of an agent.
type contactRecord struct {
	contactDetails
	Seen     time.Time `json:"seen"`
	Holder   string    `json:"holder,omitempty"`  // CLUSTER/MEMBER that hears from the agent
	Released time.Time `json:"released,omitzero"` // when Holder was cleared
	Left     bool      `json:"left,omitempty"`    // the agent has announced that it stops, or is dismissed
	Isolated time.Time `json:"isolated,omitzero"` // since when Holder has not seen the agent in gossip
	// Dismissed is the time of an admin's force-leave, until the agent shows that it still runs.
	Dismissed time.Time `json:"dismissed,omitzero"`
}

// contactDetails is what a call shows about an agent.
type contactDetails struct {
	Certificate string `json:"certificate"` // ISSUER/SERIAL
	Address     string `json:"address"`
	Trusts      string `json:"trusts,omitempty"` // key digests of member issuers; only from enrolled agents
}

// AgentContacts records which Consul agents are in contact with the cluster.
type AgentContacts struct {
	*base
	own       *ClusterIssuers
	directory *Directory
	records   *records
	lapsed    atomic.Pointer[lapsedAgents] // the last result of withoutValidCertificate

	mu                sync.Mutex               // leaf lock
	calls             map[string]contactRecord // the latest call of each agent to this member
	news              bool                     // a call differs from the previous call of its agent
	started, reviewed time.Time
}

// Note remembers a call over a connection of who. It does not block.
func (c *AgentContacts) Note(who policy.Principal, address, trusts string) {
	cert, ok := who.Certificate()
	if !ok || who.Role() != policy.RoleAgent {
		return
	}
	call := contactRecord{contactDetails: contactDetails{nameText(cert), address, trusts}, Seen: c.o.Now().UTC()}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.news = c.news || c.calls[who.Name()].contactDetails != call.contactDetails
	c.calls[who.Name()] = call
}

// AgentSightings is what a member knows about agents besides their calls.
type AgentSightings struct {
	Connected map[policy.Certificate]bool // the certificates of open RPC connections
	Left      map[string]bool             // has the agents that are alive or have left; nil without gossip
}

// Record brings the rows up to date. Each member calls it every second, from one goroutine.
func (c *AgentContacts) Record(ctx context.Context, look func() AgentSightings) error {
	now := c.o.Now().UTC()
	if c.own.ready() != nil || c.o.Core.FailedOver() || !c.due(now) {
		return nil
	}
	sightings := look()
	calls := c.recentCalls(now, sightings.Connected)
	holders, err := c.reachableHolders(ctx)
	if err != nil {
		return err
	}
	var ops []state.Op
	var expired []*mvcc.KV
	review := func(name string, row contactRecord, revision int64) error {
		next := c.updated(row, calls[name], holders[row.Holder], now)
		left, known := sightings.Left[name]
		switch {
		case known && !holders[next.Holder]:
			next.Left = left
		case next.Holder != c.holderName(c.o.Member):
		case known || sightings.Left == nil:
			next.Left, next.Isolated = left, time.Time{}
		default:
			next.Isolated = cmp.Or(row.Isolated, now)
		}
		if !row.Dismissed.IsZero() {
			// Gossip needs a moment to spread the force-leave.
			gossips := known && !left && now.Sub(row.Dismissed) > contactReview
			next.Left, next.Dismissed = true, row.Dismissed
			if gossips || calls[name].Seen.After(row.Dismissed) {
				next.Left, next.Dismissed = left, time.Time{}
			}
		}
		if delete(calls, name); next == row {
			return nil
		}
		p, err := putJSON([]byte(contactPrefix+name), next)
		if err != nil {
			return err
		}
		txn := &state.Txn{Space: mvcc.SpaceCA, Compare: []state.Compare{caspace.Unchanged(p.Key, revision)}, Success: []state.Op{{Put: p}}}
		if (row.Left || revision == 0) && !next.Left {
			err = c.restoreReminder(ctx, txn, parseName(next.Certificate))
		}
		ops = append(ops, state.Op{Txn: txn})
		return err
	}
	err = c.each(ctx, func(name string, row contactRecord, kv *mvcc.KV) error {
		if row.Holder == "" && now.Sub(row.Released) > hostReportTTL {
			needed, err := c.excusesReminder(ctx, row)
			if err != nil {
				return err
			}
			if !needed {
				expired = append(expired, kv)
			}
		}
		return review(name, row, kv.ModRevision)
	})
	if err != nil {
		return err
	}
	for name := range calls {
		if err := review(name, contactRecord{}, 0); err != nil {
			return err
		}
	}
	for some := range slices.Chunk(ops, scanPage) {
		if _, err := c.Transact(ctx, nil, some); err != nil {
			return err
		}
	}
	return c.remove(ctx, expired)
}

// due reports whether the rows need a review, which the caller then performs.
func (c *AgentContacts) due(now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.started.IsZero() {
		c.started = now
	}
	if !c.news && now.Sub(c.reviewed).Abs() < contactReview {
		return false
	}
	c.news, c.reviewed = false, now
	return true
}

// recentCalls forgets the silent agents and returns the others. Agents of the first release call
// rarely, so an open connection is enough unless the agent is enrolled.
func (c *AgentContacts) recentCalls(now time.Time, connected map[policy.Certificate]bool) map[string]contactRecord {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.calls, func(_ string, call contactRecord) bool {
		return now.Sub(call.Seen) > contactSilence && (call.Trusts != "" || !connected[parseName(call.Certificate)])
	})
	return maps.Clone(c.calls)
}

// updated returns the next value of a row. call is zero if this member does not hear from the agent,
// and held reports whether a reachable member holds the row.
func (c *AgentContacts) updated(row, call contactRecord, held bool, now time.Time) contactRecord {
	self, newer := c.holderName(c.o.Member), call.Seen.Sub(row.Seen)
	switch {
	case !call.Seen.IsZero():
		if changed := call.contactDetails != row.contactDetails; !held || changed && (newer > 0 || row.Holder == self) || newer > pkitypes.CheckInInterval {
			call.Holder = self
			return call
		}
	case row.Holder == self && now.Sub(c.started) > contactSilence,
		row.Holder != "" && !held && now.Sub(row.Seen) > 2*pkitypes.CheckInInterval:
		row.Holder, row.Released, row.Isolated = "", now, time.Time{}
	}
	return row
}

func (c *AgentContacts) holderName(member uint64) string {
	return memberName(c.o.Cluster) + "/" + memberName(member)
}

// reachableHolders returns the values of contactRecord.Holder that stand for a reachable member.
func (c *AgentContacts) reachableHolders(ctx context.Context) (map[string]bool, error) {
	members, err := c.o.Core.Membership.Members(ctx, c.o.System, false)
	holders := map[string]bool{}
	for _, m := range members {
		holders[c.holderName(m.ID)] = true
	}
	for _, m := range c.o.Core.Membership.Disconnected() {
		delete(holders, c.holderName(m.ID))
	}
	return holders, err
}

// InContact returns the lowercase names of the agents from which a reachable member hears.
func (c *AgentContacts) InContact(ctx context.Context) (map[string]bool, error) {
	holders, err := c.reachableHolders(ctx)
	if err != nil {
		return nil, err
	}

	names := map[string]bool{}
	err = c.each(ctx, func(name string, row contactRecord, _ *mvcc.KV) error {
		if holders[row.Holder] {
			names[ascii.Lower(name)] = true
		}
		return nil
	})
	return names, err
}

// each visits the rows in this member's local state.
func (c *AgentContacts) each(ctx context.Context, visit func(name string, row contactRecord, kv *mvcc.KV) error) error {
	return c.space.Scan(ctx, caspace.Prefix(contactPrefix), true, caspace.JSON(func(kv *mvcc.KV, row contactRecord) error {
		return visit(string(kv.Key[len(contactPrefix):]), row, kv)
	}))
}
