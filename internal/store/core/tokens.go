package core

import (
	"bytes"
	"crypto/sha256"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/store/state"
)

const (
	tokenLetters  = 24 // of 52: more than 128 bits
	tokenAlphabet = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
	// tokenTrust is how long a member caches the answer of another member about a token.
	tokenTrust = 5 * time.Second
	tokenAsk   = 2 * time.Second        // timeout of the whole search for a token
	tokenAsk1  = 500 * time.Millisecond // timeout for one of several members

	tokensPerLogin = 1000 // tokens in use that one proposal reports
	tokenSearches  = 32   // searches at the same time: any client can send an invented token
)

// tokenHash is the SHA-256 of a simple token. Members and the log store only this hash.
type tokenHash = [sha256.Size]byte

// session is the data of a simple token. The token is valid as long as the user has the same password as at revision.
type session struct {
	user     string
	revision uint64
	expires  time.Time
	reported time.Time // when the log last reported it; zero: never
	log      int64     // the log's own time then, unix milliseconds
	used     bool      // it was used on this member since then
	foreign  bool      // another member holds the token; this is a cached answer
}

// tokenStore stores simple tokens. From state.LoginLevel on every member stores all of them: the log reports each login, and from time to
// time the tokens that are in use. So a token stays valid if the member that issued it is gone, and a member that has missed it asks the
// others.
//
// Below that level only the member that issued a token stores it. The token contains that member's id; other members ask it, and cache the
// answer for tokenTrust. With jwt set, no token is stored at all.
type tokenStore struct {
	jwt      *jwtTokens
	ttl      time.Duration
	limit    int
	searches chan struct{}
	logTime  atomic.Int64 // of the newest entry, unix milliseconds

	mu       sync.Mutex
	sessions map[tokenHash]session
	view     *state.AuthView // the user store that the tokens were last checked against; the machine may have a newer one
	sweepAt  time.Time
}

// room reports whether there is room for one more token.
func (t *tokenStore) room(now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.roomLocked(now)
}

func (t *tokenStore) roomLocked(now time.Time) bool {
	if len(t.sessions) >= t.limit {
		t.sweepLocked(now)
	}
	return len(t.sessions) < t.limit
}

// add stores a token if there is room. Otherwise this member asks another one again the next time.
func (t *tokenStore) add(hash tokenHash, s session) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.sessions) < t.limit {
		t.sessions[hash] = s
	}
}

// learn stores the tokens that the log reports.
func (t *tokenStore) learn(tokens []state.LoginEffect, now time.Time) {
	if len(tokens) == 0 || t.jwt != nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range tokens {
		x := &tokens[i]
		s, known := t.sessions[x.Hash]
		if !known && !t.roomLocked(now) {
			continue
		}
		expires := now.Add(t.ttl - seconds(int64(min(x.Idle, 1<<32))))
		if s.expires.After(expires) {
			expires = s.expires // it was used on this member since then
		}
		t.sessions[x.Hash] = session{user: x.User, revision: x.Revision, expires: expires, reported: now, log: x.Time}
	}
}

// ended reports whether a token has expired. A member that restarts applies entries with old logins: it recognizes them by the log's time,
// and allows twice the TTL, because the clocks of leaders differ.
func (t *tokenStore) ended(s *session, now time.Time) bool {
	past := time.Duration(t.logTime.Load()-s.log) * time.Millisecond
	return !now.Before(s.expires) || !s.used && s.log != 0 && past >= 2*t.ttl
}

// lookup returns the user of a valid token and extends the token by another TTL.
func (t *tokenStore) lookup(hash tokenHash, view *state.AuthView, now time.Time) (string, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s, ok := t.sessions[hash]
	if !ok {
		return "", false
	}
	if t.ended(&s, now) {
		delete(t.sessions, hash)
		return "", false
	}
	if !view.SamePassword(s.user, s.revision) {
		return "", false // dropInvalid drops it, unless view is older than the login
	}
	if !s.foreign {
		s.expires, s.used = now.Add(t.ttl), true
		t.sessions[hash] = s
	}
	return s.user, true
}

func samePassword(view *state.AuthView, name string, hash []byte) bool {
	u, ok := view.User(name)
	return ok && !u.NoPassword && bytes.Equal(u.PasswordHash(), hash)
}

// dropInvalid drops the tokens of users that were deleted or have a new password, and all tokens if authentication is off.
func (t *tokenStore) dropInvalid(view *state.AuthView) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.view = view
	for hash, s := range t.sessions {
		if !view.SamePassword(s.user, s.revision) {
			delete(t.sessions, hash)
		}
	}
}

// lastView returns the user store that the tokens were last checked against. Answers to other members are valid at its revision.
func (t *tokenStore) lastView() *state.AuthView {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.view
}

// replaced is called after the machine was replaced. Authentication may have been off in the entries that this member has missed, which
// ends every token, so it drops them all. The other members know which are valid.
func (t *tokenStore) replaced(m *state.Machine) {
	if m.FeatureLevel() >= state.LoginLevel {
		t.clear()
	}
	t.dropInvalid(m.Auth())
}

func (t *tokenStore) clear() {
	t.mu.Lock()
	defer t.mu.Unlock()
	clear(t.sessions)
}

// usedLocked returns the tokens that were used on this member and that the log has not reported for a while.
func (t *tokenStore) usedLocked(now time.Time) (used []state.LoginToken) {
	for hash, s := range t.sessions {
		if s.used && !s.foreign && now.Sub(s.reported) >= t.ttl/4 && t.view.SamePassword(s.user, s.revision) {
			idle := max(t.ttl-s.expires.Sub(now), 0) / time.Second
			used = append(used, state.LoginToken{Hash: hash, User: s.user, Revision: t.view.Revision(), Idle: uint64(idle)})
		}
	}
	slices.SortFunc(used, func(a, b state.LoginToken) int { return bytes.Compare(a.Hash[:], b.Hash[:]) })
	return used
}

func (t *tokenStore) sweepLocked(now time.Time) {
	for hash, s := range t.sessions {
		if t.ended(&s, now) {
			delete(t.sessions, hash)
		}
	}
}
