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
	tokenLetters  = 24 // 24 letters from an alphabet of 52 give more than 128 bits
	tokenAlphabet = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
	// tokenCacheTTL is how long a member caches another member's response about a token.
	tokenCacheTTL      = 5 * time.Second
	tokenSearchTimeout = 2 * time.Second        // timeout of an entire token search
	tokenPeerTimeout   = 500 * time.Millisecond // timeout for each member asked

	tokensPerLogin = 1000 // active tokens reported per proposal
	tokenSearches  = 32   // maximum concurrent searches, because any client can send a bogus token
)

// tokenHash is the SHA-256 hash of a simple token. Members and the Raft log store only this hash.
type tokenHash = [sha256.Size]byte

// session holds the data of a simple token. The token is valid only while the user's password is
// unchanged since revision.
type session struct {
	user     string
	revision uint64
	expires  time.Time
	reported time.Time // when the token was last reported through the Raft log; zero if never
	log      int64     // Raft log time of that report, in Unix milliseconds
	used     bool      // the token was used on this member since its last report
	foreign  bool      // another member holds the token, and this is a cached response
}

// tokenStore stores simple tokens. At state.LoginLevel and above, every member stores all tokens:
// each login is replicated through the Raft log, and active tokens are reported periodically. A
// token therefore stays valid if the issuing member is lost, and a member that missed a token asks
// the other members.
//
// Below that level, only the issuing member stores a token. The token contains that member's ID,
// and other members ask that member and cache the response for tokenCacheTTL. If jwt is set, no
// tokens are stored.
type tokenStore struct {
	jwt      *jwtTokens
	ttl      time.Duration
	limit    int
	searches chan struct{}
	logTime  atomic.Int64 // time of the latest entry, in Unix milliseconds

	mu       sync.Mutex
	sessions map[tokenHash]session
	view     *state.AuthView // auth store that the tokens were last checked against; may lag behind the state machine
	sweepAt  time.Time
}

// hasRoom reports whether another token can be stored.
func (t *tokenStore) hasRoom(now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.hasRoomLocked(now)
}

func (t *tokenStore) hasRoomLocked(now time.Time) bool {
	if len(t.sessions) >= t.limit {
		t.sweepLocked(now)
	}
	return len(t.sessions) < t.limit
}

// add stores a token unless the store is full. A token that is not stored is looked up on another
// member the next time the token is used.
func (t *tokenStore) add(hash tokenHash, s session) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.sessions) < t.limit {
		t.sessions[hash] = s
	}
}

// learn stores the tokens reported through the Raft log.
func (t *tokenStore) learn(tokens []state.LoginEffect, now time.Time) {
	if len(tokens) == 0 || t.jwt != nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range tokens {
		x := &tokens[i]
		s, known := t.sessions[x.Hash]
		if !known && !t.hasRoomLocked(now) {
			continue
		}
		expires := now.Add(t.ttl - seconds(int64(min(x.Idle, 1<<32))))
		if s.expires.After(expires) {
			expires = s.expires // the token was used on this member since its last report
		}
		t.sessions[x.Hash] = session{user: x.User, revision: x.Revision, expires: expires, reported: now, log: x.Time}
	}
}

// isExpired reports whether a token has expired. Old logins that are replayed after a restart are
// detected by their Raft log timestamps. Replayed logins are allowed twice the TTL to account for
// clock skew between leaders.
func (t *tokenStore) isExpired(s *session, now time.Time) bool {
	past := time.Duration(t.logTime.Load()-s.log) * time.Millisecond
	return !now.Before(s.expires) || !s.used && s.log != 0 && past >= 2*t.ttl
}

// lookup returns the user of a valid token and resets the token's TTL.
func (t *tokenStore) lookup(hash tokenHash, view *state.AuthView, now time.Time) (string, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s, ok := t.sessions[hash]
	if !ok {
		return "", false
	}
	if t.isExpired(&s, now) {
		delete(t.sessions, hash)
		return "", false
	}
	if !view.SamePassword(s.user, s.revision) {
		return "", false // dropInvalid removes the token, unless view predates the login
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

// dropInvalid removes the tokens of users that were deleted or whose password has changed. If
// authentication is disabled, it removes all tokens.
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

// lastView returns the view of the auth store that the tokens were last checked against. Responses
// to other members are valid at the revision of this view.
func (t *tokenStore) lastView() *state.AuthView {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.view
}

// replaced is called after the state machine has been replaced. It removes all tokens, because the
// entries that this member skipped may have disabled authentication, which invalidates every token.
// Valid tokens can be fetched again from the other members.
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

// usedLocked returns the tokens that were used on this member and have not been reported through
// the Raft log recently.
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
		if t.isExpired(&s, now) {
			delete(t.sessions, hash)
		}
	}
}
