package bootstrap

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// run is one seed. A client writes to every host that has ever been started.
type run struct {
	*site
	*rand.Rand
	acked   sync.Map // the ID of the acknowledging cluster, by key
	keys    atomic.Int64
	lost    int                 // disks since the cluster was last healthy
	zombies []*clustertest.Host // still run, although their names lead to new hosts
}

func (r *run) put(h *clustertest.Host) error {
	var answer struct {
		Header struct {
			Cluster string `json:"cluster_id"`
		}
	}
	key := fmt.Sprint("k", r.keys.Add(1))
	err := h.Call(clustertest.Client, "POST /v3/kv/put", map[string][]byte{"key": []byte(key)}, &answer)
	if err == nil {
		r.acked.Store(key, answer.Header.Cluster)
	}
	return err
}

func (r *run) writeTo(h *clustertest.Host) {
	h.Args() // reserves the ports
	go func() {
		for wait.For(r.t.Context(), 100*time.Millisecond) {
			_ = r.put(h) // only acknowledged writes count
		}
	}()
}

// fault injects one fault. Between two checks, only a minority of the disks is lost.
func (r *run) fault() {
	i := r.IntN(len(r.Members))
	h, other := r.Members[i], r.Members[(i+1)%len(r.Members)]
	switch kind, spare := r.IntN(6), r.lost < len(r.Members)/2 && !testing.Short(); {
	case !h.Running():
		r.t.Logf("start %s", h)
		h.Launch()
	case kind == 0:
		r.t.Logf("isolate %s", h)
		r.network.route(r.Members, func() { r.network.isolated, r.network.pid = h, h.Pid() })
	case kind == 1:
		r.t.Logf("resolve %s to %s", h, other)
		r.network.route(r.Members, func() { r.network.hosts[h.Name] = other })
	case kind == 2 && spare:
		r.t.Logf("wipe %s", h)
		r.lost++
		r.wipe(h)
		h.Launch()
	case kind == 3 && spare:
		r.t.Logf("move %s to an empty host while it runs", h)
		r.lost++
		next := r.NewHost(fmt.Sprint("twin", len(r.zombies)))
		next.Name, r.Members[i], r.zombies = h.Name, next, append(r.zombies, h)
		r.writeTo(next)
		r.network.route(r.Members, func() {})
		r.launch()
	case kind == 4:
		r.t.Logf("kill %s", h)
		h.Kill()
	default:
		r.t.Logf("restart %s", h)
		h.Kill()
		h.Launch()
	}
}

// elapse lets the members work for a random time. No result depends on its length.
func (r *run) elapse(limit time.Duration) {
	wait.For(r.t.Context(), time.Duration(r.Int64N(int64(limit))))
}

// check ends all faults, and requires that one cluster has acknowledged all writes and has them.
func (r *run) check() {
	for _, h := range r.zombies {
		h.Kill()
	}
	r.network.route(r.Members, func() {})
	r.up()
	r.lost = 0
	for _, h := range r.Members {
		h.Eventually(h.Name+" accepts a write", func() error { return r.put(h) })
		missing := maps.Collect(r.acked.Range)
		if clusters := slices.Compact(slices.Collect(maps.Values(missing))); len(clusters) != 1 || clusters[0] == "" {
			r.t.Fatalf("the clusters %q have acknowledged writes, want exactly one", clusters)
		}
		var found struct{ KVs []struct{ Key []byte } }
		h.Eventually(h.Name+" serves a read", func() error {
			return h.Call(clustertest.Client, "POST /v3/kv/range", map[string][]byte{"key": []byte("k"), "range_end": []byte("l")}, &found)
		})
		for _, kv := range found.KVs {
			delete(missing, string(kv.Key))
		}
		if len(missing) > 0 {
			r.t.Fatalf("%s lacks acknowledged writes: %v", h, missing)
		}
	}
	r.t.Logf("all members have the %d acknowledged writes", len(maps.Collect(r.acked.Range)))
}

func TestSeeds(t *testing.T) {
	t.Parallel()
	first, err1 := strconv.ParseUint(cmp.Or(os.Getenv("BOOTSTRAP_FIRST"), "1"), 10, 64)
	seeds, err2 := strconv.ParseUint(cmp.Or(os.Getenv("BOOTSTRAP_SEEDS"), "1"), 10, 64)
	testkit.Check(t, errors.Join(err1, err2))
	rounds, pause := 3, 6*time.Second
	if testing.Short() {
		rounds, pause = 1, time.Second
	}
	for seed := first; seed < first+seeds; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			r := &run{site: newSite(t, []int{5, 3, 3, 3}[seed%4]), Rand: rand.New(rand.NewPCG(seed, 0))}
			r.Admin, r.network = nil, &network{t: t, fronts: map[string]string{}}
			r.network.route(r.Members, func() {})
			r.configure()
			for _, h := range r.Members {
				r.writeTo(h)
			}
			for _, i := range r.Perm(len(r.Members)) {
				r.Members[i].Launch()
				r.elapse(pause / 4)
			}
			for range rounds { // the first round disturbs the bootstrap
				for range 4 {
					r.fault()
					r.elapse(pause)
				}
				r.check()
			}
		})
	}
}
