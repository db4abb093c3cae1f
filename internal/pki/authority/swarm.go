package authority

import (
	"context"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// A Docker swarm can use a named CA as its external CA. The leading manager requests the node
// certificates, and authenticates with its own certificate from that CA. While a swarm migrates to
// the CA, its managers still have certificates from the swarm's previous CA. Migrating a swarm to
// another CA requires cross-signing the swarm's next root. Both kinds of migration require admin
// approval, which applies to one swarm for a limited time.

// Errors related to Docker swarms.
var (
	errLeaveNotAllowed = fault.New(fault.Denied, "migrating this swarm to another CA requires admin approval")
	errNodeRevoked     = fault.New(fault.Denied, "the node's certificate has been revoked")
	errSharedSwarm     = fault.New(fault.Conflict, "other swarms also use this CA")
	errUsedBySwarm     = fault.New(fault.Conflict, "a Docker swarm uses this CA")
)

// swarmMoveLife is how long an admin's permission to migrate lasts. The period is long because a
// single unavailable node delays the migration of the whole swarm.
const swarmMoveLife = 7 * 24 * time.Hour

const (
	actionSwarm    = "swarm move"
	profileSwarmCA = "swarm-ca" // profile of a swarm's next root
	minSwarmCA     = 366 * 24 * time.Hour
	swarmPage      = 200 // maximum number of certificates revoked per call
	reasonReplaced = "superseded"
)

// swarmRecord is the row of a swarm that is migrating.
type swarmRecord struct {
	Roots [][]byte  `json:"roots,omitempty"` // DER; managers may authenticate with certificates from these roots
	Away  bool      `json:"away,omitempty"`  // the swarm may have its next root cross-signed
	Until time.Time `json:"until"`
	By    string    `json:"by"`
}

func swarmKey(authority, swarm string) []byte {
	return []byte(caspace.SwarmRows + authority + "/" + swarm)
}

// swarmNodeKey returns the key of the row that holds the ISSUER/SERIAL of a node's newest
// certificate.
func swarmNodeKey(authority, node string) []byte {
	return []byte(caspace.SwarmNodeRows + authority + "/" + node)
}

// IsSwarmID reports whether s has the form of Docker Swarm's random IDs, which are 25 base-36
// digits. A host name is very unlikely to have this form.
func IsSwarmID(s string) bool {
	return len(s) == 25 && strings.Trim(s, "0123456789abcdefghijklmnopqrstuvwxyz") == ""
}

// Swarms acts as the external CA of Docker swarms, and migrates swarms to and from a named CA.
type Swarms struct {
	*base
	directory *Directory
	signers   *signers
	records   *records
	signing   *Signing
	revoker   *Revoker
}

// swarmAuthority looks up a CA and returns an error unless a swarm can use the CA.
func (sw *Swarms) swarmAuthority(ctx context.Context, name string) (*CA, error) {
	n, err := sw.directory.Lookup(ctx, name)
	switch {
	case err != nil:
		return nil, err
	case n.builtin():
		return nil, pkitypes.ErrBadRequest.WithHint("%s is a built-in CA; create a separate CA for the swarm (holdfast ca create NAME --profiles swarm-node,server)", n.Name)
	case n.Certificate() == nil:
		return nil, pkitypes.ErrAwaitingCertificate
	}
	return n, nil
}

// SwarmRoot returns the certificate that a swarm uses as its root. Each call creates a new
// certificate for the same key and subject.
func (sw *Swarms) SwarmRoot(ctx context.Context, who policy.Principal, name string) (*x509.Certificate, error) {
	ctx, err := sw.permitOn(ctx, who, policy.CAManage, name, actionSwarm)
	if err != nil {
		return nil, err
	}
	n, err := sw.swarmAuthority(ctx, name)
	if err != nil {
		return nil, err
	}
	key, err := sw.signers.signer(ctx, n)
	if err != nil {
		return nil, err
	}
	return certs.NewSwarmRoot(sw.source(), n.Certificate(), key)
}

// MoveSwarm grants or withdraws a swarm's permission to migrate. more is true if a departed swarm
// still has certificates to revoke, in which case the caller must call MoveSwarm again.
func (sw *Swarms) MoveSwarm(ctx context.Context, who policy.Principal, s pkitypes.SwarmStep) (more bool, err error) {
	if ctx, err = sw.permitOn(ctx, who, policy.CAManage, s.Authority, actionSwarm); err != nil {
		return false, err
	}
	n, err := sw.swarmAuthority(ctx, s.Authority)
	if err != nil {
		return false, err
	}
	if !IsSwarmID(s.Swarm) {
		return false, pkitypes.ErrBadRequest.WithHint("%q is not a swarm ID: expected 25 digits and lowercase letters (see docker info)", s.Swarm)
	}
	record := swarmRecord{Until: sw.o.Now().UTC().Add(swarmMoveLife).Truncate(time.Second), By: who.String()}
	switch s.Way {
	case pkitypes.SwarmIn:
		record.Roots = ders(s.Roots)
		err = sw.mayMoveIn(ctx, n, s)
	case pkitypes.SwarmAway:
		record.Away = true
		if !s.Shared {
			err = sw.checkAlone(ctx, n, s.Swarm)
		}
	case pkitypes.SwarmStays, pkitypes.SwarmGone:
		return sw.settleSwarm(ctx, who, n, s)
	default:
		err = pkitypes.ErrBadRequest.WithHint("the \"way\" field must be \"in\", \"away\", \"stays\" or \"gone\", not %q", s.Way)
	}
	if err != nil {
		return false, err
	}
	if err := sw.o.Core.RecordControl(who, actionSwarm, fmt.Sprintf("%s, %s, authority %s, until %s", s.Swarm, s.Way, n.Name, record.Until.Format(time.RFC3339))); err != nil {
		return false, err
	}
	return false, committed(sw.commitJSON(ctx, who, swarmKey(n.Name, s.Swarm), record, caspace.Unchanged(authorityKey(n.Name), n.revision)))
}

// mayMoveIn returns an error if the swarm is incompatible with the CA. Without this check, Docker
// would detect the problem only after some nodes had already migrated.
func (sw *Swarms) mayMoveIn(ctx context.Context, n *CA, s pkitypes.SwarmStep) error {
	own := n.Certificate()
	if len(s.Roots) == 0 {
		return pkitypes.ErrBadRequest.WithHint("specify the swarm's current root certificate (see docker swarm ca)")
	}
	for _, c := range s.Roots {
		if !c.IsCA || certs.KeyDigest(c) == certs.KeyDigest(own) {
			return pkitypes.ErrBadRequest.WithHint("the certificate of %q is not a swarm root that can migrate to %s", c.Subject, n.Name)
		}
	}
	if own.NotAfter.Before(sw.o.Now().Add(minSwarmCA)) {
		return pkitypes.ErrBadRequest.WithHint("%s expires at %s, but Docker requires a CA that is valid for at least a year; rotate it first (holdfast rotate ca %s)", n.Name, own.NotAfter.UTC().Format(time.RFC3339), n.Name)
	}
	key, err := sw.signers.signer(ctx, n)
	if err != nil {
		return err
	}
	form, err := n.profile(profileSwarmNode)
	if err != nil {
		return err
	}
	if !slices.Contains(n.Policy.Profiles, profileServer) {
		return certs.ErrPolicy.WithHint("the swarm's signing endpoint needs a certificate with the server profile, which %s does not issue; run: holdfast ca policy %s --profiles %s,server", n.Name, n.Name, strings.Join(n.Policy.Profiles, ","))
	}
	src := sw.source()
	node, err := certs.GenerateKey(src.Rand)
	if err != nil {
		return err
	}
	csr, err := certs.NewNodeRequest(src, node)
	if err != nil {
		return err
	}
	id := strings.Repeat("0", 25)
	subject := certs.DN{{Name: "organizationName", Value: s.Swarm}, {Name: "organizationalUnitName", Value: "swarm-manager"}, {Name: "commonName", Value: id}}
	made, err := n.Policy.Certify(src, certs.Authority{Certificate: own, Signer: key, Above: n.Chain[1:]}, // this test certificate is discarded
		certs.Order{Form: form, Request: csr, Subject: subject, Hosts: []string{"swarm-manager", id, "swarm-ca"}})
	if err != nil {
		return n.withPolicyHint(err)
	}
	return checkNodeSubject(n, subject, made)
}

// checkNodeSubject returns an error if the policy has dropped part of a node's subject. Docker
// reads the swarm ID, the role and the node ID from the subject.
func checkNodeSubject(n *CA, want certs.DN, made *certs.Certificate) error {
	if made.Subject.String() == want.String() {
		return nil
	}
	return certs.ErrPolicy.WithHint("a swarm node's certificate must have the subject %s, but the policy of %s changes it to %s; allow organizationName, organizationalUnitName and commonName (holdfast ca policy %s)", want, n.Name, made.Subject, n.Name)
}

// eachSwarmCertificate calls each for every valid swarm certificate that n has issued, with the ID
// of the swarm that it belongs to.
func (sw *Swarms) eachSwarmCertificate(ctx context.Context, n *CA, each func(serial, swarm string) (on bool)) error {
	issuer := certs.KeyDigest(n.Certificate())
	return sw.records.eachIssued(ctx, issuer, func(serial string, r *issuedRecord) (bool, error) {
		if r.Profile != profileSwarmNode && r.Profile != profileSwarmCA || sw.o.Now().After(r.NotAfter) {
			return true, nil
		}
		if old, err := sw.records.revocation(ctx, issuer, serial); err != nil || old != nil {
			return true, err
		}
		leaf, err := pemfile.ParseCertificate(r.DER)
		if err != nil {
			return false, fmt.Errorf("failed to decode the record of certificate %s: %w", serial, err)
		}
		swarm := r.Swarm // the subject of a next root does not contain the swarm ID
		if len(leaf.Subject.Organization) > 0 {
			swarm = leaf.Subject.Organization[0]
		}
		return each(serial, swarm), nil
	})
}

// checkAlone returns an error if another swarm uses the CA. A departing swarm has its next root
// cross-signed, and its managers could use that root's key to create nodes in the other swarm.
func (sw *Swarms) checkAlone(ctx context.Context, n *CA, swarm string) error {
	other := ""
	err := sw.eachSwarmCertificate(ctx, n, func(_, s string) bool {
		if s != swarm {
			other = s
		}
		return other == ""
	})
	if err == nil && other != "" {
		err = errSharedSwarm.WithHint("the managers of this swarm would be able to join the swarm %s as nodes; add --shared if that is acceptable\n%s", other, goneSwarmHint(n))
	}
	return err
}

// checkNoSwarm returns an error if a swarm uses the CA, because a swarm cannot follow a key
// rotation.
func (sw *Swarms) checkNoSwarm(ctx context.Context, n *CA) error {
	var swarms []string
	err := sw.eachSwarmCertificate(ctx, n, func(_, s string) bool {
		if !slices.Contains(swarms, s) {
			swarms = append(swarms, s)
		}
		return len(swarms) < 10
	})
	if err == nil && len(swarms) > 0 {
		err = errUsedBySwarm.WithHint("on a manager of the swarm %s, run `holdfast swarm leave %s`; then rotate the CA and run `holdfast swarm move %s` on the manager\n%s", strings.Join(swarms, ", "), n.Name, n.Name, goneSwarmHint(n))
	}
	return err
}

// goneSwarmHint returns the remedy for a swarm that has valid certificates, but no manager.
func goneSwarmHint(n *CA) string {
	return fmt.Sprintf("if that swarm no longer exists, find its certificates with `holdfast cert list %s`, and revoke each with `holdfast cert revoke %[1]s SERIAL`", n.Name)
}

// settleSwarm withdraws a swarm's permission to migrate. If the swarm has left the CA, it also
// revokes the certificates of the swarm's nodes and next root.
func (sw *Swarms) settleSwarm(ctx context.Context, who policy.Principal, n *CA, s pkitypes.SwarmStep) (more bool, err error) {
	kv, err := sw.space.Get(ctx, swarmKey(n.Name, s.Swarm), false)
	if err != nil || kv == nil {
		return false, err
	}
	var r swarmRecord
	if err := caspace.Decode(kv, &r); err != nil {
		return false, err
	}
	if s.Way == pkitypes.SwarmGone && r.Away {
		if more, err := sw.revokeSwarm(ctx, who, n, s.Swarm); err != nil || more {
			return more, err
		}
	}
	if err := sw.o.Core.RecordControl(who, actionSwarm, fmt.Sprintf("%s, %s, authority %s", s.Swarm, s.Way, n.Name)); err != nil {
		return false, err
	}
	return false, sw.remove(ctx, []*mvcc.KV{kv})
}

// revokeSwarm revokes one page of the certificates that n has issued to a swarm.
func (sw *Swarms) revokeSwarm(ctx context.Context, who policy.Principal, n *CA, swarm string) (more bool, err error) {
	var serials []string
	err = sw.eachSwarmCertificate(ctx, n, func(serial, s string) bool {
		if s == swarm {
			serials = append(serials, serial)
		}
		return len(serials) < swarmPage
	})
	if err != nil {
		return false, err
	}
	for _, serial := range serials {
		if _, err := sw.revoker.Revoke(ctx, who, RevokeRequest{Authority: n.Name, Serial: serial, Reason: reasonReplaced}); err != nil {
			return false, err
		}
	}
	return len(serials) == swarmPage, nil
}

func (r *swarmRecord) certificates() (list []*x509.Certificate, err error) {
	for _, der := range r.Roots {
		c, err := pemfile.ParseCertificate(der)
		if err != nil {
			return nil, err
		}
		list = append(list, c)
	}
	return list, nil
}

// SwarmIssuers returns a CA and the roots of the swarms that are migrating to it, from this
// member's local state. Clients with a certificate from any of these issuers may send requests,
// which EnrolNode then authorizes.
func (sw *Swarms) SwarmIssuers(ctx context.Context, name string) (n *CA, roots []*x509.Certificate, err error) {
	if n, err = sw.directory.lookup(ctx, name, true); err != nil {
		return nil, nil, err
	}
	err = sw.space.Scan(ctx, caspace.Prefix(string(swarmKey(name, ""))), true, func(kv *mvcc.KV) error {
		var r swarmRecord
		if err := caspace.Decode(kv, &r); err != nil || !sw.o.Now().Before(r.Until) {
			return err
		}
		list, err := r.certificates()
		roots = append(roots, list...)
		return err
	})
	return n, roots, err
}
