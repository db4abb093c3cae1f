package keys

import (
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/console/web"
)

// livePause separates the requests of a busy prefix.
const livePause = 500 * time.Millisecond

type changeRow struct {
	row
	Kind   string // created, changed or deleted
	Before int64  // the revision before the change
}

type livePage struct {
	place
	ID         string
	Filter     string
	Followed   place
	At         int64
	Seen       time.Time
	Rows       []changeRow // newest first
	Gap, Until string
}

func (k *keyspace) liveOf(r *web.Request) livePage {
	p := livePage{place: k.prefixOf(r), ID: partID(r), Filter: r.Form.Get("q")}
	p.Followed = p.narrow(p.Filter)
	return p
}

func (k *keyspace) live(r *web.Request) (web.View, error) {
	p := k.liveOf(r)
	return web.View{Template: "live", Data: p, Title: p.title("Live")}, nil
}

func (k *keyspace) liveStep(r *web.Request) (web.View, error) {
	p := k.liveOf(r)
	f, err := k.open(r).changes(r.Context(), p.Followed.Name, r.Form.Get("cursor"))
	if err != nil {
		return web.View{}, explain(err)
	}
	p.At, p.Seen, p.Gap, p.Until = f.at, time.Now(), f.gap, f.until
	for _, c := range slices.Backward(f.changes) {
		row := changeRow{rowOf(c.entry), "changed", c.Modified - 1}
		if c.Deleted {
			row.Kind = "deleted"
		} else if c.Created == c.Modified {
			row.Kind = "created"
		}
		p.Rows = append(p.Rows, row)
	}
	pause := livePause
	if !k.Etcd { // each step reads the whole prefix
		pause *= 2
	}
	next := web.URL(k.URL("live/step"), "prefix", p.Name, "q", p.Filter, "cursor", f.cursor)
	return web.View{Template: "live-step", Data: p, Refresh: pause, Next: next}, nil
}
