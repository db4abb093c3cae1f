package keys

import (
	"context"
	"fmt"
	"hash/fnv"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/console/web"
)

// A scan runs in steps. The browser requests each step, so the scan ends when the user leaves or
// stops it, and the console keeps no state.
const (
	stepTime  = 700 * time.Millisecond
	stepPause = 20 * time.Millisecond
	firstRead = 500
	maxRead   = 10_000
)

// progress is the position of a scan.
type progress struct {
	From           string
	Scanned, Total int64 // Total is 0 if the store cannot count
	Done, Filtered bool
}

func progressOf(r *web.Request) progress {
	return progress{From: r.Form.Get("from"), Scanned: number(r, "scanned"), Total: number(r, "total")}
}

// next returns the address of the next step.
func (p *progress) next(path string, pairs ...string) string {
	return web.URL(path, append(pairs, "from", p.From, "scanned", strconv.FormatInt(p.Scanned, 10), "total", strconv.FormatInt(p.Total, 10))...)
}

// step passes keys to visit for about stepTime, or until visit refuses a key.
func (p *progress) step(ctx context.Context, s store, prefix string, values bool, visit func(entry) bool) error {
	for began, limit := time.Now(), firstRead; !p.Done && time.Since(began) < stepTime; {
		b, err := s.scan(ctx, span{prefix: prefix, from: p.From, limit: limit, values: values, count: p.Scanned == 0})
		if err != nil {
			return err
		}
		p.Total, p.Filtered = max(p.Total, b.Total), b.Filtered
		size := 1
		for _, e := range b.entries {
			if !visit(e) {
				p.From = e.Key
				return nil
			}
			p.Scanned, size = p.Scanned+1, size+len(e.Key)+len(e.Value)
		}
		p.From, p.Done = b.Next, b.Next == ""
		limit = min(1+len(b.entries)*(batchBytes/2)/size, maxRead)
	}
	return nil
}

// partID returns an element ID that differs between queries, so that a page that is updated while
// the user types discards the state of the previous scan.
func partID(r *web.Request) string {
	h := fnv.New64a()
	fmt.Fprintf(h, "%q", []string{r.Form.Get("prefix"), r.Form.Get("q"), r.Form.Get("values")})
	return fmt.Sprintf("scan-%x", h.Sum64())
}

type searchPage struct {
	place
	progress
	ID, Query string
	Values    bool
	Rows      []row // found in this step
	Found     int64
	Full      bool
}

func (k *keyspace) searchOf(r *web.Request) searchPage {
	return searchPage{
		place: k.prefixOf(r), progress: progressOf(r), ID: partID(r),
		Query: r.Form.Get("q"), Values: r.Form.Has("values"), Found: number(r, "found"),
	}
}

func (k *keyspace) search(r *web.Request) (web.View, error) {
	p := k.searchOf(r)
	return web.View{Template: "search", Data: p, Title: p.title("Search")}, nil
}

func (k *keyspace) searchStep(r *web.Request) (web.View, error) {
	p := k.searchOf(r)
	query := strings.ToLower(p.Query)
	err := p.step(r.Context(), k.open(r), p.Name, p.Values, func(e entry) bool {
		if !strings.Contains(strings.ToLower(e.Key), query) && !strings.Contains(strings.ToLower(e.Value), query) {
			return true
		}
		if p.Full = p.Found >= pageRows; p.Full {
			return false
		}
		found := row{Name: e.Key, Label: e.Key}
		if p.Values {
			found = rowOf(e)
			found.Preview.focus(e.Value, query)
		}
		p.Rows, p.Found = append(p.Rows, found), p.Found+1
		return true
	})
	v := web.View{Template: "search-step", Data: p}
	if !p.Done && !p.Full {
		v.Refresh = stepPause
		v.Next = p.next(k.URL("search/step"), "prefix", p.Name, "q", p.Query, "values", r.Form.Get("values"), "found", strconv.FormatInt(p.Found, 10))
	}
	return v, explain(err)
}
