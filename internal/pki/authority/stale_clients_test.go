package authority

import (
	"testing"
	"time"
)

func TestClientThatKeepsExpiredCertificateIsReported(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		life     time.Duration
		cut      bool
		then     func(h *house, renewed held)
		reported bool
	}{
		"stale":     {cut: true, reported: true},
		"stopped":   {},
		"temporary": {life: time.Hour, cut: true},
		"restarted": {cut: true, reported: true, then: func(h *house, c held) { h.StaleClients.NoteUse(h.nameOf("client", c), c.Certificate) }},
		"revoked":   {cut: true, reported: true, then: func(h *house, c held) { h.revoke("client", c, "keyCompromise") }},
		"forgotten": {cut: true, reported: true, then: func(h *house, _ held) { h.now = h.now.Add(staleReported) }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHouse(t)
			reported := func() bool {
				h.check(h.StaleClients.Review(t.Context()))
				h.now = h.now.Add(staleDelay + time.Second)
				list, err := h.StaleClients.List(t.Context(), 10)
				h.check(err)
				return len(list) == 1 && list[0].Name == "shop"
			}
			first := h.issue("client", "", "shop", c.life)
			h.StaleClients.NoteUse(h.nameOf("client", first), first.Certificate)
			h.now = first.NotAfter.Add(2 * staleReview)
			if c.cut {
				h.StaleClients.NoteExpired(h.nameOf("client", first), "shop")
			}
			if got := reported(); got != c.reported {
				t.Fatalf("reported = %t", got)
			}
			if c.then != nil {
				if c.then(h, h.renew(first)); reported() {
					t.Error("the client is still reported")
				}
			}
		})
	}
}
