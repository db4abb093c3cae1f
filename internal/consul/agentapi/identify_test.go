package agentapi

import (
	"context"
	"errors"
	"net"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/consul/aclapi"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// tokens knows the secret "web", which may write the service web, unless err is set.
type tokens struct {
	calls atomic.Int64
	err   atomic.Pointer[error]
	last  atomic.Pointer[policy.Principal]

	leaderless bool
}

func (k *tokens) fail(err error) { k.err.Store(&err) }

func webGrant() *policy.Grant {
	return &policy.Grant{Rules: policy.NewRules([]policy.Rule{{Space: policy.Service, Name: "web", Access: policy.AllowWrite}})}
}

func (k *tokens) Identify(_ context.Context, who policy.Principal, _ bool) (core.Caller, error) {
	if who.ACL() == policy.ACLOff {
		return core.Caller{Who: who}, nil
	}
	k.calls.Add(1)
	if err := k.err.Load(); err != nil && *err != nil {
		return core.Caller{}, *err
	}
	if who.Secret() != "web" {
		return core.Caller{}, state.ErrTokenNotFound
	}
	return core.Caller{Who: who.WithToken("id"), View: policy.View{Grants: &policy.OneToken{Accessor: "id", Grant: webGrant()}}, Leaderless: k.leaderless}, nil
}

func (k *tokens) ServeACL(_ context.Context, who policy.Principal, r aclapi.Request) (aclapi.Response, error) {
	k.last.Store(&who)
	return aclapi.Response{Status: 200, Header: map[string]string{"Path": r.Path}, Body: r.Body}, nil
}

// resolving is a resolver whose clock and list of servers a test controls.
type resolving struct {
	*Resolver
	tokens  tokens
	elapsed atomic.Int64
	cutOff  atomic.Bool
}

func enforce(mode policy.ACLMode) func() policy.ACLMode { return func() policy.ACLMode { return mode } }

func newResolving(t *testing.T, mode policy.ACLMode, down string) *resolving {
	r := &resolving{}
	address, _ := serve(t, listen(t), ServerOptions{Directory: &directory{}, Principal: open, ACL: enforce(mode), ACLs: &r.tokens, Identify: r.tokens.Identify})
	o, began := options(), time.Now()
	o.Now = func() time.Time { return began.Add(time.Duration(r.elapsed.Load())) }
	o.Servers = func() []string {
		if r.cutOff.Load() {
			return nil
		}
		return []string{address}
	}
	r.Resolver = NewResolver(ResolverOptions{Client: client(t, o), DownPolicy: down})
	return r
}

// write returns an error unless secret may write a service. The agent's own default policy is allow.
func (r *resolving) write(t *testing.T, secret, service string) error {
	caller, err := r.Identify(t.Context(), anybody.WithSecret(secret, policy.ACLAllow), true)
	if err != nil {
		return err
	}
	return caller.Check(policy.Write, policy.Resource{Space: policy.Service, Name: service})
}

func TestResolverCache(t *testing.T) {
	t.Parallel()
	r := newResolving(t, policy.ACLDeny, "allow")
	r.tokens.fail(state.ErrTokenNotFound)
	mustFail(t, "before the token exists", r.write(t, "web", "web"), state.ErrTokenNotFound)
	r.tokens.fail(nil)
	var requests sync.WaitGroup
	for range 20 {
		requests.Go(func() { mustFail(t, "a new token", r.write(t, "web", "web"), nil) })
	}
	requests.Wait()
	mustFail(t, "the server's default policy", r.write(t, "web", "db"), state.ErrPermissionDenied)
	if n := r.tokens.calls.Load(); n != 2 {
		t.Errorf("%d calls reached the server; want 2", n)
	}
	r.elapsed.Add(int64(freshFor))
	r.tokens.fail(core.ErrNoLeader)
	mustFail(t, "a server that responds", r.write(t, "other", "web"), core.ErrNoLeader)
	r.tokens.fail(state.ErrTokenNotFound)
	mustFail(t, "a revoked token", r.write(t, "web", "web"), state.ErrTokenNotFound)
	if len(r.cached) != 0 || r.bytes != 0 {
		t.Errorf("%d tokens of %d bytes remain cached", len(r.cached), r.bytes)
	}
}

func TestServerWithoutLeaderIsTheLastResort(t *testing.T) {
	t.Parallel()
	isolated, current := &tokens{leaderless: true}, &tokens{}
	first, _ := serve(t, listen(t), ServerOptions{Directory: &directory{}, Principal: open, ACL: enforce(policy.ACLDeny), ACLs: isolated, Identify: isolated.Identify})
	second, _ := serve(t, listen(t), ServerOptions{Directory: &directory{}, Principal: open, ACL: enforce(policy.ACLDeny), ACLs: current, Identify: current.Identify})
	o := options()
	o.Servers = func() []string { return []string{first, second} }
	c, who := client(t, o), anybody.WithSecret("web", policy.ACLDeny)
	for _, step := range []struct{ second, want error }{{state.ErrTokenNotFound, state.ErrTokenNotFound}, {core.ErrNoLeader, nil}} {
		c.choice.prefer(first)
		current.fail(step.second)
		_, _, err := c.identify(t.Context(), who, true)
		mustFail(t, "the other server says "+step.second.Error(), err, step.want)
	}
}

func TestDownPolicy(t *testing.T) {
	t.Parallel()
	for down, want := range map[string]struct{ cached, beyondRules, unknown error }{
		"extend-cache": {nil, state.ErrPermissionDenied, ErrTokenUnresolved},
		"async-cache":  {nil, state.ErrPermissionDenied, ErrTokenUnresolved},
		"deny":         {ErrTokenUnresolved, ErrTokenUnresolved, ErrTokenUnresolved},
		"":             {ErrTokenUnresolved, ErrTokenUnresolved, ErrTokenUnresolved},
		"allow":        {},
	} {
		r := newResolving(t, policy.ACLDeny, down)
		mustFail(t, down+": before the outage", r.write(t, "web", "web"), nil)
		r.cutOff.Store(true)
		r.elapsed.Add(int64(time.Hour))
		mustFail(t, down+": a cached token", r.write(t, "web", "web"), want.cached)
		mustFail(t, down+": beyond its rules", r.write(t, "web", "db"), want.beyondRules)
		mustFail(t, down+": an unknown token", r.write(t, "other", "web"), want.unknown)
	}
}

func TestServerWithoutACLs(t *testing.T) {
	t.Parallel()
	r := newResolving(t, policy.ACLOff, "deny")
	mustFail(t, "any token", r.write(t, "other", "db"), nil)
	_, err := r.o.Client.ServeACL(t.Context(), anybody, aclapi.Request{Method: "GET"})
	mustFail(t, "an ACL endpoint", err, ErrACLsDisabled)
}

// TestForwardedCaller: only the agent's own calls carry its token and the identity of its certificate.
func TestForwardedCaller(t *testing.T) {
	t.Parallel()
	k := &tokens{}
	node := policy.NewHolder("n1", policy.Certificate{Issuer: "aa", Serial: "1"}, policy.RoleAgent, true)
	address, _ := serve(t, listen(t), ServerOptions{Directory: &directory{}, Principal: func(net.Conn) policy.Principal { return node }, ACL: enforce(policy.ACLDeny), ACLs: k, Identify: k.Identify})
	o := options(address)
	o.AgentToken = func() string { return "agent" }
	c, long := client(t, o), strings.Repeat("\n", 1<<20)
	for _, x := range []struct{ sent, want policy.Principal }{
		{policy.NewSystem("agent"), node.WithAgentSecret("agent", policy.ACLDeny)},
		{anybody, node.WithSecret("", policy.ACLDeny)},
		{anybody.WithSecret("a +%\r\n\xff", policy.ACLAllow), node.WithSecret("a +%\r\n\xff", policy.ACLDeny)},
		{anybody.WithSecret(long, policy.ACLDeny), node.WithSecret(long[:access.MaxSecretBytes+1], policy.ACLDeny)},
	} {
		got, err := c.ServeACL(t.Context(), x.sent, aclapi.Request{Method: "PUT", Path: "token", Body: []byte("{}")})
		if err != nil || got.Header["Path"] != "token" || string(got.Body) != "{}" {
			t.Fatalf("%+v, %v", got, err)
		}
		if *k.last.Load() != x.want {
			t.Errorf("%v arrived with role %d and a secret of %d bytes", x.sent, k.last.Load().Role(), len(k.last.Load().Secret()))
		}
	}
}

// TestDetails: an agent of an earlier release does not ask for details, and must get none.
func TestDetails(t *testing.T) {
	t.Parallel()
	failures := []catalog.Failure{{Op: 0, Kind: catalog.Refused, What: "Permission denied"}}
	address, _ := serve(t, listen(t), ServerOptions{Principal: open, Directory: &directory{
		lookup: func(context.Context, core.LookupRequest) (core.Answer, error) {
			return core.Answer{Index: 1, KnownLeader: true, Filtered: true, Hidden: policy.Node}, nil
		},
		discover: func([]catalog.Op) (catalog.Outcome, error) {
			return catalog.Outcome{Failures: failures}, state.ErrPermissionDenied
		},
	}})
	o := options(address)
	o.ACLs = true
	c := client(t, o)
	if found, err := c.Lookup(t.Context(), anybody, question1()); err != nil || !found.Filtered || found.Hidden != policy.Node || !found.KnownLeader {
		t.Errorf("%+v, %v", found, err)
	}
	if out, err := c.Discover(t.Context(), anybody, set()); !errors.Is(err, state.ErrPermissionDenied) || !reflect.DeepEqual(out.Failures, failures) {
		t.Errorf("%+v, %v", out, err)
	}
	if body, err := c.attempt(t.Context(), address, rpcRequest{path: pathLookup, body: appendLookup(nil, question1())}); err != nil || body[0] != 1 {
		t.Errorf("an earlier lookup: %x, %v", body, err)
	}
	_, err := c.attempt(t.Context(), address, rpcRequest{path: pathDiscover, body: catalog.AppendOps(nil, set())})
	if _, detailed := errors.AsType[*deniedOps](err); detailed || !errors.Is(err, state.ErrPermissionDenied) {
		t.Errorf("an earlier write: %#v", err)
	}
}

func FuzzACLMessages(f *testing.F) {
	f.Add(appendACLRequest(nil, &aclapi.Request{Method: "GET", Path: "tokens", Query: "index=1"}))
	f.Add(appendACLResponse(nil, &aclapi.Response{Status: 200, Header: map[string]string{"A": "b"}, Body: []byte("[]")}))
	f.Add(access.AppendGrant(wire.AppendBytes([]byte{byte(policy.ACLDeny)}, "id"), webGrant()))
	f.Add(catalog.AppendOutcome(appendFault(nil, state.ErrPermissionDenied), &catalog.Outcome{}))
	f.Fuzz(func(t *testing.T, b []byte) {
		fuzztest.Limit(t, len(b))
		if r, err := decodeACLRequest(b); err == nil {
			if again, err := decodeACLRequest(appendACLRequest(nil, &r)); err != nil || again.Path != r.Path || again.Blocks() != r.Blocks() || string(again.Body) != string(r.Body) {
				t.Errorf("%+v became %+v, %v", r, again, err)
			}
		}
		if a, err := decodeApproval(b); err == nil {
			if again, err := decodeApproval(appendApproval(nil, a)); err != nil || again != a || a.Check(&core.Caller{}) == nil {
				t.Errorf("the approval %+v changed, or needs no permission: %+v, %v", a, again, err)
			}
		}
		if r, err := decodeACLResponse(b); err == nil {
			if again, err := decodeACLResponse(appendACLResponse(nil, &r)); err != nil || !reflect.DeepEqual(again.Header, r.Header) || again.Status != r.Status {
				t.Errorf("%+v became %+v, %v", r, again, err)
			}
		}
		if id, err := decodeIdentity(b); err == nil && (id.mode == policy.ACLOff) != (id.token.Grant == nil) {
			t.Errorf("mode %d with grant %v", id.mode, id.token.Grant)
		}
		if d, err := decodeDenied(b); err == nil && d.fault.Kind != state.ErrPermissionDenied.Kind {
			t.Errorf("a denial of kind %v", d.fault.Kind)
		}
	})
}
