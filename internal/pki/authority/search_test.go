package authority

import (
	"slices"
	"testing"
	"time"
)

// TestSearch: each word of a search narrows the list, and nothing that is revoked or over counts as ending soon.
func TestSearch(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	h.create("web")
	day := 24 * time.Hour
	soon := h.issue("web", "server", "a.example", 10*day, "a.example", "10.0.0.1")
	later := h.issue("web", "server", "b.example", 40*day, "b.example")
	over := h.issue("web", "client", "c", day)
	revoked := h.issue("web", "server", "d.example", 10*day, "a.example")
	_, err := h.Revoker.Revoke(t.Context(), h.admin, RevokeRequest{Authority: "web", Certificate: revoked.Certificate})
	h.check(err)
	g, token := h.grantTo(GrantRequest{Authority: "web", To: "ci", Limits: everyHost()})
	granted, err := h.ask(token, "", "e.example")
	h.check(err)
	h.now = h.now.Add(2 * day)
	for what, test := range map[string]struct {
		search Search
		want   []held
	}{
		"all":                     {Search{}, []held{soon, later, over, revoked, {granted.Chain[0], nil}}},
		"ending in 30 days":       {Search{Before: h.now.Add(30 * day)}, []held{soon}},
		"ending in 39 days":       {Search{Before: h.now.Add(39 * day)}, []held{soon, later}},
		"a host":                  {Search{Name: "A.example"}, []held{soon, revoked}},
		"an address":              {Search{Name: "10.0.0.1"}, []held{soon}},
		"a common name":           {Search{Name: "d.example"}, []held{revoked}},
		"half a name":             {Search{Name: "example"}, nil},
		"somebody":                {Search{By: "ci"}, []held{{granted.Chain[0], nil}}},
		"a grant":                 {Search{By: g.ID}, []held{{granted.Chain[0], nil}}},
		"an admin and a name":     {Search{By: "ann", Name: "b.example"}, []held{later}},
		"another one with a name": {Search{By: "ci", Name: "b.example"}, nil},
	} {
		var got, want []string
		test.search.page = 2 // so that some pages are empty
		for from := ""; ; {
			page, err := h.Describer.Index(t.Context(), "web", from, false, test.search)
			h.check(err)
			for _, c := range page.Certificates {
				got = append(got, c.Serial)
			}
			if from = page.Next; from == "" {
				break
			}
		}
		for _, c := range test.want {
			want = append(want, c.SerialNumber.Text(16))
		}
		slices.Sort(want)
		if !slices.Equal(got, want) {
			t.Errorf("%s: %v, want %v", what, got, want)
		}
	}
}
