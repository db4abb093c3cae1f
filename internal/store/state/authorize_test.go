package state

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// restrictedUser enables authentication, and returns a user who may write only the given spans.
func (b *bench) restrictedUser(spans ...storage.Span) policy.Principal {
	for _, name := range []string{RootName, "u"} {
		b.must(&AuthChange{Op: RoleAdd, Role: name})
		b.must(&AuthChange{Op: UserAdd, User: name, NoPassword: true})
		b.must(&AuthChange{Op: UserGrantRole, User: name, Role: name})
	}
	for _, s := range spans {
		b.must(&AuthChange{Op: RoleGrant, Role: "u", Permission: Permission{Span: s, Write: true}})
	}
	b.must(&AuthChange{Op: AuthEnable})
	return policy.NewAnonymous().WithUser("u", b.machine.Auth().Revision(), true)
}

func leasedPut(who policy.Principal, key string, lease int64) Call {
	return Call{Who: who, Request: &Put{Space: mvcc.SpaceEtcd, Key: []byte(key), Lease: lease}}
}

type countedLeaseKeys struct {
	*Machine
	read int
}

func (c *countedLeaseKeys) eachLeaseKey(id int64, f func([]byte) error) error {
	return c.Machine.eachLeaseKey(id, func(key []byte) error { c.read++; return f(key) })
}

func TestLeaseCheckSkipsPermittedKeys(t *testing.T) {
	b := newBench(t)
	who := b.restrictedUser(storage.PrefixSpan([]byte("a/")), storage.PrefixSpan([]byte("b/")))
	b.must(&LeaseGrant{ID: 1, TTL: 60})
	var calls []Call
	for i := range 500 {
		calls = append(calls, leasedPut(who, fmt.Sprintf("%c/%d", 'a'+i%2, i), 1))
	}
	b.apply(b.encode(calls...))
	keys := &countedLeaseKeys{Machine: b.machine}
	a := authorizer{view: b.machine.PolicyView(), facts: keys}
	if err := asError(a.attached(&who, 1, policy.Write)); err != nil || keys.read != 8 {
		t.Errorf("read %d keys, want 4 for each permission: %v", keys.read, err)
	}
}

// The keys are spread at random over the engine and the batch that contains the request.
func TestLeaseCheckFindsOneForbiddenKey(t *testing.T) {
	b, system, random := newBench(t), policy.NewSystem("test"), rand.New(rand.NewPCG(1, 2))
	who := b.restrictedUser(storage.PrefixSpan([]byte("a/")), storage.Span{Start: []byte("c/1"), End: []byte("c/55")}, storage.Span{Start: []byte("e")})
	for lease := int64(1); lease <= 200; lease++ {
		b.must(&LeaseGrant{ID: lease, TTL: 60})
		var batches [2][]Call
		attach := func(key string) {
			i := random.IntN(2)
			batches[i] = append(batches[i], leasedPut(system, key, lease))
		}
		for range 60 {
			attach(fmt.Sprint([]string{"a/", "c/", "e", "\xff"}[random.IntN(4)], 10+random.IntN(45)))
		}
		var want error
		forbidden := []string{"", "", "a", "a0", "c/0", "c/55", "d\xff"}[lease%7]
		if forbidden != "" {
			want = ErrPermissionDenied
			attach(forbidden)
		}
		b.apply(b.encode(batches[0]...))
		results := b.apply(b.encode(append(batches[1], leasedPut(who, "a/new", lease))...)).Batches[0].Results
		if got := results[len(results)-1].Err; errors.Is(got, ErrPermissionDenied) != (want != nil) {
			t.Errorf("put on lease %d with %q: got %v, want %v", lease, forbidden, got, want)
		}
		if got := b.machine.AuthorizeLeaseRenewal(who, lease); !errors.Is(got, want) {
			t.Errorf("renewal of lease %d with %q: got %v, want %v", lease, forbidden, got, want)
		}
	}
}
