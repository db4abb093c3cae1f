package services

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/console/web"
)

// etcd's locks and elections are queues. Each contender creates the key NAME/LEASE with its lease,
// and waits until no key below NAME/ has a lower create revision.

// lockName returns the name of the lock if key is the entry of the given lease in a queue.
func lockName(key string, id leaseID) (name string, ok bool) {
	name, ok = strings.CutSuffix(key, fmt.Sprintf("/%x", int64(id)))
	return name, ok && id != 0
}

// Limits of the reads for one lock.
const (
	maxQueue    = 1000 // keys
	maxVerified = 5    // keys with their values and leases
)

// queue is a lock or an election.
type queue struct {
	Name    string
	Entries []contender // the holder first
	TooLong bool        // the prefix has more than maxQueue keys, so the holder is unknown
}

type contender struct {
	Key      string
	Lease    leaseID
	Revision int64
}

// Waiters returns the number of contenders behind the holder.
func (q *queue) Waiters() int { return len(q.Entries) - 1 }

// fetchQueue returns nil if no contender has a key below name. It sorts the keys itself, because a
// server would read all keys of an arbitrary prefix to sort them.
func fetchQueue(ctx context.Context, c *clientv3.Client, name string) (*queue, error) {
	got, err := c.Get(ctx, name+"/", clientv3.WithPrefix(), clientv3.WithKeysOnly(), clientv3.WithLimit(maxQueue))
	if err != nil {
		return nil, err
	}
	q := &queue{Name: name, TooLong: got.More}
	for _, kv := range got.Kvs {
		// A keys-only read omits leases, but a contender's key ends with its lease.
		e := contender{Key: string(kv.Key), Revision: kv.CreateRevision}
		id, _ := parseLeaseID(strings.TrimPrefix(e.Key, name+"/")) // 0 if the key has another form
		e.setLease(name, id)
		q.Entries = append(q.Entries, e)
	}
	slices.SortStableFunc(q.Entries, func(a, b contender) int { return cmp.Compare(a.Revision, b.Revision) })
	// Other keys can end with a hexadecimal number too, so the oldest contender is verified.
	for range maxVerified {
		at := slices.IndexFunc(q.Entries, func(e contender) bool { return e.Lease != 0 })
		if at < 0 {
			break
		}
		e := &q.Entries[at]
		whole, err := c.Get(ctx, e.Key, clientv3.WithRev(got.Header.Revision))
		if err != nil || len(whole.Kvs) == 0 {
			return nil, err
		}
		if e.setLease(name, leaseID(whole.Kvs[0].Lease)); e.Lease != 0 {
			return q, nil
		}
	}
	return nil, nil
}

// setLease sets the lease if the key is named after it.
func (e *contender) setLease(lock string, id leaseID) {
	if name, ok := lockName(e.Key, id); !ok || name != lock {
		id = 0
	}
	e.Lease = id
}

// Foreign reports whether the key is below the lock's prefix without being a contender.
func (e contender) Foreign() bool { return e.Lease == 0 }

type etcdLocksPart struct {
	scan
	Rows    []*queue
	Holders holders
	Query   search
	Problem *web.Problem // the leases cannot be listed, but a search for a whole name may have found a lock
	Hidden  bool         // the user may not read all contenders of some lock
	Pager   pager
}

func listEtcdLocks(ctx context.Context, r *reader) (web.View, error) {
	p, names := etcdLocksPart{Query: searchOf(r.Request)}, map[string]bool{}
	err := r.Cluster.Etcd(ctx, func(ctx context.Context, c *clientv3.Client) (err error) {
		p.scan, err = visitLeases(ctx, c, r.Form.Get("from"), func(l *lease) bool {
			for _, key := range l.Keys {
				if name, ok := lockName(key, l.ID); ok && p.Query.matches(key) && len(names) < 2*lockPageSize {
					names[name] = true
				}
			}
			return len(names) < lockPageSize
		})
		return err
	})
	if p.Problem, err = absent(err); err != nil {
		return web.View{}, err
	}
	// A whole name is found without the scan, which is bounded and needs more permissions.
	if p.Query != "" && (p.Partial() || p.Problem != nil && p.Problem.State == "denied") {
		names[string(p.Query)] = true
	}
	var hidden atomic.Bool
	p.Rows, err = readAll(slices.Sorted(maps.Keys(names)), func(name string) (q *queue, err error) {
		denied, err := absent(r.Cluster.Etcd(ctx, func(ctx context.Context, c *clientv3.Client) (err error) {
			q, err = fetchQueue(ctx, c, name)
			return err
		}))
		if denied != nil {
			hidden.Store(true)
		}
		return q, err
	})
	if err != nil {
		return web.View{}, err
	}
	p.Holders = holdersOf(ctx, r, p.Rows, func(q *queue) string { return q.Entries[0].Lease.String() })
	p.Hidden = hidden.Load()
	p.Pager = p.pager("locks", p.Query)
	r.refused = p.Problem != nil || p.Hidden
	return r.live("etcd-locks", "", p), nil
}

type queuePage struct {
	Name    string
	Queue   *queue // nil if the lock is free
	Rows    []contender
	Holders holders
	Pager   pager
}

func showQueue(ctx context.Context, r *reader) (web.View, error) {
	p := queuePage{Name: r.Form.Get("name")}
	err := r.Cluster.Etcd(ctx, func(ctx context.Context, c *clientv3.Client) (err error) {
		if p.Queue, err = fetchQueue(ctx, c, p.Name); err != nil || p.Queue == nil {
			return err
		}
		p.Rows, p.Pager = paginate(r.Request, p.Queue.Entries)
		return nil
	})
	if err == nil && p.Queue != nil && !p.Queue.TooLong {
		shown := append([]contender{p.Queue.Entries[0]}, p.Rows...)
		p.Holders = holdersOf(ctx, r, shown, func(e contender) string { return e.Lease.String() })
	}
	return r.live("queue", cmp.Or(p.Name, "Lock"), p), err
}
