package keys

import (
	"cmp"
	"fmt"
	"net/url"
	"strings"
	"time"
	"unicode/utf8"

	"holdfast.dev/holdfast/internal/console/web"
)

// Bytes of a value that are shown at first, and at most.
const (
	firstShown = 32 << 10
	maxShown   = 8 << 20
)

// valueView is the part of a page that shows a value. Only a request for the part alone can reveal
// a secret, so the address of a page never does.
type valueView struct {
	place
	Part             int64 // identifies the element; a new version replaces it and is masked again
	Rev              int64
	Size             int
	Masked, Revealed bool
	Embedded         bool // the part is beside a form, so its controls must not leave the page
	Formats          []string
	Format, Text     string
	Copy             string // percent-encoded, because HTML changes line endings; empty if it cannot be copied
	Stored           bool   // Copy is the stored value, not a conversion
	More             int    // the limit that shows more; 0 if there is no more
	Truncated        bool   // even if More is 0
}

func viewOf(p place, e entry, rev int64, format string, limit int, reveal bool) valueView {
	v := valueView{place: p, Part: e.Modified, Rev: rev, Size: len(e.Value), Format: format}
	if looksSecret(e.Key, e.Value) {
		if v.Masked, v.Revealed = !reveal, reveal; v.Masked {
			return v
		}
	}
	d := documentOf(e.Value)
	v.Formats, v.Format = d.formats, d.choose(format)
	if v.Text, v.Truncated = d.render(v.Format, limit); v.Truncated && limit < maxShown {
		v.More = limit * 4
	}
	text := v.Text
	if v.Stored = v.Format == asText || v.Format == d.formats[0] && isText(e.Value); v.Stored {
		text = e.Value
	}
	if (!v.Truncated || v.Stored && len(text) <= maxConverted) && utf8.ValidString(text) && !strings.Contains(text, "\x00") {
		v.Copy = url.PathEscape(text)
	}
	return v
}

// Load returns the address of the part in another state.
func (v valueView) Load(format string, limit int, reveal bool) string {
	pairs := []string{"key", v.Name, "view", format, "rev", fmt.Sprint(v.Rev), "part", fmt.Sprint(v.Part), "limit", fmt.Sprint(limit)}
	if reveal {
		pairs = append(pairs, "reveal", "1")
	}
	if v.Embedded {
		pairs = append(pairs, "embedded", "1")
	}
	return web.URL(v.URL("key/value"), pairs...)
}

type keyPage struct {
	place
	Entry  entry
	Rev    int64 // 0 for the current version
	Object *object
	Value  valueView

	// For a key that does not exist, Object and Value describe the last value in Deletion.
	Deletion  *deletion
	NoHistory *web.Problem // why a deletion could not be looked up
}

// read returns the key and the version that the request's URL names.
func (k *keyspace) read(r *web.Request) (p keyPage, err error) {
	if p.place, err = k.keyOf(r); err != nil {
		return p, err
	}
	if k.Etcd {
		p.Rev = number(r, "rev")
	}
	ctx, cancel := r.Brief()
	defer cancel()
	p.Entry, err = k.open(r).get(ctx, p.Name, p.Rev)
	return p, err
}

// readExisting is like read, but fails if the key does not exist.
func (k *keyspace) readExisting(r *web.Request) (keyPage, error) {
	p, err := k.read(r)
	if err == nil && !p.Entry.Exists() {
		err = web.NotFound("this key does not exist", "it may have been deleted; choose a key from the list")
	}
	return p, err
}

// readValue is like readExisting, but can also read the last value of a deleted key in Consul KV.
func (k *keyspace) readValue(r *web.Request) (keyPage, error) {
	rev := number(r, "rev")
	if k.Etcd || rev == 0 {
		return k.readExisting(r)
	}

	key, err := k.keyOf(r)
	if err != nil {
		return keyPage{}, err
	}
	ctx, cancel := r.Brief()
	defer cancel()
	d, err := key.deletionAt(ctx, r, rev+1)
	return keyPage{place: key, Entry: d.Last, Rev: rev}, err
}

func (k *keyspace) key(r *web.Request) (web.View, error) {
	p, err := k.read(r)
	if err != nil {
		return web.View{}, err
	}
	p.Object, p.Value = objectOf(p.Name, p.Entry.Value), viewOf(p.place, p.Entry, p.Rev, r.Form.Get("view"), firstShown, false)
	p.findDeletion(r)

	v := web.View{Template: "key", Data: p, Title: p.title("")}
	refused := p.NoHistory != nil && p.NoHistory.State == "denied" // each refresh would add an audit event
	if p.Rev == 0 && !refused {
		v.Refresh = 5*time.Second + time.Duration(p.Value.Size/firstShown)*time.Second
	}
	return v, nil
}

func (k *keyspace) value(r *web.Request) (web.View, error) {
	p, err := k.readValue(r)
	if err != nil {
		return web.View{}, err
	}
	limit := int(min(max(number(r, "limit"), firstShown), maxShown))
	v := viewOf(p.place, p.Entry, p.Rev, r.Form.Get("view"), limit, r.Form.Has("reveal"))
	v.Embedded = r.Form.Has("embedded")
	if id := number(r, "part"); id != 0 { // the key may have changed since the page was rendered
		v.Part = id
	}
	return web.View{Template: "value", Data: v}, nil
}

var errMasked = web.Invalid("a value looks like a secret", "reload the page, and reveal or confirm the secret before you download it")

// fileName returns the name of a download. The browser replaces what its file system does not allow.
func (p place) fileName() string {
	return web.Truncate(web.Text(cmp.Or(strings.Trim(p.Name[len(p.Folder()):], "/"), p.Path)), 100)
}

func (k *keyspace) download(r *web.Request) (web.View, error) {
	p, err := k.readValue(r)
	if err != nil {
		return web.View{}, err
	}
	if looksSecret(p.Name, p.Entry.Value) && !r.Form.Has("reveal") {
		return web.View{}, errMasked
	}
	return web.View{File: &web.File{Name: p.fileName(), Data: []byte(p.Entry.Value)}}, nil
}
