package upgrade

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/store/state"
)

// release is a released version, with which today's members have to form a cluster.
type release struct {
	commit    string
	level     int  // its highest feature level
	schedules bool // it has scheduled backups
	build     func() (string, error)
}

var (
	firstRelease = newRelease("9c6d4d84428527ff49e53f9cee3a13a7709a83a4", 2, false)
	releases     = []release{
		firstRelease,
		newRelease("c21bc77a61c13d752eec8cfe0c00e47d107fe8e3", 6, true),
		newRelease("5cc28946a6901a3ff2fbda52213b55fd44706ed0", 9, true),
	}
)

func newRelease(commit string, level int, schedules bool) release {
	return release{commit, level, schedules, sync.OnceValues(func() (string, error) { return buildCommit(commit) })}
}

// binary returns the release's binary. It skips the test in a clone without the release's commit.
func (r release) binary(t *testing.T) string {
	t.Helper()
	binary, err := r.build()
	if errors.Is(err, errNoHistory) {
		t.Skip(err)
	}
	check(t, err)
	return binary
}

var errNoHistory = errors.New("the history lacks the commit, as in a shallow clone")

// buildCommit builds a commit of this repository, unless a variable such as
// HOLDFAST_RELEASE_c21bc77 names its binary.
func buildCommit(commit string) (string, error) {
	if binary := os.Getenv("HOLDFAST_RELEASE_" + commit[:7]); binary != "" {
		return binary, nil
	}
	tree := filepath.Join(binaries, commit+"-tree")
	if err := os.Mkdir(tree, 0o700); err != nil {
		return "", err
	}
	archive := exec.Command("git", "archive", "--format=tar", commit)
	archive.Dir = filepath.Join("..", "..") // all of the repository, not this directory
	data, err := archive.Output()
	if err != nil {
		return "", fmt.Errorf("%w: git archive %s: %w", errNoHistory, commit, err)
	}
	extract := exec.Command("tar", "-x")
	extract.Dir, extract.Stdin = tree, bytes.NewReader(data)
	if out, err := extract.CombinedOutput(); err != nil {
		return "", fmt.Errorf("tar: %w\n%s", err, out)
	}
	return buildFrom(tree, commit)
}

// today builds what users run, unless HOLDFAST_BIN names it.
var today = sync.OnceValues(func() (string, error) {
	if binary := os.Getenv("HOLDFAST_BIN"); binary != "" {
		return binary, nil
	}
	return buildFrom(filepath.Join("..", ".."), "today")
})

// rolling is a cluster of three under load, whose members change their version.
type rolling struct {
	t       *testing.T
	members [3]*Server
	args    [3][]string
	release release
	former  string // the release's binary
	today   string
	pairs   bool // it speaks Consul too
	gossip  bool // the members gossip

	running sync.WaitGroup
	rest    context.CancelFunc
	mu      sync.Mutex
	acked   map[string]string // values of the writes that were answered
	count   atomic.Int64
}

// TestRolling upgrades clusters of the released version member by member, with kills, takes one member back, and finishes the
// upgrade: no acknowledged write is lost, and the members keep the same. HOLDFAST_UPGRADE is how often they go there and back.
func TestRolling(t *testing.T) {
	t.Parallel()
	rounds := 1
	if text := os.Getenv("HOLDFAST_UPGRADE"); text != "" {
		var err error
		rounds, err = strconv.Atoi(text)
		check(t, err)
	}
	for _, release := range releases {
		for _, way := range []string{"etcd", "server"} {
			t.Run(release.commit[:7]+"/"+way, func(t *testing.T) {
				t.Parallel()
				r := newRolling(t, release)
				if way == "etcd" {
					r.startEtcd()
				} else {
					r.startServers()
				}
				scheduled := way == "server" && release.schedules
				if scheduled {
					r.schedule()
				}
				r.load()
				for round := range rounds {
					r.change(0, r.today, round%2 == 0)
					r.change(1, r.today, round%2 == 1)
					r.change(0, r.former, true) // back again, while others run either version
					r.change(2, r.today, true)
					r.change(0, r.today, false)
					if round < rounds-1 {
						r.change(round%3, r.former, round%2 == 0)
					}
				}
				r.finish()
				if scheduled {
					r.restore()
				}
			})
		}
	}
}

// newRolling returns three members of a release that have not been started.
func newRolling(t *testing.T, release release) *rolling {
	t.Helper()
	r := &rolling{t: t, release: release, former: release.binary(t), acked: map[string]string{}}
	var err error
	r.today, err = today()
	check(t, err)
	for i := range r.members {
		r.members[i] = &Server{Binary: r.former, Dir: t.TempDir()}
		t.Cleanup(func() { r.members[i].Kill() }) //nolint:errcheck // it has been stopped, or the test has failed
	}
	return r
}

// schedule starts scheduled backups, which leaders of both versions then continue.
func (r *rolling) schedule() {
	r.t.Helper()
	m := r.members[0]
	code, err := m.run("backup", "recovery", "create")
	check(r.t, err)
	check(r.t, os.WriteFile(m.path(codeFile), []byte(code), 0o600))
	check(r.t, os.Mkdir(m.path(scheduleDir), 0o700))
	check(r.t, m.cli("backup", "schedule", m.path(scheduleDir), "--log-every", "1s")())
	check(r.t, m.awaitCovered())
}

// restore checks that the schedule's files contain every acknowledged write.
func (r *rolling) restore() {
	r.t.Helper()
	m := r.members[0]
	check(r.t, m.awaitCovered())
	for _, m := range r.members {
		check(r.t, m.Kill())
	}
	check(r.t, os.RemoveAll(m.path("data")))
	check(r.t, m.cli("restore", m.path(scheduleDir), "--code-file", m.path(codeFile), "--name", "m0",
		"--data-dir", m.path("data"), "--seal-kek", "file:"+m.path("key"), "--advertise-host", "127.0.0.1")())
	check(r.t, m.Start(r.args[0]))
	r.hasAcked(0, "after a restore")
}

func (r *rolling) startEtcd() {
	var initial []string
	for i, m := range r.members {
		initial = append(initial, fmt.Sprintf("m%d=%s", i, loopback("http", m.port("peer"))))
	}
	for i, m := range r.members {
		peer, client := loopback("http", m.port("peer")), loopback("http", m.port("client"))
		r.args[i] = []string{
			"etcd", "--name", fmt.Sprintf("m%d", i), "--data-dir", m.path("data"), "--initial-cluster", strings.Join(initial, ","), "--initial-advertise-peer-urls", peer,
			"--listen-peer-urls", peer, "--listen-client-urls", client, "--advertise-client-urls", client, "--heartbeat-interval", "50", "--election-timeout", "500",
		}
		check(r.t, m.spawn(r.args[i]))
	}
	for _, m := range r.members {
		check(r.t, m.ready())
		check(r.t, m.connect())
	}
}

func (r *rolling) startServers() {
	r.pairs = true
	first := r.members[0]
	for i, m := range r.members {
		r.args[i] = []string{
			"server", "--name", fmt.Sprintf("m%d", i), "--data-dir", m.path("data"), "--seal-kek", "file:" + m.path("key"), "--advertise-host", "127.0.0.1",
			"--listen-client", loopback("https", m.port("client")), "--listen-peer", loopback("https", m.port("peer")), "--listen-public", loopback("https", m.port("public")),
			"--listen-consul", loopback("https", m.port("consul")),
		}
		if r.gossip {
			r.args[i] = append(r.args[i], "--listen-gossip", fmt.Sprintf("127.0.0.1:%d", m.port("gossip")))
		}
		args := r.args[i]
		if i > 0 {
			token, err := first.run("token", "create")
			check(r.t, err)
			args = append(args[:len(args):len(args)], "--join", strings.TrimSpace(token))
		}
		check(r.t, m.Start(args))
		if i == 0 {
			check(r.t, m.connect())
			_, err := m.run("ca", "init", "web")
			check(r.t, err)
		}
		m.web, m.scheme = first.web, first.scheme
	}
}

// load writes on every member until rest is called; what was answered has to stay.
func (r *rolling) load() {
	ctx, cancel := context.WithCancel(r.t.Context())
	r.rest = cancel
	r.t.Cleanup(func() { cancel(); r.running.Wait() })
	for i, m := range r.members {
		r.running.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				key := fmt.Sprintf("load/%d/%06d", i, n)
				value := key
				if n%16 == 0 {
					value = largeValue(key)
				}
				err := m.must("client", http.MethodPost, "/v3/kv/put", map[string]string{"key": b64(key), "value": b64(value)}, nil)
				if err == nil {
					r.answered(key, value)
				}
				if r.pairs && m.must("consul", http.MethodPut, "/v1/kv/pair/"+key, value, nil) == nil {
					r.answered("pair/"+key, value)
				}
				pause(ctx, time.Millisecond)
			}
		})
	}
}

func (r *rolling) answered(key, value string) {
	r.mu.Lock()
	r.acked[key] = value
	r.mu.Unlock()
	r.count.Add(1)
}

func pause(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	}
}

// change has member i go on with another binary, after a kill or in order, and waits until writes are answered again.
func (r *rolling) change(i int, binary string, kill bool) {
	r.t.Helper()
	m := r.members[i]
	if kill {
		check(r.t, m.Kill())
	} else {
		check(r.t, m.Stop())
	}
	m.Binary = binary
	check(r.t, m.Start(r.args[i]))
	target := r.count.Load() + 100
	check(r.t, m.await("writes are answered", func() error {
		if n := target - r.count.Load(); n > 0 {
			return fmt.Errorf("%d are missing", n)
		}
		return nil
	}))
}

// finish holds what is there against what was answered, before and after the feature level is raised.
func (r *rolling) finish() {
	r.t.Helper()
	r.rest()
	r.running.Wait()
	r.compare("after the last member was upgraded")
	r.defragment(r.release.level)
	if r.release.level == int(state.MaxLevel) {
		return // no level was added since the release
	}
	m := r.members[0]
	var s upgradeStatus
	check(r.t, m.await("the time to go back runs", func() error {
		if err := m.must("client", http.MethodGet, "/holdfast/v1/upgrade", nil, &s); err != nil {
			return err
		}
		if s.FeatureLevel != r.release.level || s.Upgrade == nil || s.Upgrade.Until == "" {
			return fmt.Errorf("%+v", s)
		}
		return nil
	}))
	out, err := m.run(append([]string{"upgrade", "finish"}, r.endpoints(m)...)...)
	check(r.t, err)
	r.t.Logf("%s%d writes were answered", out, r.count.Load())
	check(r.t, m.Stop())
	m.Binary = r.former
	check(r.t, m.spawn(r.args[0]))
	select {
	case <-m.done:
	case <-time.After(patience):
	}
	check(r.t, m.Kill())
	if !strings.Contains(m.log.String(), "higher feature level than this build knows") {
		r.t.Errorf("the former version does not refuse:\n%s", m.log.tail())
	}
	for _, m := range r.members {
		check(r.t, m.Kill())
	}
	m.Binary = r.today
	for i, m := range r.members {
		check(r.t, m.spawn(r.args[i]))
	}
	for _, m := range r.members {
		check(r.t, m.ready())
	}
	check(r.t, m.must("client", http.MethodGet, "/holdfast/v1/upgrade", nil, &s))
	if s.FeatureLevel != int(state.MaxLevel) {
		r.t.Errorf("the feature level is %d", s.FeatureLevel)
	}
	r.compare("after the feature level was raised and all were killed")
	r.replaceLargeValues()
	r.defragment(s.FeatureLevel)
	r.compare("after large values were replaced and compacted")
}

// replaceLargeValues overwrites up to six large values from before the upgrade twice, and compacts
// the history. Half of the keys end with a small value.
func (r *rolling) replaceLargeValues() {
	r.t.Helper()
	keys := slices.DeleteFunc(slices.Sorted(maps.Keys(r.acked)), func(key string) bool {
		return !strings.HasPrefix(key, "load/") || r.acked[key] == key
	})
	if len(keys) < 2 {
		r.t.Fatalf("only %d large values were acknowledged", len(keys))
	}
	m := r.members[0]
	var put struct{ Header struct{ Revision string } }
	for i, key := range keys[:min(6, len(keys))] {
		for _, value := range []string{largeValue("replaced"), []string{largeValue("again " + key), "small"}[i%2]} {
			check(r.t, m.await("it accepts a write", func() error {
				return m.must("client", http.MethodPost, "/v3/kv/put", map[string]string{"key": b64(key), "value": b64(value)}, &put)
			}))
			r.answered(key, value)
		}
	}
	check(r.t, m.must("client", http.MethodPost, "/v3/kv/compaction", map[string]any{"revision": put.Header.Revision, "physical": true}, nil))
}

// defragment makes every member rewrite its state, and checks its blob files.
func (r *rolling) defragment(level int) {
	r.t.Helper()
	for _, m := range r.members {
		// The linearizable read makes the member apply all earlier writes.
		check(r.t, m.must("client", http.MethodPost, "/v3/kv/range", map[string]string{"key": b64("load/")}, nil))
		check(r.t, m.must("client", http.MethodPost, "/v3/maintenance/defragment", struct{}{}, nil))
		check(r.t, m.checkBlobFiles(level))
	}
}

// endpoints are the flags by which a command finds members.
func (r *rolling) endpoints(members ...*Server) []string {
	var all []string
	for _, m := range members {
		all = append(all, loopback(m.scheme, m.port("client")))
	}
	return []string{"--endpoints", strings.Join(all, ",")}
}

// compare checks that every member has every acknowledged write, and compares the members' checksums.
func (r *rolling) compare(when string) {
	r.t.Helper()
	for i := range r.members {
		r.hasAcked(i, when)
	}
	check(r.t, r.members[0].await("the members keep the same", func() error {
		_, err := r.members[0].run(append([]string{"debug", "hashes"}, r.endpoints(r.members[:]...)...)...)
		return err
	}))
}

// hasAcked checks that member i has every acknowledged write.
func (r *rolling) hasAcked(i int, when string) {
	r.t.Helper()
	m := r.members[i]
	have := map[string]string{}
	var got struct{ KVs []struct{ Key, Value []byte } }
	check(r.t, m.await("it answers", func() error {
		return m.must("client", http.MethodPost, "/v3/kv/range", map[string]any{"key": b64("load/"), "range_end": b64("load0")}, &got)
	}))
	for _, kv := range got.KVs {
		have[string(kv.Key)] = string(kv.Value)
	}
	if r.pairs {
		var pairs []struct {
			Key   string
			Value []byte
		}
		check(r.t, m.await("it speaks Consul", func() error { return m.must("consul", http.MethodGet, "/v1/kv/pair/?recurse&consistent", nil, &pairs) }))
		for _, pair := range pairs {
			have[pair.Key] = string(pair.Value)
		}
	}
	missing := 0
	for key, value := range r.acked {
		if have[key] != value {
			missing++
		}
	}
	if missing > 0 {
		r.t.Errorf("%s, member %d lacks %d of %d answered writes", when, i, missing, len(r.acked))
	}
}
