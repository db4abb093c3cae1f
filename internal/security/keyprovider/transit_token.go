package keyprovider

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"
)

// tokenLease is what the server has revealed about the lifetime of a token.
type tokenLease struct {
	seconds int64     // the TTL that the latest renewal granted
	expires time.Time // set only if no renewal can postpone the expiry
	limited bool      // the token has a maximum TTL, which may be far away
}

// renew starts a renewal of the token if one is due, and waits for at most half of the time that
// remains. A slow renewal continues in the background: if the client disconnects during a renewal,
// Vault 1.1 with file storage loses the lease and revokes the token at its next start.
func (s *vaultServer) renew(ctx context.Context, token string, header http.Header) {
	digest, began := sha256.Sum256([]byte(token)), time.Now()
	s.mu.Lock()
	due := !s.renewing && (digest != s.renewed || !began.Before(s.renewAt))
	s.renewing = s.renewing || due
	if digest != s.renewed {
		s.lease = tokenLease{}
	}
	last := s.lease
	s.mu.Unlock()
	if !due {
		return
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		lease, pause := s.sendRenewal(context.WithoutCancel(ctx), header, last)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.renewing, s.renewed, s.renewAt, s.lease = false, digest, began.Add(pause), lease
	}()
	deadline, _ := ctx.Deadline() // call always sets a deadline
	select {
	case <-done:
	case <-ctx.Done():
	case <-time.After(time.Until(deadline) / 2):
	}
}

// sendRenewal returns the token's lease and the time until the next renewal, which is a third of the
// TTL and at most an hour. A failure is not an error, because a valid token need not be renewable.
func (s *vaultServer) sendRenewal(ctx context.Context, header http.Header, last tokenLease) (tokenLease, time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, renewalTimeout)
	defer cancel()
	r, err := s.send(ctx, http.MethodPost, "auth/token/renew-self", header, []byte("{}"))
	switch {
	case err != nil || r.status >= http.StatusInternalServerError || r.status == http.StatusTooManyRequests:
		return last, 0
	case r.status == http.StatusOK && r.Auth.LeaseDuration > 0:
		// The maximum TTL of a role or a mount shows only when it shortens a renewal.
		lease := tokenLease{seconds: r.Auth.LeaseDuration, limited: last.limited}
		if last.seconds == 0 { // The period of a role or a login need not appear in the token.
			d := s.lookUp(ctx, header).Data
			lease.limited = d.MaxTTL > 0 || d.Period == 0 && (d.Path == "auth/token/create" || d.Path == "auth/token/create-orphan")
		}
		if lease.seconds < last.seconds || slices.ContainsFunc(r.Warnings, func(w string) bool { return strings.HasPrefix(w, "TTL of") && strings.Contains(w, "max_ttl") }) {
			lease.expires = last.expiryIn(lease.seconds)
		}
		return lease, time.Duration(min(lease.seconds, 3*3600)) * time.Second / 3
	}
	if ttl := s.lookUp(ctx, header).Data.TTL; ttl > 0 {
		last.expires = last.expiryIn(ttl)
	}
	return last, 5 * time.Minute
}

// lookUp returns the properties of the token, or none if the server does not reveal them.
func (s *vaultServer) lookUp(ctx context.Context, header http.Header) vaultResponse {
	r, err := s.send(ctx, http.MethodGet, "auth/token/lookup-self", header, nil)
	if err != nil || r.status != http.StatusOK {
		return vaultResponse{}
	}
	return r
}

// expiryIn returns the time after the given number of seconds. It keeps a known expiry that differs
// only by rounding and latency, so that the same warning is not logged again.
func (l tokenLease) expiryIn(seconds int64) time.Time {
	at := time.Now().Add(time.Duration(min(seconds, 1<<32)) * time.Second)
	if at.Sub(l.expires).Abs() < 5*time.Second {
		return l.expires
	}
	return at
}

// serverOf returns the server of a transit provider, or nil for any other provider.
func serverOf(p Provider) *vaultServer {
	if own, ok := p.(*provider); ok {
		if t, ok := own.backend.(*transit); ok {
			return t.server
		}
	}
	return nil
}

// NextRenewal returns when p must be used again so that its token is renewed in time. It returns the
// zero time if p has no token.
func NextRenewal(p Provider) time.Time {
	s := serverOf(p)
	if s == nil {
		return time.Time{}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.renewAt
}

// Warning describes a setting of a provider that will stop working, or that has no effect.
type Warning struct{ Text, Hint string }

// Warnings returns the warnings about p as of its latest use. It performs no I/O.
func Warnings(p Provider) (warnings []Warning) {
	s := serverOf(p)
	if s == nil {
		return nil
	}
	s.mu.Lock()
	lease, when := s.lease, ""
	s.mu.Unlock()
	if !lease.expires.IsZero() {
		when = " at " + lease.expires.UTC().Format(time.RFC3339)
	}
	if lease.limited || when != "" {
		warnings = append(warnings, Warning{
			Text: fmt.Sprintf("the token for %s will reach its maximum TTL and expire%s; the member cannot start with it after that", p, when),
			Hint: "replace the token with a periodic token, unless an agent replaces it automatically",
		})
	}
	if name := s.ignoredNamespace(); name != "" {
		warnings = append(warnings, Warning{
			Text: fmt.Sprintf("%s is set, but is ignored for %s", name, p),
			Hint: "only the option namespace of the key location selects a namespace; unset the variable, or move to a location with that option with `holdfast rotate kek --to LOCATION`",
		})
	}
	return warnings
}

// ignoredNamespace returns the name of a variable that selects another namespace than the location,
// or "". The namespace is part of a key's identity, so it must not depend on the environment.
func (s *vaultServer) ignoredNamespace() string {
	for _, name := range []string{"BAO_NAMESPACE", "VAULT_NAMESPACE"} {
		if value := strings.Trim(os.Getenv(name), "/"); value != "" && value != s.namespace {
			return name
		}
	}
	return ""
}
