package bootstrap

import (
	"encoding/json"
	"errors"
	"log/slog"
	"net/http/httptest"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/etcd/etcdimport"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/membership"
	"holdfast.dev/holdfast/internal/server/peerapi"
	"holdfast.dev/holdfast/internal/store/state"
)

const urlA, urlB, urlC = "http://a:1", "http://b:1", "http://c:1"

func three() []state.Member {
	return []state.Member{{ID: 1, Name: "a", PeerURLs: []string{urlA}}, {ID: 2, Name: "b", PeerURLs: []string{urlB}}, {ID: 3, Name: "c", PeerURLs: []string{urlC}}}
}

type answers = map[string]*peerapi.PeerStatus

// TestDecide begins with member a of cluster 7, into whose directory a snapshot was restored after it
// had stopped.
func TestDecide(t *testing.T) {
	t.Parallel()
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	former := &peerapi.PeerStatus{Cluster: 7, Members: three()}
	added := append(three()[1:], state.Member{ID: 9, PeerURLs: []string{urlA}})
	rejoins := func(s peerapi.PeerStatus) func(*Findings) {
		return func(f *Findings) { f.Files, f.Existing, f.Answers = nil, true, answers{urlB: &s} }
	}
	for name, c := range map[string]struct {
		change func(*Findings)
		want   Action
		err    error
	}{
		"empty":                {func(f *Findings) { f.Member, f.Files = nil, nil }, Open, nil},
		"only etcd's files":    {func(f *Findings) { f.Member, f.Restored = nil, false }, Import, nil},
		"no member/":           {func(f *Findings) { f.Files = nil }, Open, nil},
		"restored":             {func(*Findings) {}, Import, nil},
		"one former peer runs": {func(f *Findings) { f.Answers = answers{urlB: former} }, Import, nil},
		"a former quorum runs": {func(f *Findings) { f.Answers = answers{urlB: former, urlC: former} }, Open, errPreviousClusterRunning},
		"the peers have restored": {func(f *Findings) {
			f.Answers = answers{urlB: {Cluster: 8, Members: three()}, urlC: {Cluster: 8, Members: three()}}
		}, Import, nil},
		"etcd has used member/":    {func(f *Findings) { f.Restored = false }, Open, errTwoStores},
		"placed while running":     {func(f *Findings) { f.Files.Placed = at(15) }, Open, errTwoStores},
		"new to an old release":    {func(f *Findings) { f.Record = nil }, Open, errTwoStores},
		"an old release ran on it": {func(f *Findings) { f.Record, f.Files.Made = nil, at(5) }, Tolerate, nil},
		"during a downgrade":       {func(f *Findings) { f.Files.Placed = at(5) }, Tolerate, nil},
		"tolerated, then copied":   {func(f *Findings) { f.Record.Tolerated = "x" }, Tolerate, nil},
		"another one tolerated":    {func(f *Findings) { f.Record.Tolerated = "y" }, Import, nil},
		"killed before the rename": {func(f *Findings) { f.Record.Importing, f.Files.Placed = "x", at(5) }, Retire, nil},
		"and etcd ran meanwhile":   {func(f *Findings) { f.Record.Importing, f.Files.Placed, f.Restored = "y", at(5), false }, Open, errTwoStores},
		"of holdfast server":       {func(f *Findings) { f.Member.Mode = config.ModeServer }, Open, nil},

		"removed and added":     {rejoins(peerapi.PeerStatus{Cluster: 7, Members: added, Removed: []uint64{1}}), Rejoin, nil},
		"only removed":          {rejoins(peerapi.PeerStatus{Cluster: 7, Members: three()[1:], Removed: []uint64{1}}), Open, nil},
		"a peer that lags":      {rejoins(peerapi.PeerStatus{Cluster: 7, Members: added}), Open, nil},
		"another host was it":   {rejoins(peerapi.PeerStatus{Cluster: 7, Members: added, Removed: []uint64{1}, Met: []uint64{9}}), Open, nil},
		"added after a restore": {rejoins(peerapi.PeerStatus{Cluster: 8, Members: added, Origin: &peerapi.Origin{Replaced: 7}}), Rejoin, nil},
		"not restored yet":      {rejoins(peerapi.PeerStatus{Cluster: 8, Members: three(), Origin: &peerapi.Origin{Replaced: 7}}), Open, errOtherAdded},
		"added elsewhere":       {rejoins(peerapi.PeerStatus{Cluster: 8, Members: added, Removed: []uint64{1}}), Open, errOtherAdded},
	} {
		f := &Findings{
			Member: &Info{Mode: config.ModeEtcd, Cluster: 7, Member: 1}, Record: &EtcdRecord{}, Restored: true, PeerURLs: []string{urlA},
			Opened: at(10), Wrote: at(20), Files: &datadir.EtcdFiles{Fingerprint: "x", Made: at(30), Placed: at(30)},
		}
		c.change(f)
		if got, err := f.Decide(); !errors.Is(err, c.err) || err == nil && got != c.want {
			t.Errorf("%s: got %d, %v; want %d, %v", name, got, err, c.want, c.err)
		}
	}
}

func offer(member, applied uint64, change ...func(*peerapi.Offer)) *peerapi.PeerStatus {
	o := &peerapi.Offer{Cluster: 7, Member: member, Members: three(), Applied: applied, Revision: int64(applied), Digest: string(rune('A' + applied))}
	for _, f := range change {
		f(o)
	}
	return &peerapi.PeerStatus{Offer: o}
}

func TestAgree(t *testing.T) {
	t.Parallel()
	restored := func(o *peerapi.Offer) { o.Restored = true }
	logTo := func(index uint64) func(*peerapi.Offer) { return func(o *peerapi.Offer) { o.Unapplied = index } }
	with := func(members []state.Member) func(*peerapi.Offer) {
		return func(o *peerapi.Offer) { o.Members = members }
	}
	fourth := func(name string, learner bool) func(*peerapi.Offer) {
		return with(append(three(), state.Member{ID: 4, Name: name, Learner: learner, PeerURLs: []string{"http://d:1"}}))
	}
	runs := func(seed *peerapi.PeerStatus, met ...uint64) *peerapi.PeerStatus {
		cluster := seed.Offer.Cluster
		if seed.Offer.Restored {
			cluster = restoredCluster(seed.Offer)
		}
		return &peerapi.PeerStatus{Cluster: cluster, Members: three(), Met: met, Origin: &peerapi.Origin{Cluster: cluster, Seed: *seed.Offer}}
	}
	snap := func(member uint64) *peerapi.PeerStatus { return offer(member, 3, restored) }
	old := &peerapi.PeerStatus{Cluster: 7, Members: three(), Met: []uint64{1}}
	ends := func(last uint64) func(*peerapi.Offer) {
		return func(o *peerapi.Offer) { o.Term, o.Last, o.Commit = 4, last, o.Applied }
	}
	learner := func(o *peerapi.Offer) { o.Members[0].Learner = true }
	byFlags := offer(1, 3, restored, func(o *peerapi.Offer) { o.FromFlags = true })
	single := offer(3, 3, restored, with(three()[2:]), func(o *peerapi.Offer) { o.Alone = true })
	const waits = 0
	for name, c := range map[string]struct {
		own, b, c *peerapi.PeerStatus
		seed      uint64
		err       error
	}{
		"alone":                   {offer(1, 5), nil, nil, waits, nil},
		"a majority is too few":   {offer(1, 5), offer(2, 5), nil, waits, nil},
		"equal":                   {offer(1, 5), offer(2, 5), offer(3, 5), 1, nil},
		"this member lags":        {offer(1, 5), offer(2, 8), offer(3, 9), 3, nil},
		"another has applied it":  {offer(1, 5, logTo(9)), offer(2, 9), offer(3, 9), 2, nil},
		"nobody has applied it":   {offer(1, 9), offer(2, 5, logTo(10)), offer(3, 9), 0, etcdimport.ErrUnapplied},
		"the last one may have":   {offer(1, 5, logTo(9)), offer(2, 5), nil, waits, nil},
		"diverged":                {offer(1, 5), offer(2, 5, func(o *peerapi.Offer) { o.Revision = 4 }), offer(3, 5), 0, errDiverged},
		"another cluster":         {offer(1, 5), offer(2, 5, func(o *peerapi.Offer) { o.Cluster = 8 }), nil, 0, errDifferent},
		"a copied directory":      {offer(1, 5), offer(1, 5), offer(3, 5), 0, errDifferent},
		"removed while away":      {offer(1, 5), offer(2, 9, with(three()[1:])), nil, 0, errOutdated},
		"a voter added meanwhile": {offer(1, 5), offer(2, 9, fourth("d", false)), offer(3, 5), waits, nil},
		"a learner is away":       {offer(1, 5), offer(2, 9, fourth("d", true)), offer(3, 5), 2, nil},
		"one has never started":   {offer(1, 5), offer(2, 9, fourth("", false)), offer(3, 5), 2, nil},
		"etcd runs":               {offer(1, 5), &peerapi.PeerStatus{Etcd: true}, nil, 0, errRunningEtcd},
		"late":                    {offer(1, 5), runs(offer(3, 9)), nil, 3, nil},
		"late and ahead":          {offer(1, 10), runs(offer(3, 9)), nil, 0, errAhead},
		"has run before":          {offer(1, 5), runs(offer(3, 9)), runs(offer(3, 9), 1), 0, errOutdated},
		"the others restored":     {offer(1, 5), runs(snap(2)), runs(snap(2)), 0, errOutdated},

		"a learner is ahead":      {offer(1, 9, learner), offer(2, 5, learner), offer(3, 5, learner), 0, errDiverged},
		"a late learner is ahead": {offer(1, 9, learner), runs(offer(2, 5, learner)), nil, 0, errAhead},
		"a higher revision":       {offer(1, 5, func(o *peerapi.Offer) { o.Revision = 10 }), offer(2, 9), offer(3, 9), 0, errDiverged},
		"a corruption alarm":      {offer(1, 5), offer(2, 9, func(o *peerapi.Offer) { o.Corrupt = true }), offer(3, 5), 0, errDiverged},
		"a write on a minority":   {offer(1, 9, ends(9)), offer(2, 9, ends(10), logTo(10)), offer(3, 5, ends(5)), 1, nil},
		"a write on a majority":   {offer(1, 9, ends(10), logTo(10)), offer(2, 9, ends(10), logTo(10)), offer(3, 5, ends(5)), 0, etcdimport.ErrUnapplied},
		"a committed write":       {offer(1, 9, ends(9)), offer(2, 9, ends(10), logTo(10), func(o *peerapi.Offer) { o.Commit = 10 }), offer(3, 5, ends(5)), 0, etcdimport.ErrUnapplied},

		"a majority by flags": {byFlags, snap(2), nil, waits, nil},
		"all by flags":        {byFlags, snap(2), snap(3), 1, nil},
		"a peer starts alone": {snap(1), snap(2), single, 0, ErrSecondCluster},
		"a peer runs alone":   {snap(1), snap(2), &peerapi.PeerStatus{Cluster: 8, Members: three()[2:]}, 0, ErrSecondCluster},

		"restored alone":           {snap(1), nil, nil, waits, nil},
		"restored on a majority":   {snap(1), snap(2), nil, 1, nil},
		"different snapshots":      {snap(1), snap(2), offer(3, 4, restored), 0, errDifferent},
		"one was not restored":     {snap(1), offer(2, 3), nil, 0, errDifferent},
		"restored late":            {snap(1), runs(snap(2)), nil, 1, nil},
		"late with another one":    {snap(1), runs(offer(2, 4, restored)), nil, 0, errDifferent},
		"one former member runs":   {snap(1), snap(2), old, 1, nil},
		"the former cluster runs":  {snap(1), old, old, 0, errPreviousClusterRunning},
		"the same snapshot, twice": {snap(1), snap(2), runs(snap(3), 1), waits, nil},
	} {
		r := &round{own: *c.own.Offer, answers: answers{}}
		for url, s := range (answers{urlB: c.b, urlC: c.c}) {
			if s != nil {
				r.answers[url] = s
			}
		}
		out, err := r.agree()
		seed := uint64(waits)
		if out.origin != nil {
			seed = out.origin.Seed.Member
			if kept := out.origin.Cluster == 7; kept == r.own.Restored {
				t.Errorf("%s: cluster %x", name, out.origin.Cluster)
			}
			if loads := len(Imported(out.origin, &r.own).Voters) > 0; loads != (seed == 1) {
				t.Errorf("%s: loads its own database: %t", name, loads)
			}
		}
		if !errors.Is(err, c.err) || seed != c.seed {
			t.Errorf("%s: got seed %d, %v; want %d, %v", name, seed, err, c.seed, c.err)
		}
	}
}

// TestRestoredAgain: the same snapshot, restored over its own cluster, gives another cluster, which a
// late member joins.
func TestRestoredAgain(t *testing.T) {
	t.Parallel()
	first := restoredCluster(offer(1, 3).Offer)
	again := func(o *peerapi.Offer) { o.Restored, o.Former = true, first }
	old := &peerapi.PeerStatus{Cluster: first, Members: three(), Met: []uint64{1, 2}}
	out, err := (&round{own: *offer(1, 3, again).Offer, answers: answers{urlB: offer(2, 3, again), urlC: old}}).agree()
	if err != nil || out.origin == nil || out.origin.Cluster == first {
		t.Fatalf("%+v, %v", out.origin, err)
	}
	runs := &peerapi.PeerStatus{Cluster: out.origin.Cluster, Members: three(), Met: []uint64{1, 2}, Origin: out.origin}
	late, err := (&round{own: *offer(3, 3, again).Offer, answers: answers{urlA: runs, urlB: runs}}).agree()
	if err != nil || late.origin == nil || late.origin.Cluster != runs.Cluster {
		t.Errorf("the late member: %+v, %v", late.origin, err)
	}
}

func TestContradiction(t *testing.T) {
	t.Parallel()
	const all = "a=" + urlA + ",b=" + urlB + ",c=" + urlC
	for _, c := range []struct {
		initial, advertised string
		members             int
		force               bool
		err                 error
	}{
		{all, urlA, 3, false, nil},
		{"a=" + urlA, urlA, 3, false, nil}, // kubeadm's first node
		{all, urlB, 3, false, errContradicts},
		{all, urlA, 1, false, errContradicts},
		{all, urlA, 1, true, nil},
	} {
		flags := config.Etcd()
		flags.Bootstrap.InitialCluster, flags.Bootstrap.ForceNewCluster, flags.Advertise.Peer = c.initial, c.force, config.MustURLs(c.advertised)
		if err := contradiction(flags, &peerapi.Offer{Member: 1, Members: three()[:c.members], Restored: true}); !errors.Is(err, c.err) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

// TestAmongImported: an empty directory never bootstraps beside members that come from etcd.
func TestAmongImported(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		peer  *peerapi.PeerStatus
		joins bool
		err   error
	}{
		"an ordinary member": {&peerapi.PeerStatus{Cluster: 7, Members: three()}, false, nil},
		"etcd":               {&peerapi.PeerStatus{Etcd: true}, false, errRunningEtcd},
		"one that waits":     {offer(2, 5), false, errEmptyAmongData},
		"never met":          {&peerapi.PeerStatus{Cluster: 7, Members: three(), Origin: &peerapi.Origin{}}, true, nil},
		"met":                {&peerapi.PeerStatus{Cluster: 7, Members: three(), Origin: &peerapi.Origin{}, Met: []uint64{1}}, false, errEmptyAmongData},
	} {
		facts, conflicts := answersToEmpty([]string{urlA}, answers{urlB: c.peer})
		d := membership.Decide(membership.Disk{}, membership.Config{Static: true}, facts)
		if err := conflicts[d.Peer]; !errors.Is(err, c.err) || (d.Action == membership.Join) != c.joins || (d.Action == membership.Refuse) != (c.err != nil) {
			t.Errorf("%s: %+v, %v", name, d, err)
		}
	}
}

func TestEtcdRecordFormat(t *testing.T) {
	t.Parallel()
	const golden = `{"origin":{"cluster":"8","seed":{"cluster":"7","member":"1","members":[],"applied":3,"revision":5,"digest":"ab"}},` +
		`"importing":"x","tolerated":"y","logDir":"/wal","peers":["http://b:1"]}`
	var r EtcdRecord
	err := json.Unmarshal([]byte(golden), &r)
	if again, _ := json.Marshal(r); err != nil || string(again) != golden {
		t.Errorf("got %s, %v", again, err)
	}
}

func TestImportContinuesHighestTermAndIndex(t *testing.T) {
	t.Parallel()
	ends := func(term, last uint64) func(*peerapi.Offer) {
		return func(o *peerapi.Offer) { o.Term, o.Last = term, last }
	}
	late := offer(3, 9, ends(4, 12), func(o *peerapi.Offer) { o.Unapplied = 12 })
	r := &round{own: *offer(1, 9, ends(4, 9)).Offer, answers: answers{urlB: offer(2, 5, ends(7, 5)), urlC: late}}
	expect := func(r *round, term, index uint64) *peerapi.Origin {
		t.Helper()
		out, err := r.agree()
		if err != nil || out.origin == nil || out.origin.Term != term || out.origin.Index != index {
			t.Fatalf("got %+v, %v; want term %d and index %d", out.origin, err, term, index)
		}
		return out.origin
	}
	origin := expect(r, 7, 12)
	expect(&round{own: *late.Offer, answers: answers{urlA: {Cluster: 7, Members: three(), Origin: origin}}}, 7, 12)
	r.answers[urlC] = offer(3, 9) // an earlier release
	expect(r, 0, 0)
	r.answers[urlC], r.answers[urlB].Origin = late, &peerapi.Origin{Cluster: 7} // upgraded after b has decided
	expect(r, 0, 0)
}

func TestOnlyOneRestoredMemberStartsAlone(t *testing.T) {
	t.Parallel()
	alone := func(o *peerapi.Offer) { o.Restored, o.Alone, o.Former = true, true, 5 }
	origin := func(cluster uint64) *peerapi.Origin {
		return &peerapi.Origin{Cluster: cluster, Seed: *offer(3, 3, alone).Offer}
	}
	for name, c := range map[string]struct {
		peer *peerapi.PeerStatus
		want error
	}{
		"a lower ID":              {offer(1, 3, alone), ErrSecondCluster},
		"a higher ID":             {offer(3, 3, alone), nil},
		"a higher ID has decided": {&peerapi.PeerStatus{Offer: offer(3, 3, alone).Offer, Origin: origin(8)}, ErrSecondCluster},
		"a restored cluster":      {&peerapi.PeerStatus{Cluster: 8, Origin: origin(8)}, ErrSecondCluster},
		"the previous cluster":    {&peerapi.PeerStatus{Cluster: 5, Origin: origin(5)}, nil},
	} {
		if err := (&round{own: *offer(2, 3, alone).Offer, answers: answers{urlA: c.peer}}).rival(); !errors.Is(err, c.want) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestRestoredMemberDoesNotStartBesideRunningMajority(t *testing.T) {
	t.Parallel()
	old, etcd := &peerapi.PeerStatus{Cluster: 5, Members: three()}, &peerapi.PeerStatus{Etcd: true}
	for name, c := range map[string]struct {
		own   string
		peers answers
		want  error
	}{
		"a majority":         {urlA, answers{urlB: old, urlC: old}, errPreviousClusterRunning},
		"a minority":         {urlA, answers{urlB: old}, nil},
		"a majority of etcd": {urlA, answers{urlB: etcd, urlC: etcd}, errPreviousClusterRunning},
		"a minority of etcd": {urlA, answers{urlB: etcd}, nil},
		"a spare host":       {"http://spare:1", answers{urlB: old, urlC: old}, nil},
	} {
		err := (&round{answers: c.peers}).refuseRunningMajority([]string{c.own}, Previous{Peers: []string{urlB, urlC}, Voters: 3})
		if !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}

func TestRestoredMemberDoesNotStartBesideUnverifiableMajority(t *testing.T) {
	t.Parallel()
	b, c := httptest.NewTLSServer(nil), httptest.NewTLSServer(nil)
	defer b.Close()
	defer c.Close()
	cr := &Creator{Config: config.Etcd()}
	cr.Env.Log = slog.New(slog.DiscardHandler)
	now := time.Now()
	cr.Env.Now = func() time.Time { now = now.Add(meetGrace); return now }
	w := &peerapi.Waiting{Offer: peerapi.Offer{Member: 1, Former: 5, Restored: true, Alone: true}}
	for _, want := range []error{errUnidentifiedPeers, nil} {
		if err := cr.watchForSplitBrain(t.Context(), w, Previous{Peers: []string{b.URL, c.URL}, Voters: 3}); !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
		c.Close()
	}
}

func TestForcedImportIsRefusedWhileUnverifiablePeerRuns(t *testing.T) {
	t.Parallel()
	peer := httptest.NewTLSServer(nil)
	defer peer.Close()
	cr := &Creator{Config: config.Etcd()}
	cr.Env.Log = slog.New(slog.DiscardHandler)
	own := peerapi.Offer{Cluster: 5, Member: 1, Members: peerapi.MemberList{{ID: 1}, {ID: 2, PeerURLs: []string{peer.URL}}}}
	if _, err := cr.alone(t.Context(), own); !errors.Is(err, ErrOthersAnswer) {
		t.Errorf("got %v, want %v", err, ErrOthersAnswer)
	}
	own.Members[1].PeerURLs = []string{"unixs://" + t.TempDir() + "/lost"}
	if _, err := cr.alone(t.Context(), own); err != nil {
		t.Errorf("the peer is lost, but the import failed: %v", err)
	}
}

// Members of different releases must create the same state, so only a sole member may skip levels
// without an agreement.
func TestImportedLevel(t *testing.T) {
	for members, want := range map[int]uint32{1: state.LargeValueLevel, 2: state.StaticLevel, 3: state.StaticLevel} {
		own := offer(1, 3, func(o *peerapi.Offer) { o.Members = o.Members[:members] }).Offer
		if got := Imported(&peerapi.Origin{Seed: *own}, own).Level; got != want {
			t.Errorf("%d members start at level %d, want %d", members, got, want)
		}
	}
}
