package keys

import (
	"context"
	"errors"
	"strconv"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/console/backend"
	"holdfast.dev/holdfast/internal/console/web"
)

// etcdStore is the store of etcd's keys.
type etcdStore struct{ cluster *backend.Cluster }

// noEnd is the end of a range without an upper bound, and also the lowest key.
const noEnd = "\x00"

// bounds returns the range of s in etcd's notation.
func (s span) bounds() (start, end string) {
	return max(s.prefix, s.from, noEnd), clientv3.GetPrefixRangeEnd(s.prefix)
}

func entryOf(kv *mvccpb.KeyValue) entry {
	return entry{Key: string(kv.Key), Value: string(kv.Value), Created: kv.CreateRevision, Modified: kv.ModRevision, Version: kv.Version, Lease: kv.Lease}
}

// skipRows is the size of the read that follows a skipped folder.
const skipRows = 8

// list skips each large folder with a new request. Every response counts the keys that remain in the
// range, which the member looks up in a counted index. The size of a folder is the difference
// between two such counts, so it costs nothing more.
func (e etcdStore) list(ctx context.Context, s span) (l listing, err error) {
	err = e.cluster.Etcd(ctx, func(ctx context.Context, c *clientv3.Client) error {
		start, end := s.bounds()
		var pinned []clientv3.OpOption
		for rows := s.limit + 1; ; {
			got, err := c.Get(ctx, start, append(pinned, clientv3.WithRange(end), clientv3.WithKeysOnly(), clientv3.WithLimit(int64(rows)))...)
			if err != nil {
				return err
			}
			if pinned == nil {
				l.Total, pinned = got.Count, []clientv3.OpOption{clientv3.WithRev(got.Header.Revision), clientv3.WithSerializable()}
			}
			for i, kv := range got.Kvs {
				if !l.add(s, string(kv.Key), got.Count-int64(i)) {
					return nil
				}
			}
			if !got.More || len(got.Kvs) == 0 {
				return nil
			}
			last := l.children[len(l.children)-1]
			if start, rows = last.Name+"\x00", s.limit+1-len(l.children); last.Folder {
				if start, rows = clientv3.GetPrefixRangeEnd(last.Name), skipRows; start == end {
					return nil
				}
			}
		}
	})
	if errors.Is(err, rpctypes.ErrCompacted) || errors.Is(err, rpctypes.ErrFutureRev) {
		err = fault.New(fault.Unavailable, "the store was compacted or the member changed while the keys were listed")
	}
	return l, err
}

// add adds the child that contains key, or returns false if the page is full. The range has the
// given number of remaining keys, including key.
func (l *listing) add(s span, key string, remaining int64) bool {
	next := childOf(s.prefix, key)
	if n := len(l.children); n > 0 {
		last := &l.children[n-1]
		if last.Name == next.Name {
			return true
		}
		if last.Keys -= remaining; n == s.limit {
			l.Next = next.Name
			return false
		}
	}
	next.Keys = remaining
	l.children = append(l.children, next)
	return true
}

// scan streams the range, because a Range request can limit only the number of keys, not their size.
func (e etcdStore) scan(ctx context.Context, s span) (b batch, err error) {
	err = e.cluster.Etcd(ctx, func(ctx context.Context, c *clientv3.Client) error {
		start, end := s.bounds()
		if s.count {
			got, err := c.Get(ctx, start, clientv3.WithRange(end), clientv3.WithCountOnly())
			if err != nil {
				return err
			}
			b.Total = got.Count
		}
		options := []clientv3.OpOption{clientv3.WithRange(end), clientv3.WithLimit(int64(s.limit))}
		if !s.values {
			options = append(options, clientv3.WithKeysOnly())
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		chunks, err := c.GetStream(ctx, start, options...)
		if err != nil {
			return err
		}
		size, more := 0, false
		for chunk := range chunks { // the channel must be drained
			if size >= batchBytes {
				continue
			}
			if err = chunk.Err(); err != nil {
				continue
			}
			for _, kv := range chunk.Kvs {
				b.entries, size = append(b.entries, entryOf(kv)), size+len(kv.Key)+len(kv.Value)
			}
			if more = chunk.More; size >= batchBytes {
				more = true
				cancel()
			}
		}
		if more && len(b.entries) > 0 {
			b.Next = b.entries[len(b.entries)-1].Key + "\x00"
		}
		return err
	})
	if errors.Is(err, rpctypes.ErrCompacted) {
		err = fault.New(fault.Unavailable, "the store was compacted while the keys were read")
	}
	return b, err
}

func (e etcdStore) get(ctx context.Context, key string, at int64) (found entry, err error) {
	err = e.cluster.Etcd(ctx, func(ctx context.Context, c *clientv3.Client) error {
		got, err := c.Get(ctx, key, clientv3.WithRev(at))
		switch {
		case errors.Is(err, rpctypes.ErrCompacted):
			return errCompacted
		case errors.Is(err, rpctypes.ErrFutureRev):
			return web.NotFound("this revision does not exist yet", "open the key without a revision")
		case err != nil:
			return err
		case len(got.Kvs) > 0:
			found = entryOf(got.Kvs[0])
		}
		if found.Key, found.At = key, at; at == 0 {
			found.At = got.Header.Revision
		}
		return nil
	})
	return found, err
}

func (e etcdStore) swap(ctx context.Context, w write) (done bool, err error) {
	op, unchanged := clientv3.OpPut(w.key, w.value), clientv3.Compare(clientv3.ModRevision(w.key), "=", w.expected)
	if w.folder {
		op = clientv3.OpDelete(w.key, clientv3.WithPrefix())
		unchanged = clientv3.Compare(clientv3.ModRevision(w.key), "<", w.expected+1).WithPrefix()
	} else if w.remove {
		op = clientv3.OpDelete(w.key)
	} else if w.expected != 0 {
		op = clientv3.OpPut(w.key, w.value, clientv3.WithIgnoreLease())
	}
	err = e.cluster.Etcd(ctx, func(ctx context.Context, c *clientv3.Client) error {
		got, err := c.Txn(ctx).If(unchanged).Then(op).Commit()
		done = err == nil && got.Succeeded
		return err
	})
	return done, err
}

// changes uses a revision as the cursor.
func (e etcdStore) changes(ctx context.Context, prefix, cursor string) (f feed, err error) {
	f.at, _ = strconv.ParseInt(cursor, 10, 64)
	err = e.cluster.Etcd(ctx, func(ctx context.Context, c *clientv3.Client) error {
		// Unlike a watch, a read fails with a precise error if the user lacks the permission.
		start, end := span{prefix: prefix}.bounds()
		now, err := c.Get(ctx, start, clientv3.WithRange(end), clientv3.WithCountOnly())
		if err != nil {
			return err
		}
		if f.at <= 0 || f.at > now.Header.Revision {
			if f.at > 0 {
				f.gap = "The store has returned to an earlier revision, as it does after a restore."
			}
			f.at = now.Header.Revision
			return nil
		}

		watching, cancel := context.WithTimeout(ctx, web.MaxWait)
		defer cancel()
		watch := c.Watch(watching, start, clientv3.WithRange(end), clientv3.WithRev(f.at+1))
		if err := f.await(watching, c, watch, now.Header.Revision); err != nil || len(f.changes) > 0 {
			return err
		}

		// The watch of a stopped, frozen or isolated member is as silent as that of a quiet prefix.
		_, err = c.Get(ctx, start, clientv3.WithCountOnly())
		return err
	})
	f.cursor = strconv.FormatInt(f.at, 10)
	return f, err
}

// await reads the first events of a watch, which was created when the store was at revision now.
func (f *feed) await(ctx context.Context, c *clientv3.Client, watch clientv3.WatchChan, now int64) error {
	// The cursor of a quiet prefix must advance too, or a compaction would overtake it.
	quiet := time.NewTimer(web.MaxWait - time.Second)
	defer quiet.Stop()
	for {
		select {
		case <-quiet.C:
			_ = c.RequestProgress(ctx) // without it, the cursor stays where it is
		case got, open := <-watch:
			switch {
			case !open || ctx.Err() != nil:
				return nil
			case got.CompactRevision != 0:
				f.at, f.gap = max(now, got.CompactRevision), "Changes may be missing here, because their revisions were compacted before they were read."
				return nil
			case got.Err() != nil:
				return fault.Advise(got.Err(), fault.New(fault.Unavailable, "the watch has ended"))
			case got.IsProgressNotify():
				f.at = max(f.at, got.Header.Revision)
				return nil
			}
			for _, event := range got.Events {
				f.changes, f.at = append(f.changes, change{entryOf(event.Kv), event.Type == mvccpb.DELETE}), event.Kv.ModRevision
			}
			if f.keepNewest() { // skip the backlog, or the view would fall further behind
				f.at = max(f.at, now)
			}
			return nil
		}
	}
}

// explain adds a hint to a refusal of the etcd API, which does not filter ranges.
func explain(err error) error {
	if !errors.Is(err, rpctypes.ErrPermissionDenied) {
		return err
	}
	return fault.New(fault.Denied, "you may not read all keys with this prefix").WithHint("open etcd keys in the navigation, and choose a prefix that you may read")
}
