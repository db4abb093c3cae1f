package state

import (
	"errors"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
)

func noSpaceChange(member uint64, raise bool, cause AlarmCause) *AlarmChange {
	return &AlarmChange{Member: member, Kind: AlarmNoSpace, Raise: raise, Cause: cause}
}

func causesBench(t *testing.T) *bench {
	b := consulBench(t)
	b.must(&RaiseLevel{Level: AlarmCauseLevel})
	return b
}

func checkSet(c catalog.Check) catalog.Op { return catalog.Op{Verb: catalog.CheckSet, Check: &c} }

func TestOnlyMembersStateTheCauseOfAnAlarm(t *testing.T) {
	b := causesBench(t)
	for _, raise := range []bool{true, false} {
		if r := b.do(policy.NewAnonymous(), noSpaceChange(1, raise, CauseDisk)); !errors.Is(r.Err, ErrPermissionDenied) {
			t.Errorf("a client's change of a cause returned %v, want a denial", r.Err)
		}
	}
}

func TestAlarmHasNoCauseBelowItsLevel(t *testing.T) {
	b, system := consulBench(t), policy.NewSystem("test")
	b.must(&RaiseLevel{Level: AlarmCauseLevel - 1})
	if r := b.do(system, noSpaceChange(1, true, CauseQuota)); !errors.Is(r.Err, ErrFeatureLevel) {
		t.Errorf("raising an alarm with a cause returned %v, want %v", r.Err, ErrFeatureLevel)
	}
	b.must(noSpaceChange(1, true, 0))
	failure := checkSet(catalog.Check{Node: "agent", ID: catalog.SerfHealth, Status: catalog.Critical})
	if r := b.do(system, &ConsulTxn{Ops: []catalog.Op{failure}}); !errors.Is(r.Err, ErrNoSpace) {
		t.Errorf("a failed check returned %v, want %v as in earlier releases", r.Err, ErrNoSpace)
	}
	if row, ok, err := b.engine.Get(alarmKey(Alarm{Member: 1, Kind: AlarmNoSpace}), nil); !ok || err != nil || len(row) > 0 {
		t.Errorf("the alarm's row is %x (%t, %v), want an empty row", row, ok, err)
	}
}

func TestCausesDecideWhatAnAlarmStops(t *testing.T) {
	b, system := causesBench(t), policy.NewSystem("test")
	for i, step := range []struct {
		change *AlarmChange
		alarms int
		consul bool // Consul KV accepts writes
	}{
		{noSpaceChange(1, true, CauseQuota), 1, true},
		{noSpaceChange(1, true, CauseDisk), 1, false},
		{noSpaceChange(1, true, CauseQuota), 1, false},
		{noSpaceChange(1, false, CauseDisk), 1, true},
		{noSpaceChange(1, false, CauseDisk), 1, true},
		{noSpaceChange(2, true, CauseDisk), 2, false},
		{noSpaceChange(2, false, CauseDisk), 1, true},
		{noSpaceChange(1, true, 0), 1, false},
		{noSpaceChange(1, false, CauseDisk), 1, false},
		{noSpaceChange(0, false, 0), 0, true},
		{noSpaceChange(1, false, CauseDisk), 0, true},
		{noSpaceChange(1, true, CauseQuota), 1, true},
	} {
		b.must(step.change)
		for _, when := range []string{"before", "after"} {
			etcd, consul := b.do(system, etcdPut("k", "v")).Err, b.do(system, &ConsulTxn{Ops: []catalog.Op{kvSet("k", "v")}}).Err
			if n := len(b.machine.Alarms()); n != step.alarms || (etcd == nil) != (n == 0) || (consul == nil) != step.consul {
				t.Fatalf("step %d, %s a restart: %d alarms, etcd: %v, Consul: %v; want %+v", i, when, n, etcd, consul, step)
			}
			b.reopen()
		}
	}
}

func TestFullDiskRecordsOnlyHealth(t *testing.T) {
	b, system := causesBench(t), policy.NewSystem("test")
	b.discover(system, checkSet(catalog.Check{Node: "agent", ID: "ttl", ServiceID: "web", Status: catalog.Passing}),
		catalog.Op{Verb: catalog.SessionDestroy, Session: &catalog.Session{ID: "s-agent"}},
		catalog.Op{Verb: catalog.SessionCreate, Session: &catalog.Session{ID: "bound", Node: "agent", NodeChecks: []string{catalog.SerfHealth}}})
	b.must(noSpaceChange(1, true, CauseDisk))
	node := catalog.Op{Verb: catalog.NodeSet, Node: &catalog.Node{Name: "agent", Address: "10.0.0.1", ID: "id-agent"}}
	service := catalog.Op{Verb: catalog.ServiceSet, Service: &catalog.Service{Node: "agent", ID: "web", Name: "web"}}
	long := strings.Repeat("€", 10_000)
	failure := checkSet(catalog.Check{Node: "agent", ID: "ttl", ServiceID: "web", Output: long, Notes: long})

	before := b.look(catalog.QueryNodeChecks, "agent").Index
	for what, op := range map[string]catalog.Op{
		"a KV entry":        kvSet("k", "v"),
		"a session":         {Verb: catalog.SessionCreate, Session: &catalog.Session{ID: "s", Node: "agent"}},
		"a node":            {Verb: catalog.NodeSet, Node: &catalog.Node{Name: "new", Address: "10.0.0.2"}},
		"a service":         {Verb: catalog.ServiceSet, Service: &catalog.Service{Node: "agent", ID: "db", Name: "db"}},
		"a changed service": {Verb: catalog.ServiceSet, Service: &catalog.Service{Node: "agent", ID: "web", Name: "web", Port: 1}},
		"a critical check":  checkSet(catalog.Check{Node: "agent", ID: "new"}),
		"a moved check":     checkSet(catalog.Check{Node: "agent", ID: catalog.SerfHealth, ServiceID: "web"}),
		"a changed check":   checkSet(catalog.Check{Node: "agent", ID: catalog.SerfHealth, Status: catalog.Passing, Name: "new"}),
		"a large check":     checkSet(catalog.Check{Node: "agent", ID: "_node_maintenance", Name: long}),
	} {
		if r := b.do(system, &ConsulTxn{Ops: []catalog.Op{failure, op}}); !errors.Is(r.Err, ErrNoSpace) {
			t.Errorf("%s: %+v, want %v", what, r, ErrNoSpace)
		}
	}
	b.discover(system, checkSet(catalog.Check{Node: "agent", ID: "ttl", ServiceID: "web", Status: catalog.Passing, Output: "new"}))
	if after := b.look(catalog.QueryNodeChecks, "agent").Index; after != before {
		t.Errorf("the checks changed at index %d, want no change from refused batches or from an output", after)
	}

	c := b.discover(system, node, service, failure).Results[2].Check
	if c.Status != catalog.Critical || c.Output != long[:1023] || c.Notes != "" {
		t.Errorf("the check is %s with %d bytes of output and %d of notes, want critical with 1023 and 0", c.Status, len(c.Output), len(c.Notes))
	}
	b.discover(system, checkSet(catalog.Check{Node: "agent", ID: "ttl", ServiceID: "web", Status: catalog.Passing}))
	b.discover(system, checkSet(catalog.Check{Node: "agent", ID: catalog.SerfHealth, Status: catalog.Critical}))
	if sessions := b.look(catalog.QueryNodeSessions, "agent").Sessions; len(sessions) > 0 {
		t.Errorf("the failed node has the sessions %+v, want none", sessions)
	}
}
