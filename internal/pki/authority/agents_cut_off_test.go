package authority

import (
	"maps"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
)

func (h *house) wantCutOff(when string, want map[string]bool) {
	h.t.Helper()
	got, err := h.AgentContacts.CutOff(h.t.Context())
	if h.check(err); !maps.Equal(got, want) {
		h.t.Errorf("%s: got %v, want %v", when, got, want)
	}
}

// fallSilent lets enough time pass that no agent is in contact.
func (h *house) fallSilent() {
	h.review(contactSilence+time.Second, AgentSightings{})
	h.review(contactHandover+time.Second, AgentSightings{})
}

func TestRevokedAgentIsCutOff(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	first, unused := h.agent("Web1"), h.agent("unused")
	h.agent("web1")
	h.hear(first, nil)
	h.hear(policy.NewHolder("unknown", policy.Certificate{Issuer: "aa", Serial: "1"}, policy.RoleAgent, false), nil)
	for _, who := range []policy.Principal{first, unused} {
		cert, _ := who.Certificate()
		_, err := h.Revoker.Revoke(t.Context(), h.admin, RevokeRequest{Authority: "agent", Serial: cert.Serial, Reason: "superseded"})
		h.check(err)
	}
	h.wantCutOff("with another valid certificate", map[string]bool{"unused": false})
	h.revokeAgent("web1")
	h.wantCutOff("without a valid certificate", map[string]bool{"web1": true, "unused": false})
	h.hear(policy.NewHolder("Web1", policy.Certificate{Issuer: "aa", Serial: "2"}, policy.RoleAgent, false), nil)
	h.wantCutOff("with a certificate whose record a restore has lost", map[string]bool{"unused": false})
	h.fallSilent()
	h.agent("web1")
	h.wantCutOff("after another enrollment", map[string]bool{"unused": false})
}

func TestUnchangedCertificatesAreScannedOnce(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.agent("web1")
	h.agent("web2")
	h.revokeAgent("web2")
	h.wantCutOff("at first", map[string]bool{"web2": false})
	first, began := h.AgentContacts.lapsed.Load(), h.now
	h.now = began.Add(time.Minute)
	if h.wantCutOff("a minute later", map[string]bool{"web2": false}); h.AgentContacts.lapsed.Load() != first {
		t.Error("the records were scanned again, want the cached result")
	}
	h.now = began.AddDate(2, 0, 0)
	h.wantCutOff("after the expiry", map[string]bool{"web1": false, "web2": false})
	h.now = began
	h.wantCutOff("after the clock was corrected", map[string]bool{"web2": false})
}

func TestAgentWithLapsedCertificateIsCutOffOnceSilent(t *testing.T) {
	t.Parallel()
	for name, lapse := range map[string]func(*house){
		"the certificate expires": func(h *house) { h.now = h.now.AddDate(2, 0, 0) },
		"a rotation removes its CA": func(h *house) {
			h.o.KeepRootKey = func([]byte) error { return nil }
			_, err := h.ClusterRotation.Stage(h.t.Context(), h.admin, false)
			h.check(err)
			_, err = h.ClusterRotation.Apply(h.t.Context(), h.admin)
			h.check(err)
			h.fallSilent()
			h.wantCutOff("while both CAs are accepted", nil)
			_, err = h.ClusterRotation.Finish(h.t.Context(), h.admin)
			h.check(err)
			h.follow()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHouse(t)
			who := h.agent("web1")
			h.hear(who, nil)
			lapse(h)
			h.hear(who, nil)
			h.wantCutOff("while a member accepts the agent", nil)
			h.fallSilent()
			h.wantCutOff("after its calls have ended", map[string]bool{"web1": true})
			h.AgentContacts.started = h.now
			h.wantCutOff("just after a restart of the member", nil)
		})
	}
}
