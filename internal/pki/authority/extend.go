package authority

import (
	"context"
	"crypto/x509"
	"errors"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
)

const (
	actionExtend  = "authority extend"
	actionConfirm = "authority confirm copies"
)

// Extensions gives the named CAs of earlier releases today's default lifetime, with the same key.
type Extensions struct {
	*base
	directory *Directory
	signers   *signers
	hosts     *Hosts
	removals  *Removals
	swarms    *Swarms

	refused map[string]time.Time // when each key was last found to be barred; used only by Maintain
}

// hasDefaultLifetime reports whether this cluster chose the lifetime of n.
func (n *CA) hasDefaultLifetime() bool {
	return (n.Mode == pkitypes.ModeInternal || n.Mode == pkitypes.ModeSelfSigned) && !n.record.Imported && n.record.Life == 0 &&
		(&CreateRequest{Mode: n.Mode}).hasLifetimeOf(n)
}

// extendedExpiry returns the expiry that n would have if this release had created it, or the zero time
// if that is no later than its actual expiry.
func (n *CA) extendedExpiry() time.Time {
	if !n.hasDefaultLifetime() {
		return time.Time{}
	}
	end := n.Created.Add(rootLifetime)
	if root := n.Chain[len(n.Chain)-1]; n.Mode == pkitypes.ModeInternal && root.NotAfter.Before(end) {
		end = root.NotAfter
	}
	if end.Sub(n.Certificate().NotAfter) < 24*time.Hour {
		return time.Time{}
	}
	return end
}

// withChain returns the row of n with a new certificate for the same key.
func (n *CA) withChain(chain []*x509.Certificate) authorityRecord {
	r := n.record
	r.Chain = ders(chain)
	if own := n.Certificate(); own != nil && chain[0].NotAfter.After(own.NotAfter) {
		r.CopiesExpire = append(slices.Clone(r.CopiesExpire), own.NotAfter.UTC())
	}
	return r
}

// CopiesExpire returns the next expiry of an earlier ca.pem of n whose replacement no admin has
// confirmed. If all have expired, it returns the last expiry, and if there is none, the zero time.
func (n *CA) CopiesExpire(now time.Time) (end time.Time) {
	for _, end = range n.record.CopiesExpire {
		if end.After(now) {
			break
		}
	}
	return end
}

// extend extends n after half of its lifetime, by the clocks of most voters.
func (e *Extensions) extend(ctx context.Context, n *CA) error {
	end := n.extendedExpiry()
	if end.IsZero() || !n.certify || n.Ended != nil || n.rotation.Phase != pkitypes.Idle {
		return nil
	}
	own, now := n.Certificate(), e.agreedTime()
	if now.Before(halfLife(own)) || !now.Before(end) || e.o.Core.FailedOver() || e.requireLevel(ctx, state.LifetimeLevel) != nil {
		return nil
	}
	digest := certs.KeyDigest(own)
	if now.Sub(e.refused[digest]).Abs() < 24*time.Hour { // barred can read all certificates of n
		return nil
	}
	if barred, err := e.barred(ctx, n); err != nil || barred {
		if err == nil {
			e.refused[digest] = now
		}
		return err
	}
	key, err := e.signers.signer(ctx, n)
	if err != nil {
		return err
	}
	by := certs.Authority{Signer: key}
	if n.Mode == pkitypes.ModeInternal {
		if by, err = e.signers.servicesRoot(ctx, e.o.System); err != nil {
			return err
		}
	}
	cert, err := certs.Extend(e.source(), by, own, end)
	if err != nil {
		return err
	}
	record := n.withChain(append([]*x509.Certificate{cert}, n.Chain[1:]...))
	record.Extended = true
	if n.Mode == pkitypes.ModeInternal { // in the same write, so that ca.pem changes once
		anchor, err := certs.NewAnchor(e.source(), cert, key)
		if err != nil {
			return err
		}
		record.Anchor = anchor.Raw
	}
	if err := e.o.Core.RecordControl(e.o.System, actionExtend, n.Name+" until "+end.UTC().Format(time.RFC3339)); err != nil {
		return err
	}
	done, err := e.update(ctx, e.o.System, authorityKey(n.Name), n.revision, record)
	if done {
		e.o.Log.Info("extended a CA with the same key", "name", n.Name, "until", end, "previous", own.NotAfter)
	}
	return err
}

// barred reports whether n must be rotated instead: a removed member knew its key, or it is revoked,
// is under a previous services root or serves a swarm.
func (e *Extensions) barred(ctx context.Context, n *CA) (bool, error) {
	if knew, err := e.removals.Knew(ctx); err != nil || knew(n) {
		return true, err
	}
	if n.Mode == pkitypes.ModeInternal {
		if root, err := e.signers.servicesRoot(ctx, e.o.System); err != nil || !root.Certificate.Equal(n.Chain[1]) {
			return true, err
		}
		if revoked, err := e.space.Get(ctx, state.RevokedKey(certs.Name(n.Chain[0], n.Chain[1])), true); err != nil || revoked != nil {
			return true, err
		}
	}
	err := e.swarms.checkNoSwarm(ctx, n)
	if errors.Is(err, errUsedBySwarm) {
		return true, nil
	}
	return false, err
}

// ConfirmCopies records that all copies of the earlier ca.pem of a CA have been replaced. It fails while
// a certificate agent reports such a copy, because a program that was restarted has read that copy.
func (e *Extensions) ConfirmCopies(ctx context.Context, who policy.Principal, name string) (*CA, error) {
	ctx, err := e.AdministerCA(ctx, who, policy.CAManage, name, actionConfirm, name)
	if err != nil {
		return nil, err
	}
	n, err := e.directory.Lookup(ctx, name)
	if err != nil || n.record.CopiesExpire == nil {
		return n, err
	}
	var behind pkitypes.Rotation
	if err := e.hosts.AddHosts(ctx, name, &behind); err != nil {
		return nil, err
	}
	if behind.HostsBehind > 0 {
		first := behind.Hosts[0]
		return nil, pkitypes.ErrCopiesRemain.WithHint("%q at %s is one of %d hosts that `holdfast rotate status %s` lists. On each host, wait for the next renewal or run `holdfast cert renew DIR`, "+
			"and then restart the programs that read ca.pem only at startup", first.Subject, first.Address, behind.HostsBehind, name)
	}
	record := n.record
	record.CopiesExpire = nil
	if err := committed(e.update(ctx, who, authorityKey(name), n.revision, record)); err != nil {
		return nil, err
	}
	return e.directory.Lookup(ctx, name)
}
