package authority

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// A Docker swarm has an authority as its CA: the leading manager asks for the certificates of nodes, and shows its own, which the authority has issued.
// A swarm that moves in has its managers' certificates from its former CA, and one that moves away wants its next root certified. An admin allows either
// for one swarm and for some time.

// The errors of swarms.
var (
	errStays       = fault.New(fault.Denied, "no admin has allowed this swarm to move away")
	errNodeRevoked = fault.New(fault.Denied, "the certificate of this node was revoked")
	errSharedSwarm = fault.New(fault.Conflict, "other swarms have this authority as their CA too")
	errSwarmHere   = fault.New(fault.Conflict, "a Docker swarm has this authority as its CA")
)

// swarmMoveLife is how long an admin's permission lasts: a node that is down holds up the whole swarm.
const swarmMoveLife = 7 * 24 * time.Hour

const (
	actionSwarm    = "swarm move"
	profileSwarmCA = "swarm-ca" // of a swarm's next root
	minSwarmCA     = 366 * 24 * time.Hour
	swarmPage      = 200 // certificates that one call revokes
	reasonReplaced = "superseded"
)

// swarmRecord is the row of a swarm that moves.
type swarmRecord struct {
	Roots [][]byte  `json:"roots,omitempty"` // DER: its managers may ask with certificates of these
	Away  bool      `json:"away,omitempty"`  // it may have its next root certified
	Until time.Time `json:"until"`
	By    string    `json:"by"`
}

func swarmKey(authority, swarm string) []byte { return []byte("swarm/" + authority + "/" + swarm) }

// swarmNodeKey returns the key of a row with the newest certificate of a node, as ISSUER/SERIAL.
func swarmNodeKey(authority, node string) []byte {
	return []byte("swarm-node/" + authority + "/" + node)
}

// IsSwarmID reports whether s has the form of a swarm's random ids: 25 digits of base 36. No host has such a name by chance.
func IsSwarmID(s string) bool {
	return len(s) == 25 && strings.Trim(s, "0123456789abcdefghijklmnopqrstuvwxyz") == ""
}

// Swarms is the external CA of Docker swarms, and moves them in and out.
type Swarms struct {
	*base
	directory *Directory
	signers   *signers
	records   *records
	signing   *Signing
	revoker   *Revoker
}

// swarmAuthority returns an authority that can be the CA of a swarm.
func (sw *Swarms) swarmAuthority(ctx context.Context, who policy.Principal, name string) (*Named, error) {
	if err := sw.mayAdminister(who, actionSwarm); err != nil {
		return nil, err
	}
	n, err := sw.directory.Lookup(ctx, name)
	switch {
	case err != nil:
		return nil, err
	case n.Mode == pkitypes.ModeRole || n.Mode == pkitypes.ModeRoot:
		return nil, pkitypes.ErrBadRequest.WithHint("%s is the cluster's own: make an authority for the swarm (holdfast ca init NAME --profiles swarm-node,server)", n.Name)
	case n.Certificate() == nil:
		return nil, pkitypes.ErrWaiting
	}
	return n, nil
}

// SwarmRoot returns the certificate that a swarm gets as its root. Each call makes another one for the same key and name.
func (sw *Swarms) SwarmRoot(ctx context.Context, who policy.Principal, name string) (*x509.Certificate, error) {
	n, err := sw.swarmAuthority(ctx, who, name)
	if err != nil {
		return nil, err
	}
	key, err := sw.signers.signer(ctx, n)
	if err != nil {
		return nil, err
	}
	return certs.NewSwarmRoot(certs.Source{Now: sw.o.Now(), Rand: sw.o.Rand}, n.Certificate(), key)
}

// MoveSwarm allows a swarm to move, or ends that. more is true if certificates of a swarm that has moved away are left to revoke: then the caller calls
// again.
func (sw *Swarms) MoveSwarm(ctx context.Context, who policy.Principal, s pkitypes.SwarmStep) (more bool, err error) {
	n, err := sw.swarmAuthority(ctx, who, s.Authority)
	if err != nil {
		return false, err
	}
	if !IsSwarmID(s.Swarm) {
		return false, pkitypes.ErrBadRequest.WithHint("%q is not the id of a swarm, which has 25 digits and lower-case letters (docker info)", s.Swarm)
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
		err = pkitypes.ErrBadRequest.WithHint("the way is in, away, stays or gone, not %q", s.Way)
	}
	if err != nil {
		return false, err
	}
	if err := sw.o.Core.RecordControl(who, actionSwarm, fmt.Sprintf("%s, %s, authority %s, until %s", s.Swarm, s.Way, n.Name, record.Until.Format(time.RFC3339))); err != nil {
		return false, err
	}
	row, err := putJSON(swarmKey(n.Name, s.Swarm), record)
	if err != nil {
		return false, err
	}
	done, err := sw.commit(ctx, who, []state.Compare{unchanged(authorityKey(n.Name), n.revision)}, row)
	if err == nil && !done {
		err = pkitypes.ErrMoved
	}
	return false, err
}

// mayMoveIn returns an error if the swarm could not work with the authority. Docker would find out with half of the nodes changed.
func (sw *Swarms) mayMoveIn(ctx context.Context, n *Named, s pkitypes.SwarmStep) error {
	own := n.Certificate()
	if len(s.Roots) == 0 {
		return pkitypes.ErrBadRequest.WithHint("the swarm's present root is missing (docker swarm ca)")
	}
	for _, c := range s.Roots {
		if !c.IsCA || certs.KeyDigest(c) == certs.KeyDigest(own) {
			return pkitypes.ErrBadRequest.WithHint("the certificate of %q is not the root of a swarm that could move to %s", c.Subject, n.Name)
		}
	}
	if own.NotAfter.Before(sw.o.Now().Add(minSwarmCA)) {
		return pkitypes.ErrBadRequest.WithHint("%s ends at %s, and Docker wants a CA that lasts for a year: replace it first (holdfast rotate ca %s)", n.Name, own.NotAfter.UTC().Format(time.RFC3339), n.Name)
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
		return certs.ErrPolicy.WithHint("the endpoint for the swarm needs a certificate of the profile server, which %s does not issue: holdfast ca policy %s --profiles %s,server", n.Name, n.Name, strings.Join(n.Policy.Profiles, ","))
	}
	src := certs.Source{Now: sw.o.Now(), Rand: sw.o.Rand}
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
	made, err := n.Policy.Certify(src, certs.Authority{Certificate: own, Signer: key, Above: n.Chain[1:]}, // nobody gets this certificate
		certs.Order{Form: form, Request: csr, Subject: subject, Hosts: []string{"swarm-manager", id, "swarm-ca"}})
	if err != nil {
		return n.refusal(err)
	}
	return wholeSubject(n, subject, made)
}

// wholeSubject returns an error if the policy leaves out what makes a node a node: a swarm knows its swarm, role and id by the subject.
func wholeSubject(n *Named, want certs.DN, made *certs.Certificate) error {
	if made.Subject.String() == want.String() {
		return nil
	}
	return certs.ErrPolicy.WithHint("the certificate of a swarm's node has to say %s, and the policy of %s makes it %s: allow organizationName, organizationalUnitName and commonName (holdfast ca policy %s)", want, n.Name, made.Subject, n.Name)
}

// swarmsOf calls each with the valid certificates of nodes that an authority has issued, and with the swarm that they belong to.
func (sw *Swarms) swarmsOf(ctx context.Context, n *Named, each func(serial, swarm string) (on bool)) error {
	issuer := certs.KeyDigest(n.Certificate())
	return sw.records.eachIssued(ctx, issuer, func(serial string, r *issuedRecord) (bool, error) {
		if r.Profile != profileSwarmNode && r.Profile != profileSwarmCA || sw.o.Now().After(r.NotAfter) {
			return true, nil
		}
		if old, err := sw.records.revocation(ctx, issuer, serial); err != nil || old != nil {
			return true, err
		}
		leaf, err := x509.ParseCertificate(r.DER)
		if err != nil {
			return false, fmt.Errorf("the row of the certificate %s: %w", serial, err)
		}
		swarm := r.Swarm // of a next root, whose subject does not say it
		if len(leaf.Subject.Organization) > 0 {
			swarm = leaf.Subject.Organization[0]
		}
		return each(serial, swarm), nil
	})
}

// checkAlone returns an error if another swarm has the authority as its CA. One that moves away has its next root certified, whose key its managers have:
// with it they could make nodes of the other swarm.
func (sw *Swarms) checkAlone(ctx context.Context, n *Named, swarm string) error {
	other := ""
	err := sw.swarmsOf(ctx, n, func(_, s string) bool {
		if s != swarm {
			other = s
		}
		return other == ""
	})
	if err == nil && other != "" {
		err = errSharedSwarm.WithHint("managers of this swarm could then make themselves nodes of the swarm %s. If they may, add --shared", other)
	}
	return err
}

// checkNoSwarm returns an error if a swarm has the authority as its CA: it would not follow to another key.
func (sw *Swarms) checkNoSwarm(ctx context.Context, n *Named) error {
	var swarms []string
	err := sw.swarmsOf(ctx, n, func(_, s string) bool {
		if !slices.Contains(swarms, s) {
			swarms = append(swarms, s)
		}
		return len(swarms) < 10
	})
	if err == nil && len(swarms) > 0 {
		err = errSwarmHere.WithHint("the swarm %s: on a manager of it, `holdfast swarm leave %s`; then replace the authority, and `holdfast swarm move %s` there", strings.Join(swarms, ", "), n.Name, n.Name)
	}
	return err
}

// settleSwarm ends what was allowed to a swarm. If it has gone, the certificates of its nodes are revoked, and so is that of its next root.
func (sw *Swarms) settleSwarm(ctx context.Context, who policy.Principal, n *Named, s pkitypes.SwarmStep) (more bool, err error) {
	kv, err := sw.kv(ctx, swarmKey(n.Name, s.Swarm))
	if err != nil || kv == nil {
		return false, err
	}
	r, err := parseSwarm(kv)
	if err != nil {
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

// revokeSwarm revokes a page of what a swarm has from an authority.
func (sw *Swarms) revokeSwarm(ctx context.Context, who policy.Principal, n *Named, swarm string) (more bool, err error) {
	var serials []string
	err = sw.swarmsOf(ctx, n, func(serial, s string) bool {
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

func parseSwarm(kv *mvcc.KV) (*swarmRecord, error) {
	r := new(swarmRecord)
	if err := json.Unmarshal(kv.Value, r); err != nil {
		return nil, fmt.Errorf("the row %s: %w", kv.Key, err)
	}
	return r, nil
}

func (r *swarmRecord) certificates() (list []*x509.Certificate, err error) {
	for _, der := range r.Roots {
		c, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, err
		}
		list = append(list, c)
	}
	return list, nil
}

// SwarmIssuers returns an authority, and the roots of the swarms that move in, in the state that this member has applied: who shows a certificate of one
// of them may ask, and Node decides.
func (sw *Swarms) SwarmIssuers(ctx context.Context, name string) (n *Named, roots []*x509.Certificate, err error) {
	if n, err = sw.directory.lookup(ctx, name, true); err != nil {
		return nil, nil, err
	}
	err = sw.scan(ctx, storage.Span{Start: swarmKey(name, ""), End: []byte("swarm/" + name + "0")}, true, func(kv *mvcc.KV) error {
		r, err := parseSwarm(kv)
		if err != nil || !sw.o.Now().Before(r.Until) {
			return err
		}
		list, err := r.certificates()
		roots = append(roots, list...)
		return err
	})
	return n, roots, err
}
