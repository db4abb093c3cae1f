package deployment

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestBootstrapNeedsEveryHost(t *testing.T) {
	t.Parallel()
	for want, change := range map[string]func(a, b, c *report){
		"":                                  func(_, _, _ *report) {},
		"waiting for c (timeout)":           func(_, _, c *report) { *c = report{Name: "c", silence: "timeout"} },
		"waiting for c":                     func(_, _, c *report) { c.Stage = "of a later release" },
		"cluster.members is different on c": func(_, _, c *report) { c.List = "other" },
		"cluster.restore is different on b": func(_, b, _ *report) { b.Intent = "restore" },
		"the domain is different on c":      func(_, _, c *report) { c.Site = "nyc2.consul" },
		"waiting for b to begin":            func(_, b, _ *report) { b.Intent = "" },
		"waiting for c to begin":            func(_, _, c *report) { c.Attempt++ },
		"a may only join":                   func(a, _, _ *report) { a.Stage = stageReserved },
		"c may only join":                   func(_, _, c *report) { c.Stage = stageReserved },
		"committed to cluster":              func(_, b, _ *report) { b.Stage, b.Cluster, b.Leader = stageForming, 8, true },
		"different clusters": func(_, b, c *report) {
			b.Stage, b.Cluster, b.Leader, c.Stage, c.Cluster = stageServing, 1, true, stageServing, 2
		},
		"survivor to c and cluster.force.generation to g2": func(_, b, c *report) {
			*b = report{Name: "b", Stage: stageServing, Cluster: 1, Generation: "g1", Term: 1, Index: 9}
			*c = report{Name: "c", Stage: stageServing, Cluster: 1, Generation: "g2", Term: 2, Index: 8}
		},
	} {
		var hosts []report
		for _, name := range []string{"a", "b", "c"} {
			hosts = append(hosts, report{Name: name, Stage: stageEmpty, Intent: "fresh", Attempt: 7})
		}
		change(&hosts[0], &hosts[1], &hosts[2])
		if got := decideEmpty(hosts[0], hosts[1:]); (got.action == actBootstrap) != (want == "") || !strings.Contains(got.reason+got.hint, want) {
			t.Errorf("got %+v, want the reason %q", got, want)
		}
	}
}

func TestSilentHostPreventsJoiningStrayCluster(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		b, c   stage
		voters int
		want   action
	}{
		{stageServing, "", 1, actWait},
		{stageServing, stageEmpty, 1, actJoin},
		{stageServing, "", 2, actJoin},
		{stageForming, "", 1, actJoin},
	} {
		peers := []report{{Name: "b", Stage: test.b, Cluster: 1, Leader: true, Voters: test.voters}, {Name: "c", Stage: test.c}}
		if got := decideEmpty(report{Name: "a", Stage: stageEmpty}, peers); got.action != test.want {
			t.Errorf("%+v: got %+v", test, got)
		}
	}
}

func TestForceNeedsEveryCondition(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*view, *report){
		"":                   func(*view, *report) {},
		"a leader":           func(v *view, _ *report) { v.stranded = false },
		"another survivor":   func(v *view, _ *report) { v.force.Survivor = "b" },
		"another generation": func(v *view, _ *report) { v.Generation = "g2" },
		"a second time":      func(v *view, _ *report) { v.forced = "g1" },
		"a revoked secret":   func(v *view, _ *report) { v.revoked = true },
		"an unlisted member": func(v *view, _ *report) { v.unlisted = []string{"d"} },
		"a silent host":      func(_ *view, c *report) { c.Stage = "" },
		"another member":     func(_ *view, c *report) { c.Stage, c.Cluster = stageServing, 1 },
	} {
		v := view{Name: "a", Stage: stageServing, Cluster: 1, Generation: "g1", voters: []uint64{1, 2, 3}, stranded: true, force: config.ClusterForce{Survivor: "a", Generation: "g1"}}
		peers := []report{{Name: "b", Stage: stageReserved}, {Name: "c", Stage: stageEmpty}}
		change(&v, &peers[1])
		if got := decideMember(v, peers); (got.action == actForce) != (name == "") {
			t.Errorf("with %q, the step is %+v", name, got)
		}
	}
}

func TestMistypedForceIsReported(t *testing.T) {
	t.Parallel()
	for force, want := range map[config.ClusterForce]string{
		{}:                                "",
		{Survivor: "b", Generation: "g1"}: "",
		{Survivor: "a", Generation: "g2"}: `it names the generation "g2"`,
		{Survivor: "x", Generation: "g1"}: `"x" is not a listed member with data`,
		{Survivor: "c", Generation: "g1"}: `"c" is not a listed member with data`,
	} {
		v := view{Name: "a", Stage: stageServing, Cluster: 1, Generation: "g1", voters: []uint64{1, 2}, stranded: true, force: force}
		got := decideMember(v, []report{{Name: "b"}, {Name: "c", Stage: stageEmpty}})
		if _, why, _ := strings.Cut(got.reason, "cluster.force has no effect, because "); got.action != actWait || why != want {
			t.Errorf("%+v: got %+v, want the reason %q", force, got, want)
		}
	}
}

func TestStrandedMemberSuggestsForceOnlyForLostQuorum(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		b     report
		index uint64
		want  string
		force bool
	}{
		{report{Stage: stageEmpty}, 9, "and for c (timeout)", true},
		{report{Stage: stageEmpty}, 0, "stop a, which has not received any", false},
		{report{Stage: stageServing, Cluster: 1}, 9, "open the peer port", true},
		{report{Stage: stageServing, Cluster: 1, Leader: true}, 9, "has a quorum according to b", false},
		{report{Stage: stageServing, Cluster: 2, Leader: true}, 9, "different clusters", false},
	} {
		test.b.Name = "b"
		v := view{Name: "a", Stage: stageServing, Cluster: 1, Index: test.index, stranded: true}
		got := decideMember(v, []report{test.b, {Name: "c", silence: "timeout"}})
		if got.action != actWait || !strings.Contains(got.reason+got.hint, test.want) || strings.Contains(got.hint, "cluster.force") != test.force {
			t.Errorf("%+v: got %+v", test, got)
		}
	}
}

func TestUnneededForceIsSpentUntilItIsRemoved(t *testing.T) {
	t.Parallel()
	var forced string
	for i, test := range []struct {
		generation string
		hasLeader  bool
		want       string
	}{{"g1", false, ""}, {"g1", true, "g1"}, {"g1", false, "g1"}, {"", false, ""}, {"g1", false, ""}, {"g1", true, "g1"}, {"g2", false, ""}} {
		if forced = spentForce(forced, config.ClusterForce{Survivor: "a", Generation: test.generation}, "a", test.hasLeader); forced != test.want {
			t.Fatalf("round %d: forced = %q, want %q", i, forced, test.want)
		}
	}
}

func TestHostRecognizesItselfAtItsAddress(t *testing.T) {
	t.Parallel()
	hosts := []report{{Stage: stageEmpty, Key: []byte{1}}, {Stage: stageEmpty, Key: []byte{2}}, {Stage: stageForming, Member: 1}, {Stage: stageServing, Member: 2}}
	for i, self := range hosts {
		for j, own := range append(hosts, report{silence: "timeout"}) {
			if _, twin := twoHosts(self, own); twin != (i != j && own.silence == "") {
				t.Errorf("twoHosts(%+v, %+v) = %v", self, own, twin)
			}
		}
	}
}

func TestGenerationIsStable(t *testing.T) {
	t.Parallel()
	if got, want := generation(7, []uint64{10, 2}), "gb760644e9fb82ad8"; got != want {
		t.Errorf("generation = %s, want %s", got, want)
	}
}

func TestStatusReportsEachProblemOnce(t *testing.T) {
	t.Parallel()
	type scene struct {
		snapshot
		b *Summary
	}
	listC := func(r report) func(*scene) {
		r.Name = "c"
		return func(s *scene) { s.entries, s.peers = append(s.entries, config.ListedMember{Name: "c"}), []report{r} }
	}
	secret := newSecret(t)
	for want, change := range map[string]func(*scene){
		"[]":                                     func(*scene) {},
		"cluster.members differs":                func(s *scene) { s.b.List = "other" },
		"the join secret differs":                func(s *scene) { s.b.Secret = "other" },
		"is revoked":                             func(s *scene) { s.b.Secret = "revoked" },
		"line 3":                                 func(s *scene) { s.b.Problem = "line 3" },
		"runs without cluster.members":           func(s *scene) { s.b, s.entries = nil, s.entries[:1] },
		"`holdfast member remove 2`":             func(s *scene) { s.entries = s.entries[:1] },
		"c is listed, but has not joined: down":  listC(report{silence: "down"}),
		"c is listed, but has not joined: waits": listC(report{Stage: stageEmpty, Waits: "waits"}),
		"the data of the removed member":         listC(report{Stage: stageServing, Member: 3}),
		"belongs to another cluster":             listC(report{Cluster: 9}),
	} {
		s := scene{b: &Summary{Secret: secret.ID()}}
		s.entries, s.secret = []config.ListedMember{{Name: "a"}, {Name: "b"}}, secret
		change(&s)
		status := &admintypes.Status{Name: "a", Members: []admintypes.StatusMember{{ID: "1", Name: "a", Answers: true}, {ID: "2", Name: "b", Answers: true}}}
		if got := s.problems(status, map[string]*Summary{"2": s.b}, []uint64{3}, func(id string) bool { return id == "revoked" }); len(got) > 1 || !strings.Contains(fmt.Sprint(got), want) {
			t.Errorf("got %v, want only %q", got, want)
		}
	}
}

func TestOnlyServingClusterSuggestsRotation(t *testing.T) {
	t.Parallel()
	for at, want := range map[stage]string{stageForming: "holdfast init", stageServing: "holdfast rotate join-secret"} {
		s := snapshot{record: record{Cluster: 7, Stage: at}}
		s.entries, s.secret = []config.ListedMember{{Name: "a"}}, newSecret(t)
		status := &admintypes.Status{Cluster: admintypes.HexID(7), Members: []admintypes.StatusMember{{ID: "1", Name: "a", Answers: true}}}
		got := s.problems(status, map[string]*Summary{"1": {Secret: s.secret.ID()}}, nil, func(string) bool { return true })
		if len(got) != 1 || !strings.Contains(got[0].Remedy, want) {
			t.Errorf("%s with a revoked secret: got %v, want %q", at, got, want)
		}
	}
}

func TestInvalidEditKeepsPreviousSettings(t *testing.T) {
	t.Parallel()
	dir, secret, c := t.TempDir(), newSecret(t), config.Server()
	write := func(name, text string) { testkit.Check(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600)) }
	for _, edit := range [][2]string{{"yaml", ""}, {"yaml", "cluster: ["}, {"yaml", "cluster: {members: [a, a], secret-file: secret}"}, {"secret", ""}, {"secret", secret.Text()[:40]}} {
		write("yaml", "cluster: {members: [a, b], secret-file: secret}")
		write("secret", "\ufeff"+secret.Text()+"\r\n")
		testkit.Check(t, c.ReadFile(filepath.Join(dir, "yaml")))
		before := settings{}.reload(c)
		testkit.Check(t, before.invalid)
		write(edit[0], edit[1])
		if s := before.reload(c); s.invalid == nil || s.list != before.list || s.secret.ID() != secret.ID() || strings.Contains(s.invalid.Error(), secret.Text()[5:20]) {
			t.Errorf("after the edit %q, the settings are %+v", edit, s)
		}
	}
}
