package etcdimport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Mirror copies a running etcd while its clients go on writing: first a snapshot, then every revision since, until the cut-over.
type Mirror struct {
	Client  *clientv3.Client
	CutOver <-chan struct{}   // receives when the writers have been stopped
	Idle    time.Duration     // cut over when nothing was written for so long; 0: never by itself
	Read    func(bytes int64) // is told of bytes that were read
	Tell    func(Lag)         // is told every second how far it is

	f          *filling
	changes    clientv3.WatchChan
	sub        uint32    // of the newest change
	current    int64     // revision of etcd when it was last asked
	asked      time.Time // when that was
	equal      time.Time // when etcd was asked for the newest revision that is here
	last       time.Time // when a change came
	compared   int64     // revision at which all keys were the same; 0: they have not been compared
	usersAsked time.Time
	rest       time.Time // no comparison before this: following comes first
	cutting    bool
}

// Lag is how far a Mirror is behind.
type Lag struct {
	Revision int64         // that has been copied
	Behind   int64         // revisions that have not
	Since    time.Duration // at most so old is what has been copied
	Compared bool          // every key has been compared: the cut-over will be short
	Cutting  bool          // it ends as soon as etcd stands still
}

// Reasons for which a Mirror has to begin anew.
var (
	ErrUsersChanged = fault.New(fault.Conflict, "etcd's users or roles have changed since the copy began")
	ErrFellBehind   = fault.New(fault.Conflict, "etcd has compacted revisions that had not been copied yet")
	ErrDifferent    = fault.New(fault.Conflict, "the copy differs from etcd")
)

const again = "run the same command again: it begins anew. Nothing was changed at etcd"

// Load copies into e, whose state has just been made by state.Bootstrap, and returns after the cut-over.
func (m *Mirror) Load(ctx context.Context, e *storage.Engine) (*Imported, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if err := m.copySnapshot(ctx, e); err != nil {
		return nil, err
	}
	m.asked, m.equal, m.last = time.Now(), time.Now(), time.Now()
	m.changes = m.Client.Watch(clientv3.WithRequireLeader(ctx), "", clientv3.WithPrefix(), clientv3.WithRev(m.f.l.Revision()+1), clientv3.WithFragment())
	if err := m.follow(ctx); err != nil {
		return nil, errors.Join(err, m.f.abandon())
	}
	return m.f.finish()
}

// copySnapshot reads etcd's own snapshot, by way of a file without a name: it is gone with this process.
func (m *Mirror) copySnapshot(ctx context.Context, e *storage.Engine) error {
	file, err := os.CreateTemp("", "holdfast-import-*")
	if err != nil {
		return err
	}
	if err := os.Remove(file.Name()); err != nil {
		return errors.Join(err, file.Close())
	}
	stream, err := m.Client.Snapshot(ctx)
	if err == nil {
		_, err = io.Copy(file, &counted{stream, m.Read})
		err = errors.Join(err, stream.Close())
	}
	if err != nil {
		return errors.Join(fmt.Errorf("etcd's snapshot: %w", err), file.Close())
	}
	db, err := openDatabase(file)
	if err != nil {
		return err
	}
	m.f, err = db.begin(ctx, e, func(int64) {})
	if err == nil {
		err = m.f.l.Flush()
	}
	return errors.Join(err, db.Close())
}

type counted struct {
	r    io.Reader
	tell func(int64)
}

// Read implements io.Reader.
func (c *counted) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	c.tell(int64(n))
	return n, err
}

// follow takes over one revision after the other. It ends when it was told to cut over and etcd stands still.
func (m *Mirror) follow(ctx context.Context) error {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case resp, ok := <-m.changes:
			if !ok {
				return errors.Join(ctx.Err(), errors.New("etcd has ended the watch"))
			}
			if err := m.take(&resp); err != nil {
				return err
			}
		case <-m.CutOver:
			m.cutting, m.CutOver = true, nil
		case <-tick.C:
			if err := m.look(ctx); err != nil {
				return err
			}
		}
		if m.cutting && m.f.l.Revision() >= m.current {
			if done, err := m.cutOver(ctx); done || err != nil {
				return err
			}
		}
	}
}

// take adds the changes of one watch response. A response may end in the middle of a revision.
func (m *Mirror) take(resp *clientv3.WatchResponse) error {
	if resp.CompactRevision != 0 {
		return ErrFellBehind.WithHint("%s. If that happens again, let etcd keep more history meanwhile (--auto-compaction-retention)", again)
	}
	if err := resp.Err(); err != nil {
		return fmt.Errorf("watching etcd: %w", err)
	}
	for _, e := range resp.Events {
		v := versionOf(e.Kv, e.Type == mvccpb.Event_DELETE)
		if v.ModRevision == m.f.l.Revision() {
			m.sub++
		} else {
			m.sub = 0
		}
		v.Sub = m.sub
		if err := m.f.l.Add(v); err != nil {
			return fmt.Errorf("following etcd: %w", err)
		}
		m.last = time.Now()
	}
	return m.f.l.Flush()
}

// look reads etcd's revision, compares changed keys, and reports the progress.
func (m *Mirror) look(ctx context.Context) error {
	rev := m.f.l.Revision()
	if m.current <= rev {
		m.equal = m.asked
	}
	if err := m.ask(ctx); err != nil {
		return err
	}
	if m.current <= rev {
		m.equal = m.asked
	}
	if time.Since(m.usersAsked) > 30*time.Second {
		if err := m.users(ctx); err != nil {
			return err
		}
	}
	if m.current-rev < nearby && rev > m.compared && time.Now().After(m.rest) {
		first, began := m.compared == 0, time.Now()
		if _, err := m.compare(ctx); err != nil {
			return err
		}
		if !first {
			m.rest = time.Now().Add(3 * time.Since(began))
		}
	}
	m.cutting = m.cutting || m.Idle > 0 && time.Since(m.last) >= m.Idle && m.current <= rev
	m.Tell(Lag{Revision: rev, Behind: max(m.current-rev, 0), Since: m.asked.Sub(m.equal), Compared: m.compared > 0, Cutting: m.cutting})
	return nil
}

// ask reads etcd's revision.
func (m *Mirror) ask(ctx context.Context) error {
	got, err := m.Client.Get(ctx, "\x00", clientv3.WithCountOnly())
	if err != nil {
		return fmt.Errorf("asking etcd for its revision: %w", err)
	}
	m.current, m.asked = got.Header.Revision, time.Now()
	return nil
}

// users ends the copy if users or roles have changed: no watch tells of them. The question is an entry of etcd's log, so it is rare.
func (m *Mirror) users(ctx context.Context) error {
	m.usersAsked = time.Now()
	auth, err := m.Client.AuthStatus(ctx)
	if status.Code(err) == codes.Unimplemented { // by etcd 3.4
		return nil
	}
	if err != nil {
		return fmt.Errorf("asking etcd for the revision of its users: %w", err)
	}
	if auth.AuthRevision != m.f.authRevision {
		return ErrUsersChanged.WithHint("%s", again)
	}
	return nil
}

// cutOver ends the copy if etcd has written nothing meanwhile. Leases that end there once nobody renews them are changes too: it is tried
// again after each.
func (m *Mirror) cutOver(ctx context.Context) (done bool, err error) {
	if err := m.ask(ctx); err != nil || m.current > m.f.l.Revision() {
		return false, err
	}
	if same, err := m.compare(ctx); !same || err != nil {
		return false, err
	}
	if err := errors.Join(m.leases(ctx), m.users(ctx)); err != nil {
		return false, err
	}
	err = m.ask(ctx)
	return err == nil && m.current == m.f.l.Revision(), err
}

// leases takes over which leases there are. They begin anew, as they do when etcd's leader changes.
func (m *Mirror) leases(ctx context.Context) error {
	list, err := m.Client.Leases(ctx)
	if err != nil {
		return fmt.Errorf("etcd's leases: %w", err)
	}
	here, err := m.f.l.Space().Leases(m.f.e, -1<<63, 0)
	if err != nil {
		return err
	}
	known := make(map[clientv3.LeaseID]bool, len(here))
	for _, l := range here {
		known[clientv3.LeaseID(l.ID)] = true
	}
	for _, l := range list.Leases {
		if known[l.ID] {
			delete(known, l.ID)
			continue
		}
		info, err := m.Client.TimeToLive(ctx, l.ID)
		if err != nil {
			return fmt.Errorf("etcd's leases: %w", err)
		}
		if info.GrantedTTL > 0 { // otherwise it has just ended
			m.f.l.Lease(mvcc.Lease{ID: int64(l.ID), TTL: info.GrantedTTL})
		}
	}
	for id := range known {
		m.f.l.DropLease(int64(id))
	}
	return m.f.l.Flush()
}

// WrittenSince reports whether etcd has been written to after the copy ended, at revision: those writes are only there.
func (m *Mirror) WrittenSince(ctx context.Context, revision int64) (bool, error) {
	if err := m.ask(ctx); err != nil || m.current == revision {
		return false, err
	}
	got, err := m.Client.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithKeysOnly(), clientv3.WithMinModRev(revision+1), clientv3.WithLimit(1))
	return err == nil && len(got.Kvs) > 0, err
}
