package lifecycle

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// settings are the same for all seeds of a run.
type settings struct {
	today, released string // binaries
	etcd            string // the directory of etcd, etcdctl and etcdutl
	plant           string // the bug to plant in a laboratory build
	private         bool   // the test has a mount namespace of its own
	patience        time.Duration
}

// world is the hosts, the files and the model of one seed.
type world struct {
	shell
	mode     *mode
	seed     uint64
	settings settings
	random   *rand.Rand
	t        testkit.TB
	writer   writer

	step   int     // number of the current step, from 1
	mishap *mishap // of the current step; never nil
	names  int     // of files so far

	hosts    []*host // all that there ever were
	desk     *host   // has no member; it reads backups and holds certificates
	trial    *host   // for trial restores
	members  []*host // of the cluster that clients use; the writer uses the first
	standbys []*host
	former   formerCluster

	trialRevision int64 // of the last write to a trial restore

	history    *history   // of the cluster that clients use
	histories  []*history // all, oldest first
	ledger     ledger
	backups    backups
	issuer     *oidcIssuer // nil until a step needs it
	provider   keyProvider // of the step move-to-provider
	console    console
	discovery  discovery
	datacenter string // empty for the default
	listed     bool   // the operator keeps a member list

	// Only the etcd and Consul modes use the rest.
	probes   int       // writes so far that asked which cluster a host serves
	snapshot *snapshot // the newest that the operator has saved
	kept     []keepsake
	imported bool // as in situation
	expects  bool // new Consul servers get bootstrap_expect
	acls     bool // as in situation
	tls      bool // as in situation
	rebuilt  int  // the last step that replaced the Consul cluster by a new cluster

	site *site // never nil; only the listed mode uses it

	quorumLosses int // for the reliability page
}

// newWorld returns a world without processes in an empty directory.
func newWorld(t testkit.TB, s settings, p plan) *world {
	variables := map[string]string{"TODAY": s.today, "RELEASED": s.released, "TOOLS": s.etcd, plantVariable: s.plant}
	return &world{
		shell: shell{dir: testkit.TempDir(t), patience: s.patience, variables: variables, prelude: environment(p.seed) + prelude + p.mode.prelude},
		mode:  p.mode, seed: p.seed, settings: s, random: rand.New(rand.NewPCG(p.seed, 1)), t: violating{t}, mishap: new(mishap),
		site: new(site),
	}
}

// execute runs a plan. It returns how many moves passed, and the violation if one failed.
func (w *world) execute(p plan) (passed int, failure violation) {
	ctx, cancel := context.WithCancel(context.Background())
	stopped := make(chan struct{})
	go func() { defer close(stopped); w.writer.run(ctx) }()
	defer func() {
		cancel()
		for _, h := range w.hosts {
			h.Kill()
		}
		<-stopped
		for _, h := range w.hosts {
			h.disconnect()
		}
		if w.issuer != nil {
			w.issuer.server.Close()
		}
		if w.settings.private {
			_ = syscall.Unmount(filepath.Join(w.dir, "disk"), syscall.MNT_DETACH) // fails if it was never mounted
		}
		switch v := recover().(type) {
		case nil:
		case violation:
			failure = v
		default:
			panic(v)
		}
	}()
	w.mode.begin(w, p.start)
	expected := p.start
	for i, m := range p.moves {
		w.step = i + 1
		w.record("\n# Step %d: %s", w.step, m)
		if m.mishap != nil && m.mishap.before != nil {
			m.mishap.before(w)
			w.mode.check(w)
		}
		w.mishap = cmp.Or(m.mishap, new(mishap))
		m.step.run(w)
		if w.mishap.twice {
			w.mode.check(w)
			m.step.run(w)
		}
		w.mishap = new(mishap)
		if expected = m.step.after(expected); w.situation() != expected {
			failf("the table expects %+v after the step, but the world is %+v", expected, w.situation())
		}
		w.mode.check(w)
		passed++
	}
	return passed, ""
}

func (w *world) situation() situation {
	return situation{
		members: len(w.members), standbys: len(w.standbys), former: len(w.former.members),
		schedule: w.backups.scheduled, backup: w.backups.manual != nil || w.snapshot != nil,
		released: w.released(), etcd: w.admin().etcd, imported: w.imported, acls: w.acls, tls: w.tls,
		provider: w.provider.inUse, relayed: w.site.relays != nil, staged: w.site.staged,
	}
}

// bootstrap starts the first cluster.
func (w *world) bootstrap(s situation) {
	w.must("mkdir disk codes")
	if w.settings.private {
		w.must("mount -t tmpfs -o size=32m destination disk")
	}
	w.must("mkdir disk/backups")
	w.must("ln -s disk/backups backups")
	w.desk, w.trial = w.namedHost("desk", false), w.namedHost("trial", false)
	first := w.newHost(s.released)
	if s.released {
		w.serve(first, "")
	} else {
		w.datacenter = "nyc2"
		w.serve(first, "--datacenter nyc2")
	}
	w.adopt(new(history), span{}, first)
	w.furnish()
	w.checkDiscovery()
}

// furnish gives a new cluster a recovery code and the named CA "web".
func (w *world) furnish() {
	w.must("on %s backup recovery create >%s", w.admin(), w.newFile("codes/"))
	w.must("on %s ca create web", w.admin())
}

// admin returns the host on which the operator types commands.
func (w *world) admin() *host { return w.members[0] }

func (w *world) released() bool { return w.admin().released }

func (w *world) newFile(prefix string) string {
	w.names++
	return prefix + strconv.Itoa(w.names)
}

// pauseWrites returns when no write is in flight.
func (w *world) pauseWrites() {
	w.record("write_to nowhere 0")
	w.writer.direct(nil, nil)
}

func (w *world) resumeWrites() {
	w.record("write_to %s %d", w.admin(), w.history.number)
	w.writer.direct(w.admin(), w.history)
}

// awaitWrites waits until the cluster has acknowledged n more writes.
func (w *world) awaitWrites(n int) {
	before, _ := w.history.ackedBefore(time.Now())
	w.awaitQuickly(fmt.Sprintf("writes %d %d", n, w.history.number), func() error {
		if count, _ := w.history.ackedBefore(time.Now()); count < before+n {
			return fmt.Errorf("the cluster accepts no writes: %v", w.writer.lastFailure())
		}
		return nil
	})
}

// acknowledged returns the revision of the newest acknowledged write.
func (w *world) acknowledged() bound {
	_, revision := w.history.ackedBefore(time.Now())
	return bound{revision, w.bind("revision", strconv.FormatInt(revision, 10), fmt.Sprintf("newest %d", w.history.number))}
}

// instant is a time with its shell variable.
type instant struct {
	time.Time
	ref string
}

func (w *world) now() instant {
	t := time.Now()
	return instant{t, w.bind("time", t.UTC().Format(time.RFC3339Nano), "now")}
}

// expect fails unless a member holds a prefix of a history that ends within s. It returns the data.
func (w *world) expect(h *host, of *history, s span) data {
	return w.compare(h, w.read(h), of, s)
}

// compare is like expect for data that was read already.
func (w *world) compare(h *host, found data, of *history, s span) data {
	w.record(`must holds %s %d "%s" "%s"`, h, of.number, cmp.Or(s.least.ref, "0"), s.most.ref)
	if err := of.explain(found, s); err != nil {
		failf("the data on %s differs from the model: %v", h, err)
	}
	return found
}

// adopt makes clients use the cluster on members, whose data must be a prefix of parent within s.
func (w *world) adopt(parent *history, s span, members ...*host) {
	w.pauseWrites()
	w.continueWith(parent.branch(w.expect(members[0], parent, s)), members)
}

// continueWith resumes the writes in a new history.
func (w *world) continueWith(next *history, members []*host) {
	next.number = len(w.histories) + 1
	w.record("branch %s %d", members[0], next.number)
	w.members, w.history, w.histories = members, next, append(w.histories, next)
	if w.mode.adopted != nil {
		w.mode.adopted(w)
	}
	w.resumeWrites()
}

// noteCluster notes which cluster a new history belongs to. Backups are found by that.
func (w *world) noteCluster() {
	w.history.cluster = w.status(w.admin()).Cluster
	w.history.ref = w.bind("cluster", w.history.cluster, fmt.Sprintf("on %s status -o json | jq -r .cluster", w.admin()))
	w.backups.moments = nil
}
