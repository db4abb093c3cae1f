package keys

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/console/backend"
	"holdfast.dev/holdfast/internal/console/web"
)

// Deleted keys are found and restored with the routes of `holdfast undo`, and so by its rules.

// maxUndoReply leaves room for a page that ends with a large value, in Base64.
const maxUndoReply = 4 * admintypes.MaxUndoBytes

var (
	errNoHistory = fault.New(fault.Unsupported, "deleted keys cannot be read here").
			WithHint("connect `holdfast ui` to a member or a Consul server of this release")
	errLeased = fault.New(fault.Conflict, "this key had a lease or a session, and would never expire without it").
			WithHint("let the client that owned the key write it again")
)

// deletion is the last version of a deleted key.
type deletion struct {
	Last     entry
	Revision int64 // of the deletion
	Leased   bool  // the version had a lease or a session, so it is not restored
}

func deletionOf(k admintypes.UndoKey, revision int64) deletion {
	last := entry{Key: string(k.Key), Value: string(k.Value), Flags: k.Flags, Modified: k.Modified, At: revision - 1}
	return deletion{Last: last, Revision: revision, Leased: k.Leased}
}

// Row returns what a table shows of the last version.
func (d deletion) Row() row { return rowOf(d.Last) }

// scope selects the key p, or all keys with the prefix p.
func (p place) scope(exact bool) admintypes.UndoScope {
	return admintypes.UndoScope{Keyspace: p.Keyspace(), Prefix: []byte(p.Name), Exact: exact}
}

func readUndo(ctx context.Context, r *web.Request, q admintypes.UndoRead) (admintypes.UndoPage, error) {
	if r.Cluster == nil { // An agent's console can call only Consul's API.
		return admintypes.UndoPage{}, errNoHistory
	}

	page, err := api.ReadUndo.UpTo(maxUndoReply).Call(ctx, r.Cluster, q)
	if err == nil {
		return page, nil
	}

	switch fault.From(err).Kind {
	case fault.Unsupported, fault.Invalid: // An earlier release rejects the field Deleted.
		return page, errNoHistory
	case fault.OutOfRange:
		return page, errCompacted
	case fault.Unavailable: // A Consul client agent has no state, which is no outage.
		if _, statusErr := api.Status.Call(ctx, r.Cluster, api.None{}); errors.Is(statusErr, backend.ErrNotServed) {
			return page, errNoHistory
		}
	}
	return page, err
}

// lastDeletion returns nil if the key p exists, or if the history does not contain its last value.
func (p place) lastDeletion(ctx context.Context, r *web.Request) (*deletion, error) {
	page, err := readUndo(ctx, r, admintypes.UndoRead{UndoScope: p.scope(true), Deleted: true})
	if err != nil || len(page.Keys) == 0 {
		return nil, err
	}
	return new(deletionOf(page.Keys[0], page.Keys[0].Deleted)), nil
}

// deletionAt returns what a deletion of the key p at a revision has removed.
func (p place) deletionAt(ctx context.Context, r *web.Request, revision int64) (deletion, error) {
	if revision <= 1 {
		return deletion{}, web.Invalid("the request does not name a deletion", "reload the page")
	}

	page, err := readUndo(ctx, r, admintypes.UndoRead{UndoScope: p.scope(true), Revision: revision - 1})
	if err != nil {
		return deletion{}, err
	}
	if len(page.Keys) == 0 {
		return deletion{}, web.NotFound("this key did not exist at that time", "reload the page")
	}
	return deletionOf(page.Keys[0], revision), nil
}

type deletedPage struct {
	place
	Filter, After, Next string
	Deletions           []deletion
	Problem             *web.Problem // instead of Deletions, so that the user can type a longer prefix
}

// Complete reports whether the page has all deleted keys that the filter selects.
func (p deletedPage) Complete() bool { return p.After == "" && p.Next == "" }

func (k *keyspace) deleted(r *web.Request) (web.View, error) {
	p := deletedPage{place: k.prefixOf(r), Filter: r.Form.Get("q"), After: r.Form.Get("after")}
	ctx, cancel := r.Brief()
	defer cancel()
	page, err := readUndo(ctx, r, admintypes.UndoRead{UndoScope: p.narrow(p.Filter).scope(false), After: []byte(p.After), Deleted: true})
	if err != nil && fault.From(err).Kind == fault.Unavailable {
		return web.View{}, err
	}
	p.Problem = web.ProblemOf(err)
	p.Next = string(page.After)

	for _, key := range page.Keys {
		p.Deletions = append(p.Deletions, deletionOf(key, key.Deleted))
	}
	if p.Complete() { // Several pages can only be in the order of the names.
		slices.SortStableFunc(p.Deletions, func(a, b deletion) int { return cmp.Compare(b.Revision, a.Revision) })
	}

	v := web.View{Template: "deleted", Data: p, Title: p.title("Recently deleted")}
	if len(p.Deletions) == 0 && p.Next != "" {
		v.Refresh = stepPause
		v.Next = web.URL(k.URL("deleted"), "prefix", p.Name, "q", p.Filter, "after", p.Next)
	}
	return v, nil
}

// Label returns the name of a key within the page's folder.
func (p deletedPage) Label(key string) string { return cmp.Or(strings.TrimPrefix(key, p.Name), key) }

// findDeletion adds the last value to the page of a key that does not exist.
func (p *keyPage) findDeletion(r *web.Request) {
	if p.Entry.Exists() || p.Rev != 0 {
		return
	}

	ctx, cancel := r.Brief()
	defer cancel()
	var err error
	p.Deletion, err = p.lastDeletion(ctx, r)
	p.NoHistory = web.ProblemOf(err)
	if p.Deletion == nil {
		return
	}

	last := p.Deletion.Last
	p.Object = objectOf(last.Key, last.Value)
	p.Value = viewOf(p.place, last, last.At, "", firstShown, false)
	p.Value.Embedded = true
}

type undeletePage struct {
	keyPage
	Conflict bool
}

func (k *keyspace) undeleteView(r *web.Request, conflict bool) (web.View, error) {
	p, err := k.read(r)
	if err != nil {
		return web.View{}, err
	}
	p.findDeletion(r)
	return web.View{Template: "undelete", Data: undeletePage{p, conflict}, Title: p.title("Restore")}, nil
}

func (k *keyspace) confirmUndelete(r *web.Request) (web.View, error) { return k.undeleteView(r, false) }

// undelete reads the last value itself, so a secret does not pass through the browser.
func (k *keyspace) undelete(r *web.Request) (web.View, error) {
	p, err := k.keyOf(r)
	if err != nil {
		return web.View{}, err
	}
	ctx, cancel := r.Brief()
	defer cancel()
	d, err := p.deletionAt(ctx, r, number(r, "expected"))
	if err != nil {
		return web.View{}, err
	}
	if d.Leased {
		return web.View{}, errLeased
	}

	// Since also detects a key that was created and deleted again, whose last value is another one.
	change := admintypes.UndoChange{Key: []byte(p.Name), Value: []byte(d.Last.Value), Flags: d.Last.Flags}
	w := admintypes.UndoWrite{UndoScope: p.scope(true), Since: d.Revision, Revision: d.Last.At, Changes: []admintypes.UndoChange{change}}
	w.Plan = []admintypes.UndoPart{change.Part()}
	result, err := api.WriteUndo.Call(ctx, r.Cluster, w)
	if err != nil && fault.From(err).Kind == fault.Unavailable {
		err = fault.Advise(err, fault.From(err).WithHint("it is safe to try again, because a restore never overwrites a key"))
	}
	if err != nil {
		return web.View{}, err
	}
	if result.TooLarge > 0 {
		return web.View{}, web.Invalid("the last value exceeds the size limit of a request", "download the value, or raise the limit")
	}

	restored := web.View{Redirect: web.URL(k.URL("key"), "key", p.Name), Notice: fmt.Sprintf("Restored %s.", web.Shorten(80, p.Name))}
	if result.Restored > 0 {
		return restored, nil
	}

	// After a change of the leader, the other writer may be an earlier attempt of this request.
	current, err := k.open(r).get(ctx, p.Name, 0)
	if err != nil {
		return web.View{}, err
	}
	if current.Exists() && current.Value == d.Last.Value && current.Flags == d.Last.Flags {
		restored.Notice = fmt.Sprintf("%s has its last value again.", web.Shorten(80, p.Name))
		return restored, nil
	}
	return k.undeleteView(r, true)
}
