package state

import (
	"crypto/sha256"
	"encoding/binary"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

const kindLogin requestKind = 15

// LoginLevel is the first feature level at which every login is replicated to all members.
const LoginLevel uint32 = 3

// Login replicates simple tokens to all members: either a newly issued token or the tokens that a
// member has seen in use. The machine determines which tokens are valid, and package core stores
// them.
type Login struct {
	Tokens []LoginToken
}

// LoginToken describes a simple token without containing the token itself.
type LoginToken struct {
	Hash     [sha256.Size]byte // hash of the token, so that the token cannot be recovered from the log
	User     string
	Revision uint64 // auth revision that the token was checked against
	Idle     uint64 // seconds since the token was last used
}

// LoginEffect is a valid token together with the time of its log entry, in Unix milliseconds.
type LoginEffect struct {
	LoginToken
	Time int64
}

// LoginResult is the result of Login. It holds the number of valid tokens.
type LoginResult struct {
	Valid int
}

func (*Login) kind() requestKind   { return kindLogin }
func (*Login) level() uint32       { return LoginLevel }
func (*Login) name() string        { return "login" }
func (*Login) space() mvcc.SpaceID { return 0 }

func (r *Login) size() int {
	n := 16
	for i := range r.Tokens {
		n += sha256.Size + 30 + len(r.Tokens[i].User)
	}
	return n
}

func (r *Login) encode(b []byte) ([]byte, error) {
	b = binary.AppendUvarint(b, uint64(len(r.Tokens)))
	for i := range r.Tokens {
		t := &r.Tokens[i]
		b = wire.AppendBytes(append(b, t.Hash[:]...), t.User)
		b = binary.AppendUvarint(binary.AppendUvarint(b, t.Revision), t.Idle)
	}
	return b, nil
}

func (r *Login) decode(d *decoder) Request {
	if n := d.Count(sha256.Size + 3); n > 0 {
		r.Tokens = make([]LoginToken, n)
		for i := range r.Tokens {
			t := &r.Tokens[i]
			copy(t.Hash[:], d.Take(sha256.Size))
			t.User, t.Revision, t.Idle = d.Text(), d.Uvarint(), d.Uvarint()
		}
	}
	return r
}

func (*Login) authorize(_ authorizer, who policy.Principal) (*fault.Error, error) {
	return systemOnly(&who), nil
}

func (r *Login) validate() *fault.Error {
	for i := range r.Tokens {
		if r.Tokens[i].User == "" {
			return fault.ErrUserEmpty
		}
	}
	if len(r.Tokens) == 0 {
		return ErrMalformed
	}
	return nil
}

func (*Login) cost() int64 { return 0 }

// apply rejects a token that was checked against an older auth revision, because authentication may
// have been disabled in the meantime, which invalidates every token.
func (r *Login) apply(a *application) (any, *fault.Error, error) {
	good := 0
	for _, t := range r.Tokens {
		if t.Revision == a.auth.revision && a.auth.SamePassword(t.User, t.Revision) {
			a.out.Effects.Logins = append(a.out.Effects.Logins, LoginEffect{t, a.clock.time})
			good++
		}
	}
	if good == 0 {
		return nil, ErrAuthOldRevision, nil
	}
	return &LoginResult{Valid: good}, nil, nil
}

// SamePassword reports whether the user's password is unchanged since revision.
func (v *AuthView) SamePassword(name string, revision uint64) bool {
	u := v.user(name)
	return v.enabled && u != nil && !u.noPassword && u.since <= revision
}
