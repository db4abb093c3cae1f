package consulagent

import (
	"testing"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/consul/agentapi"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/node"
)

func TestIssuedCertificateIsNoServer(t *testing.T) {
	t.Parallel()
	a := new(Agent)
	a.member.Store(new(node.Node))
	who := policy.NewHolder("web-1", policy.Certificate{Issuer: "a", Serial: "1"}, policy.RoleAgent, true)
	if _, err := a.admit(t.Context(), who, agentapi.JoinRequest{Name: "web-1", Address: "127.0.0.1:1"}); err == nil || fault.From(err).Kind != fault.Denied {
		t.Errorf("join returned %v, want a denial", err)
	}
	if _, err := a.serveServerStatus(who, []byte("{}")); err == nil || fault.From(err).Kind != fault.Denied {
		t.Errorf("the server status returned %v, want a denial", err)
	}
}
