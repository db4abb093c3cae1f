package backup

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/testutil/fuzztest/onemember"
)

type openSecrets struct{}

func (openSecrets) Seal(_, _ string, secret []byte) ([]byte, error) { return secret, nil }
func (openSecrets) Open(_, _ string, sealed []byte) ([]byte, error) { return sealed, nil }

// leader is the backups of a cluster of one, which leads, and a clock that a test moves.
type leader struct {
	*Service
	t     *testing.T
	log   *onemember.Log
	store *memStore

	mu  sync.Mutex
	now time.Time
}

func (l *leader) clock() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.now
}

func (l *leader) pass(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.now = l.now.Add(d)
}

func newLeader(t *testing.T) *leader {
	t.Helper()
	l := startLeader(t, nil, &memStore{files: map[string][]byte{}}, onemember.Now())
	if _, err := l.CreateRecovery(t.Context(), l.o.System); err != nil {
		t.Fatal(err)
	}
	return l
}

func startLeader(t *testing.T, entries []replica.Entry, store *memStore, now time.Time) *leader {
	t.Helper()
	l := &leader{t: t, now: now, store: store}
	c, log := onemember.StartAfter(t, entries, l.clock)
	l.log = log
	l.Service = New(Options{
		Core: c, Replica: log, System: policy.NewSystem("backup"), Secrets: openSecrets{}, Secret: func() []byte { return []byte("secret") },
		Cluster: onemember.Cluster, Mode: "server", Now: l.clock, Getenv: func(string) string { return "" }, Log: slog.New(slog.DiscardHandler),
		RootKey: func() ([]byte, bool, error) { return []byte("key"), true, nil },
	})
	l.open = func(string, func(string) string) (blobstore.Store, error) { return l.store, nil }
	return l
}

// copyData returns a function that starts a member from a copy of l's data as it is now.
func (l *leader) copyData() func() *leader {
	entries, _, _ := l.log.AppliedAfter(0, 0)
	return func() *leader { return startLeader(l.t, entries, l.store, l.clock()) }
}

// append appends n entries to the log.
func (l *leader) append(n int) {
	l.t.Helper()
	for range n {
		if err := l.space.Write(l.t.Context(), []byte(caspace.UsedRows+"test"), []byte("value")); err != nil {
			l.t.Fatal(err)
		}
	}
}

// covered reports whether the schedule claims every entry of the log.
func (l *leader) covered() bool {
	p := l.Progress()
	return !p.Covered.IsZero() && p.Index == l.log.Status().Applied && l.chain.full == nil
}

// writeCovered appends an entry, and returns the incremental backup that contains it.
func (l *leader) writeCovered() string {
	l.t.Helper()
	l.append(1)
	l.until("an incremental backup", l.covered)
	return l.chain.tip.String()
}

// restart makes l forget everything about the destination, as a new leader would.
func (l *leader) restart() {
	l.log.Depose()
	l.RunDue(l.t.Context())
	l.log.Elect()
}

// cluster returns the plan of l's files.
func (l *leader) cluster() *backupplan.Cluster {
	l.t.Helper()
	plan, err := backupplan.Read(l.t.Context(), l.store, "")
	if err != nil {
		l.t.Fatal(err)
	}
	return plan.Cluster(l.o.Cluster)
}

func (l *leader) problems() []string {
	l.t.Helper()
	c, err := l.Check(l.t.Context(), l.o.System)
	if err != nil {
		l.t.Fatal(err)
	}
	return c.Problems
}

// until tends backups, a second after the other, until something holds.
func (l *leader) until(what string, ok func() bool) {
	l.t.Helper()
	for begun := time.Now(); !ok(); {
		if time.Since(begun) > time.Minute {
			l.t.Fatalf("%s: not within a minute; %+v", what, l.Progress())
		}
		l.pass(time.Second)
		l.RunDue(l.t.Context())
		l.awaitFull()
		if listing := l.chain.checks.running; listing != nil {
			<-listing.done
		}
	}
}

// awaitFull waits for the full backup that is being written, so that the test's clock does not run
// ahead of it.
func (l *leader) awaitFull() {
	if f := l.chain.full; f != nil {
		f.done <- <-f.done
	}
}

func (l *leader) schedule(credentials map[string]string) {
	l.t.Helper()
	_, err := l.SetSchedule(l.t.Context(), l.o.System, backuptypes.ScheduleRequest{To: "place", Every: 3600, Log: 1, Keep: 7200, Credentials: credentials})
	if err != nil {
		l.t.Fatal(err)
	}
}

// memStore is a store in memory. put decides about a file before it is there.
type memStore struct {
	mu    sync.Mutex
	files map[string][]byte
	opens int
	put   func(ctx context.Context, name string, content io.Reader) error
}

// Put implements objects.Store.
func (m *memStore) Put(ctx context.Context, name string, content io.Reader) error {
	m.mu.Lock()
	put := m.put
	m.mu.Unlock()
	if put != nil {
		if err := put(ctx, name, content); err != nil {
			return err
		}
	}
	data, err := io.ReadAll(content)
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.files[name] = data
	return nil
}

func (m *memStore) decide(put func(ctx context.Context, name string, content io.Reader) error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.put = put
}

// clear removes all files, and returns them.
func (m *memStore) clear() map[string][]byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	former := maps.Clone(m.files)
	clear(m.files)
	return former
}

func (m *memStore) add(files map[string][]byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.Copy(m.files, files)
}

// Open implements objects.Store.
func (m *memStore) Open(_ context.Context, name string) (io.ReadCloser, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.opens++
	data, ok := m.files[name]
	if !ok {
		return nil, blobstore.ErrNotFound
	}
	return io.NopCloser(bytes.NewReader(data)), nil
}

// List implements objects.Store.
func (m *memStore) List(context.Context) (out []blobstore.Object, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(m.files)) {
		out = append(out, blobstore.Object{Name: name, Bytes: int64(len(m.files[name]))})
	}
	return out, nil
}

// Remove implements objects.Store.
func (m *memStore) Remove(_ context.Context, name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.files, name)
	return nil
}

func (m *memStore) states() (n int) {
	list, _ := m.List(context.Background())
	for _, o := range list {
		if isState(o.Name) {
			n++
		}
	}
	return n
}

func isState(name string) bool { return strings.HasSuffix(name, ".state.age") }
