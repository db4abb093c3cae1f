package keys

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/console/web"
)

// folderPage lists all keys with a prefix, before they are downloaded or deleted.
type folderPage struct {
	place
	Entries            []entry
	Filtered, Conflict bool
}

// plainName matches the names that the text of a hint reproduces exactly.
var plainName = regexp.MustCompile(`^([\w/][\w/.:@=+-]*)?$`)

// readFolder reads all keys with the prefix in one request, and thus at one revision. If that is not
// possible, its error refers to a command, provided that one can name exactly this prefix.
func (k *keyspace) readFolder(r *web.Request, values bool, command func(place) []string) (folderPage, error) {
	p := k.prefixOf(r)
	b, err := k.open(r).scan(r.Context(), span{prefix: p.Name, limit: maxRead, values: values})
	var alternative string
	if p.Nameable() && plainName.MatchString(p.Name) {
		alternative = ", or run `holdfast " + shell.Join(command(p)...) + "`"
		if r.Cluster == nil {
			alternative += " with CONSUL_HTTP_ADDR set to this agent"
		}
	}
	switch err = cmp.Or(explain(err), r.Context().Err()); {
	case err != nil:
	case b.Next != "":
		err = web.Invalid("this folder is too large for the console, which handles 10,000 keys or 4 MiB at once", "choose a subfolder"+alternative)
	case len(b.entries) == 0:
		err = web.NotFound("there are no keys with this prefix that you may read", "choose a folder from the list")
	case b.Unpaged:
		err = web.Invalid("this server runs an earlier release, which cannot limit a listing", "upgrade the server"+alternative)
	}
	return folderPage{place: p, Entries: b.entries, Filtered: b.Filtered}, err
}

// Count returns the number of keys in words.
func (p folderPage) Count() string { return web.Plural(int64(len(p.Entries)), "key", "keys") }

// HasSecrets reports whether other pages mask any of the values.
func (p folderPage) HasSecrets() bool {
	return slices.ContainsFunc(p.Entries, func(e entry) bool { return looksSecret(e.Key, e.Value) })
}

// Digest identifies the keys and their versions.
func (p folderPage) Digest() string {
	h := sha256.New()
	for _, e := range p.Entries {
		fmt.Fprintf(h, "%q%d", e.Key, e.Modified)
	}
	return hex.EncodeToString(h.Sum(nil))
}

func (k *keyspace) confirmDownload(r *web.Request) (web.View, error) {
	p, err := k.readFolder(r, true, place.ExportCommand)
	return web.View{Template: "download-folder", Data: p, Title: p.title("Download")}, err
}

// downloadFolder uses the format of ExportCommand.
func (k *keyspace) downloadFolder(r *web.Request) (web.View, error) {
	p, err := k.readFolder(r, true, place.ExportCommand)
	if err != nil {
		return web.View{}, err
	}
	if !r.Form.Has("reveal") && p.HasSecrets() {
		return web.View{}, errMasked
	}
	list := make([]any, len(p.Entries))
	for i, e := range p.Entries {
		switch {
		case k.Etcd:
			list[i] = &mvccpb.KeyValue{Key: []byte(e.Key), Value: []byte(e.Value), CreateRevision: e.Created, ModRevision: e.Modified, Version: e.Version, Lease: e.Lease}
		case utf8.ValidString(e.Key):
			list[i] = map[string]any{"key": e.Key, "flags": e.Flags, "value": []byte(e.Value)}
		default:
			return web.View{}, web.Invalid("a name is not UTF-8, which Consul's export format requires", "download the other folders and that value separately")
		}
	}
	var content any = list
	if k.Etcd {
		content = map[string]any{"kvs": list, "count": len(list)}
	}
	suffix := ".json"
	if p.Filtered {
		suffix = ".partial.json"
	}
	data, err := json.MarshalIndent(content, "", "\t")
	return web.View{File: &web.File{Name: p.fileName() + suffix, Data: data}, Notice: "The file contains " + p.Count() + "."}, err
}

// readForDeletion reads the values in Consul, which lists no indexes without them.
func (k *keyspace) readForDeletion(r *web.Request) (folderPage, error) {
	if p := k.prefixOf(r); !p.IsFolder() {
		return folderPage{place: p}, web.Invalid("the address does not name a folder", "choose a folder from the list")
	}
	return k.readFolder(r, !k.Etcd, place.PruneCommand)
}

func (k *keyspace) confirmDeleteFolder(r *web.Request) (web.View, error) {
	p, err := k.readForDeletion(r)
	p.Conflict = r.Method == http.MethodPost
	return web.View{Template: "delete-folder", Data: p, Title: p.title("Delete")}, err
}

func (k *keyspace) deleteFolder(r *web.Request) (web.View, error) {
	p, err := k.readForDeletion(r)
	if err != nil {
		return web.View{}, err
	}
	unchanged := p.Digest() == r.Form.Get("expected")
	if unchanged && k.Etcd {
		newest := slices.MaxFunc(p.Entries, func(a, b entry) int { return cmp.Compare(a.Modified, b.Modified) })
		ctx, cancel := r.Brief()
		defer cancel()
		unchanged, _, err = apply(ctx, k.open(r), write{key: p.Name, folder: true, expected: newest.Modified})
	} else if unchanged {
		err = p.deleteEach(r.Context(), r.Consul)
	}
	if err == nil && !unchanged {
		return k.confirmDeleteFolder(r)
	}
	return web.View{Redirect: web.URL(k.Path, "prefix", p.Name), Notice: "Deleted " + p.Count() + "."}, err
}

// txnKeys is the number of operations that fit into a Consul transaction.
const txnKeys = 128

// deleteEach deletes the keys with compare-and-swap, because Consul's recursive deletion has no
// condition, and would also delete new keys.
func (p folderPage) deleteEach(ctx context.Context, api consulclient.Client) error {
	var ops []any
	for _, e := range p.Entries {
		if !utf8.ValidString(e.Key) {
			return web.Invalid("a name is not UTF-8, which Consul's transactions require", "delete that key first")
		}
		ops = append(ops, map[string]any{"KV": map[string]any{"Verb": "delete-cas", "Key": e.Key, "Index": e.Modified}})
	}
	for done := 0; done < len(ops); done += txnKeys {
		body, _ := json.Marshal(ops[done:min(done+txnKeys, len(ops))]) // strings and numbers cannot fail
		_, err := api.Do(ctx, http.MethodPut, "/v1/txn", nil, body)
		if err == nil {
			continue
		}
		kind, reason, count := fault.From(err).Kind, err.Error(), web.Count(int64(done))
		if kind == fault.Conflict && strings.Contains(reason, "Permission denied") { // both have status 409
			kind, reason = fault.Denied, "you may not delete all of them"
		} else if kind == fault.Conflict {
			reason = "another client has changed a key"
		} else if kind != fault.Denied { // the transaction may have been applied
			count = "at least " + count
		}
		return fault.New(kind, fmt.Sprintf("the deletion stopped after %s of %s: %s", count, p.Count(), reason)).
			WithHint("reload the page to see which keys remain")
	}
	return nil
}
