package health_test

import (
	"net/http"
	"slices"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestUsageCountsALeaseOnceAndNeedsNoQuorum(t *testing.T) {
	t.Parallel()
	members := inprocess.StartServers(t, 2)
	m, other := members[0], members[1]
	user, _ := m.IssueTLS(certs.Request{Profile: certs.ClientProfile, CommonName: "app"})
	if status, text := m.Request(user, http.MethodGet, m.AdminURL("usage"), ""); status != http.StatusForbidden {
		t.Fatalf("a client got %d %s, want 403", status, text)
	}
	var clients []*clientv3.Client
	for i, name := range []string{"ann", "bob"} {
		conf, _ := m.IssueTLS(certs.Request{Profile: certs.AdminProfile, CommonName: name})
		clients = append(clients, inprocess.Connect(t, clientv3.Config{Endpoints: members[i].Config.Listen.Client.Strings(), TLS: conf}))
	}
	usageOf := func(name string) (c admintypes.CallerUsage) {
		all := inprocess.Call(t, m, api.ShowUsage, admintypes.UsageQuery{}).Callers
		if i := slices.IndexFunc(all, func(c admintypes.CallerUsage) bool { return c.Name == name }); i >= 0 {
			c = all[i]
		}
		return c
	}
	lease, err := clients[0].Grant(t.Context(), 600)
	testkit.Check(t, err)
	if ann := usageOf("ann"); ann.Leases != 1 || ann.Connections != 1 {
		t.Errorf("got %+v, want one lease and one connection", ann)
	}
	events := clients[1].Watch(t.Context(), "k", clientv3.WithCreatedNotify())
	<-events
	inprocess.Put(t, clients[0], "k", string(make([]byte, 5000)))
	<-events
	testkit.Until(t, "the lease counts only for the caller that has renewed it", func() bool {
		_, err := clients[1].KeepAliveOnce(t.Context(), lease.ID)
		return err == nil && usageOf("bob").Leases == 1 && usageOf("ann").Leases == 0
	})
	if ann, bob := usageOf("ann"), usageOf("bob"); ann.BytesWritten < 5000 || bob.BytesRead < 5000 || bob.Watches != 1 {
		t.Errorf("got %+v and %+v, want a write of ann that the watch of bob has read", ann, bob)
	}
	_, err = clients[0].Revoke(t.Context(), lease.ID)
	testkit.Check(t, err)
	clients[1].Close()
	testkit.Until(t, "bob has no lease, watch or connection", func() bool {
		bob := usageOf("bob")
		return bob.Leases == 0 && bob.Watches == 0 && bob.Connections == 0
	})

	other.Stop()
	for _, x := range inprocess.Call(t, m, api.ShowUsage, admintypes.UsageQuery{}).Members {
		if stopped := x.Name == other.Config.Name; stopped != (x.Error != "") || stopped != x.Since.IsZero() {
			t.Errorf("got %+v, want an error for the stopped member, and a time for the other", x)
		}
	}
}
