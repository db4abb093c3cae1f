package etcdimport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Mirror copies a running etcd while its clients continue to write. It copies a snapshot and then
// every subsequent revision until the cutover.
type Mirror struct {
	Client  *clientv3.Client
	CutOver <-chan struct{}   // signals that the writers have been stopped
	Idle    time.Duration     // cut over automatically after this long without writes; 0 disables
	OnRead  func(bytes int64) // called with the number of bytes read
	OnLag   func(Lag)         // called every second with the current lag

	f              *importer
	changes        clientv3.WatchChan
	sub            uint32    // sub-revision of the latest change
	current        int64     // etcd's revision at the last poll
	polledAt       time.Time // time of the last poll
	caughtUpAt     time.Time // time of the last poll whose revision has been copied
	lastChangeAt   time.Time // time at which the last change arrived
	compared       int64     // last revision at which all keys matched; 0 before the first comparison
	usersCheckedAt time.Time
	nextCompareAt  time.Time // earliest time of the next comparison, so that copying has priority
	cutting        bool
}

// Lag describes how far a Mirror is behind etcd.
type Lag struct {
	Revision int64         // latest copied revision
	Behind   int64         // number of revisions not yet copied
	Since    time.Duration // upper bound on the staleness of the copy
	Compared bool          // every key has been compared, so the cutover will be short
	Cutting  bool          // the cutover has begun and completes once etcd stops changing
}

// Errors that require a Mirror to start over.
var (
	ErrUsersChanged = fault.New(fault.Conflict, "etcd's users or roles have changed since the copy began")
	ErrFellBehind   = fault.New(fault.Conflict, "etcd has compacted revisions that were not copied yet")
	ErrDifferent    = fault.New(fault.Conflict, "the copy differs from etcd")
)

const hintStartOver = "run the same command again to restart the import. The etcd cluster was not modified"

// Load copies etcd's data into e, whose state must have just been created by state.Bootstrap. It
// returns after the cutover.
func (m *Mirror) Load(ctx context.Context, e *storage.Engine) (*Imported, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if err := m.copySnapshot(ctx, e); err != nil {
		return nil, err
	}
	m.polledAt, m.caughtUpAt, m.lastChangeAt = time.Now(), time.Now(), time.Now()
	m.watch(ctx)
	if err := m.follow(ctx); err != nil {
		return nil, errors.Join(err, m.f.abort())
	}
	return m.f.finish()
}

// copySnapshot downloads and loads an etcd snapshot. It uses an unlinked temporary file, which
// disappears when the process exits.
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
		_, err = io.Copy(file, &countingReader{stream, m.OnRead})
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

type countingReader struct {
	r      io.Reader
	onRead func(int64)
}

// Read implements io.Reader.
func (c *countingReader) Read(p []byte) (int, error) {
	n, err := c.r.Read(p)
	c.onRead(int64(n))
	return n, err
}

// watch requests the changes that have not been copied yet.
func (m *Mirror) watch(ctx context.Context) {
	m.changes = m.Client.Watch(clientv3.WithRequireLeader(ctx), "", clientv3.WithPrefix(), clientv3.WithRev(m.f.l.Revision()+1), clientv3.WithFragment())
}

// tokenRetries is how often a watch is repeated after etcd has rejected its token. An etcd member
// does that if it has not yet applied a login that another member has acknowledged.
const tokenRetries = 10

// follow copies revisions in order. It returns once the cutover has been requested and etcd has
// stopped changing.
func (m *Mirror) follow(ctx context.Context) error {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	retries := 0
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case resp, ok := <-m.changes:
			if !ok {
				return errors.Join(ctx.Err(), errors.New("etcd closed the watch"))
			}
			if err := resp.Err(); err != nil && retries < tokenRetries && strings.Contains(err.Error(), rpctypes.ErrInvalidAuthToken.Error()) {
				m.changes, retries = nil, retries+1 // the watch protocol carries only the error's text
				continue
			}
			if err := m.applyEvents(&resp); err != nil {
				return err
			}
		case <-m.CutOver:
			m.cutting, m.CutOver = true, nil
		case <-tick.C:
			if err := m.poll(ctx); err != nil {
				return err
			}
			if m.changes == nil {
				m.watch(ctx)
			}
		}
		if m.cutting && m.f.l.Revision() >= m.current {
			if done, err := m.cutOver(ctx); done || err != nil {
				return err
			}
		}
	}
}

// applyEvents adds the changes of one watch response. A response may end in the middle of a
// revision.
func (m *Mirror) applyEvents(resp *clientv3.WatchResponse) error {
	if resp.CompactRevision != 0 {
		return ErrFellBehind.WithHint("%s. If this happens again, increase etcd's --auto-compaction-retention during the import", hintStartOver)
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
			return fmt.Errorf("copying a change from etcd: %w", err)
		}
		m.lastChangeAt = time.Now()
	}
	return m.f.l.Flush()
}

// poll polls etcd's revision, compares the changed keys and reports progress.
func (m *Mirror) poll(ctx context.Context) error {
	rev := m.f.l.Revision()
	if m.current <= rev {
		m.caughtUpAt = m.polledAt
	}
	if err := m.fetchRevision(ctx); err != nil {
		return err
	}
	if m.current <= rev {
		m.caughtUpAt = m.polledAt
	}
	if time.Since(m.usersCheckedAt) > 30*time.Second {
		if err := m.checkUsers(ctx); err != nil {
			return err
		}
	}
	if m.current-rev < maxCompareLag && rev > m.compared && time.Now().After(m.nextCompareAt) {
		first, began := m.compared == 0, time.Now()
		if _, err := m.compare(ctx); err != nil {
			return err
		}
		if !first {
			m.nextCompareAt = time.Now().Add(3 * time.Since(began))
		}
	}
	m.cutting = m.cutting || m.Idle > 0 && time.Since(m.lastChangeAt) >= m.Idle && m.current <= rev
	m.OnLag(Lag{Revision: rev, Behind: max(m.current-rev, 0), Since: m.polledAt.Sub(m.caughtUpAt), Compared: m.compared > 0, Cutting: m.cutting})
	return nil
}

// fetchRevision reads etcd's current revision.
func (m *Mirror) fetchRevision(ctx context.Context) error {
	got, err := m.Client.Get(ctx, "\x00", clientv3.WithCountOnly())
	if err != nil {
		return fmt.Errorf("reading etcd's revision: %w", err)
	}
	m.current, m.polledAt = got.Header.Revision, time.Now()
	return nil
}

// checkUsers returns an error if etcd's users or roles have changed, which watches do not report.
// Each check adds an entry to etcd's Raft log, so checkUsers is called infrequently.
func (m *Mirror) checkUsers(ctx context.Context) error {
	m.usersCheckedAt = time.Now()
	auth, err := m.Client.AuthStatus(ctx)
	if status.Code(err) == codes.Unimplemented { // etcd 3.4 does not implement AuthStatus
		return nil
	}
	if err != nil {
		return fmt.Errorf("reading etcd's auth revision: %w", err)
	}
	if auth.AuthRevision != m.f.authRevision {
		return ErrUsersChanged.WithHint("%s", hintStartOver)
	}
	return nil
}

// cutOver completes the copy if etcd's revision has not changed in the meantime. Leases that expire
// in etcd after their clients have stopped also change the revision, so the cutover is retried
// after each expiration.
func (m *Mirror) cutOver(ctx context.Context) (done bool, err error) {
	if err := m.fetchRevision(ctx); err != nil || m.current > m.f.l.Revision() {
		return false, err
	}
	if same, err := m.compare(ctx); !same || err != nil {
		return false, err
	}
	if err := errors.Join(m.syncLeases(ctx), m.checkUsers(ctx)); err != nil {
		return false, err
	}
	err = m.fetchRevision(ctx)
	return err == nil && m.current == m.f.l.Revision(), err
}

// syncLeases synchronizes the set of leases with etcd. Lease TTLs are reset, as after a leader
// change in etcd.
func (m *Mirror) syncLeases(ctx context.Context) error {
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
		if info.GrantedTTL > 0 { // otherwise the lease has just expired
			m.f.l.Lease(mvcc.Lease{ID: int64(l.ID), TTL: info.GrantedTTL})
		}
	}
	for id := range known {
		m.f.l.DropLease(int64(id))
	}
	return m.f.l.Flush()
}

// WrittenSince reports whether etcd has accepted writes after revision, at which the copy ended.
// Writes after that revision exist only in etcd.
func (m *Mirror) WrittenSince(ctx context.Context, revision int64) (bool, error) {
	if err := m.fetchRevision(ctx); err != nil || m.current == revision {
		return false, err
	}
	got, err := m.Client.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithKeysOnly(), clientv3.WithMinModRev(revision+1), clientv3.WithLimit(1))
	return err == nil && len(got.Kvs) > 0, err
}
