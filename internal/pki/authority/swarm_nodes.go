package authority

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

// checkManager returns an error unless who, whose certificate identifies it as a manager of the
// swarm, may send requests to n. The certificate must have been issued by n, or by the CA from
// which that swarm is migrating.
func (sw *Swarms) checkManager(ctx context.Context, n *CA, who policy.Principal, swarm string) (*swarmRecord, error) {
	presented, ok := who.Certificate()
	if !ok || n.Certificate() == nil {
		return nil, pkitypes.ErrNotManager
	}
	r := new(swarmRecord)
	if _, err := sw.space.Load(ctx, swarmKey(n.Name, swarm), false, r); err != nil {
		return nil, err
	}
	if !sw.o.Now().Before(r.Until) {
		r = new(swarmRecord)
	}
	if presented.Issuer == certs.KeyDigest(n.Certificate()) {
		return r, sw.refuseDemoted(ctx, n, presented, swarm)
	}
	roots, err := r.certificates()
	if err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(roots, func(c *x509.Certificate) bool { return certs.KeyDigest(c) == presented.Issuer }) {
		return nil, pkitypes.ErrNotManager.WithHint("the manager's certificate is from another CA, and the swarm %s is not migrating from that CA (holdfast swarm move %s)", swarm, n.Name)
	}
	return r, nil
}

// refuseDemoted returns an error if the node that presented a manager certificate has since been
// demoted. The certificate stays valid until it expires, so without this check the node could use
// the certificate to request a new manager certificate.
func (sw *Swarms) refuseDemoted(ctx context.Context, n *CA, presented policy.Certificate, swarm string) (err error) {
	defer func() {
		if errors.Is(err, pkitypes.ErrNoSuchCertificate) { // a restored cluster may lack a record
			err = nil
		}
	}()
	own, err := sw.records.issued(ctx, presented, false)
	if err != nil {
		return err
	}
	name, err := sw.row(ctx, swarmNodeKey(n.Name, own.Subject))
	if err != nil || name == nil {
		return err
	}
	newest, err := sw.records.issued(ctx, parseName(string(name)), false)
	if err == nil && newest.DN != own.DN && strings.Contains(newest.DN, "/O="+swarm+"/") {
		err = pkitypes.ErrNotManager.WithHint("the node has a newer certificate with a different role; promote the node again on a manager (docker node promote)")
	}
	return err
}

// EnrolNode is like Signing.Enrol for a node certificate requested by a manager of the same swarm.
// The caller must take swarm from the manager's certificate.
func (sw *Swarms) EnrolNode(ctx context.Context, who policy.Principal, swarm string, r SignRequest) (*Signed, error) {
	n, err := sw.directory.Lookup(ctx, r.Authority)
	if err != nil {
		return nil, err
	}
	if _, err := sw.checkManager(ctx, n, who, swarm); err != nil {
		if errors.Is(err, pkitypes.ErrNotManager) {
			sw.o.Core.RecordRefusal(who, actionIssue, err)
		}
		return nil, err
	}
	r.Profile, r.via = profileSwarmNode, viaSwarm
	return sw.signing.Enrol(ctx, who, r)
}

// CertifySwarm cross-signs the next root of a swarm that is allowed to leave the CA. who must be a
// manager of the swarm.
func (sw *Swarms) CertifySwarm(ctx context.Context, who policy.Principal, name, swarm string, request []byte) (*x509.Certificate, error) {
	n, err := sw.directory.Lookup(ctx, name)
	if err != nil {
		return nil, err
	}
	r, err := sw.checkManager(ctx, n, who, swarm)
	if err == nil && !r.Away {
		err = errLeaveNotAllowed.WithHint("ask an admin to run the following command on a swarm manager: holdfast swarm leave %s", n.Name)
	}
	if err != nil {
		sw.o.Core.RecordRefusal(who, actionIssue, err)
		return nil, err
	}
	csr, err := certs.ParseRequest(request)
	if err != nil {
		return nil, err
	}
	key, err := sw.signers.signer(ctx, n)
	if err != nil {
		return nil, err
	}
	made, err := certs.NewSwarmCA(sw.source(), certs.Authority{Certificate: n.Certificate(), Signer: key}, csr)
	if err != nil {
		return nil, err
	}
	subject, err := certs.SubjectOf(made)
	if err != nil {
		return nil, err
	}
	i := newIssuance(made, n.Certificate(), profileSwarmCA, viaSwarm, who)
	i.record.Subject, i.record.DN, i.record.Swarm, i.record.Renewable = subject.CommonName(), subject.String(), swarm, new(bool)
	i.add([]state.Compare{caspace.Unchanged(authorityKey(n.Name), n.revision)})
	done, err := sw.records.keep(ctx, who, i, actionIssue, fmt.Sprintf("%s certificate %s of %v for the swarm %s by the authority %s", profileSwarmCA, nameText(i.name), subject, swarm, n.Name))
	return made, committed(done, err)
}

// profileSwarmNode is the profile of certificates that a Docker swarm renews itself.
const profileSwarmNode = "swarm-node"

// recordNodeCertificate records a certificate as the newest certificate of a swarm node, and adds
// it to the renewal chain of the node's previous certificate.
func (s *Signing) recordNodeCertificate(ctx context.Context, n *CA, r SignRequest, made *certs.Certificate, i *issuance) error {
	if r.Subject != nil {
		if err := checkNodeSubject(n, r.Subject, made); err != nil {
			return err
		}
	}
	id := made.Subject.CommonName()
	i.add(nil, caspace.Put(swarmNodeKey(n.Name, id), []byte(nameText(i.name))))
	newest, record, err := s.records.newestOfNode(ctx, n, id, i)
	if err != nil || record == nil {
		return err
	}
	switch err := s.records.addToChain(ctx, i, newest, record); {
	case errors.Is(err, pkitypes.ErrRenewRevoked):
		return nodeRevoked(id)
	case !errors.Is(err, pkitypes.ErrRenewsTooOften): // if the chain is full, start a new chain rather than lock out the node
		return err
	}
	return nil
}

// newestOfNode returns the newest certificate of a swarm node, and makes the commit of i
// conditional on that certificate. record is nil if the node has no certificate. A swarm does not
// read CRLs and keeps requesting certificates for the nodes that it knows, so newestOfNode returns
// an error for a node whose certificate was revoked.
func (rs *records) newestOfNode(ctx context.Context, n *CA, id string, i *issuance) (newest policy.Certificate, record *issuedRecord, err error) {
	key := swarmNodeKey(n.Name, id)
	kv, err := rs.space.Get(ctx, key, false)
	if i.add([]state.Compare{caspace.Unchanged(key, caspace.Revision(kv))}); err != nil || kv == nil {
		return newest, nil, err
	}
	newest = parseName(string(kv.Value))
	var old revokedRecord
	revoked, err := rs.space.Load(ctx, state.RevokedKey(newest), false, &old)
	if err != nil {
		return newest, nil, err
	}
	i.add([]state.Compare{caspace.Unchanged(state.RevokedKey(newest), revoked)})
	if revoked != 0 && old.Reason != reasonSuperseded {
		return newest, nil, nodeRevoked(id)
	}
	if record, err = rs.issued(ctx, newest, false); errors.Is(err, pkitypes.ErrNoSuchCertificate) {
		err = nil
	}
	return newest, record, err
}

func nodeRevoked(id string) error {
	return errNodeRevoked.WithHint("remove the node from the swarm (docker node rm --force %s); the host can then rejoin as a new node", id)
}
