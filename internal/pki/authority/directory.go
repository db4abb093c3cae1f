package authority

import (
	"bytes"
	"context"
	"crypto/x509"
	"maps"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Directory looks up CAs of all modes and generations by name. It never writes.
type Directory struct {
	*base
	own *ClusterIssuers
}

// Lookup returns the CA with the given name. The result contains no secrets.
func (d *Directory) Lookup(ctx context.Context, name string) (*CA, error) {
	return d.lookup(ctx, name, false)
}

func (d *Directory) lookup(ctx context.Context, name string, serializable bool) (*CA, error) {
	if err := d.own.ready(); err != nil {
		return nil, err
	}
	if n := d.own.roleCA(name); n != nil {
		return n, nil
	}
	if name == rootName {
		return rootCA(name, d.own.Root()), nil
	}
	if name == servicesName || strings.HasPrefix(name, servicesName+".") {
		return d.lookupServices(ctx, name, serializable)
	}
	if base, generation, replaced := strings.Cut(name, "."); !validName(base) || replaced && generation != nextSuffix[1:] && strings.Trim(generation, "0123456789") != "" {
		return nil, pkitypes.ErrNoSuchAuthority.WithHint("see: holdfast ca list")
	}
	kv, err := d.space.Get(ctx, authorityKey(name), serializable)
	if err != nil {
		return nil, err
	}
	if kv == nil {
		if i, err := d.unfinishedImport(ctx, name, nil); err == nil && i != nil {
			return nil, pkitypes.ErrNoSuchAuthority.WithHint("the import of this CA has not finished; if the import was interrupted, run holdfast ca import again")
		}
		return nil, pkitypes.ErrNoSuchAuthority.WithHint("list the CAs with holdfast ca list, or create a CA with holdfast ca create NAME")
	}
	return parseCA(kv)
}

// generations returns n, followed by its previous generation if the certificates of that generation
// are still accepted.
func (d *Directory) generations(ctx context.Context, n *CA) ([]*CA, error) {
	if n.former {
		return []*CA{n}, nil
	}
	if n.Mode == pkitypes.ModeRole {
		number := d.own.current().rotation.Generation - 1
		if former := d.own.roleCA(n.Name + numbered(number)); former != nil {
			return []*CA{n, former}, nil
		}
		return []*CA{n}, nil
	}
	if n.rotation.Phase != pkitypes.Applied {
		return []*CA{n}, nil
	}
	former, err := d.lookup(ctx, n.Name+numbered(n.rotation.Generation-1), true)
	return []*CA{n, former}, err
}

// All returns all CAs, starting with the built-in CAs. The result contains no secrets.
func (d *Directory) All(ctx context.Context) ([]*CA, error) { return d.all(ctx, false) }

// AllApplied is like All, but reads this member's local state, so it does not need a quorum.
func (d *Directory) AllApplied(ctx context.Context) ([]*CA, error) { return d.all(ctx, true) }

func (d *Directory) all(ctx context.Context, serializable bool) ([]*CA, error) {
	if err := d.own.ready(); err != nil {
		return nil, err
	}
	var list []*CA
	for _, name := range slices.Sorted(maps.Values(Roles())) {
		if n := d.own.roleCA(name); n != nil {
			own, err := d.generations(ctx, n)
			if err != nil {
				return nil, err
			}
			list = append(list, own...)
		}
	}
	roots, err := d.servicesRoots(ctx, serializable)
	if err != nil {
		return nil, err
	}
	list = append(list, roots...)
	err = d.space.Scan(ctx, caspace.Prefix(caspace.AuthorityRows), serializable, func(kv *mvcc.KV) error {
		n, err := parseCA(kv)
		if err == nil && !n.keyless {
			list = append(list, n)
		}
		return err
	})
	return list, err
}

// Anchors returns the CA certificates that the holder of a certificate issued by n should trust.
// For a named CA, the trust anchor is a self-signed certificate of that CA, so that no other CA's
// certificates are accepted. During a rotation, the certificate of the other generation is
// included. For a built-in issuer, the trust anchor is the cluster root, which is used to verify
// member certificates.
func (d *Directory) Anchors(ctx context.Context, n *CA) ([]*x509.Certificate, error) {
	if n.Mode == pkitypes.ModeRole || n.Name == rootName {
		return d.own.Roots(), nil
	}
	if n.Name == servicesName {
		return d.servicesAnchors(ctx)
	}
	other := n.rotation.otherSuffix()
	if other == "" {
		return []*x509.Certificate{n.trustAnchor()}, nil
	}
	o, err := d.lookup(ctx, n.Name+other, true)
	if err != nil {
		return nil, err
	}
	return []*x509.Certificate{n.trustAnchor(), o.trustAnchor()}, nil
}

// servicesRoots returns the current services root, followed by the previous roots. The result is
// empty until the first internal CA is created.
func (d *Directory) servicesRoots(ctx context.Context, serializable bool) (list []*CA, err error) {
	err = d.space.Scan(ctx, storage.Span{Start: rootKey(servicesName), End: rootKey(servicesName + "/")}, serializable, func(kv *mvcc.KV) error {
		cert, err := certificateOf(kv)
		if err != nil {
			return err
		}
		n := rootCA(strings.TrimPrefix(string(kv.Key), caspace.RootRows), cert)
		n.former = n.Name != servicesName
		list = append(list, n)
		return nil
	})
	return list, err
}

func (d *Directory) lookupServices(ctx context.Context, name string, serializable bool) (*CA, error) {
	roots, err := d.servicesRoots(ctx, serializable)
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(roots, func(n *CA) bool { return n.Name == name }); i >= 0 {
		return roots[i], nil
	}
	if name != servicesName {
		return nil, pkitypes.ErrNoSuchAuthority.WithHint("see: holdfast rotate status %s", servicesName)
	}
	return nil, pkitypes.ErrNoSuchAuthority.WithHint("the services root is created with the first internal CA; run: holdfast ca create NAME")
}

// servicesAnchors returns the trust anchors for clients that trust all internal CAs.
func (d *Directory) servicesAnchors(ctx context.Context) (certs []*x509.Certificate, err error) {
	roots, err := d.servicesRoots(ctx, true)
	for _, root := range roots {
		certs = append(certs, root.Certificate())
	}
	return certs, err
}

// parentServicesRoot returns the name of the services root that signed n, or "" if that root has
// been deleted.
func (d *Directory) parentServicesRoot(ctx context.Context, n *CA) (string, error) {
	roots, err := d.servicesRoots(ctx, true)
	if i := slices.IndexFunc(roots, n.issuedBy); i >= 0 {
		return roots[i].Name, err
	}
	return "", err
}

// importOf returns the row of the most recent import under name, or nil if there is none.
func (d *Directory) importOf(ctx context.Context, name string, serializable bool) (*importRow, error) {
	var r *importRow
	revision, err := d.space.Load(ctx, importKey(name), serializable, &r)
	if r != nil {
		r.revision = revision
	}
	return r, err
}

// unfinishedImport returns the import in progress for name, or nil if there is none. If own is not
// nil, the import is returned only if it has the same key as own.
func (d *Directory) unfinishedImport(ctx context.Context, name string, own *x509.Certificate) (*pkitypes.Import, error) {
	r, err := d.importOf(ctx, name, true)
	if err != nil || r == nil || r.Finished || own != nil && !bytes.Contains(r.Certificate, own.RawSubjectPublicKeyInfo) {
		return nil, err
	}
	return &r.Import, nil
}
