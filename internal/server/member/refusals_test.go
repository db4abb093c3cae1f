package member

import (
	"errors"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/authn"
)

// TestRefusalSources checks that a client cannot choose the rate limit of its refusals.
func TestRefusalSources(t *testing.T) {
	t.Parallel()
	e := handshakeRefusal(authn.Refusal{Side: authn.PublicSide, Remote: "10.0.0.1:1", ServerName: strings.Repeat("n", 10_000), Err: errors.New("no TLS")})
	if e.Action != "handshake" || e.Who != "nobody" || e.Outcome != "no TLS" || len(e.Subject) > 400 || e.Source != (audit.Source{Key: "10.0.0.1"}) {
		t.Errorf("without a certificate: %+v", e)
	}
	e = handshakeRefusal(authn.Refusal{Side: authn.ClientSide, Remote: "10.0.0.2:2", Subject: "CN=eve", Issuer: "CN=x", Serial: "1f", Reason: "expired"})
	if e.Who != "CN=eve" || e.Certificate != "CN=x/1f" || e.Outcome != "expired" || !strings.Contains(e.Subject, "client side, from 10.0.0.2:2") ||
		e.Source != (audit.Source{CallerClass: audit.Presented, Key: "10.0.0.2"}) {
		t.Errorf("with a certificate: %+v", e)
	}
	f := authority.PublicRefusal{Action: "est request", Remote: "10.0.0.3:3", Credential: "token 1", Reason: "denied"}
	if e = PublicRefusal(f); e.Source != (audit.Source{Key: "10.0.0.3"}) {
		t.Errorf("unverified credential: %+v", e)
	}
	f.Proven = true
	if e = PublicRefusal(f); e.Source != (audit.Source{CallerClass: audit.Verified, Key: "token 1"}) {
		t.Errorf("verified credential: %+v", e)
	}
}
