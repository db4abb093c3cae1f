package agent

import (
	"maps"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// found has a check find something out, as its probe does.
func found(t *testing.T, a *Agent, id, status, output string) {
	t.Helper()
	c := a.mu.checks[id]
	if c == nil {
		t.Fatalf("no check %q here", id)
	}
	a.applyThresholds(c, status, output)
}

// statuses are those of all checks by id.
func statuses(a *Agent) map[string]string {
	out := map[string]string{}
	for _, c := range a.Checks() {
		out[c.ID] = c.Status
	}
	return out
}

// TestWhatWasSeenSurvivesARestart: of whatever kind a check is and wherever it is defined, it comes back as it was last found. One that
// nothing was found out about is critical, or what the configuration says.
func TestWhatWasSeenSurvivesARestart(t *testing.T) {
	t.Parallel()
	o := options(t, openDirectory(t), "node-01")
	const probe = `"TCP":"127.0.0.1:1","Interval":"1h"`
	o.Services = []ServiceDefinition{serviceOf(t, `{"Name":"file","Checks":[{"CheckID":"file-dead","Status":"passing",`+probe+`},{"CheckID":"file-new","Status":"passing",`+probe+`}]}`)}
	o.Checks = []CheckDefinition{checkOf(t, `{"Name":"file-well",`+probe+`}`)}
	a := build(t, o)
	registered(t, a, `{"Name":"api","Checks":[{"CheckID":"dead","Status":"passing",`+probe+`},{"CheckID":"well",`+probe+`},{"CheckID":"new","Status":"passing",`+probe+`},
		{"CheckID":"unsure","Status":"passing","FailuresBeforeCritical":3,`+probe+`}]}`)
	for id, status := range map[string]string{"file-dead": Critical, "file-well": Passing, "dead": Critical, "well": Warning, "unsure": Critical} {
		found(t, a, id, status, "seen "+id)
	}
	want := map[string]string{
		"file-dead": Critical, "file-well": Passing, "file-new": Passing,
		"dead": Critical, "well": Warning, "new": Critical, "unsure": Critical, // one failure of three is nothing to go by, and a restart is no success
	}
	for range 2 {
		a = build(t, o)
		if got := statuses(a); !maps.Equal(got, want) {
			t.Errorf("after a restart %v, want %v", got, want)
		}
		if out := local(t, a, "dead").Output; out != "seen dead" {
			t.Errorf("output %q", out)
		}
	}

	// What a definition was, and is not any more, does not come back with what was found out long ago.
	checks := o.Checks
	o.Checks = nil
	build(t, o)
	o.Checks = checks
	if got := local(t, build(t, o), "file-well").Status; got != Critical {
		t.Errorf("a check that was gone meanwhile is %s", got)
	}
}

// TestShorterTTLHoldsAfterARestart: a check does not live on for as long as its former TTL.
func TestShorterTTLHoldsAfterARestart(t *testing.T) {
	testkit.ParallelWithFakeClock(t)
	d := openDirectory(t)
	synctest.Test(t, func(t *testing.T) {
		o := options(t, d, "node-01")
		with := func(ttl string) *Agent {
			o.Checks = []CheckDefinition{checkOf(t, `{"Name":"alive","TTL":"`+ttl+`"}`)}
			return build(t, o)
		}
		live := func(a *Agent) {
			if err := a.UpdateTTL(t.Context(), configuration{}, "alive", Passing, ""); err != nil {
				t.Fatal(err)
			}
		}
		live(with("24h"))
		a := with("1m")
		stop := start(t, a)
		for _, step := range []struct {
			after  time.Duration
			status string
		}{{59 * time.Second, Passing}, {2 * time.Second, Critical}} {
			pass(step.after)
			synctest.Wait()
			if got := local(t, a, "alive").Status; got != step.status {
				t.Errorf("%s later it is %s", step.after, got)
			}
		}
		stop()
		live(with("24h"))
		live(with("1m"))
		pass(2 * time.Minute)
		if got := local(t, with("1m"), "alive").Status; got != Critical {
			t.Errorf("two minutes after the last sign of life it comes back as %s", got)
		}
	})
}

// TestWhatWasSeenOfAnotherService: a check that the configuration gives to another service begins anew there.
func TestWhatWasSeenOfAnotherService(t *testing.T) {
	t.Parallel()
	o := options(t, openDirectory(t), "node-01")
	o.Services = []ServiceDefinition{serviceOf(t, `{"Name":"web"}`), serviceOf(t, `{"Name":"db"}`)}
	of := func(service string) *Agent {
		o.Checks = []CheckDefinition{checkOf(t, `{"Name":"alive","ServiceID":"`+service+`","TCP":"127.0.0.1:1","Interval":"1h"}`)}
		return build(t, o)
	}
	found(t, of("web"), "alive", Passing, "fine")
	for _, step := range []struct{ service, status string }{{"web", Passing}, {"db", Critical}, {"", Critical}, {"web", Passing}} {
		if got := local(t, of(step.service), "alive").Status; got != step.status {
			t.Errorf("of %q it is %s", step.service, got)
		}
	}
}

// TestOutputsSurviveAStop: an output that changed while its status did not is written down at the end.
func TestOutputsSurviveAStop(t *testing.T) {
	t.Parallel()
	o := options(t, openDirectory(t), "node-01")
	a := build(t, o)
	registered(t, a, `{"Name":"web","Check":{"TCP":"127.0.0.1:1","Interval":"1000h"}}`)
	stop := start(t, a)
	found(t, a, "service:web", Passing, "first")
	found(t, a, "service:web", Passing, "last")
	stop()
	if c := local(t, build(t, o), "service:web"); c.Status != Passing || c.Output != "last" {
		t.Errorf("%+v", c.Check)
	}
}

// TestADeadServiceStaysDeadOverARestart is the same with a real probe, and without a stop in order.
func TestADeadServiceStaysDeadOverARestart(t *testing.T) {
	t.Parallel()
	d := openDirectory(t)
	o := options(t, d, "node-01")
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	address := l.Addr().String()
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	a := build(t, o)
	start(t, a)
	registered(t, a, `{"Name":"web","Check":{"TCP":"`+address+`","Interval":"1s","Status":"passing"}}`)
	testkit.Until(t, "the service is found dead", func() bool { return local(t, a, "service:web").Status == Critical })
	d.set(func() { d.down = true })
	if c := local(t, build(t, o), "service:web"); c.Status != Critical || !strings.Contains(c.Output, address) {
		t.Errorf("%+v", c.Check)
	}
}

// TestAnotherKindOfCheckKeepsWhatIsKnown: a service that is registered anew with another kind of check is as healthy as before.
func TestAnotherKindOfCheckKeepsWhatIsKnown(t *testing.T) {
	testkit.ParallelWithFakeClock(t)
	d := openDirectory(t)
	synctest.Test(t, func(t *testing.T) {
		a := build(t, options(t, d, "node-01"))
		stop := start(t, a)
		defer stop()
		registered(t, a, `{"Name":"web","Check":{"TTL":"10s"}}`)
		if err := a.UpdateTTL(t.Context(), configuration{}, "service:web", Passing, "fine"); err != nil {
			t.Fatal(err)
		}
		registered(t, a, `{"Name":"web","Check":{"TCP":"127.0.0.1:1","Interval":"1000h"}}`)
		if c := d.check("node-01", "service:web"); c.Status != Passing || c.Output != "fine" || c.Type != "tcp" {
			t.Errorf("with a probe: %+v", c)
		}
		pass(time.Minute) // no TTL runs any more
		registered(t, a, `{"Name":"web","Check":{"TTL":"20s"}}`)
		pass(15 * time.Second)
		synctest.Wait()
		if c := d.check("node-01", "service:web"); c.Status != Passing || c.Type != "ttl" {
			t.Errorf("with a TTL again: %+v", c)
		}
		pass(6 * time.Second)
		synctest.Wait()
		if c := d.check("node-01", "service:web"); c.Status != Critical {
			t.Errorf("its TTL does not end: %+v", c)
		}
	})
}

// TestOnlyServicesThatWereFoundDeadAreReaped: being critical to begin with, before a restart or before a new registration is no reason.
func TestOnlyServicesThatWereFoundDeadAreReaped(t *testing.T) {
	testkit.ParallelWithFakeClock(t)
	d := openDirectory(t)
	synctest.Test(t, func(t *testing.T) {
		o := options(t, d, "node-01")
		a := build(t, o)
		stop := start(t, a)
		const slow = `{"Name":"slow","Check":{"TCP":"127.0.0.1:1","Interval":"1000h","DeregisterCriticalServiceAfter":"1m"}}`
		registered(t, a, slow)
		registered(t, a, `{"Name":"silent","Check":{"TTL":"10s","DeregisterCriticalServiceAfter":"1m"}}`)
		existing := func(name string) bool { synctest.Wait(); return d.service("node-01", name) != nil }
		pass(5 * time.Minute)
		if !existing("slow") {
			t.Fatal("a service was deregistered before its first check")
		}
		if existing("silent") {
			t.Error("a service that never gave a sign of life is still there")
		}

		found(t, a, "service:slow", Critical, "refused")
		pass(40 * time.Second)
		stop()
		pass(time.Hour)
		a = build(t, o)
		stop = start(t, a)
		defer stop()
		pass(5 * time.Minute)
		if !existing("slow") {
			t.Fatal("a service was deregistered after a restart before it was looked at")
		}

		found(t, a, "service:slow", Critical, "refused")
		pass(50 * time.Second)
		registered(t, a, slow) // it has just started again
		pass(time.Minute)
		if !existing("slow") {
			t.Fatal("a service was deregistered before the first check of its new registration")
		}
		found(t, a, "service:slow", Critical, "refused")
		pass(2 * time.Minute)
		if existing("slow") {
			t.Error("a service that was found dead for two minutes is still there")
		}
	})
}

// TestMaintenanceOfAServiceOfTheConfiguration outlives restarts and reloads, as do other checks that were registered for it at run time.
func TestMaintenanceOfAServiceOfTheConfiguration(t *testing.T) {
	t.Parallel()
	d := openDirectory(t)
	o := options(t, d, "node-01")
	services := []ServiceDefinition{serviceOf(t, `{"Name":"web","Port":80,"Check":{"CheckID":"own","TTL":"1h"}}`)}
	o.Services = services
	a := build(t, o)
	if err := a.ServiceMaintenance(t.Context(), configuration{}, "web", true, "disk"); err != nil {
		t.Fatal(err)
	}
	if err := a.RegisterCheck(t.Context(), configuration{}, checkOf(t, `{"Name":"extra","ServiceID":"web","TTL":"1h"}`)); err != nil {
		t.Fatal(err)
	}
	all := []string{"_service_maintenance:web", "extra", "own"}
	expect := func(when string, want []string) {
		t.Helper()
		if got := sortedKeys(statuses(a)); !slices.Equal(got, want) {
			t.Errorf("%s: %v, want %v", when, got, want)
		}
	}
	a = build(t, o)
	expect("after a restart", all)
	if c := local(t, a, "_service_maintenance:web"); c.Status != Critical || c.Notes != "disk" || c.ServiceName != "web" {
		t.Errorf("%+v", c.Check)
	}
	if err := a.Reload(t.Context(), services, nil); err != nil {
		t.Fatal(err)
	}
	expect("after a reload", all)
	a = build(t, o)
	expect("after a reload and a restart", all)

	// A start without the service's file loses nothing of it.
	o.Services = nil
	a = build(t, o)
	expect("without the service", nil)
	registered(t, a, `{"Name":"web"}`)
	expect("with the service registered at run time", []string{"_service_maintenance:web", "extra"})
	o.Services = services
	a = build(t, o)
	expect("with the file again", all)
	if err := a.ServiceMaintenance(t.Context(), configuration{}, "web", false, ""); err != nil {
		t.Fatal(err)
	}
	a = build(t, o)
	expect("after the maintenance", []string{"extra", "own"})
}

// TestNoServiceIsSeenWithoutItsChecks: whoever asks for healthy services never gets one whose checks are on their way.
func TestNoServiceIsSeenWithoutItsChecks(t *testing.T) {
	t.Parallel()
	d := openDirectory(t)
	o := options(t, d, "node-01")
	for i := range 3 * syncBatch {
		name := "s" + strings.Repeat("x", i)
		o.Services = append(o.Services, serviceOf(t, `{"Name":"`+name+`","Checks":[{"TTL":"1h"},{"TTL":"1h"}]}`))
	}
	a := build(t, o)
	if err := a.NodeMaintenance(t.Context(), configuration{}, true, "x"); err != nil {
		t.Fatal(err)
	}
	if len(d.writes) < 3 {
		t.Fatalf("all in %d writes", len(d.writes))
	}
	for i, ops := range d.writes {
		checked := map[string]int{}
		for _, op := range ops {
			if op.Verb == catalog.CheckSet {
				checked[op.Check.ServiceID]++
			}
		}
		if i == 0 && checked[""] != 1 {
			t.Error("the maintenance of the node does not come first")
		}
		for _, op := range ops {
			if op.Verb == catalog.ServiceSet && checked[op.Service.ID] != 2 {
				t.Fatalf("a service comes with %d of its checks", checked[op.Service.ID])
			}
		}
	}
}
