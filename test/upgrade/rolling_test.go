package upgrade

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
)

// rolling is a cluster of three under load, whose members change their version.
type rolling struct {
	*clustertest.Cluster
	t       *testing.T
	release release
	former  string // the release's binary
	today   string

	stopLoad func()
	mu       sync.Mutex
	acked    map[string]string // values of the acknowledged writes
	count    atomic.Int64      // of the acknowledged writes
	burst    atomic.Int64      // the load runs at full speed until count has this value
}

// TestRollingUpgradeKeepsWrites upgrades clusters of the released version member by member, with kills, takes one member back, and finishes the
// upgrade: no acknowledged write is lost, and the members keep the same.
func TestRollingUpgradeKeepsWrites(t *testing.T) {
	t.Parallel()
	rounds := sample.Pick(1, 10) // of going there and back
	var clusters, writes atomic.Int64
	t.Cleanup(func() {
		if !t.Failed() {
			record.Figure(t, "upgrade", "None of %d acknowledged writes was lost in %d rounds of upgrades and downgrades with `holdfast server` and `holdfast etcd`.", writes.Load(), int(clusters.Load())*rounds)
		}
	})
	for _, release := range sampledReleases() {
		for _, mode := range []clustertest.Mode{clustertest.Etcd, clustertest.Server} {
			t.Run(release.commit[:7]+"/"+string(mode), func(t *testing.T) {
				t.Parallel()
				r := startRolling(t, release, mode)
				scheduled := mode == clustertest.Server && release.schedules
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
				clusters.Add(1)
				writes.Add(r.count.Load())
			})
		}
	}
}

// newRolling lays out three members, and starts nothing.
func newRolling(t *testing.T, release release, mode clustertest.Mode, configure ...func(*clustertest.Host)) *rolling {
	t.Helper()
	r := &rolling{t: t, release: release, former: clustertest.Release(t, release.commit), today: clustertest.Binary(t), acked: map[string]string{}}
	r.Cluster = clustertest.New(t, mode, 3, configure...)
	r.CA, r.GossipKey = nil, ""
	return r
}

// startRolling starts three members of a release.
func startRolling(t *testing.T, release release, mode clustertest.Mode, configure ...func(*clustertest.Host)) *rolling {
	t.Helper()
	r := newRolling(t, release, mode, configure...)
	for _, m := range r.Members {
		switch m.Binary = r.former; mode {
		case clustertest.Etcd:
			m.Flags = append(m.Flags, "--heartbeat-interval", "50", "--election-timeout", "500")
		case clustertest.Server:
			m.Flags = append(m.Flags, "--seal-kek", "file:"+m.Path("key"), "--listen-consul", m.URL(clustertest.ConsulHTTP))
		}
	}
	if r.Start(); mode != clustertest.Server {
		return r
	}
	r.Must("ca", "create", "web")
	// The release's admin certificate must continue to work, and members must restart without a token.
	admin, err := r.Admin.TLS()
	check(t, err)
	for _, m := range r.Members {
		m.ClientTLS = admin
		if i := slices.Index(m.Flags, "--join"); i >= 0 {
			m.Flags = slices.Delete(m.Flags, i, i+2)
		}
	}
	return r
}

// schedule starts scheduled backups, which leaders of both versions then continue.
func (r *rolling) schedule() {
	r.t.Helper()
	m := r.Members[0]
	code, err := m.Run("backup", "recovery", "create")
	check(r.t, err)
	check(r.t, os.WriteFile(m.Path(codeFile), []byte(code), 0o600))
	check(r.t, os.Mkdir(m.Path(scheduleDir), 0o700))
	m.Must("backup", "schedule", m.Path(scheduleDir), "--log-every", "1s")
	check(r.t, awaitCovered(m, 0))
}

// restore checks that the schedule's files contain every acknowledged write.
func (r *rolling) restore() {
	r.t.Helper()
	m := r.Members[0]
	check(r.t, awaitCovered(m, 0))
	for _, m := range r.Members {
		m.Kill()
	}
	check(r.t, os.RemoveAll(m.DataDir))
	m.Must("restore", m.Path(scheduleDir), "--code-file", m.Path(codeFile), "--name", "m0",
		"--data-dir", m.DataDir, "--seal-kek", "file:"+m.Path("key"), "--advertise-host", "127.0.0.1")
	m.Start()
	r.hasAcked(0, "after a restore")
}

// load writes through every member until stopLoad is called. Except at the full size, it
// slows down while a member starts.
func (r *rolling) load() {
	ctx, cancel := context.WithCancel(r.t.Context())
	var writers sync.WaitGroup
	r.stopLoad = func() { cancel(); writers.Wait() }
	r.t.Cleanup(r.stopLoad)
	long := sample.Full()
	for i, m := range r.Members {
		writers.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				key := fmt.Sprintf("load/%d/%06d", i, n)
				value := key
				if n%16 == 0 {
					value = largeValue(key)
				}
				err := m.Call(clustertest.Client, "POST /v3/kv/put", map[string]string{"key": b64(key), "value": b64(value)}, nil)
				if err == nil {
					r.answered(key, value)
				}
				if r.Mode == clustertest.Server && m.Call(clustertest.ConsulHTTP, "PUT /v1/kv/pair/"+key, value, nil) == nil {
					r.answered("pair/"+key, value)
				}
				pace := 50 * time.Millisecond
				if err == nil && (long || r.count.Load() < r.burst.Load()) {
					pace = time.Millisecond
				}
				<-time.After(pace)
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

// change has member i go on with another binary, after a kill or in order, and waits until writes are answered again.
func (r *rolling) change(i int, binary string, kill bool) {
	r.t.Helper()
	m := r.Members[i]
	if kill {
		m.Kill()
	} else {
		_ = m.Stop()
	}
	m.Binary = binary
	m.Start()
	target := r.count.Load() + 100
	r.burst.Store(target + 50) // the next member stops under full load
	m.Eventually("writes are answered", func() error {
		if n := target - r.count.Load(); n > 0 {
			return fmt.Errorf("%d are missing", n)
		}
		return nil
	})
}

// finish holds what is there against what was answered, before and after the feature level is raised.
func (r *rolling) finish() {
	r.t.Helper()
	r.stopLoad()
	r.compare("after the last member was upgraded")
	r.defragment(r.release.level)
	if r.release.level == int(state.MaxLevel) {
		return // no level was added since the release
	}
	m := r.Members[0]
	var s upgradeStatus
	m.Eventually("the downgrade period has begun", func() error {
		if err := m.Call(clustertest.Client, "GET /holdfast/v1/upgrade", nil, &s); err != nil {
			return err
		}
		if s.FeatureLevel != r.release.level || s.Upgrade == nil || s.Upgrade.Until == "" {
			return fmt.Errorf("%+v", s)
		}
		return nil
	})
	out := m.Retry(append([]string{"upgrade", "finish"}, r.endpoints(m)...)...) // until m is connected to the restarted members
	r.t.Logf("%s%d writes were answered", out, r.count.Load())
	_ = m.Stop()
	m.Binary = r.former
	m.Launch()
	_ = m.Wait() // the log shows why it exited
	// Once the state has a history digest, a release without digests rejects it before it reads the level.
	digest := r.release.level < int(state.HistoryLevel) && strings.Contains(m.Log.String(), "malformed row in table i")
	if !digest && !strings.Contains(m.Log.String(), "higher feature level than this build knows") {
		r.t.Errorf("the previous release exited without naming the feature level:\n%s", m.Log.Tail())
	}
	for _, m := range r.Members {
		m.Kill()
	}
	m.Binary = r.today
	for _, m := range r.Members {
		m.Launch()
	}
	for _, m := range r.Members {
		m.AwaitReady()
	}
	check(r.t, m.Call(clustertest.Client, "GET /holdfast/v1/upgrade", nil, &s))
	if s.FeatureLevel != int(state.MaxLevel) {
		r.t.Errorf("the feature level is %d, want %d", s.FeatureLevel, state.MaxLevel)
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
	m := r.Members[0]
	var put struct{ Header struct{ Revision string } }
	for i, key := range keys[:min(6, len(keys))] {
		for _, value := range []string{largeValue("replaced"), []string{largeValue("again " + key), "small"}[i%2]} {
			m.Eventually("it accepts a write", func() error {
				return m.Call(clustertest.Client, "POST /v3/kv/put", map[string]string{"key": b64(key), "value": b64(value)}, &put)
			})
			r.answered(key, value)
		}
	}
	check(r.t, m.Call(clustertest.Client, "POST /v3/kv/compaction", map[string]any{"revision": put.Header.Revision, "physical": true}, nil))
}

// defragment makes every member rewrite its state, and checks its blob files.
func (r *rolling) defragment(level int) {
	r.t.Helper()
	for _, m := range r.Members {
		// The linearizable read makes the member apply all earlier writes.
		check(r.t, m.Call(clustertest.Client, "POST /v3/kv/range", map[string]string{"key": b64("load/")}, nil))
		check(r.t, m.Call(clustertest.Client, "POST /v3/maintenance/defragment", struct{}{}, nil))
		check(r.t, checkBlobFiles(m, level))
	}
}

// endpoints are the flags by which a command finds members.
func (r *rolling) endpoints(members ...*clustertest.Host) []string {
	var all []string
	for _, m := range members {
		all = append(all, m.URL(clustertest.Client))
	}
	return []string{"--endpoints", strings.Join(all, ",")}
}

// compare checks that every member has every acknowledged write, and compares the members' checksums.
func (r *rolling) compare(when string) {
	r.t.Helper()
	for i := range r.Members {
		r.hasAcked(i, when)
	}
	r.Members[0].Eventually("the members have equal checksums", func() error {
		_, err := r.Members[0].Run(append([]string{"debug", "hashes"}, r.endpoints(r.Members...)...)...)
		return err
	})
}

// hasAcked checks that member i has every acknowledged write.
func (r *rolling) hasAcked(i int, when string) {
	r.t.Helper()
	m := r.Members[i]
	have := map[string]string{}
	var got struct{ KVs []struct{ Key, Value []byte } }
	m.Eventually("the etcd API answers", func() error {
		return m.Call(clustertest.Client, "POST /v3/kv/range", map[string]any{"key": b64("load/"), "range_end": b64("load0")}, &got)
	})
	for _, kv := range got.KVs {
		have[string(kv.Key)] = string(kv.Value)
	}
	if r.Mode == clustertest.Server {
		var pairs []struct {
			Key   string
			Value []byte
		}
		m.Eventually("the Consul API answers", func() error {
			return m.Call(clustertest.ConsulHTTP, "GET /v1/kv/pair/?recurse&consistent", nil, &pairs)
		})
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
		r.t.Errorf("%s, member %d lacks %d of %d acknowledged writes", when, i, missing, len(r.acked))
	}
}
