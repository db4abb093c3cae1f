// Package keys is the section of the console for etcd's keys and Consul's KV store.
//
// Both stores share one set of handlers and templates. The interface store hides how they are read
// and written, and a keyspace holds what differs for the user.
package keys

import (
	"embed"
	"maps"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/console/web"
)

//go:embed *.html style.css
var files embed.FS

// New returns the section with the pages of both stores.
func New() web.Section { return section(etcdKeyspace(), consulKeyspace()) }

// NewConsul returns the section with only the pages of the Consul KV store.
func NewConsul() web.Section {
	k := consulKeyspace()
	s := section(k)

	// The Consul API reports no sizes, so this page names the command that measures them.
	s.Routes["GET /kv/space"] = func(r *web.Request) (web.View, error) {
		p := k.prefixOf(r)
		return web.View{Template: "space", Data: p, Title: p.title("Space used")}, nil
	}
	return s
}

// keyspace is one of the two stores, as the user sees it.
type keyspace struct {
	Path, Title string
	Etcd        bool   // the store has history and leases, and counts keys
	Clock       string // what the store calls the number of a change
	icon        string
	open        func(*web.Request) store
}

func etcdKeyspace() *keyspace {
	return &keyspace{
		Path: "keys", Title: "etcd keys", Etcd: true, Clock: "revision", icon: "store",
		open: func(r *web.Request) store { return etcdStore{r.Cluster} },
	}
}

func consulKeyspace() *keyspace {
	followed := new(snapshots)
	return &keyspace{
		Path: "kv", Title: "Consul KV", Clock: "index", icon: "list",
		open: func(r *web.Request) store { return consulStore{r.Consul, followed} },
	}
}

func section(spaces ...*keyspace) web.Section {
	s := web.Section{Files: files, Routes: map[string]web.Handler{}}
	for _, k := range spaces {
		s.Links = append(s.Links, web.Link{Group: "Store", Title: k.Title, Path: k.Path, Icon: k.icon})
		maps.Copy(s.Routes, k.routes())
	}
	return s
}

func (k *keyspace) routes() map[string]web.Handler {
	get, post := "GET /"+k.Path, "POST /"+k.Path
	return map[string]web.Handler{
		get:             k.browse,
		get + "/search": k.search, get + "/search/step": k.searchStep,
		get + "/live": k.live, get + "/live/step": k.liveStep,
		get + "/key": k.key, get + "/key/value": k.value, get + "/key/file": k.download,
		get + "/history": k.history, get + "/history/diff": k.diff,
		get + "/new": k.create, get + "/edit": k.edit, get + "/edit/fields": k.editFields, post + "/edit": k.save,
		get + "/delete": k.confirmDelete, post + "/delete": k.delete,
		get + "/restore": k.confirmRestore, post + "/restore": k.restore,
		get + "/deleted": k.deleted, get + "/undelete": k.confirmUndelete, post + "/undelete": k.undelete,
		get + "/folder/download": k.confirmDownload, get + "/folder/file": k.downloadFolder,
		get + "/folder/delete": k.confirmDeleteFolder, post + "/folder/delete": k.deleteFolder,
	}
}

// place is the prefix or the key that a page is about.
type place struct {
	*keyspace
	Name string
}

// crumb is a folder that contains a place.
type crumb struct{ Label, Prefix string }

// maxCrumbs limits the breadcrumb, whose size is quadratic in the length of a name.
const maxCrumbs = 12

// Crumbs returns the folders above p. A leading slash is part of the first folder.
func (p place) Crumbs() (list []crumb) {
	for start := 0; start+1 < len(p.Name) && len(list) < maxCrumbs; {
		at := strings.IndexByte(p.Name[start+1:], '/')
		end := start + at + 2
		if at < 0 || end == len(p.Name) {
			break
		}
		list, start = append(list, crumb{p.Name[start:end], p.Name[:end]}), end
	}
	return list
}

// Folder returns the prefix of the innermost folder above p.
func (p place) Folder() string {
	return p.Name[:strings.LastIndexByte(strings.TrimSuffix(p.Name, "/"), '/')+1]
}

// IsFolder reports whether p is a folder, rather than the whole store or the beginning of a name.
func (p place) IsFolder() bool { return strings.HasSuffix(p.Name, "/") }

// narrow returns the prefix that a filter selects. The filter continues p, unless the user has typed
// or pasted a whole name.
func (p place) narrow(filter string) place {
	return place{p.keyspace, p.Name + strings.TrimPrefix(filter, p.Name)}
}

// URL returns the address of one of the keyspace's pages.
func (k *keyspace) URL(page string) string { return strings.TrimSuffix(k.Path+"/"+page, "/") }

// Keyspace returns the name of the store in the admin API.
func (k *keyspace) Keyspace() string {
	if k.Etcd {
		return admintypes.KeyspaceEtcd
	}
	return admintypes.KeyspaceConsulKV
}

// title returns the title of a browser tab.
func (p place) title(page string) string {
	var parts []string
	for _, part := range []string{page, web.Shorten(80, p.Name), p.Title} {
		if part != "" {
			parts = append(parts, part)
		}
	}
	return strings.Join(parts, " · ")
}

// prefixOf returns the prefix in the request's URL.
func (k *keyspace) prefixOf(r *web.Request) place { return place{k, r.Form.Get("prefix")} }

// keyOf returns the key in the request's URL.
func (k *keyspace) keyOf(r *web.Request) (place, error) {
	if key := r.Form.Get("key"); key != "" {
		return place{k, key}, nil
	}
	return place{}, web.Invalid("the address does not name a key", "choose a key from the list")
}

// number returns a parameter that is a positive number, or 0.
func number(r *web.Request, name string) int64 {
	n, _ := strconv.ParseInt(r.Form.Get(name), 10, 64)
	return max(n, 0)
}
