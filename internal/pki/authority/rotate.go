package authority

import (
	"cmp"
	"context"
	"crypto"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

const (
	linkName = "link"

	actionReplace = "authority replace"
)

// rotation is the stored state of a CA rotation. It is kept after the rotation finishes.
type rotation struct {
	Generation int            `json:"generation"` // number of the current generation, starting at 0
	Phase      pkitypes.Phase `json:"phase,omitempty"`
	Since      time.Time      `json:"since,omitzero"` // start of the phase
	By         string         `json:"by,omitempty"`
	NewRoot    bool           `json:"newRoot,omitempty"`
	Holders    int            `json:"holders,omitempty"`  // number of client-held certificates that the next step would invalidate
	Until      time.Time      `json:"until,omitzero"`     // when the last of those certificates expires
	Manual     bool           `json:"manual,omitempty"`   // other programs must load the staged root, so Until is the last possible moment
	Imported   bool           `json:"imported,omitempty"` // the old key was imported and may have unrecorded certificates
	Public     *int           `json:"public,omitempty"`   // generation that the public port still serves; see previous_root.go
}

// waitsForApply also checks the phase, because Manual is meaningless in any other.
func (r *rotation) waitsForApply() bool { return r.Manual && r.Phase == pkitypes.Staged }

// otherSuffix returns the suffix of the generation that is trusted but does not sign, if any.
func (r *rotation) otherSuffix() string {
	switch r.Phase {
	case pkitypes.Staged:
		return nextSuffix
	case pkitypes.Applied:
		return numbered(r.Generation - 1)
	}
	return ""
}

// writeRotation commits a rotation's row together with ops, unless the row has changed.
func (b *base) writeRotation(ctx context.Context, key string, r rotation, revision int64, ops []state.Op) error {
	row, err := putJSON([]byte(key), r)
	if err != nil {
		return err
	}
	return committed(b.space.Txn(ctx, []state.Compare{caspace.Unchanged(row.Key, revision)}, append(ops, state.Op{Put: row})...))
}

// mark returns the value that a member writes once it has adopted a phase. The value includes the
// start time, because a cancelled phase can recur with different certificates.
func (r *rotation) mark() string {
	return fmt.Sprintf("%d %s %d", r.Generation, r.Phase, r.Since.UnixMilli())
}

// ClusterRotation rotates the cluster CA in phases.
type ClusterRotation struct {
	*base
	own      *ClusterIssuers
	records  *records
	removals *Removals
	grants   *Grants
	est      *EST
	agents   *AgentContacts

	staging sync.Mutex // held by Stage
}

// Stage creates the next generation of the cluster CA and makes members trust it. If keepRoot is
// true, only the issuers are replaced, and this member must have the root key.
func (ro *ClusterRotation) Stage(ctx context.Context, who policy.Principal, keepRoot bool) (*pkitypes.Rotation, error) {
	if keepRoot {
		return ro.StageIssuers(ctx, who, nil)
	}
	if err := ro.begin(ctx, who, "stage"); err != nil {
		return nil, err
	}
	return ro.stage(ctx, who, ro.nextRoot)
}

// StageIssuers is like Stage with keepRoot. rootPEM is the root key, which is not stored. If it is
// nil, this member must have the key.
func (ro *ClusterRotation) StageIssuers(ctx context.Context, who policy.Principal, rootPEM []byte) (*pkitypes.Rotation, error) {
	if err := ro.begin(ctx, who, "stage"); err != nil {
		return nil, err
	}
	return ro.stage(ctx, who, func(l *loaded) (Bootstrap, error) { return ro.nextIssuers(l, ro.source(), rootPEM) })
}

// stage stages the generation that create returns.
func (ro *ClusterRotation) stage(ctx context.Context, who policy.Principal, create func(*loaded) (Bootstrap, error)) (*pkitypes.Rotation, error) {
	ro.staging.Lock() // a concurrent call that loses must not overwrite the winner's root key
	defer ro.staging.Unlock()
	l, err := ro.own.load(ctx)
	if err != nil {
		return nil, err
	}
	if l.rotation.Phase != pkitypes.Idle {
		return nil, pkitypes.ErrRotating.WithHint("see: holdfast rotate status")
	}
	next, err := create(l)
	if err != nil {
		return nil, err
	}
	ops, err := ro.own.generationRows(next, nextSuffix)
	if err != nil {
		return nil, err
	}
	r := rotation{Generation: l.rotation.Generation, Phase: pkitypes.Staged, Since: ro.o.Now().UTC(), By: who.String(), NewRoot: !next.Root.Equal(l.trust.Signs.Root), Public: l.rotation.Public}
	if r.NewRoot {
		if err := ro.removals.revokePreviousAdmins(ctx, who); err != nil { // they could be renewed under the new root
			return nil, err
		}
		if r.Holders, r.Until, err = ro.records.countValid(ctx, l.issuers); err != nil {
			return nil, err
		}
		clients, _, err := ro.records.countValid(ctx, map[policy.Role]certs.Authority{policy.RoleClient: l.issuers[policy.RoleClient]})
		if err != nil {
			return nil, err
		}
		r.Manual = clients > 0
		r.limitDeadline(l.issuers[policy.RoleMember].Certificate.NotAfter)
		backup, err := ro.backUpNextRoot(ctx, next.RootKey)
		if err != nil {
			return nil, err
		}
		ops = append(ops, backup)
	}
	return ro.step(ctx, l, r, ops)
}

// handoverMargin is how long before a CA expires its next generation takes over signing.
const handoverMargin = 7 * 24 * time.Hour

// limitDeadline caps the deadline so that a staged CA starts signing before the current CA expires,
// even if certificates are outstanding. Outstanding certificates expire no later than the current
// CA. A client that renews in time must receive a certificate that outlives the current CA. A manual
// rotation waits that long, because a renewed certificate does not show that a program has read ca.pem.
func (r *rotation) limitDeadline(end time.Time) {
	if latest := end.Add(-min(handoverMargin, end.Sub(r.Since)/2)).UTC(); r.Manual || r.Until.After(latest) {
		r.Until = latest
	}
}

// begin returns an error unless who may perform a rotation step now. It writes the step to the
// audit log.
func (ro *ClusterRotation) begin(ctx context.Context, who policy.Principal, what string) error {
	if err := ro.own.ready(); err != nil {
		return err
	}
	if err := ro.Administer(who, policy.KeyRotate, actionReplace, what); err != nil {
		return err
	}
	return ro.prepare(ctx)
}

// prepare returns an error unless the cluster can perform a rotation step now.
func (ro *ClusterRotation) prepare(ctx context.Context) error {
	if err := ro.requireLevel(ctx, state.RotationLevel); err != nil {
		return err
	}
	return ro.removals.revokeRemoved(ctx) // a member that was just removed must not be recorded as knowing the new keys
}

func (ro *ClusterRotation) nextRoot(*loaded) (Bootstrap, error) {
	next, err := NewBootstrap(ro.source(), ro.o.Cluster)
	if err != nil {
		return next, err
	}
	key, err := certs.EncodeKey(next.RootKey)
	if err != nil {
		return next, err
	}
	return next, ro.o.KeepRootKey(key)
}

func (ro *ClusterRotation) nextIssuers(l *loaded, src certs.Source, rootPEM []byte) (next Bootstrap, err error) {
	if rootPEM == nil {
		if rootPEM, _, err = ro.o.RootKey(); err != nil {
			return next, err
		}
	}
	next.Root = l.trust.Signs.Root
	if next.RootKey, err = certs.ParseKey(rootPEM); err != nil || !certs.KeyMatches(next.RootKey, next.Root) {
		return next, pkitypes.ErrNoRootKey.WithHint("use --endpoints to send the request to the member that bootstrapped the cluster or last rotated its root, " +
			"or add --code-file with the backup recovery code, or omit --issuers to rotate the root as well")
	}
	if !ro.o.Now().Before(next.Root.NotAfter) {
		return next, pkitypes.ErrBadRequest.WithHint("the root has expired; omit --issuers to rotate the root as well")
	}
	return next, next.newIssuers(src)
}

// openIssuer decrypts an issuer key that sealIssuer encrypted.
func openIssuer(secrets caspace.Secrets, name string, wrapped []byte) (crypto.Signer, error) {
	pem, err := secrets.Open(issuerKeyPurpose, "issuer/"+name, wrapped)
	if err != nil {
		return nil, fmt.Errorf("failed to load the key of the %s issuer: %w", name, err)
	}
	key, err := certs.ParseKey(pem)
	if err != nil {
		return nil, fmt.Errorf("failed to load the key of the %s issuer: %w", name, err)
	}
	return key, nil
}

// step commits one step of the rotation. It fails if another step was committed since l was read.
func (ro *ClusterRotation) step(ctx context.Context, l *loaded, r rotation, ops []state.Op) (*pkitypes.Rotation, error) {
	if err := ro.writeRotation(ctx, caspace.ClusterRotationRow, r, l.revision, ops); err != nil {
		return nil, err
	}
	ro.o.Log.Info("advanced the rotation of the cluster CA", "phase", cmp.Or(r.Phase, "over"), "generation", r.Generation, "by", r.By)
	return ro.Rotation(ctx)
}

// Apply switches signing to the staged generation.
func (ro *ClusterRotation) Apply(ctx context.Context, who policy.Principal) (*pkitypes.Rotation, error) {
	if err := ro.begin(ctx, who, "apply"); err != nil {
		return nil, err
	}
	return ro.apply(ctx)
}

func (ro *ClusterRotation) apply(ctx context.Context) (*pkitypes.Rotation, error) {
	l, err := ro.own.load(ctx)
	if err != nil {
		return nil, err
	}
	if l.rotation.Phase != pkitypes.Staged {
		return nil, pkitypes.ErrNotRotating.WithHint("no CA is staged; see: holdfast rotate status")
	}
	rows, err := ro.own.rootRows(ctx)
	if err != nil {
		return nil, err
	}
	next, err := ro.own.issuersOf(ctx, rows, nextSuffix)
	if err != nil {
		return nil, err
	}
	kept := numbered(l.rotation.Generation)
	member := Roles()[policy.RoleMember]
	link, err := certs.NewLink(ro.source(), l.issuers[policy.RoleMember], rows[member+nextSuffix])
	if err != nil {
		return nil, err
	}
	ops := []state.Op{{Put: caspace.Put(rootKey(linkName+kept), link.Raw)}}
	for _, name := range append([]string{rootName}, slices.Sorted(maps.Values(Roles()))...) {
		ops = append(ops, state.Op{Put: caspace.Put(rootKey(name+kept), rows[name].Raw)}, state.Op{Put: caspace.Put(rootKey(name), rows[name+nextSuffix].Raw)}, caspace.Delete(rootKey(name+nextSuffix)))
	}
	for role, name := range Roles() {
		former, err := ro.own.sealIssuer(name+kept, l.issuers[role])
		if err != nil {
			return nil, err
		}
		signs, err := ro.own.sealIssuer(name, next[role])
		if err != nil {
			return nil, err
		}
		ops = append(ops, state.Op{Put: former}, state.Op{Put: signs}, caspace.Delete(secretKey("issuer/"+name+nextSuffix)))
	}
	r := l.rotation
	if err := ro.keepPrevious(ctx, &r); err != nil {
		return nil, err
	}
	r.Generation, r.Phase, r.Since = r.Generation+1, pkitypes.Applied, ro.o.Now().UTC()
	if r.NewRoot {
		key, err := ro.row(ctx, []byte(caspace.BackupNextRootKeyRow))
		if err != nil {
			return nil, err
		}
		ops = append(ops, putOrDelete(caspace.BackupRootKeyRow, key), caspace.Delete([]byte(caspace.BackupNextRootKeyRow))) // if the row is missing, the member that has the key writes it later
	}
	if r.Holders, r.Until, err = ro.records.countValid(ctx, l.issuers); err != nil {
		return nil, err
	}
	return ro.step(ctx, l, r, ops)
}

// Finish retires the previous generation. Certificates of that generation are subsequently
// rejected, and the public port no longer serves the previous root.
func (ro *ClusterRotation) Finish(ctx context.Context, who policy.Principal) (*pkitypes.Rotation, error) {
	if err := ro.begin(ctx, who, "finish"); err != nil {
		return nil, err
	}
	return ro.finish(ctx, true)
}

// finish retires the previous generation. If public is true, the public port also stops serving the
// previous root.
func (ro *ClusterRotation) finish(ctx context.Context, public bool) (*pkitypes.Rotation, error) {
	l, err := ro.own.load(ctx)
	if err != nil {
		return nil, err
	}
	if public && l.rotation.Phase == pkitypes.Idle && l.previous != nil {
		return ro.stopServingPrevious(ctx, l)
	}
	if l.rotation.Phase != pkitypes.Applied {
		return nil, pkitypes.ErrNotRotating.WithHint("there is no previous CA to retire; see: holdfast rotate status")
	}
	kept := numbered(l.rotation.Generation - 1)
	r := rotation{Generation: l.rotation.Generation, Since: ro.o.Now().UTC(), By: l.rotation.By}
	gone := map[string]bool{} // maps an issuer name to whether its key is deleted
	for _, name := range Roles() {
		gone[name+kept] = true
	}
	if served := l.rotation.Public; served != nil {
		if gone[previousIssuerName(*served)] = public; !public {
			r.Public = served
		}
	}
	var ops []state.Op
	for name, deleted := range gone {
		if deleted {
			ops = append(ops, caspace.Delete(secretKey("issuer/"+name)))
		}
	}
	ops = append(ops, state.Op{Delete: &state.Delete{Space: mvcc.SpaceCA, Span: caspace.Prefix(caspace.AdoptedRows)}}) // includes the rows of removed members
	return ro.step(ctx, l, r, ops)
}

// Cancel discards the staged generation, which has not signed anything.
func (ro *ClusterRotation) Cancel(ctx context.Context, who policy.Principal) (*pkitypes.Rotation, error) {
	if err := ro.begin(ctx, who, "cancel"); err != nil {
		return nil, err
	}
	l, err := ro.own.load(ctx)
	if err != nil {
		return nil, err
	}
	if l.rotation.Phase != pkitypes.Staged {
		return nil, pkitypes.ErrNotRotating.WithHint("a rotation can be cancelled only while the new CA is staged; see: holdfast rotate status")
	}
	ops := []state.Op{caspace.Delete(rootKey(rootName + nextSuffix)), caspace.Delete([]byte(caspace.BackupNextRootKeyRow))}
	for _, name := range Roles() {
		ops = append(ops, caspace.Delete(rootKey(name+nextSuffix)), caspace.Delete(secretKey("issuer/"+name+nextSuffix)))
	}
	return ro.step(ctx, l, rotation{Generation: l.rotation.Generation, Since: ro.o.Now().UTC(), By: who.String(), Public: l.rotation.Public}, ops)
}

// Rotation returns the status of the cluster CA's rotation.
func (ro *ClusterRotation) Rotation(ctx context.Context) (*pkitypes.Rotation, error) {
	if err := ro.own.ready(); err != nil {
		return nil, err
	}
	r, err := ro.phase(ctx, false)
	if err != nil {
		return nil, err
	}
	out := r.describe()
	if err := ro.addAgents(ctx, r, out); err != nil {
		return nil, err
	}
	if out.Clients, err = ro.pinningClients(ctx); err != nil || r.Phase == pkitypes.Idle {
		return out, err
	}
	out.Waiting, out.Silent, err = ro.laggingMembers(ctx, r)
	return out, err
}

func (r *rotation) describe() *pkitypes.Rotation {
	out := &pkitypes.Rotation{Generation: r.Generation, Phase: r.Phase, By: r.By, NewRoot: r.NewRoot, Holders: r.Holders, Imported: r.Imported, WaitsForApply: r.waitsForApply(), PreviousServed: r.Public != nil}
	if !r.Since.IsZero() {
		out.Since = &r.Since
	}
	if !r.Until.IsZero() {
		out.Until = &r.Until
	}
	return out
}

func (ro *ClusterRotation) phase(ctx context.Context, serializable bool) (*rotation, error) {
	r := &rotation{}
	_, err := ro.space.Load(ctx, []byte(caspace.ClusterRotationRow), serializable, r)
	return r, err
}

// laggingMembers returns the names of the members that have not adopted the phase, split into
// reachable and unreachable members.
func (ro *ClusterRotation) laggingMembers(ctx context.Context, r *rotation) (waiting, silent []string, err error) {
	members, err := ro.o.Core.Membership.Members(ctx, ro.o.System, false)
	if err != nil {
		return nil, nil, err
	}
	adopted := map[string]bool{}
	err = ro.space.Scan(ctx, caspace.Prefix(caspace.AdoptedRows), true, func(kv *mvcc.KV) error {
		adopted[string(kv.Key[len(caspace.AdoptedRows):])] = string(kv.Value) == r.mark()
		return nil
	})
	off := ro.o.Core.Membership.Disconnected()
	for _, m := range members {
		switch {
		case adopted[memberName(m.ID)]:
		case m.Name == "" || slices.ContainsFunc(off, func(o state.Member) bool { return o.ID == m.ID }):
			silent = append(silent, cmp.Or(m.Name, memberName(m.ID)))
		default:
			waiting = append(waiting, m.Name)
		}
	}
	return waiting, silent, err
}

// Adopted records that this member trusts the CAs of the current phase and has certificates from
// the current generation.
func (ro *ClusterRotation) Adopted(ctx context.Context) error {
	r := ro.own.current().rotation
	key := []byte(caspace.AdoptedRows + memberName(ro.o.Member))
	kv, err := ro.space.Get(ctx, key, true)
	if err != nil || r.Generation == 0 && r.Phase == pkitypes.Idle || kv != nil && string(kv.Value) == r.mark() {
		return err
	}
	return ro.space.Write(ctx, key, []byte(r.mark()))
}

// advance performs the next step of the rotation when the step is safe. A step is safe when every
// reachable member has adopted the current phase, the last client-held certificate has expired,
// and the Consul agents trust the new CA.
func (ro *ClusterRotation) advance(ctx context.Context) error {
	r, err := ro.phase(ctx, true)
	if err != nil || r.Phase == pkitypes.Idle || !ro.reached(r.Until) || ro.o.Core.FailedOver() {
		return err
	}
	waiting, _, err := ro.laggingMembers(ctx, r)
	// A member adopts a phase after it has renewed its certificates, which an expired issuer prevents.
	expired := r.Phase == pkitypes.Staged && ro.reached(ro.own.Issuers()[policy.RoleMember].NotAfter)
	if err != nil || len(waiting) > 0 && !expired {
		return err
	}
	if r.Phase == pkitypes.Staged {
		if waits, err := ro.waitsForAgents(ctx, r); err != nil || waits {
			return err
		}
		_, err = ro.apply(ctx)
		return err
	}
	l, err := ro.own.load(ctx)
	if err != nil || l.rotation.Phase != pkitypes.Applied {
		return err
	}
	if l.rotation.Holders, l.rotation.Until, err = ro.records.countValid(ctx, l.former); err != nil {
		return err
	}
	if ro.o.Now().Before(l.rotation.Until) { // a member that had not seen the step yet issued a certificate after the count
		_, err = ro.step(ctx, l, l.rotation, nil)
	} else {
		_, err = ro.finish(ctx, false)
	}
	return err
}
