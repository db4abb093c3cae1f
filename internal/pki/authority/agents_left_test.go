package authority

import (
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
)

func (h *house) dismiss(name string) {
	h.t.Helper()
	h.check(DismissAgent(h.t.Context(), h.AgentContacts.space, name, h.now))
}

func TestDismissedAgentIsNotLostUntilItReturns(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	who, trusted := h.agent("web1"), h.ClusterIssuers.Trusted().Signs
	pruned, alive := AgentSightings{Left: map[string]bool{}}, AgentSightings{Left: map[string]bool{"web1": false}}
	expect := func(when string, lost int, s AgentSightings) {
		t.Helper()
		h.review(contactSilence+time.Second, s)
		if r := h.review(contactHandover+time.Second, s); len(r.Lost) != lost {
			t.Errorf("%s: got %+v, want %d lost agents", when, r.Lost, lost)
		}
	}
	h.hear(who, &trusted)
	h.dismiss("other")
	expect("after another node was pruned", 1, pruned)
	h.dismiss("web1")
	expect("after it was pruned", 0, pruned)
	h.hear(who, &trusted)
	expect("after it has returned and failed", 1, pruned)

	h.hear(who, &trusted)
	h.dismiss("web1")
	h.review(contactReview, alive)
	expect("after it was pruned before gossip noticed its failure", 0, pruned)
	expect("when it gossips but does not call", 1, alive)
}

func TestCertificateOfAnAgentThatHasLeftIsNotReported(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	for _, lifetime := range []time.Duration{30 * day, 200 * day} {
		h := newHouse(t)
		end, trusted := h.now.Add(lifetime), h.ClusterIssuers.Trusted().Signs
		agents := map[string]policy.Principal{}
		for _, name := range []string{"left", "pruned", "silent"} {
			cert := h.issue("agent", "", name, lifetime)
			agents[name] = policy.NewHolder(name, certs.Name(cert.Certificate, trusted.Issuers[policy.RoleAgent]), policy.RoleAgent, false)
			h.hear(agents[name], &trusted)
		}
		h.issue("client", "", "left", lifetime)
		h.dismiss("pruned")
		h.review(time.Minute, AgentSightings{Left: map[string]bool{"left": true}})
		h.review(lifetime/2, AgentSightings{})
		h.now = end.Add(-day)
		expect := func(when string, want ...string) {
			t.Helper()
			h.check(h.Expirations.pruneReminders(t.Context()))
			h.now = h.now.Add(2 * reminderDelay)
			list, _, err := h.Expirations.ExpiringSoon(t.Context(), 10)
			h.check(err)
			var got []string
			for _, c := range list {
				got = append(got, c.Authority+" "+strings.TrimPrefix(c.Subject, "/CN="))
			}
			if slices.Sort(got); !slices.Equal(got, want) {
				t.Errorf("lifetime %s, %s: got %q, want %q", lifetime, when, got, want)
			}
		}
		expect("near the expiry", "agent silent", "client left")
		h.hear(agents["left"], &trusted)
		h.hear(agents["pruned"], &trusted)
		expect("after their return", "agent left", "agent pruned", "agent silent", "client left")
	}
}
