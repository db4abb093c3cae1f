package agent

import (
	"context"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestRegistrationsSurviveARestart(t *testing.T) {
	testkit.ParallelWithFakeClock(t)
	d := openDirectory(t)
	synctest.Test(t, func(t *testing.T) {
		o := options(t, d, "node-01")
		a := build(t, o)
		stop := start(t, a)
		registered(t, a, `{"Name":"web","Port":80,"Tags":["x"],"Checks":[{"TTL":"1m"},{"TCP":"127.0.0.1:1","Interval":"1000h","Header":{"Authorization":["secret"]}}]}`)
		registered(t, a, `{"Name":"late","Check":{"TTL":"1m"}}`)
		registered(t, a, `{"Name":"gone"}`)
		if err := a.RegisterCheck(t.Context(), configuration{}, checkOf(t, `{"Name":"mem","TTL":"1h"}`)); err != nil {
			t.Fatal(err)
		}
		for _, id := range []string{"service:web:1", "service:late"} {
			if err := a.UpdateTTL(t.Context(), configuration{}, id, Passing, "alive"); err != nil {
				t.Fatal(err)
			}
		}
		if err := a.DeregisterService(t.Context(), configuration{}, "gone"); err != nil {
			t.Fatal(err)
		}
		pass(30 * time.Second)
		if err := a.UpdateTTL(t.Context(), configuration{}, "service:web:1", Passing, "alive"); err != nil {
			t.Fatal(err)
		}
		stop()
		pass(45 * time.Second)

		d.do(catalog.Op{Verb: catalog.NodeDelete, Node: &catalog.Node{Name: "node-01"}})
		a = build(t, o)
		stop = start(t, a)
		defer stop()
		synctest.Wait()
		if s := d.service("node-01", "web"); s == nil || s.Port != 80 || !slices.Equal(s.Tags, []string{"x"}) || d.service("node-01", "gone") != nil {
			t.Errorf("services %+v", d.look(catalog.QueryNode, "node-01").Services)
		}
		for id, want := range map[string]string{"service:web:1": Passing, "service:web:2": Critical, "service:late": Critical, "mem": Critical} {
			if c := d.check("node-01", id); c == nil || c.Status != want {
				t.Errorf("%s: %+v, want %s", id, c, want)
			}
		}
		if out := local(t, a, "service:late").Output; out != "TTL expired (last output before timeout follows): alive" {
			t.Errorf("output %q", out)
		}
		pass(10 * time.Second) // 55 s after the last sign of life
		synctest.Wait()
		if c := d.check("node-01", "service:web:1"); c.Status != Passing {
			t.Errorf("before its time: %s", c.Status)
		}
		pass(6 * time.Second)
		synctest.Wait()
		if c := d.check("node-01", "service:web:1"); c.Status != Critical {
			t.Errorf("a TTL that began before the restart did not end: %s", c.Status)
		}
	})
}

// TestScriptsThatAreNotAllowedAnyMore are not run, and come back when they are allowed again.
func TestScriptsThatAreNotAllowedAnyMore(t *testing.T) {
	t.Parallel()
	o := options(t, openDirectory(t), "node-01")
	o.Scripts = true
	registered(t, build(t, o), `{"Name":"web","Check":{"Args":["true"],"Interval":"1h"}}`)
	o.Scripts = false
	a := build(t, o)
	if len(a.Checks()) != 0 || len(a.Services()) != 1 {
		t.Errorf("%+v", a.Checks())
	}
	registered(t, a, `{"Name":"other"}`)
	o.Scripts = true
	if a = build(t, o); len(a.Checks()) != 1 || len(a.Services()) != 2 {
		t.Errorf("%+v", a.Checks())
	}
}

func TestNothingIsAcknowledgedThatIsNotKept(t *testing.T) {
	t.Parallel()
	d := openDirectory(t)
	o := options(t, d, "node-01")
	a := build(t, o)
	o.Store.(*shelf).bad = true
	err := a.RegisterService(t.Context(), configuration{}, serviceOf(t, `{"Name":"web"}`), false)
	if fault.From(err).Kind != fault.Unavailable || d.service("node-01", "web") != nil {
		t.Errorf("%v", err)
	}
	if _, ok := a.Service("web"); ok {
		t.Error("a service that could not be kept is there")
	}
}

// TestSignsOfLifeCountUnkept: an agent that cannot write down what it hears says so, and tells the catalog all the same.
func TestSignsOfLifeCountUnkept(t *testing.T) {
	testkit.ParallelWithFakeClock(t)
	d := openDirectory(t)
	synctest.Test(t, func(t *testing.T) {
		o := options(t, d, "node-01")
		a := build(t, o)
		stop := start(t, a)
		defer stop()
		registered(t, a, `{"Name":"web","Check":{"TTL":"1h"}}`)
		o.Store.(*shelf).bad = true
		for _, status := range []string{Passing, Critical} {
			if err := a.UpdateTTL(t.Context(), configuration{}, "service:web", status, ""); fault.From(err).Kind != fault.Unavailable {
				t.Errorf("%v", err)
			}
			synctest.Wait()
			if got := d.check("node-01", "service:web").Status; got != status {
				t.Errorf("the catalog has %s, the client said %s", got, status)
			}
		}
	})
}

// TestNothingIsLeftBehind: what is deregistered leaves no document, whatever it held.
func TestNothingIsLeftBehind(t *testing.T) {
	t.Parallel()
	o := options(t, openDirectory(t), "node-01")
	a := build(t, o)
	registered(t, a, `{"Name":"web","Check":{"TTL":"1h"}}`)
	if err := a.UpdateTTL(t.Context(), configuration{}, "service:web", Passing, "x"); err != nil {
		t.Fatal(err)
	}
	names := o.Store.(*shelf).names()
	if len(names) != 4 {
		t.Errorf("kept: %v", names)
	}
	for _, n := range names {
		if strings.Contains(n, "web") {
			t.Errorf("the name of a document tells what it holds: %s", n)
		}
	}
	if err := a.DeregisterService(t.Context(), configuration{}, "web"); err != nil {
		t.Fatal(err)
	}
	if names := o.Store.(*shelf).names(); !slices.Equal(names, []string{"agent-index"}) {
		t.Errorf("left behind: %v", names)
	}
}

// crashingStore keeps the documents that a crash after each write would leave.
type crashingStore struct {
	*shelf
	crashes []*shelf
}

func (s *crashingStore) Store(name string, data []byte) error {
	err := s.shelf.Store(name, data)
	s.crashes = append(s.crashes, &shelf{docs: maps.Clone(s.docs)})
	return err
}

func TestInterruptedDeregistrationLeavesNoCheck(t *testing.T) {
	t.Parallel()
	o := options(t, openDirectory(t), "node-01")
	store := &crashingStore{shelf: newShelf()}
	o.Store = store
	a := build(t, o)
	registered(t, a, `{"Name":"web","Checks":[{"TTL":"1h"},{"TTL":"2h"}]}`)
	store.crashes = nil
	if err := a.DeregisterService(t.Context(), configuration{}, "web"); err != nil || len(store.crashes) == 0 {
		t.Fatalf("the deregistration wrote %d documents: %v", len(store.crashes), err)
	}
	for i, left := range store.crashes {
		o.Store = left
		a := build(t, o)
		if registered(t, a, `{"Name":"web"}`); len(a.Checks()) != 0 {
			t.Errorf("after a crash at write %d, a new service inherits %d checks", i+1, len(a.Checks()))
		}
	}
}

func TestInterruptedDeregistrationLeavesNoResult(t *testing.T) {
	t.Parallel()
	for id, deregister := range map[string]func(*Agent, context.Context, Requester, string) error{
		"web": (*Agent).DeregisterService, "service:web": (*Agent).DeregisterCheck,
	} {
		o := options(t, openDirectory(t), "node-01")
		store := &crashingStore{shelf: newShelf()}
		o.Store = store
		a := build(t, o)
		const web = `{"Name":"web","Check":{"TTL":"1h"}}`
		registered(t, a, web)
		if err := a.save(documentName(layout.CheckResult, "service:web"), observation{Status: Passing}); err != nil {
			t.Fatal(err)
		}
		store.crashes = nil
		if err := deregister(a, t.Context(), configuration{}, id); err != nil || len(store.crashes) == 0 {
			t.Fatalf("the deregistration of %s wrote %d documents: %v", id, len(store.crashes), err)
		}
		for i, left := range store.crashes {
			o.Store = left
			a := build(t, o)
			registered(t, a, web)
			if got := a.mu.checks["service:web"].c.Status; got != Critical {
				t.Errorf("%s: after a crash at write %d, a new check is %s", id, i+1, got)
			}
		}
	}
}
