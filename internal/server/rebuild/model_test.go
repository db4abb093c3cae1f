package rebuild

import (
	"cmp"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/fuzztest/onemember"
	"holdfast.dev/holdfast/internal/testutil/sample"
)

// The model generates families of clusters that share a backup destination, and restores them. This
// file has the events, and model_check_test.go has the properties.

func TestModel(t *testing.T) {
	t.Parallel()
	sample.RunSeeds(t, "internal/server/rebuild", sample.Pick(60, 1000), func(t *testing.T, seed uint64) {
		f := newFamily(t, seed)
		for range 8 + f.IntN(14) {
			f.step()
			// The outcome depends on which cluster has written last.
			if len(f.writable()) > 1 && f.IntN(3) == 0 {
				f.checkAnyPoint()
			}
		}
		if f.IntN(3) == 0 {
			f.passDays(nil)
			f.passDays(nil)
		}
		f.checkChoice()
		f.checkRequestIsInert()
		f.checkSuperseded()
		for _, p := range f.points() {
			f.restoreAndDiscard(p, f.listedCodes(p))
		}
	})
}

const maxClusters = 4

// family is the true history of the clusters at one destination.
type family struct {
	*rand.Rand
	t      *testing.T
	now    time.Time
	bucket *bucket
	events []event
	story  []string // what has happened, for a failure

	instances []*instance // oldest first
	clusters  uint64
	saved     *image
	codes     []seal.Secret
	key       *backupfile.PublicKey // nil unless the members are listed
	secret    certs.JoinSecret
	request   config.ClusterRestore // what the file says

	kinds   []*credentialKind
	given   []credential
	endings []ending
	serial  int // makes names unique

	// linear means that one cluster has accepted writes at a time, and complete means that the backups
	// have lacked no write. Both hold for a third of the seeds.
	linear, complete bool
	wrongClock       bool
	repeated         bool      // an admin has had to repeat a revocation
	chosen           *instance // by `backup schedule --supersede`, while no later cluster exists
}

// ending is the end of a credential on one instance.
type ending struct {
	credential
	on      *instance
	at      time.Time // by the instance's clock
	index   uint64
	history backuptypes.History // that the instance was writing, if any
	direct  bool                // the credential worked on the instance until then
	order   int                 // its position in the story
}

type event struct {
	weight int
	run    func(*family, *instance)
}

func newFamily(t *testing.T, seed uint64) *family {
	f := &family{Rand: rand.New(rand.NewPCG(seed, 1)), t: t, now: onemember.Now(), bucket: &bucket{files: map[string][]byte{}}, linear: true, complete: true}
	f.events = []event{
		{4, (*family).write}, {2, (*family).give}, {6, (*family).end}, {3, (*family).touch}, {1, (*family).rotate},
		{2, (*family).passDays}, {3, (*family).disaster}, {1, (*family).failOver}, {1, (*family).editFile},
	}
	if seed%3 != 0 { // each of these seeds has some kinds of trouble, so that they occur together often
		for _, e := range []event{
			{5, (*family).restoreBeside}, {4, (*family).loseContact}, {2, (*family).abandon}, {3, (*family).clone}, {3, (*family).crash},
			{5, (*family).supersede}, {2, (*family).loseFile}, {2, (*family).stepClock}, {3, (*family).passDays},
		} {
			if f.IntN(2) == 0 {
				f.events = append(f.events, e)
			}
		}
	}
	all := credentialKinds()
	for range 1 + f.IntN(3) { // a few kinds, so that clusters change the same credentials
		f.kinds = append(f.kinds, pick(f, all[f.IntN(2)*(len(all)-6):]))
	}
	if seed%2 == 0 {
		f.list()
	}
	first := f.newCluster()
	first.start(func(e *storage.Engine) error {
		return state.Bootstrap(e, first.cluster, []state.Member{{ID: onemember.Member, PeerURLs: []string{"https://m1"}}}, state.MaxLevel, true)
	}, nil)
	if f.key == nil {
		code, err := first.service.CreateRecovery(t.Context(), member.Self)
		f.check(err)
		f.codes = append(f.codes, seal.NewSecret([]byte(code)))
	}
	for range 5 {
		f.give(first)
	}
	f.schedule(first)
	f.enter(first)
	return f
}

// list creates the files of `holdfast init`.
func (f *family) list() {
	code, kek, err := seal.NewRecoveryCode()
	f.check(err)
	f.secret, err = certs.NewJoinSecret(rand.NewChaCha8([32]byte{}))
	f.check(err)
	text, err := backupfile.NewPublicKey(f.t.Context(), kek, f.secret)
	f.check(err)
	f.key, err = backupfile.ParsePublicKey(text)
	f.check(err)
	f.codes = append(f.codes, code)
}

func pick[T any](f *family, list []T) T { return list[f.IntN(len(list))] }

func (f *family) check(err error) {
	f.t.Helper()
	if err != nil {
		f.fail("unexpected error: %v", err)
	}
}

func (f *family) tell(format string, args ...any) {
	f.story = append(f.story, f.now.Format("Jan 2 15:04:05 ")+fmt.Sprintf(format, args...))
}

func (f *family) fail(format string, args ...any) {
	f.t.Helper()
	f.t.Fatalf("%s\n%s", fmt.Sprintf(format, args...), strings.Join(f.story, "\n"))
}

func (f *family) unique(prefix string) string {
	f.serial++
	return fmt.Sprintf("%s%03d", prefix, f.serial)
}

func (f *family) running() []*instance {
	return slices.DeleteFunc(slices.Clone(f.instances), func(n *instance) bool { return n.stopped })
}

func (f *family) writable() []*instance {
	return slices.DeleteFunc(f.running(), func(n *instance) bool { return n.replaced })
}

// step runs a random event on an instance that accepts writes, and then the backups.
func (f *family) step() {
	var choices []event
	for _, e := range f.events {
		choices = append(choices, slices.Repeat([]event{e}, e.weight)...)
	}
	if list := f.writable(); len(list) > 0 {
		pick(f, choices).run(f, pick(f, list))
	} else {
		f.disaster(nil)
	}
	f.backUp()
}

func (f *family) backUp() {
	for _, n := range f.running() {
		n.backUp()
	}
}

func (f *family) write(n *instance) {
	data := f.unique("data")
	n.do(&state.Put{Space: mvcc.SpaceEtcd, Key: []byte("data"), Value: []byte(data)})
	n.timeline = append(n.timeline, write{n.now(), data})
	f.tell("%s writes %s", n, data)
}

func (f *family) give(n *instance) {
	c := credential{kind: pick(f, f.kinds), name: f.unique("c")}
	if c.kind.replace != nil {
		c.version = firstVersion
	}
	n.do(c.kind.give(c.name)...)
	if f.tell("%s creates %s", n, c); !n.accepts(c) {
		f.fail("%s does not work, want it to work", c)
	}
	f.given = append(f.given, c)
}

// anyValid returns a credential that works on n.
func (f *family) anyValid(n *instance) (credential, bool) {
	valid := slices.DeleteFunc(slices.Clone(f.given), func(c credential) bool { return !n.accepts(c) })
	if len(valid) == 0 {
		return credential{}, false
	}
	return pick(f, valid), true
}

func (f *family) end(n *instance) {
	if c, ok := f.anyValid(n); ok {
		f.endCredential(n, c)
	} else {
		f.give(n)
	}
}

// endCredential ends c. A new version also ends the earlier versions that only other clusters know.
func (f *family) endCredential(n *instance, c credential) {
	next := credential{c.kind, c.name, f.unique("v")}
	if c.kind.replace != nil {
		n.do(c.kind.replace(c.name, next.version)...)
		f.tell("%s replaces %s with %s", n, c, next.version)
	} else {
		n.do(c.kind.end(c.name)...)
		f.tell("%s ends %s", n, c)
	}
	if n.accepts(c) {
		f.fail("%s still works, want it to have ended", c)
	}
	base, _ := backupfile.ParseName(n.service.Progress().Base)
	for _, other := range f.given {
		if other.name == c.name {
			f.endings = append(f.endings, ending{other, n, n.now(), n.log.Status().Applied, base.History, other == c, len(f.story)})
		}
	}
	if c.kind.replace != nil {
		f.given = append(f.given, next)
	}
}

func (f *family) touch(n *instance) {
	for _, c := range f.given {
		if c.kind.touch != nil && n.accepts(c) {
			n.do(c.kind.touch(c.name, f.unique("text"))...)
			f.tell("%s describes %s", n, c)
		}
	}
}

func (f *family) rotate(n *instance) {
	code, err := n.service.Rotate(f.t.Context(), member.Self)
	f.check(err)
	f.codes = append(f.codes, seal.NewSecret([]byte(code)))
	f.tell("%s rotates the backup keys", n)
}

// retention is the retention period. Full backups are daily.
const retention = 24 * time.Hour

func (f *family) passDays(*instance) {
	for range 1 + f.IntN(2) {
		f.now = f.now.Add(24 * time.Hour)
		f.tell("a day has passed")
		f.backUp()
	}
}

func (f *family) stepClock(n *instance) {
	n.skew, f.wrongClock = pick(f, []time.Duration{0, time.Hour, -time.Hour, 400 * 24 * time.Hour, -400 * 24 * time.Hour}), true
	f.tell("the clock of %s is off by %s", n, n.skew)
}

func (f *family) loseFile(*instance) {
	n := pick(f, f.instances)
	file := pick(f, n.files)
	f.check(f.bucket.Remove(f.t.Context(), file.String()))
	f.complete = false
	f.tell("the file %s of %s is lost", file, n)
}

// crash stops an instance before it has backed up its last changes.
func (f *family) crash(n *instance) {
	f.end(n)
	f.write(n)
	n.stopped, f.complete = true, false
	f.tell("%s crashes", n)
}

func (f *family) newCluster() *instance {
	f.clusters++
	f.chosen = nil
	id := f.clusters*0x9e3779b97f4a7c15 | 1 // IDs do not sort by age
	return &instance{bucket: f.bucket, f: f, name: fmt.Sprintf("%c(%.4s)", 'A'+rune(f.clusters-1), admintypes.HexID(id)), cluster: id}
}

func (f *family) schedule(n *instance) {
	if f.key != nil {
		f.check(n.service.Seed(f.t.Context(), f.key, f.secret, bucketURL, f.request.History, f.request.Moment()))
	}
	_, err := n.service.ChangeSchedule(f.t.Context(), member.Self, backuptypes.ScheduleChange{
		To: bucketURL, Log: new(int64(1)), Keep: new(int64(retention / time.Second)), OverSocket: true,
	})
	f.check(err)
}

// enter adds an instance. Its admin repeats the revocations that it lacks, as reports and status ask.
func (f *family) enter(n *instance) {
	f.instances, n.born = append(f.instances, n), len(f.story)
	f.linear = f.linear && len(f.writable()) == 1
	if f.complete && f.linear || f.IntN(2) == 0 {
		n.backUp()
	}
	for _, e := range slices.Clone(f.endings) {
		if n.accepts(e.credential) {
			f.endCredential(n, e.credential)
			f.repeated = true
		}
	}
	f.settle()
}

// settle lets the instances find each other's notes.
func (f *family) settle() {
	for range 1 + min(len(f.running())-1, 1)*2 {
		f.backUp()
		f.now = f.now.Add(31 * time.Second)
	}
}

// builder returns a Builder that can only change states.
func (f *family) builder() *Builder {
	c := config.Etcd()
	c.Advertise.Peer = config.MustURLs("https://m1:2380")
	env := member.Env{Now: func() time.Time { return f.now }, Rand: rand.NewChaCha8([32]byte{}), Log: slog.New(slog.DiscardHandler)}
	return &Builder{Disk: &member.Disk{Config: c, Env: env}}
}

func (f *family) convert(e *storage.Engine, n *instance, r *Restored, how Conversion) error {
	r.Cluster, r.Member = n.cluster, onemember.Member
	var first bootstrap.Member
	first.Cluster, first.Member = r.Cluster, r.Member
	return f.builder().ConvertState(e, &first, r, how)
}

// disaster stops all instances, and restores a listed time.
func (f *family) disaster(*instance) {
	if f.clusters == maxClusters {
		return
	}
	for _, n := range f.running() {
		n.stopped = true
		f.tell("%s is lost", n)
	}
	f.checkRequestIsInert()
	if points := f.points(); len(points) > 0 {
		p := pick(f, points)
		f.requestInFile(p)
		f.restoreAs(p)
	}
}

// editFile leaves a request in the file of running members.
func (f *family) editFile(n *instance) {
	points := f.points()
	if f.key == nil || len(points) == 0 {
		return
	}
	f.setRequest(pick(f, points))
	f.tell("the file of %s says %+v", n, f.request)
	for range 2 {
		f.check(n.service.Seed(f.t.Context(), f.key, f.secret, bucketURL, f.request.History, f.request.Moment()))
		f.now = f.now.Add(time.Hour)
	}
}

// restoreBeside restores a test cluster without --drill, and lets it write backups.
func (f *family) restoreBeside(*instance) {
	if points := f.points(); len(points) > 0 && f.clusters < maxClusters {
		f.restoreAs(pick(f, points))
	}
}

func (f *family) restoreAs(p point) {
	n := f.newCluster()
	n.start(func(e *storage.Engine) error {
		r, data := f.restore(e, p, f.codes)
		n.parent, n.timeline = p.writers[0], []write{{data: data}}
		f.tell("%s is restored from %s", n, p)
		return f.convert(e, n, r, Conversion{Gap: true})
	}, nil)
	f.schedule(n)
	f.enter(n)
}

// promote creates the successor of a cluster from its standby.
func (f *family) promote(standby *image, planned bool) *instance {
	n := f.newCluster()
	n.parent, n.failedOver, n.gaveUp, n.timeline = standby.of, true, standby.of.gaveUp, standby.timeline
	n.start(func(e *storage.Engine) error {
		r := &Restored{Loaded: &restore.Loaded{Info: backupfile.Info{Mode: "etcd", Cluster: standby.of.cluster}}}
		return cmp.Or(standby.fill(e), f.convert(e, n, r, Conversion{Successor: true, Complete: planned, Gap: !planned}))
	}, nil)
	if f.key != nil { // the other site has its own file
		f.check(n.service.Seed(f.t.Context(), f.key, f.secret, bucketURL, "", ""))
	}
	f.tell("%s fails over to %s (planned: %t)", standby.of, n, planned)
	return n
}

func (f *family) fence(n *instance) {
	n.do(&state.SetReadOnly{On: true, Successor: "https://successor"})
	n.replaced = true
	n.backUp()
	f.tell("%s becomes read-only", n)
}

func (f *family) failOver(n *instance) {
	if f.clusters < maxClusters {
		f.fence(n)
		n.stopped = f.IntN(2) == 0
		f.enter(f.promote(n.image(), true))
	}
}

// loseContact fails over with --lost. The previous cluster is dead, is fenced later, or stays
// writable.
func (f *family) loseContact(n *instance) {
	if f.clusters == maxClusters {
		return
	}
	standby, fate := n.image(), f.IntN(3)
	if f.IntN(2) == 0 { // the standby lacks this
		f.end(n)
		n.backUp()
		f.complete = false
	}
	n.stopped = fate == 0
	if f.enter(f.promote(standby, false)); fate == 1 {
		f.fence(n)
	}
}

// abandon gives up a planned failover.
func (f *family) abandon(n *instance) {
	if f.clusters == maxClusters {
		return
	}
	f.fence(n)
	next := f.promote(n.image(), true)
	f.enter(next)
	next.stopped, next.abandoned, n.replaced = true, true, false
	n.gaveUp = append(slices.Clone(n.gaveUp), admintypes.HexID(next.cluster))
	n.do(&state.SetReadOnly{})
	f.forget(func(e ending) bool { return e.on == next })
	f.tell("the failover to %s is abandoned", next)
}

func (f *family) forget(match func(ending) bool) { f.endings = slices.DeleteFunc(f.endings, match) }

// clone copies a disk, or starts the last copy beside its original or in its place.
func (f *family) clone(n *instance) {
	saved := f.saved
	if f.saved = nil; saved == nil || saved.of.replaced || saved.of.abandoned {
		f.saved = n.image()
		f.tell("the disk of %s is copied", n)
		return
	}
	c := &instance{bucket: f.bucket, f: f, name: saved.of.name + "'", cluster: saved.of.cluster, timeline: saved.timeline, parent: saved.of.parent, failedOver: saved.of.failedOver}
	saved.of.stopped = saved.of.stopped || f.IntN(2) == 0
	f.linear, f.chosen = false, nil
	c.start(saved.fill, saved.entries)
	f.tell("%s starts from that copy (the original runs: %t)", c, !saved.of.stopped)
	f.enter(c)
}

// supersede follows the remedy for competing backups: the admin chooses n, and stops the others.
func (f *family) supersede(n *instance) {
	if f.settle(); f.IntN(2) == 0 {
		n = f.writable()[0]
	}
	if len(n.service.Progress().Rivals) == 0 {
		return
	}
	for _, other := range f.instances {
		other.stopped, other.superseded = other != n, other != n
	}
	f.now = f.now.Add(time.Second)
	_, err := n.service.ChangeSchedule(f.t.Context(), member.Self, backuptypes.ScheduleChange{Supersede: true, OverSocket: true})
	f.check(err)
	f.tell("%s supersedes the others, which have stopped", n)
	f.forget(func(e ending) bool { return e.on != n && (e.on.cluster == n.cluster || !e.backedUp()) })
	f.chosen = n
	f.backUp()
	f.settle()
	if f.IntN(2) == 0 {
		f.rotate(n)
	}
}

// backedUp reports whether the destination has a file that ends after e.
func (e ending) backedUp() bool {
	return slices.ContainsFunc(e.on.files, func(f backupfile.Name) bool { return f.Index >= e.index && e.on.bucket.files[f.String()] != nil })
}
