package authority

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
)

// The URLs in a certificate must lead to the CRL and the certificate of the key that signed it,
// even during a rotation. The next key therefore gets its own URLs, and the previous key keeps its
// URLs for as long as it signs CRLs.

// keySeparator separates the name of a CA from the digest prefix of one of its keys.
const keySeparator = ".key-"

// keyedName returns a name that identifies the key of n in every phase of a rotation.
func (n *CA) keyedName() string {
	return n.baseName() + keySeparator + certs.KeyDigest(n.Certificate())[:12]
}

// lookupServed is like lookup, but also accepts the names that keyedName returns. CRLs and CA
// certificates are served under these names.
func (d *Directory) lookupServed(ctx context.Context, name string, serializable bool) (*CA, error) {
	base, _, keyed := strings.Cut(name, keySeparator)
	n, err := d.lookup(ctx, base, serializable)
	if err != nil || !keyed {
		return n, err
	}
	keys, err := d.generations(ctx, n)
	if err == nil && n.rotation.Phase == pkitypes.Staged {
		n, err = d.lookup(ctx, base+nextSuffix, serializable)
		keys = append(keys, n)
	}
	if err != nil {
		return nil, err
	}
	for _, k := range keys {
		if k.Certificate() != nil && k.keyedName() == name {
			return k, nil
		}
	}
	return nil, pkitypes.ErrNoSuchAuthority.WithHint("CA %s has no such key; it may have been removed by a rotation", base)
}

// NameAt returns the name of the CA whose CRL or certificate is served at the URL path at. If only
// certificates signed by the previous key contain the path, NameAt returns the name of the previous
// generation. Otherwise NameAt returns name.
func (d *Directory) NameAt(ctx context.Context, name, at string) string {
	n, err := d.lookup(ctx, name, true)
	if err != nil || n.hasAddress(at) {
		return name // the caller gets the error when it reads the object
	}
	if keys, err := d.generations(ctx, n); err == nil && len(keys) > 1 && keys[1].hasAddress(at) {
		return keys[1].Name
	}
	return name
}

func (n *CA) hasAddress(at string) bool {
	return slices.ContainsFunc(slices.Concat(n.CRLURLs, n.IssuerURLs), func(u string) bool { return strings.HasSuffix(u, at) })
}

// memberServedDirectory returns the directory part of a URL, and reports whether the URL has the
// form under which members serve the CRL or certificate of the given CA.
func memberServedDirectory(address, name string) (string, bool) {
	dir, file := path.Split(address)
	ext := path.Ext(file)
	base, _, _ := strings.Cut(strings.TrimSuffix(file, ext), keySeparator)
	return dir, base == name && (ext == ".crl" && strings.HasSuffix(dir, "/crl/") || ext == ".crt" && strings.HasSuffix(dir, "/ca/"))
}

// nextAddresses returns the CRL and issuer URLs for certificates that the staged key of n will
// sign. URLs that are not served by members are returned unchanged.
func (d *Directory) nextAddresses(ctx context.Context, n *CA) (lists, issuers []string, err error) {
	s, err := d.o.Core.Status(ctx, d.o.System)
	if err != nil || s.FeatureLevel < keyedLevel {
		return n.CRLURLs, n.IssuerURLs, err
	}
	next, err := d.Lookup(ctx, n.Name+nextSuffix)
	if errors.Is(err, pkitypes.ErrNoSuchAuthority) {
		err = pkitypes.ErrConcurrentChange
	}
	if err != nil {
		return nil, nil, err
	}
	keyed := func(addresses []string) (out []string) {
		for _, u := range addresses {
			if dir, own := memberServedDirectory(u, n.Name); own {
				u = dir + next.keyedName() + path.Ext(u)
			}
			out = append(out, u)
		}
		return out
	}
	return keyed(n.CRLURLs), keyed(n.IssuerURLs), nil
}

// newAddresses returns the URLs that the new key introduces during a rotation of n.
func (d *Directory) newAddresses(ctx context.Context, n *CA) (_ []string, err error) {
	var lists, issuers []string
	switch n.rotation.Phase {
	case pkitypes.Idle:
	case pkitypes.Staged:
		if lists, issuers, err = d.nextAddresses(ctx, n); errors.Is(err, pkitypes.ErrConcurrentChange) {
			return nil, nil // the leader has just advanced the rotation
		}
	case pkitypes.Applied:
		lists, issuers = n.CRLURLs, n.IssuerURLs
	}
	return slices.DeleteFunc(slices.Concat(lists, issuers), func(u string) bool { return !strings.Contains(u, n.Name+keySeparator) }), err
}
