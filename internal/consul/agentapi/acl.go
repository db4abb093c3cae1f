package agentapi

import (
	"context"
	"encoding/binary"
	"maps"
	"net/http"
	"slices"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/consul/aclapi"
	"holdfast.dev/holdfast/internal/security/policy"
)

const pathACL = "/agent/1/acl"

// ErrACLsDisabled is returned by a server that does not enforce ACLs.
var ErrACLsDisabled = fault.New(fault.Unsupported, "ACL support disabled")

// ACLs serves the endpoints below /v1/acl/ on a server.
type ACLs interface {
	ServeACL(ctx context.Context, who policy.Principal, r aclapi.Request) (aclapi.Response, error)
}

// ServeACL forwards a request for an endpoint below /v1/acl/ to a server.
func (c *Client) ServeACL(ctx context.Context, who policy.Principal, r aclapi.Request) (response aclapi.Response, err error) {
	if err := requireForwardable(who); err != nil {
		return response, err
	}
	q := rpcRequest{path: pathACL, who: who, body: appendACLRequest(nil, &r), write: r.Method != http.MethodGet}
	if r.Blocks() {
		q.wait, q.until = maxWait, c.o.Now().Add(maxWait)
	}
	body, err := c.invoke(ctx, q)
	if err != nil {
		return response, err
	}
	return decodeACLResponse(body)
}

func (s *Server) acl(ctx context.Context, from caller, body []byte) (result []byte, err error) {
	r, err := decodeACLRequest(body)
	switch {
	case err != nil:
		return nil, refusal{err}
	case s.o.ACL == nil || from.who.ACL() == policy.ACLOff:
		return nil, refusal{ErrACLsDisabled}
	}
	serve := func(ctx context.Context) error {
		response, err := s.o.ACLs.ServeACL(ctx, from.who, r)
		if err == nil {
			result = appendACLResponse(nil, &response)
		}
		return err
	}
	if r.Blocks() {
		err = s.block(ctx, from, maxWait, serve)
	} else {
		err = s.work(ctx, s.active, serve)
	}
	return result, err
}

// appendACLRequest encodes r. The path and the query may be longer than other texts.
func appendACLRequest(b []byte, r *aclapi.Request) []byte {
	return append(wire.AppendBytes(wire.AppendBytes(wire.AppendBytes(b, r.Method), r.Path), r.Query), r.Body...)
}

func decodeACLRequest(b []byte) (aclapi.Request, error) {
	r := reader{wire.Reader{B: b}}
	q := aclapi.Request{Method: r.text(), Path: string(r.Take(r.Uvarint())), Query: string(r.Take(r.Uvarint()))}
	if r.Bad || len(r.B) > aclapi.MaxRequestBody {
		return aclapi.Request{}, ErrMalformed
	}
	q.Body = r.B
	return q, nil
}

func appendACLResponse(b []byte, r *aclapi.Response) []byte {
	b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(r.Status)), uint64(len(r.Header)))
	for _, name := range slices.Sorted(maps.Keys(r.Header)) {
		b = wire.AppendBytes(wire.AppendBytes(b, name), r.Header[name])
	}
	return append(b, r.Body...)
}

func decodeACLResponse(b []byte) (aclapi.Response, error) {
	r := reader{wire.Reader{B: b}}
	status, header := r.Uvarint(), map[string]string{}
	for range r.count(2) {
		name := r.text()
		header[name] = r.text()
	}
	if r.Bad || status < 200 || status > 599 {
		return aclapi.Response{}, ErrBadAnswer
	}
	return aclapi.Response{Status: int(status), Header: header, Body: r.B}, nil
}
