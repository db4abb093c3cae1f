package node_test

import (
	"net/http"
	"slices"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestConnected: admins, and nobody else, see the connections of all members, and whose are missing.
func TestConnected(t *testing.T) {
	t.Parallel()
	members := servers(t, 2)
	m, other := members[0], members[1]
	conf, cert := m.as(certs.Request{Profile: certs.AdminProfile, CommonName: "ann"})
	user, _ := m.as(certs.Request{Profile: certs.ClientProfile, CommonName: "app"})
	probeOf{as: user, url: m.Config.Listen.Client[0].String() + "/holdfast/v1/connections"}.answers(t, "403 Forbidden")

	ask := func() (live admintypes.Connected) {
		if status := m.admin(http.MethodGet, "connections", "", &live); status != http.StatusOK {
			t.Fatalf("status %d", status)
		}
		return live
	}
	var clients []*clientv3.Client
	for range 2 {
		cl := connect(t, clientv3.Config{Endpoints: other.Config.Listen.Client.Strings(), TLS: conf})
		put(t, cl, "k", "v")
		clients = append(clients, cl)
	}
	for i, cl := range clients {
		want := []pkitypes.Connections{{Member: other.Config.Name, Port: "client", From: "127.0.0.1", Count: 2 - i}}
		testkit.Until(t, "the connections to another member", func() bool { return slices.Equal(ask().Certificates["admin"][cert.Serial], want) })
		cl.Close()
	}
	other.Stop()
	if live := ask(); len(live.Missing) != 1 || live.Missing[other.Config.Name] == "" {
		t.Errorf("missing: %v", live.Missing)
	}
}
