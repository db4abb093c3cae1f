package consulapi

import (
	"net/http"
	"net/url"
	"slices"
	"strconv"

	"holdfast.dev/holdfast/internal/store/catalog"
)

// Response headers of a paged KV listing, which is an extension of Consul's API.
const (
	headerLimit = "X-Holdfast-Limit" // the limit that was applied
	headerNext  = "X-Holdfast-Next"  // the percent-encoded first key of the next page
)

// parsePage adds the parameters limit and from to a query for a listing.
func (c *call) parsePage(q *catalog.Query) error {
	if q.Kind == catalog.QueryPair || !c.has("limit") {
		return nil
	}
	limit, err := strconv.Atoi(c.query.Get("limit"))
	if err != nil || limit < 1 {
		return refuse(http.StatusBadRequest, "Invalid limit: expected a positive number")
	}
	q.Limit, q.From = min(limit, catalog.MaxLimit), c.query.Get("from")
	return nil
}

// cutPage reduces a to the page that q asks for, and describes the page in the response headers.
func (c *call) cutPage(q catalog.Query, a *catalog.Answer) {
	c.w.Header().Set(headerLimit, strconv.Itoa(q.Limit))
	if next := a.CutPage(q); next != "" {
		c.w.Header().Set(headerNext, url.QueryEscape(next))
	}
	if !c.has("escape-keys") {
		return
	}
	// JSON cannot represent a key that is not UTF-8.
	a.Keys, a.Pairs = slices.Clone(a.Keys), slices.Clone(a.Pairs)
	for i := range a.Keys {
		a.Keys[i] = url.QueryEscape(a.Keys[i])
	}
	for i := range a.Pairs {
		a.Pairs[i].Key = url.QueryEscape(a.Pairs[i].Key)
	}
}
