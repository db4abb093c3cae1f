package keys

import (
	"slices"
	"strconv"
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
	Since      int64 // the revision after which changes are shown
	Opened     int64 // the revision when the page was loaded; the times of earlier changes are unknown
	Seen       time.Time
	Rows       []changeRow // newest first
	Gap, Until string
}

func (k *keyspace) liveOf(r *web.Request) livePage {
	p := livePage{place: k.prefixOf(r), ID: partID(r), Filter: r.Form.Get("q")}
	p.Since, p.Opened = number(r, "since"), number(r, "opened")
	p.Followed = p.narrow(p.Filter)
	return p
}

func (k *keyspace) live(r *web.Request) (web.View, error) {
	p := k.liveOf(r)
	if k.Etcd {
		ctx, cancel := r.Brief()
		defer cancel()
		// The address names the first revision, so that going back shows the same changes again. The
		// page's part reports an error, and the user can still type another prefix.
		now, err := k.open(r).changes(ctx, p.Followed.Name, "")
		if err == nil && p.Since == 0 {
			return web.View{Redirect: web.URL(k.URL("live"), "prefix", p.Name, "q", p.Filter, "since", now.cursor)}, nil
		}
		p.Opened = now.at
	}
	return web.View{Template: "live", Data: p, Title: p.title("Live")}, nil
}

func (k *keyspace) liveStep(r *web.Request) (web.View, error) {
	p := k.liveOf(r)
	ctx, cancel := r.Brief()
	defer cancel()
	f, err := k.open(r).changes(ctx, p.Followed.Name, r.Form.Get("cursor"))
	if err != nil {
		return web.View{}, explain(err)
	}
	if p.Since != 0 { // The first step returns at once, and the next step begins at Since.
		f.at, f.cursor = p.Since, strconv.FormatInt(p.Since, 10)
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
	next := web.URL(k.URL("live/step"), "prefix", p.Name, "q", p.Filter, "cursor", f.cursor, "opened", r.Form.Get("opened"))
	return web.View{Template: "live-step", Data: p, Refresh: pause, Next: next}, nil
}
