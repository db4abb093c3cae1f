package keys

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/console/web"
)

// The encodings of a value in a form. A browser changes all line endings in a text area to LF, and
// cannot hold arbitrary bytes.
const (
	encodingLF     = "lf"
	encodingCRLF   = "crlf"
	encodingBase64 = "base64"
)

// draft is a value in a form.
type draft struct{ Text, Encoding string }

// draftOf returns a draft from which value restores exactly the same bytes.
func draftOf(value string) draft {
	if isText(value) {
		for _, encoding := range []string{encodingLF, encodingCRLF} {
			d := draft{withLF(value), encoding}
			if same, _ := d.value(); same == value {
				return d
			}
		}
	}
	var b strings.Builder
	for chunk := range slices.Chunk([]byte(value), 57) { // 76 characters
		b.WriteString(base64.StdEncoding.EncodeToString(chunk) + "\n")
	}
	return draft{b.String(), encodingBase64}
}

func withLF(text string) string { return strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(text) }

func (d draft) value() (string, error) {
	switch d.Encoding {
	case encodingLF:
		return withLF(d.Text), nil
	case encodingCRLF:
		return strings.ReplaceAll(withLF(d.Text), "\n", "\r\n"), nil
	case encodingBase64:
		value, err := base64.StdEncoding.DecodeString(strings.Join(strings.Fields(d.Text), ""))
		if err != nil {
			return "", web.Invalid("the value is not valid Base64", "correct the value, or choose a text encoding")
		}
		return string(value), nil
	}
	return "", web.Invalid("the form has no value", "reveal or replace the value before you save it")
}

type editPage struct {
	place
	Entry  entry // the version that the form replaces
	Draft  draft
	Masked bool
	Secret bool // the version that the form replaces looks like a secret
	Object *object

	// A form for a new key has a field for the name. Name is then a fixed prefix of that name.
	New   bool
	Typed string

	Conflict bool
	Diff     *diffView  // the other change
	Current  *valueView // instead of Diff, if the version that the user edited is gone
}

// Example returns the key for the equivalent command.
func (p editPage) Example() place {
	if p.New {
		return place{p.keyspace, p.Name + p.Typed + "NAME"}
	}
	return p.place
}

func (k *keyspace) create(r *web.Request) (web.View, error) {
	p := editPage{place: k.prefixOf(r), New: true, Draft: draft{Encoding: encodingLF}}
	if web.Text(p.Name) == p.Name { // a text field can hold the prefix
		p.Name, p.Typed = "", p.Name
	}
	return web.View{Template: "edit", Data: p, Title: p.title("New key")}, nil
}

func (k *keyspace) edit(r *web.Request) (web.View, error) {
	found, err := k.readExisting(r)
	if err != nil {
		return web.View{}, err
	}

	e := found.Entry
	p := editPage{place: found.place, Entry: e, Object: objectOf(e.Key, e.Value), Secret: looksSecret(e.Key, e.Value)}
	p.Masked = p.Secret
	if !p.Masked {
		p.Draft = draftOf(e.Value)
	}
	return web.View{Template: "edit", Data: p, Title: p.title("Edit")}, nil
}

// editFields serves the fields for a secret, with its value or empty. The page around the fields
// keeps the version that the form replaces, so only the value of that version may be revealed.
func (k *keyspace) editFields(r *web.Request) (web.View, error) {
	key, err := k.keyOf(r)
	if err != nil {
		return web.View{}, err
	}
	seen := entry{Key: key.Name, Modified: number(r, "expected")}
	p := editPage{place: key, Entry: seen, Draft: draft{Encoding: encodingLF}, Secret: true}

	if r.Form.Has("reveal") {
		found, err := k.readExisting(r)
		if err != nil {
			return web.View{}, err
		}
		if found.Entry.Modified != seen.Modified {
			return web.View{Template: "edit-outdated", Data: p}, nil
		}
		p.Draft = draftOf(found.Entry.Value)
	}
	return web.View{Template: "edit-fields", Data: p}, nil
}

// writeOf returns the key and the condition of a submitted form.
func (k *keyspace) writeOf(r *web.Request) (w write, err error) {
	w.key = r.URL.Query().Get("key") + r.PostForm.Get("name")
	if !k.Etcd && r.PostForm.Has("name") { // Consul's clients remove a leading slash
		if w.key = strings.TrimLeft(w.key, "/"); !(place{k, w.key}).Nameable() {
			return w, web.Invalid("Consul's clients cannot address this name", "remove double slashes, and the elements `.` and `..`")
		}
	}
	if w.key == "" {
		return w, web.Invalid("the key has no name", "enter a name")
	}
	if w.expected, err = strconv.ParseInt(r.PostForm.Get("expected"), 10, 64); err != nil || w.expected < 0 {
		return w, web.Invalid("the form does not say which version it replaces", "reload the page")
	}
	return w, nil
}

// apply applies w. If the key has changed, it returns the current version.
func apply(ctx context.Context, s store, w write) (done bool, current entry, err error) {
	done, err = s.swap(ctx, w)
	switch {
	case err == nil && !done:
		current, err = s.get(ctx, w.key, 0)
	case errors.Is(err, rpctypes.ErrNoSpace):
		err = fault.Advise(err, fault.From(err).WithHint("the quota of a prefix or of the whole store is used up; the page Usage shows what fills it"))
	case err != nil && fault.From(err).Kind == fault.Unavailable:
		err = fault.Advise(err, fault.From(err).WithHint("it is safe to try again, because the form replaces only the version that you saw"))
	}
	return done, current, err
}

var errNameTaken = fault.New(fault.Conflict, "a key with this name already exists").
	WithHint("choose another name, or open the existing key to edit it")

func (k *keyspace) save(r *web.Request) (web.View, error) {
	w, err := k.writeOf(r)
	if err != nil {
		return web.View{}, err
	}
	p := editPage{place: place{k, w.key}, Draft: draft{r.PostForm.Get("value"), r.PostForm.Get("encoding")}, Conflict: true}
	if w.value, err = p.Draft.value(); err != nil {
		return web.View{}, err
	}
	ctx, cancel := r.Brief()
	defer cancel()
	s := k.open(r)
	done, current, err := apply(ctx, s, w)
	if err != nil {
		return web.View{}, err
	}

	keyURL, name := web.URL(k.URL("key"), "key", w.key), web.Shorten(80, w.key)
	switch {
	case done:
		return web.View{Redirect: keyURL, Notice: fmt.Sprintf("Saved %s.", name)}, nil
	case current.Exists() && current.Value == w.value: // as after a save whose reply was lost
		return web.View{Redirect: keyURL, Notice: fmt.Sprintf("%s already has this value.", name)}, nil
	case r.PostForm.Has("name"):
		return web.View{}, errNameTaken
	}

	p.Entry = current
	p.Secret = looksSecret(current.Key, current.Value)
	if current.Exists() {
		if at := number(r, "at"); at != 0 {
			p.Diff, _ = compare(ctx, s, p.place, at, current.At, false) // the current value is shown instead
		}
		if p.Diff == nil {
			p.Current = new(viewOf(p.place, current, 0, "", firstShown, false))
			p.Current.Embedded = true
		}
	}
	return web.View{Template: "edit", Data: p, Title: p.title("Conflict")}, nil
}

type deletePage struct {
	place
	Entry    entry
	Row      row
	Conflict bool
}

func (k *keyspace) deleteView(e entry, conflict bool) web.View {
	p := deletePage{place{k, e.Key}, e, rowOf(e), conflict}
	return web.View{Template: "delete", Data: p, Title: p.title("Delete")}
}

func (k *keyspace) confirmDelete(r *web.Request) (web.View, error) {
	p, err := k.readExisting(r)
	return k.deleteView(p.Entry, false), err
}

func (k *keyspace) delete(r *web.Request) (web.View, error) {
	w, err := k.writeOf(r)
	if err != nil {
		return web.View{}, err
	}
	w.remove = true
	ctx, cancel := r.Brief()
	defer cancel()
	done, current, err := apply(ctx, k.open(r), w)
	if err != nil || current.Exists() {
		return k.deleteView(current, true), err
	}
	notice := "Deleted %s."
	if !done {
		notice = "%s had already been deleted."
	}
	return web.View{Redirect: web.URL(k.Path, "prefix", place{k, w.key}.Folder()), Notice: fmt.Sprintf(notice, web.Shorten(80, w.key))}, nil
}
