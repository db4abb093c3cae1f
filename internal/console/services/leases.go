package services

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/console/web"
)

// leaseID is the ID of an etcd lease.
type leaseID int64

// String formats the ID as etcdctl does.
func (id leaseID) String() string { return fmt.Sprintf("%016x", int64(id)) }

// Words returns the ID as the last arguments of a command. A negative ID would look like a flag.
func (id leaseID) Words() []string {
	if id < 0 {
		return []string{"--", id.String()}
	}
	return []string{id.String()}
}

func parseLeaseID(text string) (leaseID, error) {
	id, err := strconv.ParseInt(text, 16, 64)
	if err != nil {
		return 0, web.Invalid("the lease ID is not a hexadecimal number", "use an ID that `holdfast ctl lease list` prints")
	}
	return leaseID(id), nil
}

// lease is an etcd lease with its keys, which are sorted.
type lease struct {
	ID                 leaseID
	Remaining, Granted time.Duration
	Keys               []string
}

// fetchLease returns nil if the lease does not exist.
func fetchLease(ctx context.Context, c *clientv3.Client, id leaseID) (*lease, error) {
	got, err := c.TimeToLive(ctx, clientv3.LeaseID(id), clientv3.WithAttachedKeys())
	if err != nil || got.TTL < 0 {
		return nil, err
	}
	l := &lease{ID: id, Remaining: time.Duration(got.TTL) * time.Second, Granted: time.Duration(got.GrantedTTL) * time.Second}
	for _, key := range got.Keys {
		l.Keys = append(l.Keys, string(key))
	}
	slices.Sort(l.Keys)
	return l, nil
}

// parallel is the number of concurrent reads of a view.
const parallel = 10

// readAll calls read for each of the inputs, and returns the results that are not nil, in order.
func readAll[In, Out any](inputs []In, read func(In) (*Out, error)) ([]*Out, error) {
	results := make([]*Out, 0, len(inputs))
	for batch := range slices.Chunk(inputs, parallel) {
		out, errs := make([]*Out, len(batch)), make([]error, len(batch))
		var reads sync.WaitGroup
		for i, in := range batch {
			reads.Go(func() { out[i], errs[i] = read(in) })
		}
		reads.Wait()
		for i, result := range out {
			if errs[i] != nil {
				return nil, errs[i]
			}
			if result != nil {
				results = append(results, result)
			}
		}
	}
	return results, nil
}

// Limits of one scan. etcd's API returns the keys of only one lease per call.
const (
	maxScannedLeases = 500
	maxScannedKeys   = 100_000
)

// scan describes the progress through the leases.
type scan struct {
	Total, From, To int    // the leases [From, To) of Total were read
	next            string // the ID at which to continue, if any
}

// Partial reports whether some leases were not read.
func (s scan) Partial() bool { return s.To-s.From < s.Total }

// pager returns the links to other parts of the list at path.
func (s scan) pager(path string, q search) (p pager) {
	if s.Partial() && s.To > s.From {
		p.Summary = fmt.Sprintf("From leases %s–%s of %s", web.Count(int64(s.From+1)), web.Count(int64(s.To)), web.Count(int64(s.Total)))
	}
	if s.From > 0 {
		p.First = web.URL(path, "q", string(q))
	}
	if s.next != "" {
		p.Next = web.URL(path, "q", string(q), "from", s.next)
	}
	return p
}

// visitLeases passes leases to visit in the order of their IDs, beginning at from, until visit
// returns false or a limit is reached.
func visitLeases(ctx context.Context, c *clientv3.Client, from string, visit func(*lease) bool) (s scan, err error) {
	start := leaseID(math.MinInt64)
	if from != "" {
		if start, err = parseLeaseID(from); err != nil {
			return s, err
		}
	}
	all, err := c.Leases(ctx)
	if err != nil {
		return s, err
	}
	ids := make([]leaseID, len(all.Leases))
	for i, l := range all.Leases {
		ids[i] = leaseID(l.ID)
	}
	slices.Sort(ids)
	s.Total = len(ids)
	s.From, _ = slices.BinarySearch(ids, start)
	s.To = s.From
	for keys, more := 0, true; more && s.To < min(s.Total, s.From+maxScannedLeases) && keys < maxScannedKeys; {
		batch := ids[s.To:min(s.To+parallel, s.Total)]
		leases, err := readAll(batch, func(id leaseID) (*lease, error) { return fetchLease(ctx, c, id) })
		if err != nil {
			return s, err
		}
		s.To += len(batch)
		for _, l := range leases {
			keys, more = keys+len(l.Keys), visit(l)
		}
	}
	if s.To < s.Total {
		s.next = ids[s.To].String()
	}
	return s, nil
}

type leasesPage struct {
	scan
	Rows    []*lease
	Holders holders
	Query   search
	Problem *web.Problem
	Pager   pager
}

func listLeases(ctx context.Context, r *reader) (web.View, error) {
	p := leasesPage{Query: searchOf(r.Request)}
	err := r.Cluster.Etcd(ctx, func(ctx context.Context, c *clientv3.Client) (err error) {
		// A whole ID is found wherever it is in the list.
		if id, err := parseLeaseID(string(p.Query)); err == nil && id.String() == string(p.Query) {
			if l, err := fetchLease(ctx, c, id); err != nil || l != nil {
				p.Rows = append(p.Rows, l)
				return err
			}
		}
		p.scan, err = visitLeases(ctx, c, r.Form.Get("from"), func(l *lease) bool {
			if p.Query.matches(append([]string{l.ID.String()}, l.Keys...)...) {
				p.Rows = append(p.Rows, l)
			}
			return len(p.Rows) < pageSize
		})
		return err
	})
	if p.Problem, err = absent(err); err != nil || p.Problem != nil {
		return web.View{Template: "leases", Title: "Leases", Data: p}, err
	}
	p.Holders = holdersOf(ctx, r, p.Rows, func(l *lease) string { return l.ID.String() })
	p.Pager = p.pager("locks/leases", p.Query)
	return r.live("leases", "Leases", p), nil
}

type leasePage struct {
	*lease
	Rows    []leaseKey
	Holders holders
	Pager   pager
}

// leaseKey is a key of a lease. Lock is set if the key is the lease's entry in the queue of a lock.
type leaseKey struct {
	Key, Lock string
	IsLock    bool
}

func noLease(id leaseID) error {
	return web.NotFound("the lease "+id.String()+" does not exist", "the lease may have expired or been revoked")
}

func leaseView(ctx context.Context, r *reader, template string) (web.View, error) {
	id, err := parseLeaseID(r.Form.Get("id"))
	if err != nil {
		return web.View{}, err
	}
	var p leasePage
	err = r.Cluster.Etcd(ctx, func(ctx context.Context, c *clientv3.Client) (err error) {
		if p.lease, err = fetchLease(ctx, c, id); err == nil && p.lease == nil {
			return noLease(id)
		}
		return err
	})
	if err != nil {
		return web.View{}, err
	}
	p.Holders = holdersOf(ctx, r, []leaseID{id}, leaseID.String)
	var keys []string
	keys, p.Pager = paginate(r.Request, p.Keys)
	for _, key := range keys {
		name, ok := lockName(key, id)
		p.Rows = append(p.Rows, leaseKey{key, name, ok})
	}
	return r.live(template, "Lease "+id.String(), p), nil
}

func showLease(ctx context.Context, r *reader) (web.View, error) { return leaseView(ctx, r, "lease") }

func confirmRevoke(ctx context.Context, r *reader) (web.View, error) {
	return leaseView(ctx, r, "revoke")
}

func revokeLease(ctx context.Context, r *reader) (web.View, error) {
	id, err := parseLeaseID(r.Form.Get("id"))
	if err != nil {
		return web.View{}, err
	}
	err = r.Cluster.Etcd(ctx, func(ctx context.Context, c *clientv3.Client) error {
		current, err := fetchLease(ctx, c, id)
		if err != nil {
			return err
		}
		if current != nil && r.outdated(current.Version()) {
			return errKeysChanged
		}
		_, err = c.Revoke(ctx, clientv3.LeaseID(id))
		return err
	})
	if f, ok := errors.AsType[*fault.Error](err); ok && f.Kind == fault.NotFound {
		err = noLease(id)
	}
	return web.View{Redirect: "locks/leases", Notice: "Revoked the lease " + id.String() + "."}, err
}
