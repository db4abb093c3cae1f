package etcdimport

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// idleEtcd answers the requests of a Mirror as an etcd without writers does.
type idleEtcd struct {
	clientv3.KV
	clientv3.Lease
	clientv3.Watcher
	clientv3.Auth
	clientv3.Maintenance

	snapshot     string
	revision     int64
	authRevision uint64
	kvs          []*mvccpb.KeyValue
}

// newIdleEtcd returns an etcd with the contents of sample.
func newIdleEtcd(t *testing.T) *idleEtcd {
	return &idleEtcd{snapshot: sample().write(t, filepath.Join(t.TempDir(), "s.db")), revision: 8, authRevision: 9, kvs: []*mvccpb.KeyValue{
		{Key: []byte("a"), Value: []byte("new"), CreateRevision: 2, ModRevision: 7, Version: 3},
		{Key: []byte("b"), Value: []byte("leased"), CreateRevision: 5, ModRevision: 5, Version: 1, Lease: 7},
	}}
}

func (e *idleEtcd) Close() error { return nil }

func (e *idleEtcd) Snapshot(context.Context) (io.ReadCloser, error) { return os.Open(e.snapshot) }

func (e *idleEtcd) Watch(context.Context, string, ...clientv3.OpOption) clientv3.WatchChan {
	return nil
}

func (e *idleEtcd) Leases(context.Context) (*clientv3.LeaseLeasesResponse, error) {
	return &clientv3.LeaseLeasesResponse{Leases: []clientv3.LeaseStatus{{ID: 7}}}, nil
}

func (e *idleEtcd) AuthStatus(context.Context) (*clientv3.AuthStatusResponse, error) {
	return &clientv3.AuthStatusResponse{AuthRevision: e.authRevision}, nil
}

// Get ignores the range, because all keys fit on one page.
func (e *idleEtcd) Get(_ context.Context, key string, options ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	r := &clientv3.GetResponse{Header: &pb.ResponseHeader{Revision: e.revision}, Count: int64(len(e.kvs))}
	for _, kv := range e.kvs {
		if kv.ModRevision >= clientv3.OpGet(key, options...).MinModRev() {
			r.Kvs = append(r.Kvs, kv)
		}
	}
	return r, nil
}

// mirror returns a Mirror that cuts over at once.
func (e *idleEtcd) mirror() *Mirror {
	cutOver := make(chan struct{})
	close(cutOver)
	client := &clientv3.Client{KV: e, Lease: e, Watcher: e, Auth: e, Maintenance: e}
	return &Mirror{Client: client, CutOver: cutOver, OnRead: func(int64) {}, OnLag: func(Lag) {}}
}

func TestMirrorCutsOverOnlyIfCopyMatches(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		edit func(*idleEtcd)
		want error
	}{
		"identical":     {func(*idleEtcd) {}, nil},
		"another value": {func(e *idleEtcd) { e.kvs[1].Value = []byte("other") }, ErrDifferent},
		"another lease": {func(e *idleEtcd) { e.kvs[1].Lease = 0 }, ErrDifferent},
		"a missing key": {func(e *idleEtcd) { e.kvs = e.kvs[:1] }, ErrDifferent},
		"changed users": {func(e *idleEtcd) { e.authRevision++ }, ErrUsersChanged},
	} {
		etcd := newIdleEtcd(t)
		c.edit(etcd)
		got, err := etcd.mirror().Load(t.Context(), fresh(t))
		if !errors.Is(err, c.want) {
			t.Errorf("%s: got error %v, want %v", name, err, c.want)
		} else if err == nil && (got.Revision != 8 || got.Keys != 2) {
			t.Errorf("%s: imported %+v, want 2 keys at revision 8", name, got)
		}
	}
}

func TestMirrorDetectsWritesAfterCutover(t *testing.T) {
	t.Parallel()
	m := newIdleEtcd(t).mirror()
	// Revision 8 is a deletion, as when the lease of a stopped client expires.
	for revision, want := range map[int64]bool{6: true, 7: false, 8: false} {
		if got, err := m.WrittenSince(t.Context(), revision); got != want || err != nil {
			t.Errorf("WrittenSince(%d) = %t, %v; want %t", revision, got, err, want)
		}
	}
}
