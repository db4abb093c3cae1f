package keys

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"unicode/utf8"

	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/fault"
)

// consulStore is Consul's KV store.
type consulStore struct {
	api      consulclient.Client
	followed *snapshots
}

func consulEntry(c consultypes.KVEntry) entry {
	return entry{Key: c.Key, Value: string(c.Value), Created: int64(c.CreateIndex), Modified: int64(c.ModifyIndex), Flags: c.Flags, LockIndex: c.LockIndex, Session: c.Session}
}

func kvPath(key string) string { return "/v1/kv/" + consulclient.Escape(key) }

// read reads a page with the paging extension. The query selects names or entries. A server without
// the extension returns all keys, of which read drops those before s.from.
func (c consulStore) read(ctx context.Context, s span, query url.Values) (b batch, index int64, err error) {
	query.Set("limit", strconv.Itoa(s.limit))
	query.Set("from", s.from)
	query.Set("escape-keys", "")
	var names []string
	var entries []consultypes.KVEntry
	var into any = &entries
	if query.Has("keys") {
		into = &names
	}
	meta, err := c.api.Get(ctx, kvPath(s.prefix), query, into)
	if err != nil {
		return b, 0, err
	}
	for _, name := range names {
		b.entries = append(b.entries, entry{Key: name})
	}
	for _, e := range entries {
		b.entries = append(b.entries, consulEntry(e))
	}
	b.Next, b.Filtered = unescape(meta.Header.Get("X-Holdfast-Next")), meta.Filtered()
	if b.Unpaged = meta.Header.Get("X-Holdfast-Limit") == ""; b.Unpaged {
		b.entries = slices.DeleteFunc(b.entries, func(e entry) bool { return e.Key < s.from })
		return b, int64(meta.Index()), nil
	}
	for i := range b.entries {
		b.entries[i].Key = unescape(b.entries[i].Key)
	}
	return b, int64(meta.Index()), nil
}

func unescape(key string) string {
	if plain, err := url.QueryUnescape(key); err == nil {
		return plain
	}
	return key
}

// cut limits a batch from a server that does not page.
func (b *batch) cut(limit int) {
	if len(b.entries) > limit {
		b.entries, b.Next = b.entries[:limit], b.entries[limit].Key
	}
}

func (c consulStore) list(ctx context.Context, s span) (listing, error) {
	b, _, err := c.read(ctx, s, url.Values{"keys": {""}, "separator": {"/"}})
	b.cut(s.limit)
	l := listing{extent: b.extent}
	for _, e := range b.entries {
		l.children = append(l.children, childOf(s.prefix, e.Key))
	}
	return l, err
}

func (c consulStore) scan(ctx context.Context, s span) (batch, error) {
	query := url.Values{"keys": {""}}
	if s.values {
		query = url.Values{"recurse": {""}}
	}
	b, _, err := c.read(ctx, s, query)
	return b, err
}

// get ignores the revision, because the API serves only the latest version.
func (c consulStore) get(ctx context.Context, key string, _ int64) (found entry, err error) {
	var entries []consultypes.KVEntry
	if _, err = c.api.Get(ctx, kvPath(key), nil, &entries); len(entries) > 0 {
		found = consulEntry(entries[0])
	}
	found.Key = key // JSON has replaced bytes that are not UTF-8
	return found, err
}

// swap reads the entry first, because a put replaces the flags, and because the deletion of a missing
// key succeeds with any index.
func (c consulStore) swap(ctx context.Context, w write) (done bool, err error) {
	method, query := http.MethodPut, url.Values{"cas": {strconv.FormatInt(w.expected, 10)}}
	if w.expected != 0 {
		current, err := c.get(ctx, w.key, 0)
		if err != nil || current.Modified != w.expected {
			return false, err
		}
		if !consultypes.CleanKey(w.key) && utf8.ValidString(w.key) {
			return c.swapInTransaction(ctx, w, current.Flags)
		}
		query.Set("flags", strconv.FormatUint(current.Flags, 10))
	}
	if w.remove {
		method = http.MethodDelete
		query.Del("flags")
	}
	if !consultypes.CleanKey(w.key) {
		return false, fault.New(fault.Invalid, consultypes.ErrUncleanKey.Error())
	}
	_, err = c.api.Call(ctx, method, kvPath(w.key), query, []byte(w.value), &done)
	return done, err
}

// swapInTransaction changes an existing entry whose key /v1/kv/ refuses. The key must be UTF-8,
// because JSON would turn it into another key.
func (c consulStore) swapInTransaction(ctx context.Context, w write, flags uint64) (done bool, err error) {
	op := map[string]any{"Verb": "cas", "Key": w.key, "Index": w.expected, "Flags": flags, "Value": []byte(w.value)}
	if w.remove {
		op = map[string]any{"Verb": "delete-cas", "Key": w.key, "Index": w.expected}
	}
	body, err := json.Marshal([]any{map[string]any{"KV": op}})
	if err != nil {
		return false, err
	}

	response, err := c.api.Do(ctx, http.MethodPut, "/v1/txn", nil, body)
	if response.Status == http.StatusConflict {
		// A transaction also reports a missing permission with this status.
		if current, readErr := c.get(ctx, w.key, 0); readErr == nil && current.Modified != w.expected {
			return false, nil
		}
	}
	return err == nil, err
}
