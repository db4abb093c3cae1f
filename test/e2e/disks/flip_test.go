package disks

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// The allowed consequences of one flipped bit. Everything else fails the test.
const (
	refusedAtStart = "refused at start"
	refusedAtRead  = "refused at read"
	namedByScrub   = "named by scrub"
	beyondTheEnd   = "beyond the end"    // in zeros that were prepared for what comes, or in the empty frame that ends a MANIFEST
	droppedWhole   = "file dropped"      // the file counts no more and was removed unread
	lastFrame      = "log/newest frames" // a class of its own: what was acknowledged last
)

// mustBeFoundAtStart lists the classes of files whose damage must be found at the start: log, manifest, keyring, markers.
func mustBeFoundAtStart(class string) bool {
	switch class {
	case "KEYRING", "CURRENT", "state/MANIFEST", "state/marker", "log/seg", lastFrame:
		return true
	}
	return strings.HasPrefix(class, "pki/")
}

// flipMaster is the data directory of a stopped member, with the data that it must return.
type flipMaster struct {
	dir     string
	want    map[string]string // at the latest revision
	old     int64             // an earlier revision, and what it held
	wantOld map[string]string
	hash    uint32
	classes map[string][]flipSpan
}

// flipSpan is a part of a file. used is how much of the file is not zeros at its end.
type flipSpan struct {
	file           string
	from, to, used int64
}

// TestCorruptionIsNeverServed flips one random bit in a copy of the data directory of a stopped or killed member. It starts the member, reads everything at two
// revisions, and runs the hash over all revisions and a scrub. For each position, one of these must happen: the member refuses to start or to
// read, with an error; or it returns every acknowledged byte and the scrub names the file; or the bit has no meaning.
func TestCorruptionIsNeverServed(t *testing.T) {
	t.Parallel()
	rng := fixture.Random(t)
	c := fixture.WithClients(t, clustertest.New(t, clustertest.Etcd, 1, clustertest.Flags("--snapshot-count", "200", "--snapshot-catchup-entries", "60", "--seal-scrub-bytes-per-second", "0")))
	masters := []*flipMaster{makeFlipMaster(t, c, rng, "killed"), makeFlipMaster(t, c, rng, "stopped")}

	// The gate flips one bit in each class of files of each master.
	once := len(masters) * max(len(masters[0].classes), len(masters[1].classes))
	flips := sample.Pick(once, max(once, 60))
	outcomes := map[string]map[string]int{}
	for i := range flips {
		m := masters[i%len(masters)]
		names := slices.Sorted(maps.Keys(m.classes))
		class := names[(i/len(masters))%len(names)]
		span := m.classes[class][rng.IntN(len(m.classes[class]))]
		what := m.flip(t, c, class, span, rng)
		if outcomes[class] == nil {
			outcomes[class] = map[string]int{}
		}
		outcomes[class][what]++
	}
	for _, class := range slices.Sorted(maps.Keys(outcomes)) {
		t.Logf("%-18s %v", class, outcomes[class])
	}
	t.Logf("%d positions", flips)
}

// makeFlipMaster lets a member live: tables with history, log and audit files of several runs, and an end.
func makeFlipMaster(t *testing.T, c *fixture.TestCluster, rng *rand.Rand, end string) *flipMaster {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	m := &flipMaster{dir: c.Members[0].DataDir + "." + end, want: map[string]string{}}
	testkit.Check(t, os.RemoveAll(c.Members[0].DataDir))
	c.Members[0].Start()
	cl := c.Dial()
	put := func(k, v string) int64 {
		resp, err := cl.Put(ctx, k, v)
		testkit.Check(t, err)
		m.want[k] = v
		return resp.Header.Revision
	}
	value := func() string {
		b := make([]byte, 300+rng.IntN(600))
		for i := range b {
			b[i] = byte(rng.UintN(256))
		}
		return fmt.Sprintf("%x", b)
	}
	for i := range 400 {
		put(fmt.Sprintf("key-%05d", i%250), value())
	}
	_, err := cl.Defragment(ctx, c.Members[0].URL(clustertest.Client))
	testkit.Check(t, err)
	c.MustCtl("user", "add", "alice:secret")
	c.MustCtl("role", "add", "reader")
	cl.Close()
	c.Members[0].Kill()
	c.Members[0].Start()

	cl = c.Dial()
	for i := range 150 {
		k := fmt.Sprintf("key-%05d", i)
		if i%3 == 0 {
			_, err := cl.Delete(ctx, k)
			testkit.Check(t, err)
			delete(m.want, k)
			continue
		}
		put(k, value())
	}
	for i := range 120 {
		m.old = put(fmt.Sprintf("late-%05d", i), value())
	}
	m.wantOld = maps.Clone(m.want)
	c.MustCtl("user", "add", "bob:secret")
	for i := range 40 {
		put(fmt.Sprintf("last-%05d", i%20), value())
	}
	hash, err := cl.HashKV(ctx, c.Members[0].URL(clustertest.Client), 0)
	testkit.Check(t, err)
	m.hash = hash.Hash
	cl.Close()
	if end == "killed" {
		c.Members[0].Kill()
	} else {
		testkit.Check(t, c.Members[0].Stop())
	}
	testkit.Check(t, os.RemoveAll(m.dir))
	testkit.Check(t, os.Rename(c.Members[0].DataDir, m.dir))
	m.classes = spansByClass(t, m.dir)
	return m
}

// emptyFrame is the size of the frame without content that follows each sync of a MANIFEST, to say that there was one.
const emptyFrame = 48

// spansByClass groups the files of a data directory by what they are; empty files are left out.
func spansByClass(t *testing.T, dir string) map[string][]flipSpan {
	t.Helper()
	classes := map[string][]flipSpan{}
	testkit.Check(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		data, err := os.ReadFile(path)
		if err != nil || len(data) == 0 {
			return err
		}
		rel, err := filepath.Rel(dir, path)
		if err != nil {
			return err
		}
		s := flipSpan{file: rel, to: int64(len(data)), used: int64(len(bytes.TrimRight(data, "\x00")))}
		class := classOf(rel)
		switch {
		case class == "state/MANIFEST":
			s.used -= emptyFrame
			classes[class] = append(classes[class], s)
		case class == "log/seg" || class == "audit/audit": // mostly zeros, which get a class of their own
			tail := s
			s.to, tail.from = s.used, s.used
			classes[class] = append(classes[class], s)
			if tail.from < tail.to {
				classes[class+" tail"] = append(classes[class+" tail"], tail)
			}
			if class == "log/seg" { // sorted by name: the last one stays
				s.from = max(0, s.used-4<<10)
				classes[lastFrame] = []flipSpan{s}
			}
		default:
			classes[class] = append(classes[class], s)
		}
		return nil
	}))
	return classes
}

func classOf(rel string) string {
	dir, base := filepath.Split(rel)
	class := strings.Trim(filepath.Ext(base), ".")
	if class == "" || strings.Trim(class, "0123456789") == "" || strings.HasPrefix(base, "marker.") {
		class = strings.TrimRight(strings.SplitN(base, ".", 2)[0], "-0123456789")
	}
	if dir != "" {
		class = strings.TrimRight(strings.SplitN(filepath.ToSlash(dir), "/", 2)[0], "-0123456789") + "/" + class
	}
	return class
}

// flip flips a bit of span in a fresh copy of m and returns what came of it.
func (m *flipMaster) flip(t *testing.T, c *fixture.TestCluster, class string, span flipSpan, rng *rand.Rand) string {
	t.Helper()
	testkit.Check(t, os.RemoveAll(c.Members[0].DataDir))
	testkit.Check(t, linkTree(c.Members[0].DataDir, m.dir))
	path := filepath.Join(c.Members[0].DataDir, span.file)
	data, err := os.ReadFile(path)
	testkit.Check(t, err)
	at := span.from + rng.Int64N(span.to-span.from)
	data[at] ^= 1 << rng.IntN(8)
	testkit.Check(t, os.Remove(path)) // it is a link to the master's
	testkit.Check(t, os.WriteFile(path, data, 0o600))
	where := fmt.Sprintf("%s at %d of %d", span.file, at, len(data))

	c.Members[0].Launch()
	p := c.Members[0].Process
	defer p.Kill()
	what := m.outcome(t, c, p, path, where, data)
	if what == "" && at >= span.used {
		what = beyondTheEnd
	}
	if log := p.Log.String(); strings.Contains(log, "panic:") || strings.Contains(log, "goroutine ") {
		t.Errorf("%s: a Go trace:\n%s", where, log)
	}
	switch {
	case what == "":
		t.Errorf("%s: the data is correct, but the scrub does not report the corruption", where)
		return "UNNOTICED"
	case mustBeFoundAtStart(class) && what != refusedAtStart && what != beyondTheEnd && what != droppedWhole:
		t.Errorf("%s: %s, but it must be found at start", where, what)
	}
	return what
}

// linkTree makes dir a copy of master whose files are links: no sealed file is changed in place.
func linkTree(dir, master string) error {
	return filepath.WalkDir(master, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(master, path)
		if err != nil {
			return err
		}
		to := filepath.Join(dir, rel)
		if d.IsDir() {
			return os.MkdirAll(to, 0o700)
		}
		return os.Link(path, to)
	})
}

// outcome waits for the member to serve or to refuse, reads, stops it and scrubs. Empty: nothing noticed the damage.
func (m *flipMaster) outcome(t *testing.T, c *fixture.TestCluster, p *testkit.Process, path, where string, damaged []byte) string {
	t.Helper()
	if !fixture.LogsWithin(p, clustertest.ReadyLine, fixture.StartLimit) {
		select {
		case <-p.Done():
		case <-time.After(time.Second): // its log has ended a moment before
			t.Errorf("%s: the member hangs, want it to serve or exit:\n%s", where, p.Log.Tail())
			return "HANGS"
		}
		m.mustSayWhy(t, p, where)
		return refusedAtStart
	}
	if err := m.readBack(c); err != nil {
		var wrong *servedWrong
		if errors.As(err, &wrong) {
			t.Errorf("%s: %v", where, err)
			return "SERVED WRONG"
		}
		select {
		case <-p.Done():
		case <-time.After(fixture.StartLimit):
			t.Errorf("%s: the read failed (%v), but the member is still running:\n%s", where, err, p.Log.Tail())
		}
		m.mustSayWhy(t, p, where)
		return refusedAtRead
	}
	if err := p.Stop(); err != nil { // a compaction may have met it meanwhile
		m.mustSayWhy(t, p, where)
		return refusedAtRead
	}
	if now, err := os.ReadFile(path); err != nil || !bytes.Equal(now, damaged) {
		return droppedWhole
	}
	out, err := c.Run("debug", "scrub", "--made-by", "etcd", "--data-dir", c.Members[0].DataDir)
	if err != nil {
		if !strings.Contains(out, path) {
			t.Errorf("%s: the scrub does not name the file:\n%s", where, out)
		}
		return namedByScrub
	}
	return ""
}

// mustSayWhy wants an ended process to have failed, with the reason on its last line.
func (m *flipMaster) mustSayWhy(t *testing.T, p *testkit.Process, where string) {
	t.Helper()
	lines := strings.Split(strings.TrimSpace(p.Log.String()), "\n")
	last := lines[len(lines)-1]
	if p.Wait() == nil || !strings.Contains(last, "error") {
		t.Errorf("%s: the member exited with %v, want an error on the last line: %s", where, p.Wait(), last)
	}
}

type servedWrong struct{ what string }

func (w *servedWrong) Error() string { return w.what }

// readBack reads every key at both revisions and the hash over all of them. Another error than servedWrong is a refusal.
func (m *flipMaster) readBack(c *fixture.TestCluster) error {
	ctx, cancel := context.WithTimeout(context.Background(), fixture.StartLimit)
	defer cancel()
	cl, err := clientv3.New(c.Config(c.Endpoints()))
	if err != nil {
		return err
	}
	defer cl.Close()
	for _, at := range []struct {
		rev  int64
		want map[string]string
	}{{0, m.want}, {m.old, m.wantOld}} {
		resp, err := cl.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(at.rev))
		if err != nil {
			return err
		}
		got := map[string]string{}
		for _, kv := range resp.Kvs {
			got[string(kv.Key)] = string(kv.Value)
		}
		if !maps.Equal(got, at.want) || resp.Count != int64(len(at.want)) {
			return &servedWrong{fmt.Sprintf("at revision %d there are %d keys (count %d), and not the %d that were acknowledged", at.rev, len(got), resp.Count, len(at.want))}
		}
	}
	hash, err := cl.HashKV(ctx, c.Members[0].URL(clustertest.Client), 0)
	if err != nil {
		return err
	}
	if hash.Hash != m.hash {
		return &servedWrong{fmt.Sprintf("the hash is %x, and was %x", hash.Hash, m.hash)}
	}
	users, err := cl.UserList(ctx)
	if err != nil {
		return err
	}
	if !slices.Equal(users.Users, []string{"alice", "bob"}) {
		return &servedWrong{fmt.Sprintf("the users are %v", users.Users)}
	}
	return nil
}
