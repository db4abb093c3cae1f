package health_test

import (
	"net/http"
	"slices"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestConnected: admins, and nobody else, see the connections of all members, and whose are missing.
func TestConnected(t *testing.T) {
	t.Parallel()
	members := inprocess.StartServers(t, 2)
	m, other := members[0], members[1]
	conf, cert := m.IssueTLS(certs.Request{Profile: certs.AdminProfile, CommonName: "ann"})
	user, _ := m.IssueTLS(certs.Request{Profile: certs.ClientProfile, CommonName: "app"})
	if status, text := m.Request(user, http.MethodGet, m.AdminURL("connections"), ""); status != http.StatusForbidden {
		t.Fatalf("a client got %d %s, want 403", status, text)
	}

	ask := func() (live admintypes.Connected) {
		live = inprocess.Call(t, m, api.ListConnections, api.None{})
		return live
	}
	var clients []*clientv3.Client
	for range 2 {
		cl := inprocess.Connect(t, clientv3.Config{Endpoints: other.Config.Listen.Client.Strings(), TLS: conf})
		inprocess.Put(t, cl, "k", "v")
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
