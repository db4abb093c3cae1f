package agent

import (
	"net"
	"testing"

	"github.com/hashicorp/serf/serf"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func wantCritical(t *testing.T, d *directory, node string, ids ...string) {
	t.Helper()
	for _, id := range ids {
		if c := d.check(node, id); c == nil || c.Status != Critical {
			t.Errorf("check %s of %s is %+v, want critical", id, node, c)
		}
	}
}

func TestRefusedRegistrationsDoNotHoldBackFailures(t *testing.T) {
	t.Parallel()
	d := openDirectory(t)
	a := build(t, options(t, d, "node-01"))
	registered(t, a, `{"Name":"web","Port":80,"Check":{"TTL":"1h","Status":"passing"}}`)
	d.set(func() { d.diskFull = true })
	a.o.Node.Meta = map[string]string{"rack": "2"}
	registered(t, a, `{"Name":"db","Check":{"TTL":"1h"}}`)
	registered(t, a, `{"Name":"web","Port":81,"Check":{"TTL":"1h","Status":"passing"}}`)
	testkit.Check(t, a.UpdateTTL(t.Context(), configuration{}, "service:web", Critical, "down"))
	testkit.Check(t, a.NodeMaintenance(t.Context(), configuration{}, true, "repair"))
	testkit.Check(t, a.ServiceMaintenance(t.Context(), configuration{}, "web", true, "repair"))
	wantCritical(t, d, "node-01", "service:web", consultypes.NodeMaintenanceID, consultypes.ServiceMaintenanceID+"web")
	if err := a.syncFull(t.Context()); !lacksSpace(err) || d.service("node-01", "db") != nil {
		t.Errorf("the sync returned %v, want a lack of space and no new service", err)
	}

	d.set(func() { d.diskFull = false })
	testkit.Check(t, a.syncFull(t.Context()))
	if d.service("node-01", "db") == nil || d.service("node-01", "web").Port != 81 || a.Refused() != 0 {
		t.Errorf("%d changes are still refused, want all registrations in the catalog", a.Refused())
	}
}

func TestFullDiskRecordsFailedAndRevokedNodes(t *testing.T) {
	t.Parallel()
	d := openDirectory(t)
	a := build(t, options(t, d, "node-01"))
	d.do(catalog.Op{Verb: catalog.NodeSet, Node: &catalog.Node{Name: "failed", Address: "10.0.0.1"}})
	d.set(func() { d.diskFull = true })
	r := &reconciler{g: &gossip{a: a}}
	members := []serf.Member{{Name: "new", Addr: net.IPv4(10, 0, 0, 2), Status: serf.StatusAlive}, {Name: "failed", Status: serf.StatusFailed}}
	if err := r.members(t.Context(), members, nil); !lacksSpace(err) {
		t.Errorf("reconciling returned %v, want a lack of space for the new member", err)
	}
	_, err := (&withdrawer{o: &a.o}).write(t.Context(), catalog.CheckSet, []string{"failed"})
	testkit.Check(t, err)
	wantCritical(t, d, "failed", SerfHealth, AccessCheck)
}
