package authority

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"sync"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// Servers treat the common name of a client certificate as a user name. This file keeps the holders
// of grants, ACME accounts and swarm managers from obtaining the name of a subject or an etcd user,
// and finds the certificates that already have such a name.

// hostAdminName is the common name of the admin certificates on the members' hosts.
const hostAdminName = "admin"

// takenNames holds the names of the subjects and etcd users at one moment.
type takenNames struct {
	subjects *access.View
	users    *state.AuthView
}

// takenNames reads this member's local state.
func (b *base) takenNames() (t takenNames, err error) {
	err = b.o.Core.Examine(func(m *state.Machine) error {
		t = takenNames{m.Access(), m.Auth()}
		return nil
	})
	return t, err
}

func (t takenNames) has(name string) bool {
	return name == hostAdminName || t.users.Account(name) != nil || access.Get[*access.Subject](t.subjects, name) != nil
}

// collision returns the common name of leaf that belongs to an identity other than its requester, or
// "". The name of a grant's holder is its grantee. Admins and CA operators issue for others.
func (t takenNames) collision(r *issuedRecord, leaf *x509.Certificate) (string, error) {
	forClients := len(leaf.ExtKeyUsage)+len(leaf.UnknownExtKeyUsage) == 0 ||
		slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageClientAuth) || slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageAny)
	if !forClients || !r.delegated() {
		return "", nil
	}
	dn, err := certs.SubjectOf(leaf)
	for _, name := range dn.Get("commonName") { // servers disagree on which of several common names counts
		if t.has(name) && (r.Grant == "" || r.By != name) {
			return name, nil
		}
	}
	return "", err
}

// delegated reports whether the requester of the certificate had no permission to manage its CA.
func (r *issuedRecord) delegated() bool {
	return slices.Contains([]string{viaGrant, viaOIDC, viaACME, viaSwarm}, r.via())
}

// refuseTakenName returns an error if i would be a new client certificate with another identity's
// name. The caller has made a linearizable read during the request.
func (s *Signing) refuseTakenName(ctx context.Context, n *CA, i *issuance, grant *grantRecord) error {
	names, err := s.takenNames()
	if err != nil {
		return err
	}
	name, err := names.collision(&i.record, i.leaf)
	if err != nil || name == "" {
		return err
	}
	if i.record.needsProof() != nil || grant != nil && grant.CFSSL { // these clients renew by repeating their request
		if renews, err := s.holdsPredecessor(ctx, n, &i.record); err != nil || renews {
			return err
		}
	}
	return certs.ErrPolicy.WithHint("the common name %q belongs to another subject or user of the cluster; choose another name, or ask an admin for a grant to that name", name)
}

// holdsPredecessor reports whether the requester of next has a valid certificate from n with the same
// subject and profile. It reads all records of n, so only one request at a time may search.
func (s *Signing) holdsPredecessor(ctx context.Context, n *CA, next *issuedRecord) (bool, error) {
	s.searching.Lock()
	defer s.searching.Unlock()
	generations, err := s.directory.revocable(ctx, n)
	if err != nil {
		return false, err
	}
	found := false
	for _, g := range generations {
		issuer := certs.KeyDigest(g.Certificate())
		err := s.records.eachIssued(ctx, issuer, func(serial string, r *issuedRecord) (bool, error) {
			sameRequester := r.via() == next.via() && r.Grant == next.Grant && (r.By == next.By || r.via() == viaSwarm)
			if !sameRequester || r.DN != next.DN || r.Profile != next.Profile || s.o.Now().After(r.NotAfter) {
				return true, ctx.Err()
			}
			revoked, err := s.records.revocation(ctx, issuer, serial)
			found = err == nil && revoked == nil
			return !found, err
		})
		if err != nil || found {
			return found, err
		}
	}
	return false, nil
}

const (
	collisionStep = 2000 // records that one call of Collisions reads
	maxCollisions = 100  // certificates that are remembered
)

// collisionSearch is the progress of the search for certificates with the name of another identity.
// There is no index by name, so the search reads all records in steps, and begins again if a record
// or a name may have changed.
type collisionSearch struct {
	sync.Mutex
	inputs [3]uint64 // versions of the records, subjects and users when the pass began
	next   []byte    // the key at which the pass resumes; nil between passes
	found  map[string]bool
}

// Collisions lists the valid or renewable client certificates whose requester chose the name of
// another subject or user. It reads this member's local state. If there are more than collisionStep
// certificates, a new collision appears only after several calls.
func (in *Inventory) Collisions(ctx context.Context) (list []pkitypes.Credential, err error) {
	search := &in.search
	search.Lock()
	defer search.Unlock()
	revision := in.o.Core.Header(mvcc.SpaceCA).Revision
	names, err := in.takenNames()
	if err != nil {
		return nil, err
	}
	sources, err := in.sources(ctx, pkitypes.CredentialQuery{Kind: kindCertificate})
	if err != nil || len(sources) == 0 {
		return nil, err
	}
	found := map[string]bool{}
	examine := func(kv *mvcc.KV) error {
		if kv == nil || found[string(kv.Key)] || len(found) == maxCollisions {
			return nil
		}
		c, err := collidingCredential(ctx, sources, names, kv)
		if c != nil {
			found[string(kv.Key)], list = true, append(list, *c)
		}
		return err
	}
	for key := range search.found {
		kv, err := in.space.Get(ctx, []byte(key), true)
		if err = cmp.Or(err, examine(kv)); err != nil {
			return nil, err
		}
	}
	if inputs := [3]uint64{uint64(revision), names.subjects.SubjectChanges(), names.users.Revision()}; search.next == nil && inputs != search.inputs {
		search.inputs, search.next = inputs, []byte(caspace.IssuedRows)
	}
	if search.next != nil {
		span, seen := caspace.Prefix(caspace.IssuedRows), 0
		span.Start = search.next
		var next []byte
		err := in.space.Scan(ctx, span, true, func(kv *mvcc.KV) error {
			if seen++; seen == collisionStep {
				next = bytes.Clone(kv.Key)
				return caspace.ErrStop
			}
			return examine(kv)
		})
		if err != nil {
			return nil, err
		}
		search.next = next
	}
	search.found = found
	slices.SortFunc(list, func(a, b pkitypes.Credential) int { return cmp.Compare(a.ID, b.ID) })
	return list, nil
}

// collidingCredential describes the certificate in a row if it still grants access under the name of
// another identity. Otherwise it returns nil.
func collidingCredential(ctx context.Context, sources []CredentialRows, names takenNames, kv *mvcc.KV) (*pkitypes.Credential, error) {
	var r issuedRecord
	if err := caspace.Decode(kv, &r); err != nil || !r.delegated() || r.DER == nil || !names.has(r.Subject) && strings.Count(r.DN, "/CN=") < 2 {
		return nil, err
	}
	leaf, err := pemfile.ParseCertificate(r.DER)
	if err != nil {
		return nil, fmt.Errorf("read row %s: %w", kv.Key, err)
	}
	name, err := names.collision(&r, leaf)
	if err != nil || name == "" {
		return nil, err
	}
	for _, rows := range sources {
		if serial, ok := strings.CutPrefix(string(kv.Key), rows.Prefix); ok {
			c, err := rows.Read(ctx, serial, kv.Value)
			if c != nil {
				c.Subject = name
			}
			return c, err
		}
	}
	return nil, nil
}
