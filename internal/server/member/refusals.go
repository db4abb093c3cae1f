package member

import (
	"cmp"
	"fmt"
	"strings"

	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/authn"
)

// refusalText is the maximum length in bytes of each client-supplied string in a refusal.
const refusalText = 256

// NoteRefusal writes a rejected handshake to the audit log, which limits their rate. It is called
// while accepting connections and therefore does not block on disk I/O.
func (m *Member) NoteRefusal(f authn.Refusal) {
	if f.ForeignPeer {
		m.NoteForeignPeer(f.Remote)
	}
	m.Record.Note(handshakeRefusal(f))
}

// NoteForeignPeer records that a member of another cluster has connected from the address remote.
func (m *Member) NoteForeignPeer(remote string) { m.ForeignPeers.Note(remote, m.Env.Now()) }

func handshakeRefusal(f authn.Refusal) audit.Event {
	reason := f.Reason
	if f.Err != nil {
		reason = cmp.Or(reason, f.Err.Error())
	}
	e := audit.Event{
		Action: "handshake", Who: cmp.Or(clip(f.Subject), "nobody"), Outcome: cmp.Or(clip(reason), "refused"),
		Subject: fmt.Sprintf("%s side, from %s", f.Side, f.Remote), Source: audit.Source{Key: audit.Host(f.Remote)},
	}
	if f.ServerName != "" {
		e.Subject += fmt.Sprintf(", for %q", clip(f.ServerName))
	}
	if f.Serial != "" {
		e.Certificate, e.Source.CallerClass = clip(f.Issuer)+"/"+clip(f.Serial), audit.Presented
	}
	return e
}

// PublicRefusal returns the audit event for a rejected request on the public port.
func PublicRefusal(f authority.PublicRefusal) audit.Event {
	e := audit.Event{
		Action: f.Action, Who: clip(f.Credential), Certificate: f.Certificate, Outcome: cmp.Or(clip(f.Reason), "refused"),
		Subject: "public port, from " + f.Remote, Source: audit.Source{Key: audit.Host(f.Remote)},
	}
	if f.Proven {
		e.Source = audit.Source{CallerClass: audit.Verified, Key: e.Who}
	}
	return e
}

// clip truncates a client-supplied string. The result does not retain the memory of s.
func clip(s string) string {
	return strings.Clone(strings.ToValidUTF8(s[:min(len(s), refusalText)], ""))
}
