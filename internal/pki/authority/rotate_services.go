package authority

import (
	"context"
	"slices"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

// servicesRotation rotates the services root, which signs the internal CAs. The new root certifies
// only new keys, because anyone who had the previous root key also had the keys of the CAs below
// it. Issued certificates are therefore unaffected until each internal CA is rotated. Previous
// roots are named services.0, services.1 and so on, and sign CRLs until no CA depends on them.
type servicesRotation struct {
	*base
	directory *Directory
	signers   *signers
	crls      *CRLs
}

func (n *CA) issuedBy(root *CA) bool {
	return n.Mode == pkitypes.ModeInternal && len(n.Chain) > 1 && n.Chain[1].Equal(root.Certificate())
}

func formerRoots(all []*CA) []*CA {
	return slices.DeleteFunc(slices.Clone(all), func(n *CA) bool { return n.Mode != pkitypes.ModeRoot || !n.former })
}

// below returns the unexpired CAs in all that were signed by one of roots.
func (s *servicesRotation) below(all []*CA, roots ...*CA) []*CA {
	return slices.DeleteFunc(slices.Clone(all), func(n *CA) bool {
		return !slices.ContainsFunc(roots, n.issuedBy) || s.o.Now().After(n.Certificate().NotAfter)
	})
}

// read returns the rotation state, its revision and all CAs.
func (s *servicesRotation) read(ctx context.Context) (r rotation, revision int64, all []*CA, err error) {
	revision, err = s.space.Load(ctx, []byte(caspace.ServicesRotationRow), false, &r)
	if err == nil {
		all, err = s.directory.all(ctx, true)
	}
	return r, revision, all, err
}

func (s *servicesRotation) describe(ctx context.Context) (*pkitypes.Rotation, error) {
	r, _, all, err := s.read(ctx)
	if err != nil {
		return nil, err
	}
	out := r.describe()
	for _, n := range s.below(all, formerRoots(all)...) {
		if !slices.Contains(out.Below, n.baseName()) {
			out.Below = append(out.Below, n.baseName())
		}
	}
	return out, nil
}

func (s *servicesRotation) step(ctx context.Context, who policy.Principal, step pkitypes.RotationStep) (*pkitypes.Rotation, error) {
	err := s.requireLevel(ctx, state.SecretLevel) // earlier releases do not renew the CRL of a previous root
	switch {
	case err != nil:
	case step.To == pkitypes.Staged:
		err = s.replace(ctx, who)
	case step.To == pkitypes.Idle && !step.Cancel:
		err = s.retire(ctx, true)
	default:
		err = pkitypes.ErrNotRotating.WithHint("perform this step for each internal CA by name, not for the services root; see: holdfast rotate status")
	}
	if err != nil {
		return nil, err
	}
	return s.describe(ctx)
}

func (s *servicesRotation) replace(ctx context.Context, who policy.Principal) error {
	r, revision, all, err := s.read(ctx)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(s.below(all, formerRoots(all)...), func(n *CA) bool { return n.Ended == nil }) { // a disabled CA is never rotated to the new root
		return pkitypes.ErrRotating.WithHint("see: holdfast rotate status %s", servicesName)
	}
	former, err := s.signers.servicesRoot(ctx, who)
	if err != nil {
		return err
	}
	next, err := s.signers.newServicesRoot()
	if err != nil {
		return err
	}
	var ops []state.Op
	for name, root := range map[string]certs.Authority{servicesName: next, servicesName + numbered(r.Generation): former} {
		secret, err := s.signers.sealKey("root/"+name, root.Signer)
		if err != nil {
			return err
		}
		ops = append(ops, state.Op{Put: caspace.Put(rootKey(name), root.Certificate.Raw)}, state.Op{Put: secret})
	}
	r = rotation{Generation: r.Generation + 1, Phase: pkitypes.Applied, Since: s.o.Now().UTC(), By: who.String(), NewRoot: true}
	if err := s.writeRotation(ctx, caspace.ServicesRotationRow, r, revision, ops); err != nil {
		return err
	}
	s.o.Log.Info("rotated the services root", "generation", r.Generation, "by", r.By)
	s.crls.tryRenewCRL(ctx, rootCA(servicesName, next.Certificate))
	return nil
}

// retire deletes the previous roots that no CA depends on. If force is true, it deletes all
// previous roots.
func (s *servicesRotation) retire(ctx context.Context, force bool) error {
	r, revision, all, err := s.read(ctx)
	if err != nil {
		return err
	}
	if force && r.Phase == pkitypes.Idle {
		return pkitypes.ErrNotRotating.WithHint("there is no previous services root")
	}
	var ops []state.Op
	over := true
	for _, root := range formerRoots(all) {
		if !force && len(s.below(all, root)) > 0 {
			over = false
			continue
		}
		ops = append(ops, caspace.Delete(rootKey(root.Name)), caspace.Delete(secretKey("root/"+root.Name)))
	}
	if len(ops) == 0 {
		return nil
	}
	if over {
		r = rotation{Generation: r.Generation, Since: s.o.Now().UTC(), By: r.By}
	}
	return s.writeRotation(ctx, caspace.ServicesRotationRow, r, revision, ops)
}
