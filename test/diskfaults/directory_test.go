package diskfaults

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// The outcomes of damage to a data directory.
const (
	detectedAtStart = "detected at the start"
	detectedByRead  = "detected by a read"
	detectedInAudit = "detected by a read of the audit log"
	detectedByScrub = "detected by a scrub"
	harmless        = "harmless: every acknowledged write is served"
)

func (s *sweep) detected() int {
	return s.total(detectedAtStart, detectedByRead, detectedInAudit, detectedByScrub)
}

// original is an intact data directory. Tests damage clones of its disk.
type original struct {
	name    string
	member  *inprocess.Member
	kek     seal.KEK
	disk    *inprocess.Disk
	files   []file
	content content
	known   *testkit.Ledger
}

// newOriginals returns the directory of a single member after a shutdown, and after a further run that
// ends with a power failure.
func newOriginals(t *testing.T) (stopped, crashed *original) {
	t.Helper()
	c := newCluster(t, 1)
	m := c.members[0]
	m.Config.Raft.CatchUpEntries = 64 // more than a run writes, so that its reserved segment is not trimmed
	c.start()
	m.Stop()

	run := func(user string) {
		m.Disk = m.Disk.Reopen()
		c.startAndExercise()
		_, err := m.Client().UserAdd(t.Context(), user, "secret") // for the audit log
		testkit.Check(t, err)
	}
	for _, user := range []string{"first", "second"} {
		run(user)
		m.Stop()
	}
	stopped = c.newOriginal("stopped", m.Disk.Clone())

	run("last")
	resume := inprocess.Pause(m.Disk)
	synced := m.Disk.AfterPowerLoss(0, nil)
	resume()
	m.Kill()
	return stopped, c.newOriginal("crashed", synced)
}

// newOriginal describes d, which is a copy of the disk of the only member of c.
func (c *cluster) newOriginal(name string, d *inprocess.Disk) *original {
	t, m := c.t, c.members[0]
	t.Helper()
	o := &original{name: name, member: m, kek: kekOf(m), disk: d, known: c.ledger.Clone(), files: filesBelow(t, d, dataDir)}
	for i, f := range o.files {
		o.files[i].class = classOn(m.Disk, f.path)
	}
	wantLargeValueFiles(t, o.files)

	var err error
	if o.content, _, err = examine(d.Clone().Mem, o.kek); err != nil {
		t.Fatalf("an intact directory is refused: %v", err)
	}
	if found := scrub(t, d, o.kek); len(found) > 0 {
		t.Fatalf("a scrub of an intact directory reports %v", found)
	}
	return o
}

// detect reads d, in which a file is damaged, with a member's components. It returns where they detect
// the damage, or the empty string. altered means that they return other content without an error.
// detect changes d.
func (o *original) detect(t *testing.T, d *inprocess.Disk, damaged string) (outcome string, altered bool) {
	t.Helper()
	scrubbed := scrub(t, d, o.kek)
	got, outcome, err := examine(d.Mem, o.kek)
	switch {
	case err != nil:
		return outcome, false
	case got != o.content:
		return "", true // A later scrub is no excuse for other content.
	case slices.Contains(scrubbed, damaged):
		return detectedByScrub, false
	}
	return "", false
}

// content has the digests of everything that a member reads from its data directory.
type content struct{ small, log, rows, audit digest }

type digest = [sha256.Size]byte

// examine reads a data directory with the member's own code. If that fails, it also returns where the
// damage was detected.
func examine(fs vfs.FS, kek seal.KEK) (c content, outcome string, err error) {
	ring, err := seal.OpenKeyring(fs, dataDir, kek)
	if err != nil {
		return c, detectedAtStart, err
	}
	if c.small, err = digestSmallFiles(fs, ring); err != nil {
		return c, detectedAtStart, err
	}
	if c.log, err = digestLog(fs, ring); err != nil {
		return c, detectedAtStart, err
	}

	quiet := slog.New(slog.DiscardHandler)
	store, err := replica.Open(replica.StoreOptions{FS: fs, Dir: dataDir, Ring: ring, Logger: quiet, FlushEntries: 60, KeepEntries: 32})
	if err != nil {
		return c, detectedAtStart, err
	}
	defer store.Close()
	fatal := make(chan error, 1)
	engine, err := storage.Open(storage.Options{
		FS: seal.NewFS(fs, ring, dataDir), Dir: store.StateDir(), Split: mvcc.Split, Logger: quiet, CacheBytes: 1 << 20,
		OnFatal: func(err error) { fatal <- err },
	})
	if err != nil {
		return c, detectedAtStart, err
	}

	c.rows, err = digestRows(engine)
	err = errors.Join(err, engine.Close())
	select {
	case err = <-fatal:
	default:
	}
	if err != nil {
		return c, detectedByRead, err
	}

	if c.audit, err = digestAudit(fs, ring); err != nil {
		return c, detectedInAudit, err
	}
	return c, "", nil
}

func digestSmallFiles(fs vfs.FS, ring *seal.Keyring) (digest, error) {
	dir := path.Join(dataDir, "pki")
	names, err := fs.List(dir)
	if err != nil {
		return digest{}, err
	}
	slices.Sort(names)

	h := sha256.New()
	for _, name := range names {
		if strings.HasSuffix(name, ".tmp") {
			continue
		}
		data, err := seal.ReadFile(fs, ring, path.Join(dir, name))
		if err != nil {
			return digest{}, err
		}
		fmt.Fprintf(h, "%s %d %s\n", name, len(data), data)
	}
	return digest(h.Sum(nil)), nil
}

func digestLog(fs vfs.FS, ring *seal.Keyring) (digest, error) {
	h := sha256.New()
	err := replica.ReadLog(fs, dataDir, ring, func(e replica.Logged) error {
		fmt.Fprintf(h, "%d %d %t %d %d ", e.Index, e.Term, e.Committed, e.Missing, len(e.Data))
		h.Write(e.Data)
		return nil
	})
	return digest(h.Sum(nil)), err
}

func digestRows(e *storage.Engine) (digest, error) {
	it, err := e.NewIter(storage.Span{Start: []byte{0}, End: []byte{0xfe}})
	if err != nil {
		return digest{}, err
	}

	h := sha256.New()
	for ok := it.First(); ok; ok = it.Next() {
		fmt.Fprintf(h, "%d %x %d ", len(it.Key()), it.Key(), len(it.Value()))
		h.Write(it.Value())
	}
	return digest(h.Sum(nil)), errors.Join(it.Err(), it.Close())
}

func digestAudit(fs vfs.FS, ring *seal.Keyring) (digest, error) {
	h := sha256.New()
	_, err := audit.Read(fs, ring, path.Join(dataDir, "audit"), func(e audit.Event) error {
		fmt.Fprintf(h, "%+v\n", e)
		return nil
	})
	return digest(h.Sum(nil)), err
}

// kekOf returns the key of a member that has been started.
func kekOf(m *inprocess.Member) seal.KEK {
	m.T.Helper()
	kek, err := seal.FileKEK(strings.TrimPrefix(m.Config.Seal.KEK, "file:"), false)
	testkit.Check(m.T, err)
	return kek
}

// scrub returns the paths that a scrub reports, or the error of a keyring that does not open.
func scrub(t testing.TB, d *inprocess.Disk, kek seal.KEK) (found []string) {
	t.Helper()
	ring, err := seal.OpenKeyring(d.Mem, dataDir, kek)
	if err != nil {
		return []string{err.Error()}
	}
	testkit.Check(t, seal.Scrub(t.Context(), d.Mem, ring, dataDir, seal.Pace{BytesPerSecond: 1 << 40}, func(f seal.Finding) {
		found = append(found, f.Path)
	}))
	return found
}
