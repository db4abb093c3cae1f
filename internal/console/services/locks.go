package services

import (
	"context"
	"encoding/json"
	"errors"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/console/backend"
	"holdfast.dev/holdfast/internal/console/web"
)

// lockPageSize is the number of locks on a page. Each semaphore and each etcd lock costs a read.
const lockPageSize = 50

// showLocks shows the search field. The locks of Consul and of etcd are separate parts, because a
// user or a server may have only one of them.
func showLocks(r *web.Request) (web.View, error) {
	q := string(searchOf(r))
	return web.View{Template: "locks", Title: "Locks", Data: map[string]string{
		"Query":  q,
		"Consul": web.URL("locks/consul", "q", q, "after", r.Form.Get("after")),
		"Etcd":   web.URL("locks/etcd", "q", q, "from", r.Form.Get("from")),
	}}, nil
}

// heldLock is a KV entry that a session holds.
type heldLock struct {
	consultypes.HeldLock
	Holder    *session               `json:"-"` // nil if the user may not read the session
	Semaphore *consultypes.Semaphore `json:"-"` // set if the entry belongs to a contender for a semaphore
}

// lockList is the response of holdfast/locks.
type lockList struct {
	consultypes.LockList
	Locks []heldLock
}

var errNoLockList = fault.New(fault.Unsupported, "the server runs an earlier release, which cannot list locks")

func (r *reader) locks(ctx context.Context, query url.Values) (found lockList, err error) {
	ok, err := r.get(ctx, "holdfast/locks", query, &found)
	if err == nil && !ok {
		err = errNoLockList
	}
	for i := range found.Locks {
		if l := &found.Locks[i]; l.RawKey != nil {
			l.Key = string(l.RawKey)
		}
	}
	return found, err
}

type consulLocksPart struct {
	lockList
	Holders holders
	Query   search
	Seen    visibility
	Problem *web.Problem // the locks cannot be listed, but a search for a whole key may have found one
	Off     bool         // the member does not serve the Consul API
	Pager   pager
	Command string
}

// lockSuffix ends the key that `consul lock PREFIX` uses for a lock, or for a semaphore's holders.
const lockSuffix = ".lock"

func listConsulLocks(ctx context.Context, r *reader) (web.View, error) {
	p := consulLocksPart{Query: searchOf(r.Request)}
	// A search for a semaphore's main entry must find its contenders, which are beside that entry.
	key := strings.TrimLeft(string(p.Query), "/")
	text, after := strings.TrimSuffix(key, lockSuffix), r.Form.Get("after")
	var err error
	p.lockList, err = r.locks(ctx, url.Values{"contains": {text}, "after": {after}, "limit": {strconv.Itoa(lockPageSize)}})
	p.Off = errors.Is(err, backend.ErrNoConsul)
	if p.Problem, err = absent(err); err != nil {
		return web.View{}, err
	}
	if p.Problem != nil && key != "" && !p.Off {
		if p.Locks, err = r.locksAt(ctx, key, strings.TrimSuffix(key, "/")+"/"+lockSuffix); err != nil {
			return web.View{}, err
		}
	}
	if err := r.describe(ctx, p.Locks); err != nil {
		return web.View{}, err
	}
	p.Holders = holdersOf(ctx, r, p.Locks, func(l heldLock) string { return l.Session })
	if p.Seen = r.seen; p.Problem != nil {
		return r.live("consul-locks", "", p), nil
	}
	if after != "" {
		p.Pager.First = web.URL("locks", "q", string(p.Query))
	}
	if p.More {
		p.Pager.Next = web.URL("locks", "q", string(p.Query), "after", p.Locks[len(p.Locks)-1].Key)
	}
	slices.SortStableFunc(p.Locks, heldLock.compare)
	p.Command = curl(r.Request, "", web.URL("holdfast/locks", "contains", text))
	return r.live("consul-locks", "", p), nil
}

// entry reads a KV entry. It returns the zero value if the entry is missing or not readable.
func (r *reader) entry(ctx context.Context, key string) (consultypes.KVEntry, error) {
	var found []consultypes.KVEntry
	_, err := r.get(ctx, "kv/"+consulclient.Escape(key), nil, &found)
	if _, err = absent(err); err != nil || len(found) == 0 {
		return consultypes.KVEntry{}, err
	}
	return found[0], nil
}

// locksAt returns the locks on the given keys.
func (r *reader) locksAt(ctx context.Context, keys ...string) (locks []heldLock, err error) {
	for _, key := range keys {
		e, err := r.entry(ctx, key)
		if err != nil {
			return nil, err
		}
		if e.Session != "" {
			locks = append(locks, heldLock{Key: key, Session: e.Session})
		}
	}
	return locks, nil
}

// describe adds the sessions and the semaphores to locks.
func (r *reader) describe(ctx context.Context, locks []heldLock) error {
	if len(locks) == 0 {
		return nil
	}
	var sessions []session
	_, err := r.get(ctx, "session/list", nil, &sessions)
	if _, err = absent(err); err != nil {
		return err
	}
	for i := range locks {
		if at := slices.IndexFunc(sessions, func(s session) bool { return s.ID == locks[i].Session }); at >= 0 {
			locks[i].Holder = &sessions[at]
		}
	}
	return r.addSemaphores(ctx, locks)
}

// semaphoreOf returns nil unless value describes a semaphore.
func semaphoreOf(value []byte) *consultypes.Semaphore {
	if s := new(consultypes.Semaphore); json.Unmarshal(value, s) == nil && s.Limit > 0 {
		return s
	}
	return nil
}

func (r *reader) addSemaphores(ctx context.Context, locks []heldLock) error {
	byPrefix := map[string]*consultypes.Semaphore{}
	for i := range locks {
		prefix, ok := strings.CutSuffix(locks[i].Key, locks[i].Session)
		if !ok {
			continue
		}
		if _, read := byPrefix[prefix]; !read {
			e, err := r.entry(ctx, prefix+lockSuffix)
			if err != nil {
				return err
			}
			byPrefix[prefix] = semaphoreOf(e.Value)
		}
		locks[i].Semaphore = byPrefix[prefix]
	}
	return nil
}

// Waiting reports whether the session is waiting for a slot of a semaphore.
func (l heldLock) Waiting() bool { return l.Semaphore != nil && !l.Semaphore.Holders[l.Session] }

// Name returns the key, or the prefix of a semaphore.
func (l heldLock) Name() string {
	if l.Semaphore != nil && l.Key != l.Session {
		return strings.TrimSuffix(l.Key, l.Session)
	}
	return l.Key
}

// compare orders locks by name, and the holders of a semaphore before the sessions that wait.
func (l heldLock) compare(other heldLock) int {
	switch {
	case l.Name() != other.Name() || l.Waiting() == other.Waiting():
		return strings.Compare(l.Name(), other.Name())
	case l.Waiting():
		return 1
	}
	return -1
}
