package authority

import (
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
)

// agent returns the principal of a new agent certificate.
func (h *house) agent(name string) policy.Principal {
	cert := h.issue("agent", "", name, 0)
	return policy.NewHolder(name, certs.Name(cert.Certificate, h.ClusterIssuers.Trusted().Signs.Issuers[policy.RoleAgent]), policy.RoleAgent, false)
}

// hear records a call of an agent that trusts the member issuer of a generation, or that is not
// enrolled if the generation is nil.
func (h *house) hear(who policy.Principal, g *Generation) {
	trusts := ""
	if g != nil {
		trusts = certs.KeyDigest(g.Issuers[policy.RoleMember])
	}
	h.AgentContacts.Note(who, "192.0.2.1", trusts)
	h.review(contactReview, AgentSightings{})
}

// review lets time pass, and then updates and returns the state of the agents.
func (h *house) review(after time.Duration, s AgentSightings) AgentReport {
	h.t.Helper()
	h.now = h.now.Add(after)
	h.check(h.AgentContacts.Record(h.t.Context(), func() AgentSightings { return s }))
	r, err := h.ClusterRotation.Agents(h.t.Context())
	h.check(err)
	return r
}

func (h *house) revokeAgent(name string) {
	_, err := h.Revoker.Revoke(h.t.Context(), h.admin, RevokeRequest{Authority: "agent", CommonName: name})
	h.check(err)
}

func TestUnattendedRotationWaitsForAgents(t *testing.T) {
	t.Parallel()
	for name, release := range map[string]func(*house, policy.Principal){
		"the agent trusts the new CA": func(h *house, who policy.Principal) { h.hear(who, h.ClusterIssuers.Trusted().Other) },
		"the agent is revoked":        func(h *house, _ policy.Principal) { h.revokeAgent("web1") },
		"the agent has been silent for long": func(h *house, _ policy.Principal) {
			h.review(time.Minute, AgentSightings{})
			h.review(recentContact-time.Hour, AgentSightings{})
			h.follow()
			h.phase(pkitypes.Staged)
			h.review(2*time.Hour, AgentSightings{})
		},
		"the current CA is about to expire": func(h *house, who policy.Principal) {
			h.now = h.ClusterIssuers.Trusted().Signs.Issuers[policy.RoleMember].NotAfter.Add(-handoverMargin)
			h.hear(who, nil)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHouse(t)
			h.o.KeepRootKey = func([]byte) error { return nil }
			previous := h.ClusterIssuers.Trusted().Signs
			_, err := h.ClusterRotation.Stage(t.Context(), h.admin, false)
			h.check(err)
			who := h.agent("web1") // issued after the count, so only the agent delays the rotation
			for _, trusted := range []*Generation{&previous, nil} {
				h.hear(who, trusted)
				h.follow()
				if r := h.phase(pkitypes.Staged); r.AgentsBehind != 1 || r.Agents[0].Name != "web1" || r.WaitsForHolders(h.now) != (trusted == nil) {
					t.Fatalf("the rotation does not report the agent: %+v", r)
				}
			}
			release(h, who)
			h.follow()
			h.phase(pkitypes.Applied)
			h.now = previous.Issuers[policy.RoleMember].NotAfter.Add(-time.Hour)
			h.follow()
			h.phase(pkitypes.Idle)
		})
	}
}

func TestLostAgents(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.o.KeepRootKey = func([]byte) error { return nil }
	who := h.agent("web1")
	cert, _ := who.Certificate()
	expect := func(when string, lost int, s AgentSightings) {
		t.Helper()
		h.review(contactSilence+time.Second, s)
		if r := h.review(contactHandover+time.Second, s); len(r.Lost) != lost {
			t.Errorf("%s: got %+v, want %d lost agents", when, r, lost)
		}
	}
	h.hear(policy.NewHolder("app", cert, policy.RoleClient, false), nil)
	expect("after a call from another role", 0, AgentSightings{})
	h.hear(who, nil)
	expect("with an open connection", 0, AgentSightings{Connected: map[policy.Certificate]bool{cert: true}})
	connected := AgentSightings{Connected: map[policy.Certificate]bool{cert: true}, Left: map[string]bool{}}
	h.review(contactReview, connected)
	expect("when it calls but does not gossip", 1, connected)
	connected.Left["web1"] = false
	expect("when it gossips again", 0, connected)
	expect("after silence", 1, AgentSightings{})
	expect("after it has left", 0, AgentSightings{Left: map[string]bool{"web1": true}})
	expect("when it gossips but does not call", 1, AgentSightings{Left: map[string]bool{"web1": false}})
	h.hear(who, nil)
	if r := h.review(0, AgentSightings{}); len(r.Lost) != 0 || r.InContact != 1 {
		t.Errorf("after it has returned: %+v", r)
	}

	_, err := h.ClusterRotation.Stage(t.Context(), h.admin, false)
	h.check(err)
	_, err = h.ClusterRotation.Apply(t.Context(), h.admin)
	h.check(err)
	if r := h.review(0, AgentSightings{}); len(r.Behind) != 1 {
		t.Errorf("with a certificate of the previous CA: %+v", r)
	}
	_, err = h.ClusterRotation.Finish(t.Context(), h.admin)
	h.check(err)
	h.follow()
	expect("after a rotation has cut it off", 1, AgentSightings{})
	h.now = h.now.Add(24 * time.Hour)
	h.revokeAgent("web1")
	expect("after its revocation", 0, AgentSightings{})
}

func TestAgentIsInContactUntilItsCallsStop(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	inContact := func() bool {
		names, err := h.AgentContacts.InContact(t.Context())
		h.check(err)
		return names["web1"]
	}

	signs := h.ClusterIssuers.Trusted().Signs
	h.hear(h.agent("web1"), &signs)
	if !inContact() {
		t.Error("an agent that has just called is not in contact")
	}

	h.review(contactSilence+contactReview, AgentSightings{})
	if inContact() {
		t.Error("a silent agent is still in contact")
	}
}
