package keys

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"

	"holdfast.dev/holdfast/internal/console/web"
)

// historyRows is the number of versions on a page. Each version costs one request.
const historyRows = 15

// version is a row of a key's history.
type version struct {
	row
	At, Version int64
	Before      int64 // a revision at which the previous version can be read; 0 if there is none
}

type historyPage struct {
	keyPage
	Versions  []version // newest first
	Older     int64     // the revision at which the next page begins
	Compacted int64     // number of versions that compaction has discarded
	Diff      *diffView
	Problem   *web.Problem // instead of Diff
}

// diffView is the part of a page that compares two versions. Like valueView, it can reveal secrets
// only if it is requested alone.
type diffView struct {
	place
	difference
	From, To         entry // without values
	Masked, Revealed bool
}

func (k *keyspace) history(r *web.Request) (v web.View, err error) {
	var p historyPage
	if p.keyPage, err = k.read(r); err != nil {
		return v, err
	}
	p.findDeletion(r)
	if k.Etcd && p.Entry.Exists() {
		ctx, cancel := r.Brief()
		defer cancel()
		s := k.open(r)
		if err := p.walk(ctx, s); err != nil {
			return v, err
		}
		if from := cmp.Or(number(r, "from"), p.Versions[0].Before); from != 0 {
			p.Diff, err = compare(ctx, s, p.place, from, cmp.Or(number(r, "to"), p.Entry.At), false)
			p.Problem = web.ProblemOf(err)
		}
	}
	return web.View{Template: "history", Data: p, Title: p.title("History")}, nil
}

// walk reads the versions before p.Entry, back to the creation of the key or to the last compaction.
func (p *historyPage) walk(ctx context.Context, s store) error {
	for e := p.Entry; ; {
		p.Versions = append(p.Versions, version{row: rowOf(e), At: e.At, Version: e.Version})
		if e.Version <= 1 {
			return nil
		}
		previous, err := s.get(ctx, p.Name, e.Modified-1)
		if errors.Is(err, errCompacted) {
			p.Compacted = e.Version - 1
			return nil
		} else if err != nil {
			return err
		}
		if e, p.Versions[len(p.Versions)-1].Before = previous, previous.At; len(p.Versions) == historyRows {
			p.Older = e.At
			return nil
		}
	}
}

// compare compares a key at two revisions.
func compare(ctx context.Context, s store, p place, from, to int64, reveal bool) (v *diffView, err error) {
	v = &diffView{place: p}
	if v.From, err = s.get(ctx, p.Name, from); err != nil {
		return nil, err
	}
	if v.To, err = s.get(ctx, p.Name, to); err != nil {
		return nil, err
	}
	if looksSecret(p.Name, v.From.Value) || looksSecret(p.Name, v.To.Value) {
		v.Masked, v.Revealed = !reveal, reveal
	}
	if !v.Masked {
		v.difference = compareValues(v.From.Value, v.To.Value)
	}
	v.From.Value, v.To.Value = "", ""
	return v, nil
}

func (k *keyspace) diff(r *web.Request) (web.View, error) {
	p, err := k.keyOf(r)
	if err != nil {
		return web.View{}, err
	}
	ctx, cancel := r.Brief()
	defer cancel()
	v, err := compare(ctx, k.open(r), p, number(r, "from"), number(r, "to"), r.Form.Has("reveal"))
	return web.View{Template: "diff", Data: v}, err
}

type restorePage struct {
	keyPage            // the earlier version
	Diff     *diffView // from the current version
	Conflict bool
}

// readEarlier returns the version to restore.
func (k *keyspace) readEarlier(r *web.Request) (keyPage, error) {
	if !k.Etcd || number(r, "rev") == 0 {
		return keyPage{}, web.Invalid("the address does not name an earlier version", "choose a version from the history of an etcd key")
	}
	return k.readExisting(r)
}

func (k *keyspace) confirmRestore(r *web.Request) (v web.View, err error) {
	p := restorePage{Conflict: r.Method == http.MethodPost}
	if p.keyPage, err = k.readEarlier(r); err != nil {
		return v, err
	}
	p.Object = objectOf(p.Name, p.Entry.Value)
	ctx, cancel := r.Brief()
	defer cancel()
	p.Diff, err = compare(ctx, k.open(r), p.place, 0, p.Rev, false)
	if err == nil && !p.Diff.From.Exists() && p.Entry.Lease != 0 {
		return v, errLeased
	}
	return web.View{Template: "restore", Data: p, Title: p.title("Restore")}, err
}

// restore reads the earlier value itself, so a secret does not pass through the browser.
func (k *keyspace) restore(r *web.Request) (web.View, error) {
	w, err := k.writeOf(r)
	if err != nil {
		return web.View{}, err
	}
	p, err := k.readEarlier(r)
	if err != nil {
		return web.View{}, err
	}
	if w.expected == 0 && p.Entry.Lease != 0 {
		return web.View{}, errLeased
	}
	w.value = p.Entry.Value
	ctx, cancel := r.Brief()
	defer cancel()
	done, current, err := apply(ctx, k.open(r), w)
	done = done || current.Exists() && current.Value == w.value // as after a restore whose reply was lost
	if err == nil && !done {
		return k.confirmRestore(r)
	}
	return web.View{Redirect: web.URL(k.URL("key"), "key", w.key), Notice: fmt.Sprintf("Restored the value of revision %d.", p.Entry.Modified)}, err
}
