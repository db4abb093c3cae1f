package state

import (
	"bytes"
	"encoding/hex"
	"os"
	"reflect"
	"testing"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
)

// TestLogin: which tokens the machine accepts.
func TestLogin(t *testing.T) {
	sys := policy.NewSystem("x")
	b := newBench(t)
	for _, text := range []string{"user-add root p", "user-grant root root", "user-add alice p", "user-add cert no-password"} {
		b.must(parse(text).request())
	}
	login := func(who policy.Principal, want *fault.Error, tokens ...LoginToken) {
		t.Helper()
		r := b.do(who, &Login{Tokens: tokens})
		if got := fault.From(r.Err); (r.Err != nil) != (want != nil) || want != nil && got != want {
			t.Errorf("%+v: %v, want %v", tokens, r.Err, want)
		}
	}
	now := func() uint64 { return b.machine.Auth().Revision() }
	alice := func() LoginToken { return LoginToken{Hash: [32]byte{1}, User: "alice", Revision: now()} }
	login(sys, ErrFeatureLevel, alice())
	for _, m := range threeMembers() {
		b.must(&MemberPublish{ID: m.ID, Name: "m", FeatureLevel: MaxLevel})
	}
	b.must(&RaiseLevel{Level: LoginLevel})
	login(sys, ErrAuthOldRevision, alice()) // authentication is off
	b.must(parse("auth-on").request())
	login(sys, nil, alice())
	login(sys, nil, alice(), LoginToken{User: "ghost", Revision: now()}) // one of them is good
	login(sys, ErrAuthOldRevision, LoginToken{User: "ghost", Revision: now()})
	login(sys, ErrAuthOldRevision, LoginToken{User: "cert", Revision: now()})
	login(sys, fault.ErrUserEmpty, LoginToken{Revision: now()})
	login(sys, ErrMalformed)
	for _, who := range []policy.Principal{{}, policy.NewAnonymous(), policy.NewHolder("a", policy.Certificate{}, policy.RoleAdmin, true), policy.NewMember("m", policy.Certificate{})} {
		login(who, ErrPermissionDenied, alice())
	}
	before := alice()
	b.must(parse("auth-off").request())
	b.must(parse("auth-on").request())
	login(sys, ErrAuthOldRevision, before) // being off has ended it
	login(sys, nil, alice())
}

// TestLoginCodec: decoding returns the encoded request, and the encoding never changes.
func TestLoginCodec(t *testing.T) {
	calls := []Call{{policy.NewSystem("x"), &Login{Tokens: []LoginToken{
		{Hash: [32]byte{1, 2, 31: 9}, User: "alice", Revision: 300}, {User: "bob", Revision: 7, Idle: 200},
	}}}}
	data, err := EncodeBatch(Proposal{Member: 1, Boot: 2, Seq: 3}, calls)
	if err != nil {
		t.Fatal(err)
	}
	batch, err := DecodeBatch(data)
	if err != nil || !reflect.DeepEqual(batch.calls(), calls) {
		t.Errorf("%+v, %v", batch.calls(), err)
	}
	if size := Size(calls[0].Request); size < len(data)-64 {
		t.Errorf("size %d of %d bytes", size, len(data))
	}
	for n := timeEnd; n < len(data); n++ {
		if _, err := DecodeBatch(data[:n]); err == nil {
			t.Errorf("the first %d bytes are taken for a batch", n)
		}
	}
	const file = "testdata/login-v1.hex"
	text, err := os.ReadFile(file)
	if err != nil && os.Getenv("HOLDFAST_WRITE_GOLDEN") != "" {
		text, err = []byte(hex.Dump(data)), os.WriteFile(file, []byte(hex.Dump(data)), 0o644)
	}
	if err != nil || !bytes.Equal(text, []byte(hex.Dump(data))) {
		t.Errorf("%s: %v: the format has changed; now\n%s", file, err, hex.Dump(data))
	}
}
