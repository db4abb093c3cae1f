package authority

import (
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// The cluster CA consists of a root and one issuer for each role, which are rotated together.
// During a rotation, members accept the certificates of two generations: the current generation,
// which signs, and either the next or the previous generation.

// Generation holds the certificates of one generation of the cluster CA.
type Generation struct {
	Root    *x509.Certificate
	Issuers map[policy.Role]*x509.Certificate
}

// Trusted lists the CA certificates that a member trusts.
type Trusted struct {
	Signs Generation
	Other *Generation // the next or previous generation; nil outside a rotation

	// Retired holds each root and member issuer that no longer sign, in pairs. A member that was offline
	// during a rotation returns with a certificate from a retired issuer, and an old join token can
	// refer to a retired root.
	Retired []*x509.Certificate
	// Links holds cross-certificates from each generation's member issuer to the next, oldest
	// first. A member that was offline uses the cross-certificates to verify the current issuer.
	Links []*x509.Certificate
}

// Roots returns the roots of both generations, starting with the current root.
func (t *Trusted) Roots() []*x509.Certificate {
	if t.Signs.Root == nil {
		return nil
	}
	roots := []*x509.Certificate{t.Signs.Root}
	if t.Other != nil && !t.Other.Root.Equal(t.Signs.Root) {
		roots = append(roots, t.Other.Root)
	}
	return roots
}

// generations returns the generations whose certificates are accepted.
func (t *Trusted) generations() []*Generation {
	if t.Other == nil {
		return []*Generation{&t.Signs}
	}
	return []*Generation{&t.Signs, t.Other}
}

// Equal reports whether t and o contain the same certificates.
func (t *Trusted) Equal(o *Trusted) bool {
	return slices.EqualFunc(t.all(), o.all(), (*x509.Certificate).Equal)
}

// all lists every certificate in a fixed order.
func (t *Trusted) all() (out []*x509.Certificate) {
	for _, g := range t.generations() {
		out = append(out, g.Root)
		for _, role := range slices.Sorted(maps.Keys(g.Issuers)) {
			out = append(out, g.Issuers[role])
		}
	}
	return slices.Concat(out, t.Retired, t.Links)
}

// maxLinks limits the number of cross-certificates that members add to their chains. A member that
// was offline for more than maxLinks rotations cannot reconnect.
const maxLinks = 5

// loaded is a snapshot of the cluster CA, as read from its rows.
type loaded struct {
	issuers  map[policy.Role]certs.Authority
	former   map[policy.Role]certs.Authority // previous issuers with their keys, which still sign CRLs
	retired  []*CA                           // issuers of older generations, whose certificates can still be renewed
	previous *previousRoot                   // nil if the public port serves only the current root
	trust    Trusted
	rotation rotation
	revision int64 // revision of the rotation row
}

// In row keys, the names of the current generation have no suffix, the names of the next generation
// end with nextSuffix, and the names of a previous generation end with its number.
const nextSuffix = ".next"

func numbered(n int) string { return "." + strconv.Itoa(n) }

// rootRows holds the certificates stored under root/, indexed by the rest of the key.
type rootRows map[string]*x509.Certificate

// ClusterIssuers holds the cluster CA in memory, including the keys of its issuers.
type ClusterIssuers struct {
	*base

	mu sync.Mutex
	loaded
}

// Load reads the cluster CA from the store. It returns ErrNoAuthority if the cluster has no CA.
func (is *ClusterIssuers) Load(ctx context.Context) error {
	l, err := is.load(ctx)
	if err != nil {
		return err
	}
	is.mu.Lock()
	defer is.mu.Unlock()
	is.loaded = *l
	return nil
}

// load retries until the keys match the certificates. The keys and certificates are written
// atomically, but cannot be read atomically.
func (is *ClusterIssuers) load(ctx context.Context) (l *loaded, err error) {
	for range 5 {
		if l, err = is.loadOnce(ctx); !errors.Is(err, pkitypes.ErrConcurrentChange) {
			break
		}
	}
	return l, err
}

func (is *ClusterIssuers) loadOnce(ctx context.Context) (*loaded, error) {
	l := &loaded{}
	var err error
	l.revision, err = is.space.Load(ctx, []byte(caspace.ClusterRotationRow), false, &l.rotation) // read first, so that Refresh notices any later change
	if err != nil {
		return nil, fmt.Errorf("read row %s: %w", caspace.ClusterRotationRow, err)
	}
	rows, err := is.rootRows(ctx)
	if err != nil {
		return nil, err
	}
	if rows[rootName] == nil {
		return nil, pkitypes.ErrNoAuthority
	}
	if l.issuers, err = is.issuersOf(ctx, rows, ""); err != nil {
		return nil, err
	}
	if l.trust.Signs, err = rows.generation(""); err != nil {
		return nil, err
	}
	other := l.rotation.otherSuffix()
	if l.rotation.Phase == pkitypes.Applied {
		if l.former, err = is.issuersOf(ctx, rows, other); err != nil {
			return nil, err
		}
	}
	if other != "" {
		g, err := rows.generation(other)
		if err != nil {
			return nil, err
		}
		l.trust.Other = &g
	}
	if l.rotation.Public != nil {
		if l.previous, err = is.loadPrevious(ctx, rows, *l.rotation.Public); err != nil {
			return nil, err
		}
	}
	for n := range l.rotation.Generation {
		if s := numbered(n); s != other {
			l.trust.Retired = append(l.trust.Retired, rows[rootName+s], rows[Roles()[policy.RoleMember]+s])
			l.retired = append(l.retired, rows.retired(s)...)
		}
		l.trust.Links = append(l.trust.Links, rows[linkName+numbered(n)])
	}
	if slices.Contains(l.trust.Retired, nil) || slices.Contains(l.trust.Links, nil) {
		return nil, pkitypes.ErrConcurrentChange
	}
	l.trust.Links = l.trust.Links[max(0, len(l.trust.Links)-maxLinks):]
	return l, nil
}

func (is *ClusterIssuers) rootRows(ctx context.Context) (rootRows, error) {
	rows := rootRows{}
	err := is.space.Scan(ctx, caspace.Prefix(caspace.RootRows), false, func(kv *mvcc.KV) error {
		cert, err := certificateOf(kv)
		rows[strings.TrimPrefix(string(kv.Key), caspace.RootRows)] = cert
		return err
	})
	return rows, err
}

func (rows rootRows) generation(suffix string) (Generation, error) {
	g := Generation{Root: rows[rootName+suffix], Issuers: map[policy.Role]*x509.Certificate{}}
	for role, name := range Roles() {
		if g.Issuers[role] = rows[name+suffix]; g.Issuers[role] == nil {
			return g, pkitypes.ErrConcurrentChange
		}
	}
	if g.Root == nil {
		return g, pkitypes.ErrConcurrentChange
	}
	return g, nil
}

// retired returns the issuers of a generation whose keys have been deleted.
func (rows rootRows) retired(suffix string) (list []*CA) {
	for role, name := range Roles() {
		if cert := rows[name+suffix]; cert != nil {
			list = append(list, &CA{Name: name + suffix, Mode: pkitypes.ModeRole, Chain: []*x509.Certificate{cert}, role: role, former: true})
		}
	}
	return list
}

// issuersOf returns the issuers of a generation with their keys.
func (is *ClusterIssuers) issuersOf(ctx context.Context, rows rootRows, suffix string) (map[policy.Role]certs.Authority, error) {
	issuers := map[policy.Role]certs.Authority{}
	for role, name := range Roles() {
		name += suffix
		wrapped, err := is.row(ctx, secretKey("issuer/"+name))
		if err != nil {
			return nil, err
		}
		if wrapped == nil || rows[name] == nil {
			return nil, pkitypes.ErrConcurrentChange
		}
		key, err := openIssuer(is.o.Secrets, name, wrapped)
		if err != nil {
			return nil, err
		}
		if !certs.KeyMatches(key, rows[name]) {
			return nil, pkitypes.ErrConcurrentChange
		}
		issuers[role] = certs.Authority{Certificate: rows[name], Signer: key, Role: role}
	}
	return issuers, nil
}

// Refresh reloads the cluster CA if its rows have changed in this member's local state.
func (is *ClusterIssuers) Refresh(ctx context.Context) (changed bool, err error) {
	kv, err := is.space.Get(ctx, []byte(caspace.ClusterRotationRow), true)
	if err != nil {
		return false, err
	}
	if l := is.current(); l.trust.Signs.Root == nil || caspace.Revision(kv) == l.revision {
		return false, nil
	}
	return true, is.Load(ctx)
}

// AppliedRoot returns the current root from this member's local state. The cached value that Root
// returns may be slightly stale.
func (is *ClusterIssuers) AppliedRoot(ctx context.Context) (*x509.Certificate, error) {
	root, err := is.appliedCertificate(ctx, rootName)
	if err == nil && root == nil {
		err = pkitypes.ErrNoAuthority
	}
	return root, err
}

// StagedRoot returns the root of the next generation from this member's local state, or nil if no
// generation is staged.
func (is *ClusterIssuers) StagedRoot(ctx context.Context) (*x509.Certificate, error) {
	return is.appliedCertificate(ctx, rootName+nextSuffix)
}

func (is *ClusterIssuers) appliedCertificate(ctx context.Context, name string) (*x509.Certificate, error) {
	kv, err := is.space.Get(ctx, rootKey(name), true)
	if err != nil || kv == nil {
		return nil, err
	}
	return certificateOf(kv)
}

// certificateOf parses the certificate in a row under root/.
func certificateOf(kv *mvcc.KV) (*x509.Certificate, error) {
	return certificateIn(func([]byte) ([]byte, error) { return kv.Value, nil }, strings.TrimPrefix(string(kv.Key), caspace.RootRows))
}

// current returns the most recently loaded snapshot. Load replaces the whole snapshot, so its maps
// and slices can be read without the lock.
func (is *ClusterIssuers) current() loaded {
	is.mu.Lock()
	defer is.mu.Unlock()
	return is.loaded
}

// roleSigner returns the key of a role's issuer.
func (is *ClusterIssuers) roleSigner(n *CA) (crypto.Signer, error) {
	is.mu.Lock()
	defer is.mu.Unlock()
	issuers := is.issuers
	if n.former {
		issuers = is.former
	}
	if i := issuers[n.role]; i.Certificate != nil && i.Certificate.Equal(n.Certificate()) {
		return i.Signer, nil
	}
	return nil, pkitypes.ErrConcurrentChange // the issuer was rotated after n was looked up
}

// Trusted returns the CA certificates that members currently trust.
func (is *ClusterIssuers) Trusted() Trusted { return is.current().trust }

// Root returns the current cluster root, or nil before Load.
func (is *ClusterIssuers) Root() *x509.Certificate { return is.Trusted().Signs.Root }

// Roots returns the roots that clients should trust: the current root and, during a rotation, the
// root of the other generation.
func (is *ClusterIssuers) Roots() []*x509.Certificate {
	t := is.Trusted()
	return t.Roots()
}

// Issuers returns the issuing certificates by role.
func (is *ClusterIssuers) Issuers() map[policy.Role]*x509.Certificate {
	return is.Trusted().Signs.Issuers
}

// Establish stores a new cluster CA. It does nothing if the cluster already has a CA.
func (is *ClusterIssuers) Establish(ctx context.Context, s Bootstrap) error {
	ops, err := is.generationRows(s, "")
	if err == nil {
		_, err = is.space.Txn(ctx, []state.Compare{caspace.Absent(rootKey(rootName))}, ops...)
	}
	return err
}

// generationRows returns the writes that store a root and its issuers under names with suffix.
func (is *ClusterIssuers) generationRows(s Bootstrap, suffix string) ([]state.Op, error) {
	ops := []state.Op{{Put: caspace.Put(rootKey(rootName+suffix), s.Root.Raw)}}
	for _, i := range s.Issuers {
		name := Roles()[i.Role] + suffix
		key, err := is.sealIssuer(name, i)
		if err != nil {
			return nil, err
		}
		ops = append(ops, state.Op{Put: caspace.Put(rootKey(name), i.Certificate.Raw)}, state.Op{Put: key})
	}
	return ops, nil
}

func (is *ClusterIssuers) sealIssuer(name string, i certs.Authority) (*state.Put, error) {
	return is.sealedKeyRow(issuerKeyPurpose, "issuer/"+name, i.Signer)
}

// ready returns an error if the cluster has no built-in CA.
func (is *ClusterIssuers) ready() error {
	if is.Root() == nil {
		return pkitypes.ErrNoAuthority.WithHint("only clusters created with `holdfast server` have a built-in CA")
	}
	return nil
}

// roleCA returns the built-in issuer with the given name, or nil if there is none. During a
// rotation, the name of a previous issuer includes its generation, for example client.0.
func (is *ClusterIssuers) roleCA(name string) *CA {
	word, _, former := strings.Cut(name, ".")
	is.mu.Lock()
	defer is.mu.Unlock()
	g, issuers := &is.trust.Signs, is.issuers
	if former {
		if g, issuers = is.trust.Other, is.former; issuers == nil || name != word+numbered(is.rotation.Generation-1) {
			return nil
		}
	}
	for role, r := range Roles() {
		issuer := issuers[role]
		if r != word || issuer.Certificate == nil {
			continue
		}
		n := &CA{
			Name: name, Mode: pkitypes.ModeRole, Chain: []*x509.Certificate{issuer.Certificate, g.Root}, CRLLife: defaultCRLLife,
			Created: issuer.Certificate.NotBefore.Add(certs.Backdate), role: role, former: former,
		}
		n.Policy, n.form, n.certify = certs.RolePolicy(role, word)
		n.certify = n.certify && !former
		return n
	}
	return nil
}
