package failover

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/hostadmin"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

const successionPause = 5 * time.Second

// successionRow records a cluster's predecessors and its successor. The row is replicated, so it
// outlives the member that performed the failover. A later failover inherits the row.
type successionRow struct {
	Cluster   uint64          `json:"cluster"`             // owner of the row; a restored cluster ignores it
	Ancestors []uint64        `json:"ancestors,omitempty"` // oldest first
	Formers   []RemoteCluster `json:"formers,omitempty"`   // clusters that may still accept writes
	Successor *RemoteCluster  `json:"successor,omitempty"` // as last seen running; Since identifies the failover
	Abandoned []uint64        `json:"abandoned,omitempty"` // successors that may no longer take over, oldest first
	Undone    []string        `json:"undone,omitempty"`    // the IDs of their unplanned failovers, oldest first
	Dismissed []uint64        `json:"dismissed,omitempty"` // successors that `read-only off` gave up, oldest first
	Relatives []relative      `json:"relatives,omitempty"` // oldest first
	Gone      bool            `json:"gone,omitempty"`      // an admin has forgotten the last ancestor before it became read-only
	Lost      []lostCluster   `json:"-"`                   // stored at lostKey
}

// Succession prevents the clusters on both sides of a failover from accepting writes at the same
// time.
type Succession struct {
	member.Runtime
	Core *core.Core
	Data *datadir.Dir
	Left func() uint64 // see member.Disk.Left
}

func (c Succession) rows() caspace.Space { return caspace.Space{Core: c.Core, System: member.Self} }

// load returns the row, merged with the files that a failover left in the data directory. The
// method also returns what is stored at the row's keys.
func (c Succession) load(ctx context.Context, serializable bool) (row successionRow, stored map[string]mvcc.KV, err error) {
	// The file comes first, because update removes it after it has written the row.
	var f RemoteCluster
	exists, err := c.Data.LoadJSON(layout.Former, &f)
	if err != nil {
		return row, nil, err
	}
	stored = map[string]mvcc.KV{}
	for _, part := range row.parts() {
		kv, err := c.rows().Get(ctx, []byte(part.key), serializable)
		if kv != nil {
			stored[part.key] = *kv
			err = json.Unmarshal(kv.Value, part.value)
		}
		if err != nil {
			return row, stored, err
		}
	}
	if own := c.ClusterID(); row.Cluster != own {
		var l member.Lineage
		if _, err := c.Data.LoadJSON(layout.Lineage, &l); err != nil {
			return row, stored, err
		}
		if row.Cluster != l.Former {
			row = successionRow{Lost: row.Lost}
		}
		if l.Former != 0 {
			row.Ancestors = append(row.Ancestors, l.Former)
		}
		row.Cluster, row.Successor, row.Gone = own, nil, false
		row.accept(own)
		row.Relatives = slices.DeleteFunc(row.Relatives, func(r relative) bool { return r.Cluster == own })
		for i := range row.Relatives {
			row.Relatives[i].Writable = ""
		}
		row.watch(&RemoteCluster{Cluster: l.Former, Endpoints: l.Endpoints})
	}
	if exists && row.find(f.Cluster) < 0 {
		row.Formers = append(row.Formers, f)
		row.lose(f)
	}
	return row, stored, nil
}

// rowPart is a part of a successionRow that is stored at its own key.
type rowPart struct {
	key   string
	value any // a pointer into the row
}

func (r *successionRow) parts() []rowPart {
	return []rowPart{{caspace.SuccessionRow, r}, {lostKey, &r.Lost}}
}

// find returns the index of a cluster in Formers, or -1.
func (r *successionRow) find(cluster uint64) int {
	return slices.IndexFunc(r.Formers, func(f RemoteCluster) bool { return f.Cluster == cluster })
}

func (r *successionRow) drop(cluster uint64) {
	r.Formers = slices.DeleteFunc(r.Formers, func(f RemoteCluster) bool { return f.Cluster == cluster })
}

// update applies change to the row, and writes the row only if it has changed.
func (c Succession) update(ctx context.Context, change func(*successionRow)) error {
	for {
		row, stored, err := c.load(ctx, false)
		if err != nil {
			return err
		}
		change(&row)
		var unchanged []state.Compare
		var puts []state.Op
		for _, part := range row.parts() {
			value, err := json.Marshal(part.value)
			if err != nil {
				return err
			}
			old, exists := stored[part.key]
			unchanged = append(unchanged, caspace.Unchanged([]byte(part.key), old.ModRevision))
			if !bytes.Equal(value, old.Value) && (exists || string(value) != "null") {
				puts = append(puts, state.Op{Put: caspace.Put([]byte(part.key), value)})
			}
		}
		if len(puts) > 0 {
			ok, err := c.rows().Txn(ctx, unchanged, puts...)
			if err != nil {
				return err
			}
			if !ok {
				continue
			}
		}
		return c.Data.Remove(layout.Former)
	}
}

// Run loops until the member stops. On the leader, the loop makes previous clusters read-only when
// they return and keeps the successor's addresses up to date.
func (c Succession) Run() {
	if !c.Life.AwaitReady() {
		return
	}
	for stored, lastLogged := false, ""; c.Life.Ctx.Err() == nil; {
		ctx, cancel := context.WithTimeout(c.Life.Ctx, time.Minute)
		row, _, err := c.load(ctx, true)
		if err == nil && !stored && len(row.Ancestors)+len(row.Formers) > 0 {
			err = c.update(ctx, func(*successionRow) {})
		}
		stored = stored || err == nil
		if err == nil && c.IsLeader() {
			err = c.watchSuccessor(ctx, &row)
			for _, f := range row.Formers {
				err = errors.Join(err, c.fence(ctx, &row, f))
			}
		}
		cancel()
		if err != nil && c.Life.Ctx.Err() == nil && err.Error() != lastLogged {
			lastLogged = err.Error()
			c.Log.Warn("failed to check this cluster's predecessors and successor; retrying", "error", err)
		}
		wait.For(c.Life.Ctx, successionPause)
	}
}

// Fencing reports whether a previous cluster has yet to be made read-only, by this member's local state.
func (c Succession) Fencing(ctx context.Context) bool {
	row, _, err := c.load(ctx, true)
	return err == nil && len(row.Formers) > 0
}

// MayFailBack implements authority.Options.MayFailBack.
func (c Succession) MayFailBack(ctx context.Context) bool {
	row, _, err := c.load(ctx, true)
	return err != nil || len(row.Ancestors) > 0 && !row.Gone
}

// withCredentials returns f with the admin certificate of this member's host. The member renews
// that certificate. Related clusters accept the certificate because they have the same issuers.
func (c Succession) withCredentials(f RemoteCluster) *RemoteCluster {
	if own, err := hostadmin.LoadCredential(c.Env, c.Data, c.ClusterID()); err == nil {
		f.host = own
	}
	return &f
}

// fence makes a previous cluster read-only if it is reachable, so that its clients notice the
// failover.
func (c Succession) fence(ctx context.Context, row *successionRow, f RemoteCluster) error {
	if f.Rival != "" {
		return nil
	}
	if c.absorbed(ctx, &f) {
		return c.update(ctx, func(r *successionRow) { r.stopped(f.Cluster) })
	}
	at := c.withCredentials(f)
	if f.Dismissed {
		if due, err := c.dismissalDue(ctx, row, at); err != nil || !due {
			return err
		}
	}
	_, err := at.Client(c.Env).SetReadOnly(ctx, admintypes.ReadOnlyChange{Cluster: f.Cluster, On: true, Successor: ownName(c.Config, row.Cluster), Failover: f.Failover})
	var refusal *fault.Error
	switch {
	case errors.Is(err, ErrSucceeded):
		s, _, err := at.Locate(ctx, c.Env, at.Is)
		if err != nil || s.ReadOnly == nil {
			return err
		}
		if by := ParseSuccessor(s.ReadOnly.Successor).Cluster; f.Dismissed || by == row.Cluster || slices.Contains(row.Ancestors, by) {
			return c.update(ctx, func(r *successionRow) { r.stopped(f.Cluster) })
		}
		f.Rival = s.ReadOnly.Successor
		c.Log.Error("another cluster has also taken over from the previous cluster; clients may write to both clusters", "other", f.Rival)
	case err == nil:
		err := c.update(ctx, func(r *successionRow) { r.stopped(f.Cluster) })
		c.Log.Warn("the previous cluster came back and is now read-only; writes that it accepted since the failover are not in this cluster",
			"cluster", admintypes.HexID(f.Cluster), "since", f.Since.UTC().Format(time.RFC3339))
		return err
	case errors.As(err, &refusal) && refusal.Kind != fault.Unavailable && f.Refusal != err.Error():
		f.Refusal = err.Error()
		c.Log.Error("the previous cluster is running but refuses to become read-only", "error", err, "hint", refusal.Hint)
	default:
		return nil
	}
	return c.update(ctx, func(r *successionRow) {
		if i := r.find(f.Cluster); i >= 0 {
			r.Formers[i] = f
		}
		r.watch(ParseSuccessor(f.Rival))
	})
}

// absorbed reports whether a failback has moved all members of a previous cluster into this
// cluster.
func (c Succession) absorbed(ctx context.Context, f *RemoteCluster) bool {
	members, err := c.Members(ctx)
	if err != nil || len(f.Members) == 0 || c.Left() != f.Cluster {
		return false
	}
	return !slices.ContainsFunc(f.Members, func(url string) bool {
		return !slices.ContainsFunc(members, func(m state.Member) bool { return slices.Contains(m.ClientURLs, url) })
	})
}

// dismissalDue reports whether a dismissed successor has returned and must be made read-only. A
// standby keeps its cluster ID, so the same ID may instead belong to a legitimate later failover.
func (c Succession) dismissalDue(ctx context.Context, row *successionRow, f *RemoteCluster) (bool, error) {
	s, _, unanswered := f.Locate(ctx, c.Env, f.Is)
	own, err := c.Core.ReadOnly(ctx, member.Self, 0) // read second, since a failover changes this cluster first
	switch {
	case err != nil:
		return false, err
	case own != nil && ParseSuccessor(own.Successor).Cluster == f.Cluster && !slices.Contains(row.Abandoned, f.Cluster):
		return false, c.update(ctx, func(r *successionRow) { r.expireDismissal(f.Cluster, c.Env.Now()) })
	case unanswered != nil:
		return fault.From(unanswered).Kind == fault.Denied, nil // fence records the refusal
	}
	return !factsOf(s).Fencing, nil
}

// dismissedAt returns the time of a successor's dismissal, or the zero time.
func (r *successionRow) dismissedAt(successor uint64) time.Time {
	if i := r.find(successor); i >= 0 {
		return r.Formers[i].Since
	}
	return time.Time{}
}

// expireDismissal forgets the dismissal of a successor for which this cluster is still read-only. A
// recent dismissal remains, because `read-only off` records it before the cluster becomes writable.
func (r *successionRow) expireDismissal(successor uint64, now time.Time) {
	if at := r.dismissedAt(successor); !at.IsZero() && now.Sub(at) > 3*core.ReopenLifetime { // a pause, a delay and clock skew
		r.accept(successor)
	}
}

// successor returns the connection details of the named successor.
func (r *successionRow) successor(name string) *RemoteCluster {
	f := ParseSuccessor(name)
	if r.Successor != nil && r.Successor.Cluster == f.Cluster {
		f.Members = r.Successor.Members
	}
	return f
}

// locateSuccessor looks for the successor, or for a cluster that has in turn taken over from it.
func (c Succession) locateSuccessor(ctx context.Context, f *RemoteCluster) (*admintypes.Status, string, error) {
	return c.withCredentials(*f).Locate(ctx, c.Env, func(s *admintypes.Status) bool { return f.Is(s) || s.Succeeds(c.ClusterID()) })
}

// watchSuccessor records the successor's members, so that the successor can still be found after
// its membership changes.
func (c Succession) watchSuccessor(ctx context.Context, row *successionRow) error {
	own, err := c.Core.Status(ctx, member.Self)
	if err != nil || own.ReadOnly == nil || own.ReadOnly.Successor == "" {
		return err
	}
	f := row.successor(own.ReadOnly.Successor)
	s, _, _ := c.locateSuccessor(ctx, f)
	if s == nil {
		return nil
	}
	members := s.ClientURLs()
	if s.ReadOnly != nil {
		members = append(members, ParseSuccessor(s.ReadOnly.Successor).Endpoints...)
	}
	if slices.Equal(members, f.Members) && row.Successor != nil && row.Successor.Since.UnixMilli() == own.ReadOnly.Since {
		return nil
	}
	f.Members, f.Since = members, time.UnixMilli(own.ReadOnly.Since).UTC()
	return c.update(ctx, func(r *successionRow) { r.Successor = f })
}

var errSuccessorAnswers = fault.New(fault.Conflict, "the cluster that took over is still running")

const forceAdvice = "to allow two writable clusters, run `holdfast read-only off --force`"

// WithdrawWait limits a withdrawal in both the standby and the cluster. The standby may begin another
// failover afterwards, and a standby of an earlier release does not say which failover it withdraws.
const WithdrawWait = 5 * time.Second

// SetReadOnly implements adminapi.Options.SetReadOnly.
func (c Succession) SetReadOnly(ctx context.Context, who policy.Principal, r admintypes.ReadOnlyChange) (answer admintypes.ReadOnlyAnswer, err error) {
	if r.Withdraw != "" {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, WithdrawWait)
		defer cancel()
	}
	current, err := c.Core.ReadOnly(ctx, who, r.Cluster) // also checks the permission
	switch {
	case err != nil:
	case r.On:
		answer.Index, err = c.makeReadOnly(ctx, who, r)
		return answer, err
	case current != nil && r.Successor != "":
		err = state.ErrMalformed
	case current != nil && r.Through != 0 && r.Through < current.Index:
		return admintypes.ReadOnlyAnswer{Index: current.Index, Stale: true}, nil
	case r.Withdraw != "":
		current, err = c.withdraw(ctx, who, r, current)
	case current != nil && current.Successor != "" && !r.Force && !faultinject.ReviveFormer.Planted():
		err = c.dismiss(ctx, current.Successor)
	}
	if err == nil && current != nil && current.Successor != "" {
		err = c.update(ctx, func(row *successionRow) { row.watch(row.successor(current.Successor)) })
	}
	if err == nil && current != nil {
		answer.Index, err = c.Core.MakeWritable(ctx, who, r.Cluster, *current)
		if r.Through != 0 && errors.Is(err, core.ErrRequestedAgain) {
			return admintypes.ReadOnlyAnswer{Index: current.Index + 1, Stale: true}, nil
		}
	}
	return answer, err
}

// withdraw handles a successor that gives up its failover. It returns current if the cluster is
// read-only for that successor, and nil otherwise.
func (c Succession) withdraw(ctx context.Context, who policy.Principal, r admintypes.ReadOnlyChange, current *state.ReadOnly) (*state.ReadOnly, error) {
	by := ParseSuccessor(r.Withdraw)
	if current != nil && ParseSuccessor(current.Successor).Cluster == by.Cluster {
		by.Members = ParseSuccessor(current.Successor).Endpoints
		brief, cancel := wait.WithTimeout(ctx, 2*time.Second, by.Addresses()...)
		defer cancel()
		if s, address, _ := c.locateSuccessor(brief, by); s != nil { // the request may come from a copy of the standby's disk
			return nil, errSuccessorAnswers.WithHint("cluster %s is running at %s", s.Cluster, address)
		}
		row, _, err := c.load(ctx, false)
		if err != nil {
			return nil, err
		}
		if seen := row.Successor; !r.Abandon && seen != nil && seen.Cluster == by.Cluster && seen.Since.UnixMilli() == current.Since {
			return nil, errSuccessorAnswers.WithHint("cluster %s has completed this failover and may be stopped only briefly. If it is permanently lost, run `holdfast read-only off`", admintypes.HexID(by.Cluster))
		}
	} else {
		current = nil
	}
	if !r.Abandon {
		return current, nil
	}
	if err := c.Core.RecordControl(who, "abandon failover", "cluster "+admintypes.HexID(by.Cluster)); err != nil {
		return nil, err
	}
	return current, c.recordAbandoned(ctx, r.Withdraw, r.Failover)
}

// dismiss returns an error if the successor is reachable. An unreachable successor is made
// read-only when it becomes reachable again.
func (c Succession) dismiss(ctx context.Context, name string) error {
	row, _, err := c.load(ctx, false)
	if err != nil {
		return err
	}
	f := row.successor(name)
	s, address, err := c.locateSuccessor(ctx, f)
	switch {
	case s != nil:
		return errSuccessorAnswers.WithHint("cluster %s has taken over and is running at %s, so clients could write to both clusters\n"+
			"  - to fail back, stop this member and run `holdfast standby run --replace` on its host\n"+
			"  - to end a drill, stop that cluster and run `holdfast standby abandon` on the host that was promoted\n  - %s", s.Cluster, address, forceAdvice)
	case ctx.Err() != nil:
		return ctx.Err()
	case fault.From(err).Kind == fault.Denied:
		return errSuccessorAnswers.WithHint("a server is running at the successor's address but no longer shares this cluster's certificates (%v). "+
			"Stop that server first\n  - %s", err, forceAdvice)
	case f.Cluster == 0:
		return nil
	}
	f.Dismissed, f.Since = true, c.Env.Now().UTC().Truncate(time.Second)
	return c.update(ctx, func(r *successionRow) {
		r.drop(f.Cluster)
		r.Formers, r.Successor, r.Dismissed = append(r.Formers, *f), nil, remember(r.Dismissed, f.Cluster)
	})
}

// Forget records that the previous clusters will never come back, and accepts the loss of their last
// writes. The method first makes a final attempt to make the previous clusters read-only, in case a
// cluster has just become reachable.
func (c Succession) Forget(ctx context.Context) error {
	row, _, err := c.load(ctx, false)
	if err != nil {
		return err
	}
	if len(row.Formers)+len(row.Lost) == 0 {
		return admintypes.ErrNoFormer
	}
	var addresses []string
	for _, f := range row.Formers {
		addresses = append(addresses, f.Addresses()...)
	}
	last, cancel := wait.WithTimeout(ctx, 3*time.Second, addresses...)
	defer cancel()
	for _, f := range row.Formers {
		if err := c.fence(last, &row, f); err != nil && last.Err() == nil {
			return err
		}
	}
	return c.update(ctx, func(r *successionRow) {
		if n := len(r.Ancestors); n > 0 && r.find(r.Ancestors[n-1]) >= 0 { // otherwise it is read-only, and its hosts can return
			r.Gone = true
		}
		r.Formers, r.Lost = nil, nil
	})
}

// Describe adds the cluster's predecessors and its successor to t.
func (c Succession) Describe(ctx context.Context, t *pkitypes.Trust) error {
	row, _, err := c.load(ctx, true)
	for _, id := range row.Ancestors {
		t.Ancestors = append(t.Ancestors, admintypes.HexID(id))
	}
	t.Dismissed = row.givenUp()
	if err != nil || !t.TakenOver {
		return err
	}
	own, err := c.Core.Status(ctx, member.Self)
	if err == nil && own.ReadOnly != nil {
		t.Successor = admintypes.HexID(ParseSuccessor(own.ReadOnly.Successor).Cluster)
	}
	return err
}
