package rebuild

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/fuzztest/onemember"
)

const bucketURL = "s3://backups/family"

// bucket is a backup destination in memory.
type bucket struct {
	mu    sync.Mutex
	files map[string][]byte
}

func (b *bucket) Put(_ context.Context, name string, content io.Reader) error {
	data, err := io.ReadAll(content)
	b.mu.Lock()
	defer b.mu.Unlock()
	if _, exists := b.files[name]; exists {
		return blobstore.ErrExists
	}
	if err == nil {
		b.files[name] = data
	}
	return err
}

func (b *bucket) Open(_ context.Context, name string) (io.ReadCloser, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	data, exists := b.files[name]
	if !exists {
		return nil, blobstore.ErrNotFound
	}
	return io.NopCloser(bytes.NewReader(data)), nil
}

func (b *bucket) List(context.Context) (list []blobstore.Object, _ error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(b.files)) {
		list = append(list, blobstore.Object{Name: name, Bytes: int64(len(b.files[name]))})
	}
	return list, nil
}

func (b *bucket) Remove(_ context.Context, name string) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.files, name)
	return nil
}

// instance is one copy of a cluster, with the real state machine and the real backup service. A clone
// is another instance with the same cluster ID.
type instance struct {
	*bucket
	f       *family
	name    string
	cluster uint64
	core    *core.Core
	log     *onemember.Log
	service *backup.Service
	born    int           // the length of the story at its start
	skew    time.Duration // the error of its clock

	timeline []write
	files    []backupfile.Name // that it has written, in order; guarded by bucket.mu
	parent   *instance         // of the cluster from which its cluster was created
	gaveUp   []string          // see backupfile.Info.Abandoned

	failedOver, stopped, replaced, abandoned, superseded bool
}

// write is a change of the data, which is the value of one key.
type write struct {
	at   time.Time
	data string
}

func (n *instance) String() string { return n.name }

func (n *instance) now() time.Time { return n.f.now.Add(n.skew) }

func (n *instance) start(fill func(*storage.Engine) error, entries []replica.Entry) {
	n.core, n.log = onemember.StartFrom(n.f.t, fill, entries, n.now)
	n.service = backup.New(backup.Options{
		Core: n.core, Replica: n.log, System: member.Self, Cluster: n.cluster, Mode: "etcd", Host: n.name, Now: n.now,
		Getenv: func(string) string { return "" }, Log: slog.New(slog.DiscardHandler),
		Open:      func(string, func(string) string) (blobstore.Store, error) { return n, nil },
		Abandoned: func(context.Context) ([]string, error) { return n.gaveUp, nil },
	})
}

// Put records who has written each backup.
func (n *instance) Put(ctx context.Context, name string, content io.Reader) error {
	err := n.bucket.Put(ctx, name, content)
	if parsed, ok := backupfile.ParseName(name); ok && err == nil {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.files = append(n.files, parsed)
	}
	return err
}

func (n *instance) wrote(h backuptypes.History) bool {
	return slices.ContainsFunc(n.files, func(f backupfile.Name) bool { return f.History == h })
}

// do commits requests in a second of their own.
func (n *instance) do(list ...state.Request) {
	n.f.now = n.f.now.Add(time.Second)
	n.f.check(n.log.Append(member.Self, list...))
}

// backUp runs the schedule until it has nothing to do. The time stands still while the background
// work runs, so that a seed always gives the same files.
func (n *instance) backUp() {
	for range 30 {
		n.f.now = n.f.now.Add(time.Second)
		before := len(n.files)
		n.service.RunDue(n.f.t.Context())
		n.service.Wait()
		if p := n.service.Progress(); len(n.files) == before && p.Index == n.log.Status().Applied && n.now().Sub(p.State).Abs() < backup.DefaultEvery {
			return
		}
	}
	n.f.fail("the backups of %s do not catch up: %+v", n, n.service.Progress())
}

func (n *instance) accepts(c credential) (works bool) {
	n.f.check(n.core.Examine(func(m *state.Machine) error { works = c.kind.works(m, c); return nil }))
	return works
}

// dataAt returns the data that the instance had when its clock showed t.
func (n *instance) dataAt(t time.Time) (data string) {
	for _, w := range n.timeline {
		if !w.at.After(t) {
			data = w.data
		}
	}
	return data
}

// image is a copy of an instance's disk.
type image struct {
	of       *instance
	state    []byte
	entries  []replica.Entry
	timeline []write
}

func (n *instance) image() *image {
	var out bytes.Buffer
	n.f.check(n.core.Copies.CopyState(n.f.t.Context(), member.Self, func(state.SnapshotInfo) (io.Writer, error) { return &out, nil }))
	return &image{n, out.Bytes(), n.log.Entries(), slices.Clone(n.timeline)}
}

func (i *image) fill(e *storage.Engine) error {
	_, err := state.ReadSnapshot(bytes.NewReader(i.state), e)
	return err
}
