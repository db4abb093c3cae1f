package upgrade

import (
	"crypto/rand"
	"fmt"
	"os"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
)

// TestRollingListWithEnrolledAgents upgrades a cluster with a member list, under load. While the
// versions are mixed, a leader of each version admits an empty host of the other version, and
// enrolled agents of both versions see each other's services.
func TestRollingListWithEnrolledAgents(t *testing.T) {
	if testing.Short() {
		t.Skip("`make verify` runs it")
	}
	t.Parallel()
	eachRecentRelease(t, rollList)
}

func rollList(t *testing.T, release release) {
	r := startList(t, release)
	old, upgraded := r.NewAgent("old"), r.NewAgent("upgraded")
	for _, a := range []*clustertest.Host{old, upgraded} {
		a.Binary = r.former
		a.Start()
	}
	discover := func(service string) {
		t.Helper()
		announce(old, upgraded, service+"-old")
		announce(upgraded, old, service+"-upgraded")
	}
	r.load()

	_ = upgraded.Stop()
	upgraded.Binary = r.today
	upgraded.Start()
	discover("before")

	r.change(0, r.today, false)
	r.lead(1)
	r.replace(2, r.today)
	discover("former-leads")
	r.lead(0)
	r.replace(2, r.former)
	discover("today-leads")

	r.change(1, r.today, true)
	r.change(2, r.today, false)
	r.change(1, r.former, false) // a downgrade after the last member was upgraded
	discover("downgraded")
	r.change(1, r.today, false)
	r.finish()
	discover("finished")
}

// startList starts three members of a release from a member list.
func startList(t *testing.T, release release) *rolling {
	t.Helper()
	r := newRolling(t, release, clustertest.Server, clustertest.Listen(clustertest.Gossip, clustertest.ConsulHTTP), clustertest.Flags("--config", "holdfast.yaml"))
	var entries []string
	for _, m := range r.Members {
		entries = append(entries, fmt.Sprintf("%q", m.Name+"="+m.Address(clustertest.Public)))
	}
	secret, err := certs.NewJoinSecret(rand.Reader)
	check(t, err)
	check(t, os.WriteFile(r.Path("join-secret"), []byte(secret.Text()), 0o600))
	config := "cluster: {members: [" + strings.Join(entries, ", ") + "], secret-file: join-secret}\n"
	check(t, os.WriteFile(r.Path("holdfast.yaml"), []byte(config), 0o600))
	for _, m := range r.Members {
		m.Binary = r.former
		m.Launch()
	}
	r.Settle()
	admin, err := r.Admin.TLS()
	check(t, err)
	for _, m := range r.Members {
		m.ClientTLS = admin
	}
	return r
}

// replace starts the host of member i again with an empty disk.
func (r *rolling) replace(i int, binary string) {
	r.t.Helper()
	m := r.Members[i]
	m.Kill()
	check(r.t, os.RemoveAll(m.DataDir))
	check(r.t, os.RemoveAll(m.Path("home", ".config")))
	m.Binary = binary
	m.Start()
	r.Settle()
}

// announce defines a service on one agent, and waits until the other agent finds it healthy.
func announce(on, reader *clustertest.Host, service string) {
	on.Config["service"] = map[string]string{"name": service}
	on.WriteConfig()
	on.Retry("consul", "reload")
	reader.Eventually(reader.Name+" finds "+service, func() error {
		var instances []any
		err := reader.Call(clustertest.ConsulHTTP, "GET /v1/health/service/"+service+"?passing", nil, &instances)
		if err == nil && len(instances) != 1 {
			err = fmt.Errorf("got %d instances, want 1", len(instances))
		}
		return err
	})
}
