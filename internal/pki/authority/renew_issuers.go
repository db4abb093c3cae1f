package authority

import (
	"context"
	"crypto"
	"crypto/x509"
	"encoding/json"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// Issuers last as long as their root. Earlier releases gave them five years, so the member that has
// the root key renews them, and a restore replaces them if they have expired.

// Phase returns the phase that this member has loaded.
func (ro *ClusterRotation) Phase() pkitypes.Phase { return ro.own.current().rotation.Phase }

// WaitsForApply reports whether a staged root waits for an admin.
func (ro *ClusterRotation) WaitsForApply() bool {
	r := ro.own.current().rotation
	return r.waitsForApply()
}

// ShortIssuer returns the member issuer if the issuers expire before the root and no rotation is
// running, and nil otherwise.
func (ro *ClusterRotation) ShortIssuer() *x509.Certificate {
	l := ro.own.current()
	if issuer := l.trust.Signs.Issuers[policy.RoleMember]; issuer != nil && l.rotation.Phase == pkitypes.Idle && issuer.NotAfter.Before(l.trust.Signs.Root.NotAfter) {
		return issuer
	}
	return nil
}

// HasRootKey reports whether this member has the key of the current root.
func (ro *ClusterRotation) HasRootKey() bool {
	_, ok, err := ro.o.RootKey()
	return ok && err == nil
}

// halfLife returns the time after which a CA with a short lifetime is renewed.
func halfLife(c *x509.Certificate) time.Time { return c.NotBefore.Add(c.NotAfter.Sub(c.NotBefore) / 2) }

// RenewIssuers stages new issuers under the same root once the current issuers have passed half of
// their lifetime. reached is a time that the clocks of most members have reached. RenewIssuers does
// nothing on a member without the root key, or after a failover to another cluster.
func (ro *ClusterRotation) RenewIssuers(ctx context.Context, reached time.Time) error {
	issuer := ro.ShortIssuer()
	if issuer == nil || reached.Before(halfLife(issuer)) ||
		!reached.Before(ro.own.Root().NotAfter) || ro.o.Core.FailedOver() || !ro.HasRootKey() {
		return nil
	}
	if err := ro.prepare(ctx); err != nil {
		return err
	}
	if err := ro.o.Core.RecordControl(ro.o.System, actionReplace, "renew the issuers"); err != nil {
		return err
	}
	_, err := ro.stage(ctx, ro.o.System, func(l *loaded) (Bootstrap, error) {
		if !l.trust.Signs.Issuers[policy.RoleMember].Equal(issuer) {
			return Bootstrap{}, pkitypes.ErrConcurrentChange
		}
		// The dates come from the root, so that this member's clock cannot make the issuers invalid.
		return ro.nextIssuers(l, certs.Source{Now: l.trust.Signs.Root.NotBefore.Add(certs.Backdate), Rand: ro.o.Rand}, nil)
	})
	return err
}

// Revival says what a restore or a failover does with the cluster CA.
type Revival string

// Values of Revival.
const (
	KeepsCA    Revival = ""
	NewIssuers Revival = "new-issuers" // the issuers have expired, and the root is kept
	NewRoot    Revival = "new-root"    // the root has expired too, or its key is not available
)

// Describe returns a sentence for the admin, or "" for KeepsCA.
func (r Revival) Describe() string {
	return map[Revival]string{
		NewIssuers: "the cluster's issuers have expired, so a restore or a failover replaces them under the same root; clients keep their ca.pem, but need new certificates",
		NewRoot:    "the cluster's issuers have expired, and its root has expired or its key is not available, so a restore or a failover creates a new root; clients need a new ca.pem and new certificates",
	}[r]
}

// RevivalRows returns the rows that PlanRevival reads.
func RevivalRows() [][]byte { return [][]byte{rootKey(rootName), rootKey(Roles()[policy.RoleMember])} }

// PlanRevival decides what happens to the cluster CA in an offline state. row is as in
// BootstrapFromRows. rootPEM is the root key, or nil if it is not available. The key is returned for
// NewIssuers.
func PlanRevival(row func(key []byte) ([]byte, error), rootPEM []byte, now time.Time) (Revival, crypto.Signer, error) {
	issuer, err := certificateIn(row, Roles()[policy.RoleMember])
	if err != nil || now.Add(time.Hour).Before(issuer.NotAfter) { // a member needs time to start
		return KeepsCA, nil, err
	}
	root, err := certificateIn(row, rootName)
	if err != nil {
		return KeepsCA, nil, err
	}
	if key, err := certs.ParseKey(rootPEM); err == nil && certs.KeyMatches(key, root) && now.Add(time.Hour).Before(root.NotAfter) {
		return NewIssuers, key, nil
	}
	return NewRoot, nil, nil
}

// Revive returns the requests that replace an expired cluster CA in an offline state, as a finished
// rotation would. If key is nil, it creates a new root for cluster. It returns the new generation,
// whose root key the caller must store.
func Revive(row func(key []byte) ([]byte, error), secrets caspace.Secrets, src certs.Source, cluster uint64, key crypto.Signer) (Bootstrap, []state.Request, error) {
	old, err := BootstrapFromRows(row, secrets)
	if err != nil {
		return old, nil, err
	}
	next := Bootstrap{Root: old.Root, RootKey: key}
	if key == nil {
		next, err = NewBootstrap(src, cluster)
	} else {
		err = next.newIssuers(src)
	}
	if err != nil {
		return next, nil, err
	}
	ops, err := retireRows(row, old, next, src)
	if err != nil {
		return next, nil, err
	}
	rows, err := (&ClusterIssuers{base: &base{o: Options{Secrets: secrets}}}).generationRows(next, "")
	var requests []state.Request
	for _, op := range append(ops, rows...) {
		if op.Put != nil {
			requests = append(requests, op.Put)
		} else {
			requests = append(requests, op.Delete)
		}
	}
	return next, requests, err
}

// retireRows returns the writes that end any rotation, and retire the generation old in favor of next.
func retireRows(row func(key []byte) ([]byte, error), old, next Bootstrap, src certs.Source) ([]state.Op, error) {
	var r rotation
	value, err := row([]byte(rotationKey))
	if err == nil && value != nil {
		err = json.Unmarshal(value, &r)
	}
	if err != nil {
		return nil, err
	}
	link, err := certs.NewLink(src, old.Issuer(policy.RoleMember), next.Issuer(policy.RoleMember).Certificate)
	if err != nil {
		return nil, err
	}
	finished, err := putJSON([]byte(rotationKey), rotation{Generation: r.Generation + 1, Since: src.Now.UTC(), By: "restore"})
	if err != nil {
		return nil, err
	}
	kept := numbered(r.Generation)
	ops := []state.Op{
		{Put: finished}, {Put: caspace.Put(rootKey(linkName+kept), link.Raw)}, {Put: caspace.Put(rootKey(rootName+kept), old.Root.Raw)},
		caspace.Delete(rootKey(rootName + nextSuffix)), caspace.Delete([]byte(backupNextRootRow)),
		{Delete: &state.Delete{Space: mvcc.SpaceCA, Span: caspace.Prefix("secret/issuer/")}},
		{Delete: &state.Delete{Space: mvcc.SpaceCA, Span: caspace.Prefix(adoptedPrefix)}},
	}
	for _, i := range old.Issuers {
		name := Roles()[i.Role]
		ops = append(ops, state.Op{Put: caspace.Put(rootKey(name+kept), i.Certificate.Raw)}, caspace.Delete(rootKey(name+nextSuffix)))
	}
	if !next.Root.Equal(old.Root) { // the member that has the new key writes the row again
		ops = append(ops, caspace.Delete([]byte(backupRootRow)))
	}
	return ops, nil
}
