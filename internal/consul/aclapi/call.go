package aclapi

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/uuid"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/core"
)

// Bounds of the parameter wait, as in Consul.
const (
	defaultWait = 5 * time.Minute
	maxWait     = 10 * time.Minute
)

// call holds the state of one request.
type call struct {
	*Service
	ctx    context.Context
	core   *core.Core
	who    policy.Principal
	name   string // the ID or name in the path
	query  url.Values
	body   []byte
	header map[string]string // of the response

	// These fields are set once the caller has been authorized.
	view   *access.View
	caller core.Caller
}

// reading returns a handler that requires acl:read, and that supports blocking queries.
func reading(h handler) handler {
	return func(c *call) (any, error) {
		if err := c.await(false); err != nil {
			return nil, err
		}
		return h(c)
	}
}

// writing returns a handler that requires acl:write. The permission is checked again when the
// change is applied.
func writing(h handler) handler {
	return func(c *call) (any, error) {
		if _, err := c.load(core.AccessRequest{Self: true}); err != nil {
			return nil, err
		}
		if err := c.checkWrite(); err != nil {
			c.core.RecordRefusal(c.caller.Who, "access change", err)
			return nil, err
		}
		return h(c)
	}
}

func (c *call) checkWrite() error {
	return c.caller.Check(policy.Write, policy.Resource{Space: policy.ACL})
}

// load authorizes the caller and sets c.view.
func (c *call) load(r core.AccessRequest) (core.AccessAnswer, error) {
	answer, err := c.core.Access.Read(c.ctx, c.who, r)
	c.view, c.caller = answer.View, answer.Caller
	return answer, err
}

// loadAnonymously is like load, but ignores the caller's token. The view must not be revealed.
func (c *call) loadAnonymously(stale bool) (core.AccessAnswer, error) {
	c.who = c.who.WithSecret("", c.who.ACL())
	return c.load(core.AccessRequest{Self: true, Serializable: stale})
}

// awaitsBootstrap reports whether the ACL system is known not to have been bootstrapped.
func (c *call) awaitsBootstrap() bool {
	if c.core == nil {
		return false
	}
	_, err := c.loadAnonymously(true)
	return err == nil && c.view.BootstrapIndex() == 0
}

// await is like load, but applies the query options of a read and sets the query metadata. If self
// is set, any valid token is sufficient.
func (c *call) await(self bool) error {
	r, maxStale, malformed := parseReadOptions(c.query)
	var jitter [1]byte // keeps clients that began to wait together from returning together
	if r.MinIndex > 0 {
		if _, err := io.ReadFull(c.o.Rand, jitter[:]); err != nil {
			return fmt.Errorf("choosing a wait time: %w", err)
		}
	}
	r.Self, r.Wait = self, r.Wait+r.Wait/16/256*time.Duration(jitter[0])
	answer, err := c.load(r)
	if err == nil && maxStale > 0 && answer.LastContact > maxStale {
		answer, err = c.load(core.AccessRequest{Self: self})
	}
	if err := cmp.Or(err, malformed); err != nil {
		return err
	}
	c.setMeta(&answer)
	return nil
}

func (c *call) setMeta(a *core.AccessAnswer) {
	c.header["X-Consul-Index"] = strconv.FormatUint(a.View.Revision(), 10)
	c.header["X-Consul-Knownleader"] = strconv.FormatBool(a.KnownLeader)
	c.header["X-Consul-Lastcontact"] = strconv.FormatInt(a.LastContact.Milliseconds(), 10)
}

// parseReadOptions parses the query options of a read. After an error, r does not block.
func parseReadOptions(query url.Values) (r core.AccessRequest, maxStale time.Duration, _ error) {
	fail := func(text string) (core.AccessRequest, time.Duration, error) {
		return core.AccessRequest{}, 0, refuse(http.StatusBadRequest, "%s", text)
	}
	var err error
	if r.Wait, err = time.ParseDuration(cmp.Or(query.Get("wait"), "0")); err != nil || r.Wait < 0 {
		return fail("Invalid wait time")
	}
	if r.MinIndex, err = strconv.ParseUint(cmp.Or(query.Get("index"), "0"), 10, 64); err != nil {
		return fail("Invalid index")
	}
	if maxStale, err = time.ParseDuration(cmp.Or(query.Get("max_stale"), "0")); err != nil || maxStale < 0 {
		return fail("Invalid max_stale value")
	}
	switch {
	case query.Has("stale") && query.Has("consistent"):
		return fail("Cannot specify ?stale with ?consistent, conflicting semantics.")
	case query.Get("filter") != "":
		return fail(`Invalid query parameter: "filter" - this endpoint does not support filtering`)
	case query.Has("consistent"):
		maxStale = 0
	}
	r.Wait, r.Serializable = min(cmp.Or(r.Wait, defaultWait), maxWait), query.Has("stale") || maxStale > 0
	return r, maxStale, nil
}

// decode decodes the body into v, which may have an embedded tenancy. An empty body leaves v
// unchanged. Unknown fields are errors, because a misspelled field could have limited a token.
func (c *call) decode(v any) error {
	if len(bytes.TrimSpace(c.body)) == 0 {
		return nil
	}
	if err := consultypes.DecodeStrictly(c.body, v); err != nil {
		return badRequest("Request decode failed: %v", err)
	}
	if t, ok := v.(interface{ isDefault() bool }); ok && !t.isDefault() {
		return badRequest(`namespaces and partitions are an Enterprise feature; only "default" is supported`)
	}
	return nil
}

func (c *call) respond(v any) (Response, error) {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	pretty := c.query.Has("pretty")
	if pretty {
		enc.SetIndent("", "    ")
	}
	if err := enc.Encode(v); err != nil {
		return Response{}, fmt.Errorf("encoding the response: %w", err)
	}
	if !pretty {
		b.Truncate(b.Len() - len("\n"))
	}
	c.header["Content-Type"] = "application/json"
	return Response{Status: http.StatusOK, Header: c.header, Body: b.Bytes()}, nil
}

// apply commits operations on one kind of object, and sets c.view to their result. It returns the
// object that the first operation has stored, if any.
func (c *call) apply(ops ...access.Op) (access.Object, error) {
	result, err := c.core.Access.Change(c.ctx, c.who, access.Change{Datacenter: c.o.Datacenter, Ops: ops})
	switch {
	case err == nil:
		c.view = result.View
		return result.Objects[0], nil
	case errors.Is(err, access.ErrNotFound):
		return nil, missing(ops[0].Object.Kind())
	case errors.Is(err, access.ErrChanged):
		return nil, refuse(http.StatusConflict, "%s", fault.From(err).Hint)
	case errors.Is(err, access.ErrInvalid), errors.Is(err, access.ErrExists):
		return nil, invalid("%s", fault.From(err).Hint)
	}
	return nil, err
}

// store creates o, or replaces the object with the key of o. It returns the stored object. The
// parameter cas, which Consul ignores, is the ModifyIndex that a replaced object must have.
func store[T access.Object](c *call, o T, replace bool) (stored T, err error) {
	op := access.Op{Verb: access.Create, Object: o}
	if replace {
		op.Verb = access.Update
		if op.Index, err = strconv.ParseUint(cmp.Or(c.query.Get("cas"), "0"), 10, 64); err != nil {
			return stored, badRequest("Invalid cas index")
		}
	}
	result, err := c.apply(op)
	if err != nil {
		return stored, err
	}
	return result.(T), nil
}

type storedObject interface {
	comparable
	access.Object
}

// showing returns a handler that responds with the JSON form of the object that the path names.
func showing[T storedObject, J any](convert func(T) J) handler {
	return func(c *call) (any, error) {
		o, err := find[T](c)
		if err != nil {
			return nil, err
		}
		return convert(o), nil
	}
}

// find returns the object that the path names, as written or in lower case.
func find[T storedObject](c *call) (o T, err error) {
	if c.name == "" {
		return o, badRequest("Missing %s ID or name", o.Kind())
	}
	if found := cmp.Or(access.Get[T](c.view, c.name), access.Get[T](c.view, strings.ToLower(c.name))); found != o {
		return found, nil
	}
	return o, missing(o.Kind())
}

// remove deletes the object that the path names, in any letter case. As in Consul, it succeeds if
// there is no such object, but not if the ID is malformed.
func remove[T storedObject](c *call) (any, error) {
	var none T
	kind, keys := none.Kind(), []string{c.name}
	if c.name == "" {
		return nil, badRequest("Missing %s ID or name", kind)
	}
	if access.Get[T](c.view, c.name) == none {
		if kind != access.KindAuthMethod && !uuid.Valid(c.name) {
			return nil, invalid("Invalid %s ID: not a valid UUID", kind)
		}
		// The deletion of an absent token is recorded, and a snapshot may have it in lower case.
		keys = append(keys, strings.ToLower(c.name))
		for _, o := range access.Select(c.view, func(o T) bool { return strings.EqualFold(o.Key(), c.name) }) {
			keys = append(keys, o.Key())
		}
	}
	var ops []access.Op
	for _, key := range slices.Compact(slices.Sorted(slices.Values(keys))) {
		ops = append(ops, access.Op{Verb: access.Delete, Object: access.Named(kind, key)})
	}
	before := c.view
	_, err := c.apply(ops...)
	switch {
	case err != nil:
	case kind == access.KindToken:
		c.nameCertificates(func(accessor string) bool { return strings.EqualFold(accessor, c.name) })
	case kind == access.KindAuthMethod: // its tokens are deleted with it
		c.nameCertificates(func(accessor string) bool {
			t := access.Get[*access.Token](before, accessor)
			return t != nil && strings.EqualFold(t.AuthMethod, c.name)
		})
	}
	return true, err
}

// targetID returns the ID of the object that a PUT request stores: the ID in the path, or a new ID.
// inBody is the ID in the request's body.
func (c *call) targetID(kind access.Kind, inBody string) (string, error) {
	switch {
	case c.name == "" && inBody != "":
		return "", badRequest("Cannot specify the ID when creating a new %s", kind)
	case c.name == "":
		return uuid.New(c.o.Rand)
	case inBody != "" && inBody != c.name:
		return "", badRequest("the %s ID in the URL and in the payload do not match", kind)
	}
	return c.name, nil
}
