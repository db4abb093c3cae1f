package e2e

import (
	"fmt"
	"os"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestSubjectRegistersNeitherMembersHostNorMembersService(t *testing.T) {
	t.Parallel()
	c := clustertest.Start(t, clustertest.Server, 1, clustertest.Listen(clustertest.ConsulHTTP, clustertest.Gossip))
	member := c.Leader()
	agent := c.NewAgent("app1")
	agent.Start()
	c.Must("access", "add", "nomad", "--any-service", "--out", c.Path("certificate"))
	c.Must("access", "add", "nomad", "--any-service", "--consul-token", "--out", c.Path("token"))

	onMember := []string{"consul", "services", "register", "-http-addr", member.URL(clustertest.ConsulHTTP),
		"-ca-file", c.Path("certificate", "ca.pem"), "-client-cert", c.Path("certificate", "cert.pem"), "-client-key", c.Path("certificate", "key.pem")}
	onAgent := []string{"consul", "services", "register", "-http-addr", agent.Address(clustertest.ConsulHTTP), "-token-file", c.Path("token", "consul-token")}

	// The check's target is the member's own port.
	service := fmt.Sprintf(`{"Name": "web", "Check": {"TCP": %q, "Interval": "1h"}}`, member.Address(clustertest.Client))
	testkit.Check(t, os.WriteFile(c.Path("web.json"), []byte(`{"Service": `+service+`}`), 0o600))
	c.Admin.Refused(append(onMember, c.Path("web.json")), "403", "does not check loopback")
	c.Admin.Retry(append(onAgent, c.Path("web.json"))...)
	testkit.Check(t, member.Call(clustertest.ConsulHTTP, "PUT /v1/agent/service/register", service, nil)) // as an admin

	for _, register := range [][]string{onMember, onAgent} {
		c.Admin.Refused(append(register, "-name", "Consul", "-id", "job"), "403", "service:write")
		c.Must(append(register, "-name", "Shop", "-id", "job")...)
	}
}
