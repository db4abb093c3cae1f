package consulapi

import (
	"net/http"
	"net/url"
	"strconv"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
)

func wireKVEntry(p *catalog.Pair) consultypes.KVEntry {
	out := consultypes.KVEntry{LockIndex: p.LockIndex, Key: p.Key, Flags: p.Flags, Session: p.Session, CreateIndex: p.CreateIndex, ModifyIndex: p.ModifyIndex}
	if len(p.Value) > 0 { // an empty value is null, as in Consul
		out.Value = p.Value
	}
	return out
}

func (c *call) kvGet() error {
	if err := c.parsePlainReading(); err != nil {
		return err
	}
	q := catalog.Query{Kind: catalog.QueryPair, Name: c.name}
	switch {
	case c.has("keys"):
		q.Kind, q.Separator = catalog.QueryKeys, c.query.Get("separator")
	case c.has("recurse"):
		q.Kind = catalog.QueryPairs
	case c.name == "":
		return refuse(http.StatusBadRequest, "Missing key name")
	}
	if err := c.parsePage(&q); err != nil {
		return err
	}
	found, err := c.lookup(q)
	if err != nil {
		return err
	}
	if q.Paged() {
		c.cutPage(q, &found.Answer)
	}
	c.meta(found)
	switch {
	case q.Kind == catalog.QueryKeys && (len(found.Keys) > 0 || c.name == "" && c.seesRoot(found.Hidden)):
		return c.ok(list(found.Keys))
	case q.Kind == catalog.QueryKeys || len(found.Pairs) == 0:
		c.w.WriteHeader(http.StatusNotFound)
		return nil
	case c.has("raw") && q.Kind == catalog.QueryPair:
		return c.rawValue(found.Pairs[0].Value)
	}
	return c.encoded(http.StatusOK, encodeKVEntries(found.Pairs))
}

// seesRoot reports whether an empty list of all keys is a result instead of status 404. That is the
// case only for a caller that may read every key, so the status does not reveal whether hidden keys
// exist.
func (c *call) seesRoot(hidden policy.Space) bool {
	if hidden != policy.NoSpace {
		return false
	}
	if !c.api.o.Tokens.Used() && !c.who.MayBeSubject() {
		return true
	}
	c.shared = true
	return c.identify(c.r.Context(), true) == nil && c.caller.Decide(policy.Read, policy.Resource{Space: policy.Key, Prefix: true}).Allowed
}

// rawValue writes the raw bytes of a value. The response headers prevent browsers from rendering
// the value as a page from this origin.
func (c *call) rawValue(value []byte) error {
	h := c.w.Header()
	h.Set("Content-Type", "text/plain")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Content-Security-Policy", "sandbox")
	h.Set("Content-Length", strconv.Itoa(len(value)))
	_, err := c.w.Write(value)
	return ignoreWriteError(err)
}

// exclusive returns an error if more than one of the parameters is present.
func (c *call) exclusive(params ...string) error {
	given := url.Values{}
	for _, p := range params {
		if c.has(p) {
			given[p] = c.query[p]
		}
	}
	if len(given) > 1 {
		return refuse(http.StatusBadRequest, "Conflicting flags: %s\n", given.Encode())
	}
	return nil
}

// number parses an unsigned integer parameter. As in Consul, an invalid value results in status
// 500.
func (c *call) number(param string) (uint64, error) {
	if !c.has(param) {
		return 0, nil
	}
	n, err := strconv.ParseUint(c.query.Get(param), 10, 64)
	if err != nil {
		return 0, refuse(http.StatusInternalServerError, "%v", err)
	}
	return n, nil
}

func (c *call) kvPut() error {
	if err := c.needName("Missing key name"); err != nil {
		return err
	}
	if err := c.exclusive("acquire", "cas", "release"); err != nil {
		return err
	}
	p := &catalog.Pair{Key: c.name}
	op := catalog.Op{Verb: catalog.KVSet, Pair: p}
	var err error
	if p.Flags, err = c.number("flags"); err != nil {
		return err
	}
	switch {
	case c.has("cas"):
		op.Verb = catalog.KVCAS
		if p.ModifyIndex, err = c.number("cas"); err != nil {
			return err
		}
	case c.has("acquire"):
		op.Verb, p.Session = catalog.KVLock, c.query.Get("acquire")
	case c.has("release"):
		op.Verb, p.Session = catalog.KVUnlock, c.query.Get("release")
	}
	if p.Value, err = c.body(maxValue); err != nil {
		return err
	}
	return c.kvApply(op)
}

func (c *call) kvDelete() error {
	op := catalog.Op{Verb: catalog.KVDelete, Pair: &catalog.Pair{Key: c.name}}
	if err := c.exclusive("cas", "recurse"); err != nil {
		return err
	}
	switch {
	case c.has("recurse"):
		op.Verb = catalog.KVDeleteTree
	case c.name == "":
		return refuse(http.StatusBadRequest, "Missing key name")
	case c.has("cas"):
		index, err := c.number("cas")
		if err != nil {
			return err
		}
		op.Verb, op.Pair.ModifyIndex = catalog.KVDeleteCAS, index
	}
	return c.kvApply(op)
}

// kvApply applies one operation and responds with true, or with false if its condition was not met.
func (c *call) kvApply(op catalog.Op) error {
	if !consultypes.CleanKey(op.Pair.Key) { // The key was percent-encoded, or redirect would have refused it.
		return refuse(http.StatusBadRequest, "Invalid key: %v", consultypes.ErrUncleanKey)
	}

	out, err := c.discover(op)
	if err != nil {
		return err
	}
	for _, f := range out.Failures {
		if f.Kind != catalog.Mismatch {
			return refuse(http.StatusInternalServerError, "raft apply failed: %s", f.What)
		}
	}
	return c.ok(len(out.Failures) == 0)
}
