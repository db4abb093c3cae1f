package authority

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/certindex"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

func (c held) serial() string { return c.SerialNumber.Text(16) }

// listing returns "NAME:RENEWAL" for all pages of q.
func (h *house) listing(q pkitypes.CertificateQuery) (rows []string) {
	h.t.Helper()
	for q.Limit = 2; ; {
		page, err := h.Listing.Page(h.t.Context(), q)
		h.check(err)
		if page.Indexing != nil {
			continue
		}
		for _, c := range page.Certificates {
			rows = append(rows, c.CommonName+":"+string(c.Renewal))
		}
		if q.From = page.Next; q.From == "" {
			if n := page.Counts[q.Window]; q.Search == "" && (q.Unrenewed && n.Unrenewed != len(rows) || !q.Unrenewed && n.All != len(rows)) {
				h.t.Errorf("%+v: counted %+v, but listed %v", q, n, rows)
			}
			return rows
		}
	}
}

func (h *house) revokeSerial(ca string, c held, reason string) []pkitypes.Revoked {
	h.t.Helper()
	done, err := h.Revoker.Revoke(h.t.Context(), h.admin, RevokeRequest{Authority: ca, Serial: c.serial(), Reason: reason})
	h.check(err)
	return done
}

// TestListing checks that an index that follows the history, an index whose history was compacted
// and a new index agree.
func TestListing(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	h := newHouse(t)
	decoded := 0
	decode := func(c policy.Certificate, kv *mvcc.KV) (certindex.Certificate, error) {
		decoded++
		return h.records.indexed(c, kv)
	}
	h.Listing.index = certindex.NewExpiry(certindex.ExpiryOptions{Space: h.space, Decode: decode, Step: 3, MaxLive: maxLive})
	h.create("web")
	h.create("vpn")
	h.listing(pkitypes.CertificateQuery{Window: pkitypes.WindowAll})
	renewed, undone := h.issue("web", "server", "renewed", 0, "r.example"), h.issue("web", "server", "undone", 0, "u.example")
	h.now = renewed.NotAfter.Add(-10 * day)
	h.issue("web", "client", "expired", day)
	h.issue("vpn", "client", "soon", 8*day)
	h.issue("web", "client", "replaced", 9*day)
	var hosts []string
	for i := range 30 {
		hosts = append(hosts, fmt.Sprintf("host-%d.example", i))
	}
	h.issue("web", "server", "many", 20*day, hosts...)
	h.now = h.now.Add(5 * day)
	h.issue("web", "client", "replaced", 40*day)
	h.renew(renewed)
	withdrawn := h.renew(undone)
	h.listing(pkitypes.CertificateQuery{Window: pkitypes.WindowAll})
	h.revokeSerial("web", withdrawn, "superseded")

	check := func(when string) {
		for q, want := range map[pkitypes.CertificateQuery][]string{
			{Window: "week", Unrenewed: true}:                {"soon:unrenewed", "undone:unrenewed"},
			{Window: "week", Search: "RE"}:                   {"replaced:replaced", "renewed:renewed"},
			{Window: "month", Unrenewed: true}:               {"soon:unrenewed", "undone:unrenewed", "many:unrenewed"},
			{Window: "valid", Authority: "vpn"}:              {"soon:unrenewed"},
			{Window: "expired"}:                              {"expired:unrenewed"},
			{Window: "revoked"}:                              {"undone:"},
			{Window: "all", Search: "host-29."}:              {"many:unrenewed"},
			{Window: "all", Search: "r.example"}:             {"renewed:unrenewed", "renewed:renewed"},
			{Window: "all", Search: withdrawn.serial()[:10]}: {"undone:"},
			{Window: "all", Unrenewed: true}: {
				"renewed:unrenewed", "replaced:unrenewed", "many:unrenewed", "undone:unrenewed", "soon:unrenewed", "expired:unrenewed",
			},
		} {
			if got := h.listing(q); !slices.Equal(got, want) {
				t.Errorf("%s: %+v: got %v, want %v", when, q, got, want)
			}
		}
	}
	if check("following"); decoded != 9 {
		t.Errorf("decoded %d records while the history was available, want each of the 9 once", decoded)
	}
	h.check(errors.Join(h.SubjectsChanged(t.Context()), h.SubjectsChanged(t.Context())))
	_, err := h.o.Core.Janitor.Compact(t.Context(), h.o.System, &state.Compact{Space: mvcc.SpaceCA, Revision: h.o.Core.Header(mvcc.SpaceCA).Revision}, true)
	h.check(err)
	if check("compacted"); decoded != 18 {
		t.Errorf("decoded %d records after the history was compacted, want each of the 9 twice", decoded)
	}
	h.Listing.index.Drop()
	page, err := h.Listing.Page(t.Context(), pkitypes.CertificateQuery{Window: "all", Limit: 1})
	if h.check(err); page.Indexing == nil || *page.Indexing != (pkitypes.Indexing{Done: 3, Total: 9}) {
		t.Errorf("the first step: %+v", page.Indexing)
	}
	check("dropped")

	d, err := h.Listing.Details(t.Context(), pkitypes.CertificateName{Authority: "web", Serial: withdrawn.serial()})
	if h.check(err); len(d.Line) != 2 || d.Line[0].Serial != undone.serial() || d.Line[1].Status != "revoked" || d.PEM == "" {
		t.Errorf("details: %+v", d)
	}
}

// TestListingAgreesWithStatus checks that the listing and the status consider the same certificates
// to be without a successor. Certificates last 90 days, and each case is examined on day 85.
func TestListingAgreesWithStatus(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	issue := func(h *house) held { return h.issue("web", "server", "a", 0, "a.example") }
	// later advances the clock, and lets the index follow the changes so far.
	later := func(h *house, days time.Duration) {
		h.listing(pkitypes.CertificateQuery{Window: pkitypes.WindowAll})
		h.now = h.now.Add(days * day)
	}
	setLife := func(h *house, days time.Duration) {
		p := certs.DefaultPolicy()
		p.Life, p.MaxLife = certs.Duration(days*day), certs.Duration(days*day)
		_, err := h.Lifecycle.ChangePolicy(h.t.Context(), h.admin, "web", p, 0)
		h.check(err)
	}
	// Each function receives a new certificate, and returns the certificates that must be reported.
	for name, steps := range map[string]func(*house, held) []held{
		"renewed": func(h *house, first held) []held {
			later(h, 40)
			h.renew(first)
			return nil
		},
		"renewed twice in the same second": func(h *house, first held) []held {
			return []held{h.renew(h.renew(first))}
		},
		"the renewal expires an hour earlier": func(h *house, first held) []held {
			later(h, 40)
			setLife(h, 50) // the maximum includes the backdated hour
			return []held{h.renew(first)}
		},
		"the renewal is revoked": func(h *house, first held) []held {
			later(h, 40)
			second := h.renew(first)
			later(h, 1)
			h.revokeSerial("web", second, "superseded")
			return []held{first}
		},
		"the renewal expires first": func(h *house, first held) []held {
			later(h, 40)
			setLife(h, 46)
			return []held{first, h.renew(first)}
		},
		"the second renewal expires first": func(h *house, first held) []held {
			later(h, 1)
			second := h.renew(first)
			later(h, 39)
			setLife(h, 46)
			return []held{second, h.renew(second)}
		},
		"the first certificate outlives its renewal by far": func(h *house, first held) []held {
			h.revokeSerial("web", first, "superseded")
			setLife(h, 300)
			long := issue(h)
			later(h, 40)
			setLife(h, 46)
			return []held{h.renew(long)}
		},
		"only another host with the same names has renewed": func(h *house, first held) []held {
			second := issue(h)
			later(h, 60)
			h.renew(second)
			return []held{first}
		},
		"replaced": func(h *house, _ held) []held {
			later(h, 40)
			issue(h)
			return nil
		},
		"the replacement is revoked": func(h *house, first held) []held {
			later(h, 40)
			second := issue(h)
			later(h, 1)
			h.revokeSerial("web", second, "superseded")
			return []held{first}
		},
		"the replacement is renewed and then revoked": func(h *house, _ held) []held {
			later(h, 40)
			second := issue(h)
			later(h, 1)
			h.renew(second)
			h.revokeSerial("web", second, "superseded")
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHouse(t)
			h.create("web")
			began := h.now
			var want []string
			for _, c := range steps(h, issue(h)) {
				want = append(want, c.serial())
			}
			h.now = began.Add(85 * day)
			h.expectUnrenewed(want)
		})
	}
}

// expectUnrenewed checks which certificates the status reports, and which unrenewed certificates
// expire within a week according to the current index and a new index.
func (h *house) expectUnrenewed(serials []string) {
	h.t.Helper()
	got := map[string][]string{}
	h.check(h.Expirations.pruneReminders(h.t.Context()))
	expiring, _, err := h.Expirations.ExpiringSoon(h.t.Context(), 10)
	h.check(err)
	for _, c := range expiring {
		got["status"] = append(got["status"], c.Serial)
	}
	for _, index := range []string{"current index", "new index"} {
		page, err := h.Listing.Page(h.t.Context(), pkitypes.CertificateQuery{Window: pkitypes.WindowWeek, Unrenewed: true, Limit: 10})
		h.check(err)
		for _, c := range page.Certificates {
			got[index] = append(got[index], c.Serial)
		}
		h.Listing.index.Drop()
	}
	slices.Sort(serials)
	for _, source := range []string{"status", "current index", "new index"} {
		if slices.Sort(got[source]); !slices.Equal(got[source], serials) {
			h.t.Errorf("%s: got %v, want %v", source, got[source], serials)
		}
	}
}

// TestSequence checks that the order of a line does not depend on the order in which a restore or an
// import has written its records.
func TestSequence(t *testing.T) {
	t.Parallel()
	at := time.Unix(1e9, 0)
	line := []certindex.Sequence{
		sequenceOf(&mvcc.KV{CreateRevision: 9}, &issuedRecord{NotBefore: at.Add(time.Minute)}),
		sequenceOf(&mvcc.KV{CreateRevision: 8}, &issuedRecord{RenewalChain: "a/1", NotBefore: at}),
		sequenceOf(&mvcc.KV{CreateRevision: 2}, &issuedRecord{RenewalChain: "a/1", NotBefore: at.Add(time.Hour)}),
		sequenceOf(&mvcc.KV{CreateRevision: 3}, &issuedRecord{RenewalChain: "a/1", NotBefore: at.Add(time.Hour)}),
	}
	for i, s := range line[1:] {
		if line[i].Compare(s) >= 0 {
			t.Errorf("certificate %d does not precede certificate %d", i, i+1)
		}
	}
}

// TestDetailsRenewable checks that a certificate is described as renewable only while it is.
func TestDetailsRenewable(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	web := h.create("web")
	check := func(when string, c held, want bool) {
		t.Helper()
		d, err := h.Listing.Details(t.Context(), pkitypes.CertificateName{Authority: "web", Serial: c.serial()})
		if h.check(err); d.Renewable != want {
			t.Errorf("%s: Renewable is %v", when, d.Renewable)
		}
	}
	first, idle := h.issue("web", "server", "first", 0, "f.example"), h.issue("web", "server", "idle", 0, "i.example")
	h.now = first.NotAfter.Add(-time.Hour)
	second := h.renew(first)
	h.now = first.NotAfter.Add(time.Hour)
	check("within the grace period", idle, true)
	h.revokeSerial("web", second, "keyCompromise")
	check("expired, and its renewal is revoked", first, false)
	h.now = web.Policy.RenewableUntil(idle.NotAfter).Add(time.Second)
	check("after the grace period", idle, false)
}

// TestPreview checks that a dry run changes nothing, and predicts the revocation.
func TestPreview(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	web := h.create("web")
	for reason, want := range map[string]int{"keyCompromise": 3, "superseded": 1} {
		second := h.renew(h.issue("web", "server", reason, 0, "a.example"))
		third := h.renew(second)
		holder := policy.NewHolder("bob", certs.Name(third.Certificate, web.Certificate()), policy.RoleClient, true)
		before := h.o.Core.Header(mvcc.SpaceCA).Revision
		p, err := h.Revoker.Preview(t.Context(), holder, pkitypes.CertificateName{Authority: "web", Serial: second.serial()}, reason)
		if h.check(err); len(p.Certificates) != want || p.Own != (want == 3) || p.Permitted || h.o.Core.Header(mvcc.SpaceCA).Revision != before {
			t.Errorf("%s: %+v", reason, p)
		}
		if !slices.EqualFunc(p.Certificates, h.revokeSerial("web", second, reason), func(c pkitypes.ListedCertificate, r pkitypes.Revoked) bool { return c.Serial == r.Serial }) {
			t.Errorf("%s: the revocation differs from its preview", reason)
		}
	}
	admin := h.issue("admin", "", "only", 0)
	p, err := h.Revoker.Preview(t.Context(), h.admin, pkitypes.CertificateName{Authority: "admin", Serial: admin.serial()}, "")
	if h.check(err); !p.LastAdmin || !p.Permitted || p.Hint == "" {
		t.Errorf("the last admin: %+v", p)
	}
}
