package authority

import (
	"crypto"
	"encoding/json"
	"time"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Revival says what a restore or a failover does with the cluster CA.
type Revival string

// Values of Revival.
const (
	KeepsCA    Revival = ""
	NewIssuers Revival = "new-issuers" // the issuers have expired, and the root is kept
	StagedCA   Revival = "staged"      // the issuers have expired, and a staged generation is valid
	NewRoot    Revival = "new-root"    // the root has expired too, or its key is not available
)

// Describe returns a sentence for the admin, or "" for KeepsCA.
func (r Revival) Describe() string {
	return map[Revival]string{
		NewIssuers: "the cluster's issuers have expired, so a restore or a failover replaces them under the same root; clients keep their ca.pem, but need new certificates",
		StagedCA:   "the cluster's issuers have expired, so a restore or a failover finishes their staged rotation; clients need the ca.pem of that rotation and new certificates",
		NewRoot:    "the cluster's issuers have expired, and its root has expired or its key is not available, so a restore or a failover creates a new root; clients need a new ca.pem and new certificates",
	}[r]
}

// RevivalRows returns the rows that PlanRevival and ExpiredCAs read.
func RevivalRows() []storage.Span {
	return []storage.Span{caspace.Prefix(caspace.RootRows), caspace.Prefix(caspace.AuthorityRows)}
}

// ExpiredCAs returns the names of the services root and of the enabled named CAs of an offline state
// that have expired. Only an admin can rotate them, because their clients need the new ca.pem.
func ExpiredCAs(rows func(storage.Span) ([]mvcc.KV, error), now time.Time) (names []string, err error) {
	services, err := rows(storage.KeySpan(rootKey(servicesName)))
	if err != nil {
		return nil, err
	}
	for i := range services {
		if c, err := certificateOf(&services[i]); err != nil {
			return nil, err
		} else if now.After(c.NotAfter) {
			names = append(names, servicesName)
		}
	}
	named, err := rows(caspace.Prefix(caspace.AuthorityRows))
	for i := range named {
		if n, err := parseCA(&named[i]); err != nil {
			return nil, err
		} else if n.certify && n.Ended == nil && n.Certificate() != nil && now.After(n.Certificate().NotAfter) {
			names = append(names, n.Name)
		}
	}
	return names, err
}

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
	if next, err := certificateIn(row, Roles()[policy.RoleMember]+nextSuffix); err == nil && now.Add(time.Hour).Before(next.NotAfter) {
		return StagedCA, nil, nil
	}
	if key, err := certs.ParseKey(rootPEM); err == nil && certs.KeyMatches(key, root) && now.Add(time.Hour).Before(root.NotAfter) {
		return NewIssuers, key, nil
	}
	return NewRoot, nil, nil
}

// Revive returns the requests that replace an expired cluster CA in an offline state, as a finished
// rotation would. how and key are the results of PlanRevival. It returns the new generation. If that
// has a root key, the caller must store it.
func Revive(row func(key []byte) ([]byte, error), secrets caspace.Secrets, src certs.Source, cluster uint64, how Revival, key crypto.Signer) (Bootstrap, []state.Request, error) {
	old, err := BootstrapFromRows(row, secrets)
	if err != nil {
		return old, nil, err
	}
	next := Bootstrap{Root: old.Root, RootKey: key}
	switch how {
	case StagedCA:
		next, err = bootstrapOf(row, secrets, nextSuffix)
	case NewRoot:
		next, err = NewBootstrap(src, cluster)
	default:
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
	value, err := row([]byte(caspace.ClusterRotationRow))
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
	finished, err := putJSON([]byte(caspace.ClusterRotationRow), rotation{Generation: r.Generation + 1, Since: src.Now.UTC(), By: "restore"})
	if err != nil {
		return nil, err
	}
	kept := numbered(r.Generation)
	ops := []state.Op{
		{Put: finished}, {Put: caspace.Put(rootKey(linkName+kept), link.Raw)}, {Put: caspace.Put(rootKey(rootName+kept), old.Root.Raw)},
		caspace.Delete(rootKey(rootName + nextSuffix)), caspace.Delete([]byte(caspace.BackupNextRootKeyRow)),
		{Delete: &state.Delete{Space: mvcc.SpaceCA, Span: caspace.Prefix(caspace.IssuerKeyRows)}},
		{Delete: &state.Delete{Space: mvcc.SpaceCA, Span: caspace.Prefix(caspace.AdoptedRows)}},
	}
	for _, i := range old.Issuers {
		name := Roles()[i.Role]
		ops = append(ops, state.Op{Put: caspace.Put(rootKey(name+kept), i.Certificate.Raw)}, caspace.Delete(rootKey(name+nextSuffix)))
	}
	if next.Root.Equal(old.Root) {
		return ops, nil
	}
	var sealed []byte // for a new root, the member that has the key writes the row again
	if next.RootKey == nil {
		sealed, err = row([]byte(caspace.BackupNextRootKeyRow))
	}
	return append(ops, putOrDelete(caspace.BackupRootKeyRow, sealed)), err
}
