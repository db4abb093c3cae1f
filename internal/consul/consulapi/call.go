package consulapi

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/consul/agenttoken"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/usage"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

// call holds the state of one HTTP request.
type call struct {
	api      *API
	w        http.ResponseWriter
	r        *http.Request
	endpoint string           // the path in the route table
	name     string           // the rest of the path, unescaped
	query    url.Values       // nil if there are no parameters
	who      policy.Principal // for the directory; its secret is unresolved
	token    string           // the ACL secret in the request, if tokens are used
	slot     agenttoken.Slot  // the slot that supplied the secret of who, if the request has none
	caller   core.Caller      // set by identify
	denial   error            // the last permission check of this agent that failed
	lacks    permission       // what the last failed call of check required
	shared   bool             // the servers' policy applies even if this agent has no ACLs; see shared
	hid      bool             // a list of this agent was filtered
	read     queryOptions     // set by parseReading
	work     *turns.Work      // set by working
	failed   bool             // the handler has returned an error to a client that is still connected
	counted  usage.Exchange

	values  [8]string // storage for the values of setHeader
	headers int       // number of values in use
}

// setHeader sets a response header without an allocation. The name must be in canonical form.
func (c *call) setHeader(name, value string) {
	i := c.headers
	if i == len(c.values) {
		c.w.Header().Set(name, value)
		return
	}
	c.values[i], c.headers = value, i+1
	c.w.Header()[name] = c.values[i : i+1 : i+1]
}

// queryOptions holds the query options of a read.
type queryOptions struct {
	stale, consistent bool
	maxStale          time.Duration // staleness limit for stale reads; 0 means no limit
	shared            bool          // the handler does not modify the answer; see core.LookupRequest
	part              catalog.Part  // see core.LookupRequest.Part
	index             uint64        // 0 for a non-blocking query
	wait              time.Duration
	filter            string
	nodeMeta          map[string]string
	near              string // node to sort first in results; empty keeps the order
}

// open processes the parts that are common to all requests: query parameters, principal, datacenter
// and namespace.
func (c *call) open() error {
	if raw := c.r.URL.RawQuery; raw != "" {
		var err error
		if c.query, err = url.ParseQuery(raw); err != nil {
			return refuse(http.StatusBadRequest, "Invalid query string")
		}
	}
	c.who = c.api.o.Principal(c.r.Context())
	if admit := c.api.o.Admit; admit != nil && !strings.HasPrefix(c.r.URL.Path, "/v1/status/") { // exempt /v1/status/, which health checks use to query the leader
		if err := admit(c.who); err != nil {
			return err
		}
	}
	if err := c.presentToken(); err != nil {
		return err
	}
	dc := c.query.Get("dc")
	if long := c.query.Get("datacenter"); long != "" { // takes precedence over ?dc
		dc = long
	}
	if err := c.api.inDatacenter(dc); err != nil {
		return err
	}
	for _, p := range [...]struct{ param, header string }{{"ns", "X-Consul-Namespace"}, {"partition", "X-Consul-Partition"}} {
		for _, value := range []string{c.query.Get(p.param), c.r.Header.Get(p.header)} {
			if value != "" && value != "default" {
				return refuse(http.StatusBadRequest, "Invalid query parameter: %q - namespaces and partitions are an Enterprise feature; only \"default\" is supported", p.param)
			}
		}
	}
	for _, p := range [...]struct{ param, what string }{{"peer", "cluster peering"}, {"sg", "sameness groups"}} {
		if c.query.Get(p.param) != "" {
			return refuse(http.StatusBadRequest, "Invalid query parameter: %q - Holdfast does not support %s", p.param, p.what)
		}
	}
	return nil
}

// inDatacenter returns an error if dc is not this agent's datacenter.
func (a *API) inDatacenter(dc string) error {
	if dc != "" && !strings.EqualFold(dc, a.o.Datacenter) {
		return refuse(http.StatusInternalServerError, "No path to datacenter")
	}
	return nil
}

// onlyDefault returns an error if a body names a namespace or partition other than the default.
func onlyDefault(names ...string) error {
	for _, n := range names {
		if n != "" && n != "default" {
			return refuse(http.StatusBadRequest, "Bad request: namespaces and partitions are an Enterprise feature; only \"default\" is supported")
		}
	}
	return nil
}

// has reports whether a parameter is present, even without a value, such as ?stale.
func (c *call) has(param string) bool { _, ok := c.query[param]; return ok }

// flag parses a boolean parameter that may have no value, such as ?passing.
func (c *call) flag(param string) (bool, error) {
	if !c.has(param) {
		return false, nil
	}
	v := c.query.Get(param)
	if v == "" {
		return true, nil
	}
	on, err := strconv.ParseBool(v)
	if err != nil {
		return false, refuse(http.StatusBadRequest, "Invalid value for ?%s", param)
	}
	return on, nil
}

// needName returns an error with the given Consul message if the name in the path is empty.
func (c *call) needName(text string) error {
	if c.name == "" {
		return refuse(http.StatusBadRequest, "%s", text)
	}
	return nil
}

// parseReading parses the query options of a read.
func (c *call) parseReading() error {
	r := &c.read
	r.stale, r.consistent = c.has("stale"), c.has("consistent")
	if r.stale && r.consistent {
		return refuse(http.StatusBadRequest, "Cannot specify ?stale with ?consistent, conflicting semantics.")
	}
	if s := c.query.Get("max_stale"); s != "" {
		d, err := time.ParseDuration(s)
		if err != nil || d < 0 {
			return refuse(http.StatusBadRequest, "Invalid max_stale value %q", s)
		}
		if !r.consistent && d > 0 { // max_stale=0 means that the response must not be stale
			r.stale, r.maxStale = true, d
		}
	}
	if err := c.parseWaiting(); err != nil {
		return err
	}
	r.filter = c.query.Get("filter")
	if r.near = c.query.Get("near"); r.near == "_agent" {
		r.near = c.api.o.Node
	}
	for _, pair := range c.query["node-meta"] {
		k, v, _ := strings.Cut(pair, ":")
		if r.nodeMeta == nil {
			r.nodeMeta = map[string]string{}
		}
		r.nodeMeta[k] = v
	}
	return nil
}

// parsePlainReading is like parseReading, for endpoints that do not support filters.
func (c *call) parsePlainReading() error {
	if err := c.parseReading(); err != nil {
		return err
	}
	for _, param := range [...]string{"filter", "node-meta"} {
		if c.query.Get(param) != "" {
			return refuse(http.StatusBadRequest, "Invalid query parameter: %q - this endpoint does not support filtering", param)
		}
	}
	return nil
}

// parseWaiting parses ?wait and ?index.
func (c *call) parseWaiting() error {
	r := &c.read
	if s := c.query.Get("wait"); s != "" {
		d, err := time.ParseDuration(s)
		if err != nil || d < 0 {
			return refuse(http.StatusBadRequest, "Invalid wait time")
		}
		r.wait = d
	}
	if s := c.query.Get("index"); s != "" {
		index, err := strconv.ParseUint(s, 10, 64)
		if err != nil {
			return refuse(http.StatusBadRequest, "Invalid index")
		}
		r.index = index
	}
	if r.wait == 0 {
		r.wait = defaultWait
	}
	r.wait = min(r.wait, maxWait)
	return nil
}

// body reads the request body. A body of more than limit bytes causes an error with status 413.
func (c *call) body(limit int64) ([]byte, error) {
	if c.r.ContentLength > limit {
		c.w.Header().Set("Connection", "close")
		return nil, tooLarge(strconv.FormatInt(c.r.ContentLength, 10), limit)
	}
	bounded := http.MaxBytesReader(c.w, c.r.Body, limit)
	data, err := io.ReadAll(io.LimitReader(bounded, smallBody))
	if err == nil && len(data) == smallBody {
		if data, err = c.longBody(data, bounded); errors.Is(err, errBusy) {
			return nil, err
		}
	}
	if _, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return nil, tooLarge("more than "+strconv.FormatInt(limit, 10), limit)
	}
	if err != nil {
		return nil, refuse(http.StatusBadRequest, "Request body could not be read")
	}
	return data, nil
}

// errBusy is returned for a large body while too many other large bodies are being read.
var errBusy = refuse(http.StatusTooManyRequests, "Too many large requests at once: this agent reads at most %d bodies larger than 64 KiB concurrently", largeBodies)

// longBody reads the rest of a large body whose first bytes are in begun. The number and duration
// of concurrent reads are limited. Bodies are read before authorization, so a client could
// otherwise exhaust memory by sending many large bodies slowly.
func (c *call) longBody(begun []byte, rest io.Reader) ([]byte, error) {
	if c.r.GetBody != nil { // only the console sets it, for a body that is already in memory
		return io.ReadAll(io.MultiReader(bytes.NewReader(begun), rest))
	}
	timeout := time.NewTimer(bodyTimeout)
	defer timeout.Stop()
	select {
	case c.api.large <- struct{}{}:
	case <-timeout.C:
		return nil, errBusy
	case <-c.r.Context().Done():
		return nil, c.r.Context().Err()
	}
	defer func() { <-c.api.large }()
	control := http.NewResponseController(c.w)
	if err := control.SetReadDeadline(time.Now().Add(bodyTimeout)); err != nil {
		return nil, err
	}
	more, err := io.ReadAll(rest)
	if err != nil {
		return nil, err
	}
	return append(begun, more...), control.SetReadDeadline(time.Time{})
}

// tooLarge returns an error whose text contains the phrases that clients match on: "too large"
// (Terraform), and "Value exceeds" and "is too large" (Vault).
func tooLarge(size string, limit int64) error {
	return refuse(http.StatusRequestEntityTooLarge, "Request body(%s bytes) too large, max size: %d bytes. Value exceeds %d byte limit: the request is too large", size, limit, limit)
}

// decode decodes a JSON body strictly. If mayBeEmpty is set, an empty body leaves v unchanged.
func (c *call) decode(v any, mayBeEmpty bool) error {
	data, err := c.body(maxBody)
	if err != nil {
		return err
	}
	if len(bytes.TrimSpace(data)) == 0 && mayBeEmpty {
		return nil
	}
	if err := consultypes.DecodeStrictly(data, v); err != nil {
		return refuse(http.StatusBadRequest, "Request decode failed: %v", err)
	}
	return nil
}

// discover submits operations to the directory.
func (c *call) discover(ops ...catalog.Op) (catalog.Outcome, error) {
	return c.api.o.Directory.Discover(c.r.Context(), c.who, ops)
}

// lookup queries the directory. It blocks if the call is a blocking query.
func (c *call) lookup(q catalog.Query) (core.Answer, error) {
	req := core.LookupRequest{Query: q, Serializable: c.read.stale, Shared: c.read.shared, Part: c.read.part}
	if c.read.index > 0 {
		release, err := c.beginWait()
		if err != nil {
			return core.Answer{}, err
		}
		defer release()
		req.MinIndex, req.Wait = c.read.index, c.api.jittered(c.read.wait)
	}
	found, err := c.ask(req)
	if err == nil && c.read.maxStale > 0 && found.LastContact > c.read.maxStale {
		c.read.stale, req.Serializable = false, false
		req.MinIndex, req.Wait = 0, 0
		found, err = c.ask(req)
	}
	return found, err
}

// ask passes a request to the directory. If the answer is large, the call has a turn afterward, so that
// it filters and encodes the answer in that turn.
func (c *call) ask(req core.LookupRequest) (core.Answer, error) {
	if req.Query.Kind == catalog.QueryPair {
		return c.api.o.Directory.Lookup(c.r.Context(), c.who, req)
	}
	ctx := c.working()
	found, err := c.api.o.Directory.Lookup(ctx, c.who, req)
	if err == nil {
		err = c.work.Expect(ctx, found.Bytes()) // on a client agent, the answer has come from a server
	}
	return found, err
}

// working returns a context with the call's work, for a request to the directory. That request may go
// to another host, so the work has no turn.
func (c *call) working() context.Context {
	if c.work == nil && c.api.o.Caller != nil {
		c.work = turns.Begin(c.api.o.Caller(c.r.Context()))
	}
	c.work.Pause()
	return turns.With(c.r.Context(), c.work)
}
