package aclapi

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/testutil/fuzztest/onemember"
)

const (
	root      = "7c1f0a52-3b6e-4d0c-9d55-0a6d1f3c2b11" // the secret of the bootstrap token
	unknownID = "11111111-2222-3333-4444-555555555555"
)

// lab is a Service on a single-member cluster.
type lab struct {
	*Service
	t    testing.TB
	core *core.Core
	mode policy.ACLMode
	now  time.Time // the Service's clock; the member's clock does not move
}

func newEmptyLab(t testing.TB) *lab {
	l := &lab{t: t, core: onemember.Start(t), mode: policy.ACLDeny, now: onemember.Now()}
	l.Service = New(Options{
		Core: func() (*core.Core, error) { return l.core, nil }, Datacenter: "dc1", Node: "n1",
		Now: func() time.Time { return l.now }, Rand: rand.Reader, Log: slog.New(slog.DiscardHandler),
	})
	return l
}

func newLab(t testing.TB) *lab {
	l := newEmptyLab(t)
	l.expect(200, root, "", "PUT bootstrap", `{"BootstrapSecret":"`+root+`"}`)
	return l
}

func (l *lab) principal(secret string) policy.Principal {
	return policy.NewAnonymous().WithSecret(secret, l.mode)
}

// send makes a request such as "GET tokens?stale". It converts a fault to a response with status
// 403 if the fault is a refusal, or else to a response with status 0.
func (l *lab) send(secret, request, body string) Response {
	method, target, _ := strings.Cut(request, " ")
	path, query, _ := strings.Cut(target, "?")
	r, err := l.Serve(l.t.Context(), l.principal(secret), Request{Method: method, Path: path, Query: query, Body: []byte(body)})
	if f := fault.From(err); f != nil {
		if r.Body = fmt.Appendf(nil, "%v: %s", err, f.Hint); f.Kind == fault.Denied || f.Kind == fault.Unauthenticated {
			r.Status = http.StatusForbidden
		}
	}
	return r
}

// expect fails the test unless the response has the given status and contains text.
func (l *lab) expect(status int, text, secret, request, body string) Response {
	l.t.Helper()
	r := l.send(secret, request, body)
	if r.Status != status || !strings.Contains(string(r.Body), text) {
		l.t.Fatalf("%s %.200s: got %d %s; want %d with %s", request, body, r.Status, r.Body, status, text)
	}
	return r
}

// object has the fields of a response that tests refer to.
type object struct {
	ID, AccessorID, SecretID string
	raw                      string
}

func (l *lab) objectOf(r Response) object {
	l.t.Helper()
	o := object{raw: string(r.Body)}
	if err := json.Unmarshal(r.Body, &o); err != nil {
		l.t.Fatal(err)
	}
	return o
}

// put stores an object with the bootstrap token.
func (l *lab) put(path, body string) object {
	l.t.Helper()
	return l.objectOf(l.expect(200, "", root, "PUT "+path, body))
}

// tokenWith creates a token with one new policy.
func (l *lab) tokenWith(name, rules string) object {
	l.t.Helper()
	l.put("policy", fmt.Sprintf(`{"Name":%q,"Rules":%q}`, name, rules))
	return l.put("token", fmt.Sprintf(`{"Policies":[{"Name":%q}]}`, name))
}

func (l *lab) count(path string) int {
	l.t.Helper()
	var list []any
	if err := json.Unmarshal(l.expect(200, "[", root, "GET "+path, "").Body, &list); err != nil {
		l.t.Fatal(err)
	}
	return len(list)
}

func (l *lab) revision() string {
	l.t.Helper()
	return l.expect(200, "", root, "GET roles", "").Header["X-Consul-Index"]
}

func (l *lab) mayWrite(secret string, space policy.Space, name string) bool {
	caller, err := l.core.Identify(l.t.Context(), l.principal(secret), false)
	return err == nil && caller.Check(policy.Write, policy.Resource{Space: space, Name: name}) == nil
}
