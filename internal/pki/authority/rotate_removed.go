package authority

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// removal is the row that describes the most recently removed member. The row lists the keys that
// were in use at the time of removal, so detecting a later rotation does not depend on clocks.
type removal struct {
	Member string    `json:"member"`
	At     time.Time `json:"at"`
	Keys   []string  `json:"keys"`
}

// keyInUse is a key that every member can read.
type keyInUse struct{ id, what string } // what is empty for a disabled CA, which an admin can enable again

// These descriptions identify the keys that ExposedKeys treats specially.
const (
	clusterCAKeys = "the cluster CA"
	retiredIssuer = "a previous issuer, which clients accept under the same root"
	previousKey   = "the public port's issuer from before the rotation"
	sharedSecret  = "cfssl or ACME account keys"
	joinSecret    = "the join secret"
)

// Removals revokes the certificates of removed members and records which keys they had access to.
type Removals struct {
	*base
	own       *ClusterIssuers
	directory *Directory
	records   *records
	revoker   *Revoker
	inventory *Inventory

	previous atomic.Pointer[map[string][]string] // see previousChains
	handled  int                                 // the number of removed members at the last revokeRemovedAdmins; used only by Maintain
}

// keysInUse lists the secrets that every member can read. It uses this member's local state.
func (rm *Removals) keysInUse(ctx context.Context) ([]keyInUse, error) {
	keys := []keyInUse{{"secret/", "the cluster secret"}}
	secret, _, err := rm.SecretRow(ctx, true)
	if err != nil {
		return nil, err
	}
	if secret != nil {
		keys[0].id += secret.Key
	}
	add := func(c *x509.Certificate, what string) { keys = append(keys, keyInUse{certs.KeyDigest(c)[:16], what}) }
	t := rm.own.Trusted()
	for _, g := range t.generations() {
		add(g.Issuers[policy.RoleMember], clusterCAKeys)
	}
	// Members reject a retired issuer, but other programs accept whatever chains to their root.
	for pair := range slices.Chunk(t.Retired, 2) {
		if slices.ContainsFunc(t.Roots(), pair[0].Equal) {
			add(pair[1], retiredIssuer)
		}
	}
	if issuer := rm.own.PreviousIssuer(); issuer != nil {
		add(issuer, previousKey)
	}
	shared, err := rm.inventory.shared(ctx)
	if err != nil {
		return nil, err
	}
	for _, c := range shared {
		what := sharedSecret
		if c.Kind == pkitypes.KindJoinSecret {
			what = joinSecret
		}
		keys = append(keys, keyInUse{c.ID, what})
	}
	all, err := rm.directory.all(ctx, true)
	if err != nil {
		return nil, err
	}
	for _, n := range all {
		switch {
		case n.Mode == pkitypes.ModeRole || n.Certificate() == nil:
		case n.Ended != nil:
			add(n.Certificate(), "")
		default:
			add(n.Certificate(), "the "+n.baseName()+" CA")
		}
	}
	signer, err := rm.space.Get(ctx, []byte(caspace.SealedSignerRow), true)
	if err != nil || signer == nil {
		return keys, err
	}
	succession, err := rm.space.Get(ctx, []byte(caspace.SignerSuccessionRow), true)
	return append(keys, keyInUse{"backup/" + strconv.FormatInt(caspace.Revision(succession), 10), "the backup signing key"}), err
}

// noteRemoval records the keys that a removed member had access to. held is the heldByKey row of
// one of the member's certificates. If that row has been deleted, another caller has already
// recorded the removal.
func (rm *Removals) noteRemoval(ctx context.Context, held *mvcc.KV, member uint64) error {
	keys, err := rm.keysInUse(ctx)
	if err != nil {
		return err
	}
	r := removal{Member: memberName(member), At: rm.o.Now().UTC()}
	for _, k := range keys {
		r.Keys = append(r.Keys, k.id)
	}
	_, err = rm.commitJSON(ctx, rm.o.System, []byte(caspace.RemovalRow), r, caspace.Unchanged(held.Key, held.ModRevision))
	return err
}

// lastRemoval returns the most recent removal, or the zero value, and those of its keys that are
// still in use.
func (rm *Removals) lastRemoval(ctx context.Context) (r removal, keys []keyInUse, err error) {
	if revision, err := rm.space.Load(ctx, []byte(caspace.RemovalRow), true, &r); err != nil || revision == 0 {
		return removal{}, nil, err
	}
	keys, err = rm.keysInUse(ctx)
	known := r.keySet()
	return r, slices.DeleteFunc(keys, func(k keyInUse) bool { return k.what == "" || !known[k.id] }), err
}

func (r *removal) keySet() map[string]bool {
	set := make(map[string]bool, len(r.Keys))
	for _, id := range r.Keys {
		set[id] = true
	}
	return set
}

// Knew returns a function that reports whether the most recently removed member had access to the
// key of a named CA. It reads this member's local state.
func (rm *Removals) Knew(ctx context.Context) (func(*CA) bool, error) {
	var r removal
	_, err := rm.space.Load(ctx, []byte(caspace.RemovalRow), true, &r)
	known := r.keySet()
	return func(n *CA) bool { return n.Certificate() != nil && known[certs.KeyDigest(n.Certificate())[:16]] }, err
}

// ExposedKeys returns the keys that the most recently removed member had access to and that are
// still in use, or nil if all of them have been rotated. It reads this member's local state.
func (rm *Removals) ExposedKeys(ctx context.Context) (*pkitypes.ExposedKeys, error) {
	r, keys, err := rm.lastRemoval(ctx)
	e := &pkitypes.ExposedKeys{Member: r.Member, At: r.At}
	listed := map[string]bool{}
	for _, k := range keys {
		e.JoinSecret = e.JoinSecret || k.what == joinSecret
		if e.Public = e.Public || k.what == previousKey; k.what == sharedSecret {
			e.Credentials = append(e.Credentials, k.id)
		}
		if !listed[k.what] && (k.what != retiredIssuer || !listed[clusterCAKeys]) {
			e.What, listed[k.what] = append(e.What, k.what), true
		}
	}
	if err != nil || len(e.What) == 0 {
		return nil, err
	}
	return e, nil
}

// LastRemoved returns the most recently removed member, or "", and whether that member had access to
// a cluster CA that is still trusted. It reads this member's local state.
func (rm *Removals) LastRemoved(ctx context.Context) (member string, knowsCA bool, err error) {
	r, keys, err := rm.lastRemoval(ctx)
	return r.Member, slices.ContainsFunc(keys, func(k keyInUse) bool { return k.what == clusterCAKeys }), err
}

// revokeRemoved revokes the certificates of removed members. Maintain repeats it until it succeeds.
func (rm *Removals) revokeRemoved(ctx context.Context) error {
	var rows []*mvcc.KV
	err := rm.space.Scan(ctx, caspace.Prefix(caspace.HeldByRows), true, func(kv *mvcc.KV) error {
		rows = append(rows, kv)
		return nil
	})
	if err != nil || len(rows) == 0 {
		return err
	}
	// Read the members after the rows: a member is added before its certificates are recorded.
	members, err := rm.o.Core.Membership.Members(ctx, rm.o.System, true)
	if err != nil {
		return err
	}
	for _, kv := range rows {
		c, member, ok := parseHeldBy(kv.Key)
		if !ok || slices.ContainsFunc(members, func(m state.Member) bool { return m.ID == member }) {
			continue
		}
		// The revocation must not wait for the other steps. The row remains until all have succeeded.
		var forget []state.Op
		if err = errors.Join(rm.cutOffHost(ctx, member), rm.noteRemoval(ctx, kv, member)); err == nil {
			forget = append(forget, caspace.Delete(kv.Key))
		}
		if err := errors.Join(err, rm.revokeRemovedOne(ctx, c, member, forget)); err != nil {
			return err
		}
	}
	return nil
}

// revokeRemovedOne revokes one certificate of a removed member and applies forget, in one
// transaction.
func (rm *Removals) revokeRemovedOne(ctx context.Context, c policy.Certificate, member uint64, forget []state.Op) error {
	if err := rm.o.Core.RecordControl(rm.o.System, actionRevoke, fmt.Sprintf("certificate %s/%s of the removed member %016x", c.Issuer, c.Serial, member)); err != nil {
		return err
	}
	revoked, err := putJSON(state.RevokedKey(c), revokedRecord{At: rm.now(), Reason: reasonCeased, By: "removal of the member"})
	if err != nil {
		return err
	}
	_, err = rm.o.Core.Txn(ctx, rm.o.System, &state.Txn{
		Space: mvcc.SpaceCA, Compare: []state.Compare{caspace.Absent(revoked.Key)},
		Success: append([]state.Op{{Put: revoked}, {Put: caspace.Put(changedKey(c.Issuer), nil)}}, forget...),
		Failure: forget,
	}, false)
	return err
}
