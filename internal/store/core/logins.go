package core

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
)

// Logins is the part of Core that exchanges passwords for tokens and resolves tokens to users;
// callers reach it as Core.Logins.
type Logins struct {
	*base
	passwords *passwords
	tokens    tokenStore
}

func newLogins(b *base, p *passwords, o *Options) (*Logins, error) {
	l := &Logins{base: b, passwords: p}
	t := &l.tokens
	t.ttl, t.limit, t.sessions = o.TokenTTL, b.limits.Tokens, map[tokenHash]session{}
	t.searches, t.view = make(chan struct{}, tokenSearches), b.authView()
	var err error
	t.jwt, err = parseTokenOptions(o.AuthToken, o.ReadFile)
	b.usesJWT = t.jwt != nil
	return l, err
}

// Authenticate verifies a user's password and returns a token. An unknown user, a user without a
// password and a wrong password all produce the same error in the same amount of time. A caller
// whose certificate cannot act as a user is not issued a token.
func (l *Logins) Authenticate(ctx context.Context, who policy.Principal, name, password string) (string, error) {
	if err := l.checkRead(ctx, false); err != nil {
		return "", err
	}
	if err := l.control(who, policy.Authenticate, ""); err != nil {
		return "", err
	}
	if err := l.audit.Err(); err != nil {
		return "", l.unwritable(err)
	}
	from := loginSourceOf(ctx, who)
	for range maxAttempts {
		view := l.authView()
		if !view.Enabled() {
			return "", ErrAuthNotEnabled
		}
		if name == "" {
			return "", fault.ErrUserEmpty
		}
		user, now, err := l.checkPassword(ctx, from, view, name, password)
		switch {
		case errors.Is(err, state.ErrAuthOldRevision):
			continue
		case errors.Is(err, ErrAuthFailed), errors.Is(err, fault.ErrTooManyRequests):
			l.noteLogin(from, name, err)
			l.delay.hold(ctx)
			return "", err
		case err != nil:
			return "", err
		}
		token, err := l.issueToken(ctx, user, now)
		if errors.Is(err, state.ErrAuthOldRevision) {
			continue
		}
		l.noteLogin(from, name, err)
		return token, err
	}
	return "", state.ErrAuthOldRevision
}

// checkPassword verifies a password against view. It returns the user and a view of the auth store
// in which the password is valid. It returns state.ErrAuthOldRevision if a concurrent change to the
// auth store has invalidated the comparison.
func (l *Logins) checkPassword(ctx context.Context, from loginSource, view *state.AuthView, name, password string) (state.User, *state.AuthView, error) {
	p := l.passwords
	if !p.allowed(from, name, l.clock()) {
		return state.User{}, nil, fault.ErrTooManyRequests
	}

	user, ok := view.User(name)
	var hash []byte
	if ok && !user.NoPassword {
		hash = user.PasswordHash()
	}

	work := turns.Begin(l.Callers.of(ctx))
	if err := p.enter(ctx, work, from, p.costOf(hash)); err != nil {
		return state.User{}, nil, err
	}
	var took time.Duration
	var good bool
	defer func() { p.leave(work, took, good) }()
	// Concurrent password guesses can all pass the first throttling check. Each failure is
	// therefore recorded before its turn ends, and the next login repeats the check.
	if !p.allowed(from, name, l.clock()) {
		return state.User{}, nil, fault.ErrTooManyRequests
	}

	start := l.clock()
	good = p.matches(hash, password)
	took = l.clock().Sub(start)

	now := l.authView()
	if now != view && (!good || !samePassword(now, name, hash)) {
		return state.User{}, nil, state.ErrAuthOldRevision
	}
	p.note(from, name, good, l.clock())
	if !good {
		return state.User{}, nil, ErrAuthFailed
	}
	return user, now, nil
}

// issueToken returns a new token for user, whose password was checked against view.
func (l *Logins) issueToken(ctx context.Context, user state.User, view *state.AuthView) (string, error) {
	t := &l.tokens
	if t.jwt != nil {
		return t.jwt.sign(user.Name, view.Revision(), l.clock())
	}
	letters := make([]byte, tokenLetters)
	if err := l.letters(letters); err != nil {
		return "", err
	}
	token := string(letters) + "." + strconv.FormatUint(l.member, 16)
	hash := sha256.Sum256([]byte(token))
	if !t.hasRoom(l.clock()) {
		return "", fault.ErrTooManyRequests
	}
	if l.sharesLogins() {
		_, err := l.propose(ctx, l.system, &state.Login{Tokens: []state.LoginToken{{Hash: hash, User: user.Name, Revision: view.Revision()}}})
		return token, err
	}
	t.add(hash, session{user: user.Name, revision: view.Revision(), expires: l.clock().Add(t.ttl)})
	return token, nil
}

// sharesLogins reports whether logins are replicated to all members through the Raft log.
func (l *Logins) sharesLogins() bool {
	return l.featureLevel() >= state.LoginLevel
}

// letters fills b with uniformly distributed random letters.
func (l *Logins) letters(b []byte) error {
	var raw [64]byte
	for i := 0; i < len(b); {
		if _, err := l.random.Read(raw[:]); err != nil {
			return err
		}
		for _, r := range raw {
			if r < 208 && i < len(b) { // 208 = 4 * 52
				b[i] = tokenAlphabet[r%52]
				i++
			}
		}
	}
	return nil
}

// applyEffects adds and removes tokens after applied entries have changed logins or users. logTime
// is the time recorded in the Raft log.
func (l *Logins) applyEffects(logTime int64, e *state.Effects, m *state.Machine) {
	l.tokens.logTime.Store(logTime)
	if e.LoggedOut {
		l.tokens.clear()
	}
	l.tokens.learn(e.Logins, l.clock()) // add the tokens first, because a later entry may invalidate them
	if usersChanged(e) {
		l.tokens.dropInvalid(m.Auth())
	}
}

// reload is called after the state machine has been replaced.
func (l *Logins) reload(m *state.Machine) { l.tokens.replaced(m) }

// usersChanged reports whether the applied entries changed users, roles or permissions.
func usersChanged(e *state.Effects) bool { return e.AuthRevision != 0 || e.AuthEnabled != nil }

// tick removes expired tokens and reports the tokens in use on this member to the other members.
func (l *Logins) tick(now time.Time) {
	t := &l.tokens
	shares := l.sharesLogins()
	t.mu.Lock()
	if now.Before(t.sweepAt) {
		t.mu.Unlock()
		return
	}
	t.sweepAt = now.Add(t.ttl / 4)
	t.sweepLocked(now)
	var used []state.LoginToken
	if shares {
		used = t.usedLocked(now)
	}
	t.mu.Unlock()
	l.passwords.forget(now)
	for chunk := range slices.Chunk(used, tokensPerLogin) {
		l.proposeInternal(&state.Login{Tokens: chunk}, func(state.Result) {}) // on failure, a token is reported again after its next use
	}
}

// errPasswordLevel protects members of earlier releases, which would deny a write that the others apply.
var errPasswordLevel = fault.New(fault.Denied, "clients without a certificate need feature level 11").WithHint("upgrade all members, and run `holdfast upgrade finish`")

// Admit returns an error for a password client that cannot log in at all. It admits all other callers.
func (l *Logins) Admit(who policy.Principal) error {
	switch {
	case !who.IsPasswordClient():
		return nil
	case l.featureLevel() < state.PasswordLevel:
		return errPasswordLevel
	}
	return l.control(who, policy.Authenticate, "")
}

// Identify returns who with its user set, based on the token or on the common name of the client
// certificate. If user authentication is disabled, it returns who unchanged.
func (l *Logins) Identify(who policy.Principal, token string) (policy.Principal, error) {
	g := l.acquire()
	view := g.machine.Auth()
	g.release()
	if !view.Enabled() || who.IsPasswordClient() && l.featureLevel() < state.PasswordLevel {
		return who, nil
	}
	if token == "" {
		if _, ok := who.Certificate(); ok && who.Kind() == policy.Holder && !who.IsAdmin() && who.Name() != "" {
			return who.WithUser(who.Name(), view.Revision(), false), nil
		}
		return who, nil
	}
	if l.tokens.jwt != nil {
		user, revision, ok := l.tokens.jwt.verify(token, l.clock())
		if !ok {
			return who, l.badToken(who)
		}
		return who.WithUser(user, revision, true), nil
	}
	user, ok := l.tokens.lookup(sha256.Sum256([]byte(token)), view, l.clock())
	if !ok {
		var err error
		switch user, view, err = l.findToken(token); {
		case errors.Is(err, errTokenUnknown):
			return who, l.badToken(who)
		case err != nil:
			return who, err
		}
	}
	return who.WithUser(user, view.Revision(), true), nil
}

func (l *Logins) badToken(who policy.Principal) error {
	l.refused(who, "token", ErrInvalidToken)
	l.delay.hold(context.Background())
	return ErrInvalidToken
}

var errTokenUnknown = errors.New("unknown token")

// findToken looks for a token that this member does not have. The member may be lagging behind the
// member that issued the token, or may have been down at the time. findToken returns
// errTokenUnknown only if no reachable member accepts the token, because some clients do not log in
// again after this error.
func (l *Logins) findToken(token string) (string, *state.AuthView, error) {
	letters, end, ok := strings.Cut(token, ".")
	home, err := strconv.ParseUint(end, 16, 64)
	if !ok || err != nil || len(letters) != tokenLetters || len(end) > 16 {
		return "", nil, errTokenUnknown
	}
	ctx, cancel := context.WithTimeout(context.Background(), tokenSearchTimeout)
	defer cancel()
	if !l.sharesLogins() {
		if _, known := l.memberRow(home); !known || home == l.member {
			return "", nil, errTokenUnknown
		}
		if !l.tokens.beginSearch(ctx) {
			return "", nil, fault.ErrTooManyRequests
		}
		defer l.tokens.endSearch()
		user, view, err := l.askForToken(ctx, home, token, session{foreign: true, expires: l.clock().Add(tokenCacheTTL)})
		if err != nil {
			err = errTokenUnknown // no other member can have the token
		}
		return user, view, err
	}
	// A slow applier must not delay a lease renewal, and the issuing member has applied the login.
	if _, known := l.memberRow(home); known && home != l.member && l.lag.behind.Load() && l.tokens.beginSearch(ctx) {
		user, view, err := l.askForLogin(ctx, home, token)
		if l.tokens.endSearch(); err == nil {
			return user, view, nil
		}
	}
	start := l.clock()
	if err := l.linearize(ctx); err != nil {
		if ctx.Err() != nil {
			err = l.timeoutError(start, false)
		}
		return "", nil, err
	}
	view := l.authView()
	if user, ok := l.tokens.lookup(sha256.Sum256([]byte(token)), view, l.clock()); ok {
		return user, view, nil
	}
	others := slices.DeleteFunc(l.memberList(), func(m state.Member) bool { return m.ID == l.member })
	// Read rounds are shared, so only the calls to other members need a limit. A new token is found
	// without waiting behind bogus tokens.
	if !l.tokens.beginSearch(ctx) {
		return "", nil, fault.ErrTooManyRequests
	}
	defer l.tokens.endSearch()
	slices.SortStableFunc(others, func(a, b state.Member) int { // ask the issuing member first
		return cmp.Compare(bit(a.ID != home), bit(b.ID != home))
	})
	for _, m := range others {
		if user, view, err := l.askForLogin(ctx, m.ID, token); err == nil {
			return user, view, nil
		}
	}
	return "", nil, errTokenUnknown
}

// askForLogin asks another member for a token that was replicated through the Raft log.
func (l *Logins) askForLogin(ctx context.Context, member uint64, token string) (string, *state.AuthView, error) {
	ctx, cancel := context.WithTimeout(ctx, tokenPeerTimeout)
	defer cancel()
	return l.askForToken(ctx, member, token, session{used: true, expires: l.clock().Add(l.tokens.ttl)})
}

// beginSearch waits until other members may be asked for a token. It returns false if ctx ends first.
func (t *tokenStore) beginSearch(ctx context.Context) bool {
	select {
	case t.searches <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (t *tokenStore) endSearch() { <-t.searches }

func bit(b bool) int {
	if b {
		return 1
	}
	return 0
}

// askForToken asks another member for the user of a token. The response is cached together with the
// other fields of s.
func (l *Logins) askForToken(ctx context.Context, member uint64, token string, s session) (string, *state.AuthView, error) {
	before := l.authView().Revision()
	answer, err := l.peers.Call(ctx, member, methodToken, []byte(token))
	if err != nil {
		return "", nil, err
	}
	if len(answer) < 8 {
		return "", nil, errMalformedCall
	}
	s.revision, s.user = binary.BigEndian.Uint64(answer), string(answer[8:])
	if s.revision < before && !s.foreign {
		return "", nil, errTokenUnknown // the queried member is lagging and may have missed a change that invalidated the token
	}
	view := l.authView()
	if view.Revision() < s.revision { // this member is lagging behind the other member
		if err := l.linearize(ctx); err != nil {
			return "", nil, err
		}
		view = l.authView()
	}
	if !view.SamePassword(s.user, s.revision) {
		return "", nil, errTokenUnknown
	}
	l.tokens.add(sha256.Sum256([]byte(token)), s)
	return s.user, view, nil
}

// serveToken handles methodToken. It returns the auth revision and the token's user.
func (l *Logins) serveToken(_ context.Context, from policy.Principal, payload []byte) ([]byte, error) {
	if err := fromPeer(from); err != nil {
		return nil, err
	}
	view := l.tokens.lastView()
	if view.Enabled() && l.tokens.jwt == nil {
		if user, ok := l.tokens.lookup(sha256.Sum256(payload), view, l.clock()); ok {
			return append(binary.BigEndian.AppendUint64(nil, view.Revision()), user...), nil
		}
	}
	return nil, ErrInvalidToken
}
