package authority

import (
	"context"
	"crypto/x509"
	"slices"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

// A named CA is rotated in the same phases as the cluster CA. The next and previous generations are
// stored in separate rows, named NAME.next and NAME.0, NAME.1 and so on.

// NamedRotation rotates named CAs. It delegates requests about the services root and the cluster CA
// to the parts that rotate them.
type NamedRotation struct {
	*base
	own         *ClusterIssuers
	directory   *Directory
	signers     *signers
	records     *records
	swarms      *Swarms
	ownRotation *ClusterRotation
	services    *servicesRotation
}

// Rotate performs one step of a CA's rotation.
func (nr *NamedRotation) Rotate(ctx context.Context, who policy.Principal, s pkitypes.RotationStep) (*pkitypes.Rotation, error) {
	if err := nr.own.ready(); err != nil {
		return nil, err
	}
	ctx, err := nr.AdministerCA(ctx, who, policy.CAManage, s.Name, actionReplace, s.String())
	if err != nil {
		return nil, err
	}
	if err := nr.ownRotation.prepare(ctx); err != nil {
		return nil, err
	}
	n, err := nr.directory.Lookup(ctx, s.Name)
	if err != nil {
		return nil, err
	}
	switch {
	case n.Name == servicesName:
		return nr.services.step(ctx, who, s)
	case n.Mode == pkitypes.ModeRole || n.Name == rootName:
		return nil, pkitypes.ErrBadRequest.WithHint("%s is part of the cluster CA; run holdfast rotate ca without a name", n.Name)
	case n.former || !n.certify:
		return nil, n.errNotCurrent()
	case n.Ended != nil:
		return nil, pkitypes.ErrDisabled.WithHint("enable the CA first: holdfast ca disable %s --undo", n.Name)
	case n.Mode == pkitypes.ModeExternal:
		return nil, pkitypes.ErrBadRequest.WithHint("%s is signed by an external CA; create a second external CA (holdfast ca create), make clients trust both, and reissue the certificates from the new CA", n.Name)
	}
	if err := nr.rotateNamed(ctx, who, n, s); err != nil {
		return nil, err
	}
	return nr.RotationOf(ctx, s.Name)
}

func (nr *NamedRotation) rotateNamed(ctx context.Context, who policy.Principal, n *CA, s pkitypes.RotationStep) error {
	switch phase, to := n.rotation.Phase, s.To; {
	case to == pkitypes.Staged && phase == pkitypes.Idle:
		return nr.stageNamed(ctx, who, n)
	case to == pkitypes.Staged:
		return pkitypes.ErrRotating.WithHint("see: holdfast rotate status %s", n.Name)
	case to == pkitypes.Applied && phase == pkitypes.Staged:
		return nr.applyNamed(ctx, n)
	case to == pkitypes.Idle && s.Cancel && phase == pkitypes.Staged, to == pkitypes.Idle && !s.Cancel && phase == pkitypes.Applied:
		return nr.finishOrCancel(ctx, n)
	}
	return pkitypes.ErrNotRotating.WithHint("see: holdfast rotate status %s", n.Name)
}

// RotationOf returns the status of a CA's rotation.
func (nr *NamedRotation) RotationOf(ctx context.Context, name string) (*pkitypes.Rotation, error) {
	n, err := nr.directory.Lookup(ctx, name)
	if err != nil {
		return nil, err
	}
	if n.baseName() == servicesName {
		return nr.services.describe(ctx)
	}
	if n.builtin() {
		return nr.ownRotation.Rotation(ctx)
	}
	r := n.rotation.describe()
	r.Addresses, err = nr.directory.newAddresses(ctx, n)
	return r, err
}

// recordOf returns the current row of a CA and its revision.
func (nr *NamedRotation) recordOf(ctx context.Context, name string) (r authorityRecord, revision int64, err error) {
	if revision, err = nr.space.Load(ctx, authorityKey(name), false, &r); err == nil && revision == 0 {
		err = pkitypes.ErrNoSuchAuthority
	}
	return r, revision, err
}

// holdersOf counts the valid certificates of n and stores the result in r.
func (nr *NamedRotation) holdersOf(ctx context.Context, n *CA, r *rotation) (err error) {
	r.Holders, r.Until, err = nr.records.countValid(ctx, map[policy.Role]certs.Authority{policy.RoleNone: {Certificate: n.Certificate()}})
	if r.Imported = n.record.Imported; r.Imported { // unrecorded certificates may be valid until the issuer expires
		r.Until = n.Certificate().NotAfter.UTC()
	}
	return err
}

func (nr *NamedRotation) stageNamed(ctx context.Context, who policy.Principal, n *CA) error {
	record, revision, err := nr.recordOf(ctx, n.Name)
	if err != nil {
		return err
	}
	if err := nr.swarms.checkNoSwarm(ctx, n); err != nil {
		return err
	}
	own := n.Certificate()
	if len(own.ExtKeyUsage)+len(own.UnknownExtKeyUsage) > 0 && !slices.Contains(own.ExtKeyUsage, x509.ExtKeyUsageAny) && n.record.Imported {
		return pkitypes.ErrBadRequest.WithHint("the certificate of %s is restricted to certain extended key usages, but a new certificate would be trusted for all usages. Create a replacement CA with the same restrictions, and import it under another name", n.Name)
	}
	subject, err := certs.SubjectOf(own)
	if err != nil {
		return err
	}
	src := nr.source()
	key, err := certs.GenerateKeyOf(src, certs.KindOf(own.PublicKey))
	if err != nil {
		return err
	}
	same := CreateRequest{Mode: n.Mode, Subject: subject, Life: own.NotAfter.Sub(own.NotBefore), Names: certs.SameConstraints(own)}
	if n.hasDefaultLifetime() {
		same.Life = rootLifetime
	}
	chain, err := nr.signers.newChain(ctx, who, src, key, same)
	if err != nil {
		return err
	}
	next := record
	next.Extended, next.CopiesExpire = record.Extended || n.extendedExpiry().After(own.NotAfter), nil
	if n.Mode == pkitypes.ModeInternal {
		anchor, err := certs.NewAnchor(src, chain[0], key) // create it now, because hosts restart programs whenever ca.pem changes
		if err != nil {
			return err
		}
		next.Anchor = anchor.Raw
	}
	next.Chain, next.Created, next.By, next.Rotation, next.Imported = ders(chain), src.Now, who.String(), nil, false
	r := rotation{Generation: n.rotation.Generation, Phase: pkitypes.Staged, Since: src.Now.UTC(), By: who.String(), NewRoot: true}
	if err := nr.holdersOf(ctx, n, &r); err != nil {
		return err
	}
	r.Manual = r.Holders > 0
	r.limitDeadline(own.NotAfter)
	record.Rotation = &r
	secret, err := nr.signers.sealKey("authority/"+n.Name+nextSuffix, key)
	if err != nil {
		return err
	}
	return nr.putNamed(ctx, n, revision, []state.Op{{Put: secret}}, map[string]authorityRecord{n.Name: record, n.Name + nextSuffix: next})
}

func (nr *NamedRotation) applyNamed(ctx context.Context, n *CA) error {
	former, revision, err := nr.recordOf(ctx, n.Name)
	if err != nil {
		return err
	}
	record, _, err := nr.recordOf(ctx, n.Name+nextSuffix)
	if err != nil {
		return err
	}
	kept := n.Name + numbered(n.rotation.Generation)
	var ops []state.Op
	for from, to := range map[string]string{n.Name: kept, n.Name + nextSuffix: n.Name} {
		key, err := nr.signers.openKey(ctx, "authority/"+from)
		if err != nil {
			return err
		}
		secret, err := nr.signers.sealKey("authority/"+to, key)
		if err != nil {
			return err
		}
		ops = append(ops, state.Op{Put: secret})
	}
	r := n.rotation
	r.Generation, r.Phase, r.Since = r.Generation+1, pkitypes.Applied, nr.o.Now().UTC()
	if err := nr.holdersOf(ctx, n, &r); err != nil {
		return err
	}
	// The policy may have changed since the next generation was staged.
	record.Policy, record.OCSPURLs, record.CRLLife, record.Rotation = former.Policy, former.OCSPURLs, former.CRLLife, &r
	if record.CRLURLs, record.IssuerURLs, err = nr.directory.nextAddresses(ctx, n); err != nil {
		return err
	}
	former.Rotation = nil
	ops = append(ops, caspace.Delete(secretKey("authority/"+n.Name+nextSuffix)), caspace.Delete(authorityKey(n.Name+nextSuffix)))
	return nr.putNamed(ctx, n, revision, ops, map[string]authorityRecord{n.Name: record, kept: former})
}

// finishOrCancel ends a rotation. It either discards the staged generation or deletes the key of
// the previous generation, which then stops signing CRLs.
func (nr *NamedRotation) finishOrCancel(ctx context.Context, n *CA) error {
	record, revision, err := nr.recordOf(ctx, n.Name)
	if err != nil {
		return err
	}
	rows := map[string]authorityRecord{}
	other := n.Name + nextSuffix
	var ops []state.Op
	if n.rotation.Phase == pkitypes.Staged {
		ops = append(ops, caspace.Delete(authorityKey(other)))
	} else {
		other = n.Name + numbered(n.rotation.Generation-1)
		former, _, err := nr.recordOf(ctx, other)
		if err != nil {
			return err
		}
		former.Keyless = true // its certificates can still be renewed
		rows[other] = former
	}
	record.Rotation = &rotation{Generation: n.rotation.Generation, Since: nr.o.Now().UTC(), By: n.rotation.By}
	rows[n.Name] = record
	return nr.putNamed(ctx, n, revision, append(ops, caspace.Delete(secretKey("authority/"+other))), rows)
}

// putNamed commits ops and rows, unless the row of n has changed since revision.
func (nr *NamedRotation) putNamed(ctx context.Context, n *CA, revision int64, ops []state.Op, rows map[string]authorityRecord) error {
	for name, record := range rows {
		row, err := putJSON(authorityKey(name), record)
		if err != nil {
			return err
		}
		ops = append(ops, state.Op{Put: row})
	}
	err := committed(nr.Transact(ctx, []state.Compare{caspace.Unchanged(authorityKey(n.Name), revision)}, ops))
	if err == nil {
		nr.o.Log.Info("advanced the rotation of a CA", "name", n.Name, "after", string(n.rotation.Phase))
	}
	return err
}

// advanceNamed performs the next step of a CA's rotation once the last certificate that the step
// would invalidate has expired.
func (nr *NamedRotation) advanceNamed(ctx context.Context, n *CA) error {
	r := &n.rotation
	switch {
	case n.Mode == pkitypes.ModeRoot && n.former:
		return nr.services.retire(ctx, false)
	case r.Phase == pkitypes.Idle || !nr.reached(r.Until) || nr.o.Core.FailedOver():
		return nil
	case r.Phase == pkitypes.Staged:
		return nr.applyNamed(ctx, n)
	}
	return nr.finishOrCancel(ctx, n)
}
