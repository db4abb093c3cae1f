package consulapi

import (
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/catalog"
)

// Page sizes of holdfast/locks.
const (
	defaultLocks = 100
	maxLocks     = 1000
)

// locks lists the KV entries that sessions hold. With Consul's endpoints, a client would have to
// read the whole KV store to find them.
func (c *call) locks() error {
	if err := c.parseSummaryReading(); err != nil {
		return err
	}
	limit := defaultLocks
	if text := c.query.Get("limit"); text != "" {
		var err error
		if limit, err = strconv.Atoi(text); err != nil || limit < 1 || limit > maxLocks {
			return refuse(http.StatusBadRequest, "Invalid limit: expected a number from 1 to %d", maxLocks)
		}
	}
	q, out := catalog.Query{Kind: catalog.QueryLocks}, consultypes.LockList{Locks: []consultypes.HeldLock{}, BySession: map[string]int{}}
	for _, id := range c.query["session"] {
		out.BySession[id] = 0
	}
	if len(out.BySession) == 1 {
		q.Name = c.query.Get("session")
	}
	found, err := c.lookup(q)
	if f, ok := errors.AsType[*fault.Error](err); ok && f.Kind == fault.Invalid && strings.HasPrefix(f.Reason, "malformed") {
		return refuse(http.StatusNotImplemented, "this agent's server runs an earlier release, which cannot list locks")
	}
	if err != nil {
		return err
	}
	text, after := strings.ToLower(c.query.Get("contains")), c.query.Get("after")
	for i := range found.Pairs {
		p := &found.Pairs[i]
		_, selected := out.BySession[p.Session]
		if !selected && len(out.BySession) > 0 || text != "" && !strings.Contains(strings.ToLower(p.Key), text) {
			continue
		}
		if out.Total++; selected {
			out.BySession[p.Session]++
		}
		if p.Key > after {
			out.Locks = append(out.Locks, consultypes.HeldLock{Key: p.Key, Session: p.Session})
		}
	}
	slices.SortFunc(out.Locks, func(a, b consultypes.HeldLock) int { return strings.Compare(a.Key, b.Key) })
	if out.More = len(out.Locks) > limit; out.More {
		out.Locks = out.Locks[:limit]
	}
	for i := range out.Locks {
		if l := &out.Locks[i]; !utf8.ValidString(l.Key) {
			l.RawKey = []byte(l.Key)
		}
	}
	return c.writeCatalog(found, out)
}
