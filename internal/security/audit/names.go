package audit

import (
	"regexp"
	"strconv"
	"strings"
)

// This file interprets the actors and actions of stored events. Events are signed and never
// rewritten, so it must understand the texts of every release.

// nobody is the principal of a caller without an authenticated connection.
const nobody = "nobody"

var (
	// presentedName matches the common name in the RFC 2253 subject of a rejected certificate.
	presentedName = regexp.MustCompile(`^(?:(?:[^\\,+]|\\.)*[,+])*?CN=((?:[^\\,+]|\\.)*)`)
	// credentialName matches the holder of a credential that the public port has refused.
	credentialName = regexp.MustCompile(`^(?:certificate \S+ of|(?:OIDC token of ".*" with )?grant \S+ to) (".*")$`)
	// renewedName matches the common name of a renewed certificate, in OpenSSL's syntax.
	renewedName = regexp.MustCompile(`^\S+ certificate \S+ of (?:(?:[^\\/+]|\\.)*[/+])*?CN=((?:[^\\/+]|\\.)*).* by the authority \S+, for the holder of \S+$`)
	// granteeName matches the holder of the grant with which a certificate was issued or revoked.
	granteeName = regexp.MustCompile(`^.*, for (.+) with the grant \S+$`)
	// workloadName matches the end of an issuance for an OIDC token. The workload may choose that text.
	workloadName = regexp.MustCompile(` and the OIDC token of "(?:[^"\\]|\\.)*"$`)

	escapedCharacter = regexp.MustCompile(`\\(.)`)
)

// Holder returns the name under which the event's principal has its credential. It differs from Who
// if the caller had no authenticated connection. For a refusal, the name may be only a claim.
func (e Event) Holder() string {
	switch {
	case e.Action == "handshake":
		if m := presentedName.FindStringSubmatch(e.Who); m != nil {
			return escapedCharacter.ReplaceAllString(m[1], "$1")
		}
	case e.isRefusal():
		if m := credentialName.FindStringSubmatch(e.Who); m != nil {
			if name, err := strconv.Unquote(m[1]); err == nil {
				return name
			}
		}
	case e.Who == nobody && e.Action == "certificate renew":
		if m := renewedName.FindStringSubmatch(e.Subject); m != nil {
			return escapedCharacter.ReplaceAllString(m[1], "$1")
		}
	case e.Who == nobody && strings.HasPrefix(e.Action, "certificate "):
		if m := granteeName.FindStringSubmatch(workloadName.ReplaceAllString(e.Subject, "")); m != nil {
			return m[1]
		}
	}
	return e.Who
}

// Principal returns Who, or the holder of the credential if Who names no caller.
func (e Event) Principal() string {
	if e.Who == nobody {
		return e.Holder()
	}
	return e.Who
}

// hasActor reports whether name, which has no surrounding space, is a name of the event's principal.
func (e Event) hasActor(name string) bool {
	is := func(field string) bool { return strings.TrimSpace(field) == name }
	return is(e.Who) || is(e.User) || is(e.Token) || is(e.Holder())
}

// hasAction reports whether text begins at any word of the event's action, so that "delete" also
// selects "txn delete" and "consul kv delete".
func (e Event) hasAction(text string) bool {
	return strings.Contains(" "+e.Action, " "+text) || strings.Contains(" "+e.deniedAction(), " "+text)
}

// deniedAction returns the action that a denied request would have had if it had succeeded, or "" if
// that is the event's own action or unknown.
func (e Event) deniedAction() string {
	switch {
	case e.Action == "lookup" && strings.Contains(e.Subject, "lacks permission 'key:"):
		return "consul kv read"
	case e.Action == "lease revoke" && strings.Contains(e.Subject, "lacks permission 'etcd:write'"):
		return "lease revoke delete"
	}
	return ""
}
