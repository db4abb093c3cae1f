package authority

import (
	"context"
	"encoding/hex"
	"errors"
	"slices"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

func (d *Describer) roots() (digests []string) {
	for _, root := range d.own.Roots() {
		digest := certs.RootDigest(root)
		digests = append(digests, hex.EncodeToString(digest[:]))
	}
	return digests
}

// Members returns the addresses (HOST:PORT) of the members' public ports.
func (d *Describer) Members() []string { return d.o.AllEndpoints() }

// Origin returns where certificates issued by n can be renewed, or nil if they cannot be renewed.
func (d *Describer) Origin(n *CA) *pkitypes.Origin {
	members := d.o.AllEndpoints()
	if !n.certify || n.Ended != nil || len(members) == 0 {
		return nil
	}
	return &pkitypes.Origin{Authority: n.Name, Members: members, Roots: d.roots(), Cluster: memberName(d.o.Cluster), Standbys: d.standbys()}
}

// standbyList is the result of Options.Standbys at a revision of SpaceCA.
type standbyList struct {
	revision  int64
	endpoints []string
}

// standbys returns the public endpoints of the standbys. Certificates that are committed together
// share one read, because any write to SpaceCA invalidates the cached list.
func (d *Describer) standbys() []string {
	if d.o.Standbys == nil {
		return nil
	}
	revision := d.o.Core.Header(mvcc.SpaceCA).Revision // read first, so that the list is at least as new
	known := d.knownStandbys.Load()
	if known == nil || known.revision != revision {
		endpoints, err := d.o.Standbys()
		if err != nil {
			d.o.Log.Debug("failed to read the standbys", "error", err)
			return nil
		}
		known = &standbyList{revision, endpoints}
		d.knownStandbys.Store(known)
	}
	return slices.Clone(known.endpoints)
}

// Trust returns the information that a host needs to trust a CA and reach the members. It reads
// this member's local state.
func (d *Describer) Trust(ctx context.Context, name string) (*pkitypes.Trust, error) {
	n, err := d.directory.lookup(ctx, name, true)
	if err != nil {
		return nil, err
	}
	t, err := d.trustIn(ctx, n)
	if err != nil {
		return nil, err
	}
	t.Cluster, t.Members, t.Standbys = memberName(d.o.Cluster), d.o.AllEndpoints(), d.standbys()
	t.Time = d.now()
	t.Stale, t.TakenOver = d.o.Core.Health(ctx, core.HealthLeader) != nil, d.o.Core.FailedOver()
	if d.o.Locate != nil {
		err = d.o.Locate(ctx, t)
	}
	if n.Mode != pkitypes.ModeRole {
		t.Endpoints = nil
	} else if err == nil && d.o.Discovery != nil && (n.role == policy.RoleAgent || n.role == policy.RoleAdmin) {
		t.Discovery, err = d.o.Discovery(ctx)
	}
	return t, err
}

// trustIn returns the trust anchors and CRL names for relying parties of n.
func (d *Describer) trustIn(ctx context.Context, n *CA) (*pkitypes.Trust, error) {
	if n.Certificate() == nil {
		return nil, pkitypes.ErrAwaitingCertificate
	}
	anchors, err := d.directory.Anchors(ctx, n)
	if err != nil {
		return nil, err
	}
	t := &pkitypes.Trust{CA: string(certs.EncodeCertificates(anchors...)), Roots: d.roots(), Lists: []string{n.Name}, Extended: n.record.Extended}
	if n.rotation.Phase == pkitypes.Applied && n.Mode != pkitypes.ModeRole {
		t.Lists = append(t.Lists, n.Name+numbered(n.rotation.Generation-1))
	}
	if d.directory.NameAt(ctx, n.Name, "/v1/crl/"+n.Name+".crl") != n.Name {
		t.Lists[0] = n.keyedName()
	}
	keys, err := d.directory.generations(ctx, n)
	if err != nil {
		return nil, err
	}
	for i, name := range t.Lists {
		delta, err := d.crls.deltas(keys[i]).served(ctx)
		if err != nil {
			return nil, err
		}
		if delta != nil {
			t.Deltas = append(t.Deltas, name)
		}
	}
	t.Replaced, err = d.replacedBy(ctx, n)
	return t, err
}

// replacedBy returns the PEM-encoded certificates of the most recent previous generations of n.
func (d *Describer) replacedBy(ctx context.Context, n *CA) (string, error) {
	generation := n.rotation.Generation
	if n.Mode == pkitypes.ModeRole && !n.former {
		generation = d.own.current().rotation.Generation
	}
	var text []byte
	for g := max(0, generation-maxLinks); g < generation; g++ {
		if n.Mode == pkitypes.ModeRole {
			cert, err := d.own.appliedCertificate(ctx, n.Name+numbered(g))
			if err != nil || cert == nil {
				return "", err
			}
			text = append(text, certs.EncodeCertificates(cert)...)
			continue
		}
		former, err := d.directory.lookup(ctx, n.Name+numbered(g), true)
		if errors.Is(err, pkitypes.ErrNoSuchAuthority) { // that rotation happened in another cluster
			continue
		}
		if err != nil {
			return "", err
		}
		text = append(text, certs.EncodeCertificates(former.Certificate())...)
	}
	return string(text), nil
}
