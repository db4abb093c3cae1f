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

// The addresses in a certificate have to lead to the list and the certificate of the key that has signed it, also while that key is replaced. So the
// next key gets addresses of its own, and those of the former one stay with it for as long as it signs lists.

// keyMark is between the name of an authority and the beginning of the digest of one of its keys.
const keyMark = ".key-"

// keyedName returns a name that stands for the key of n in every step of a replacement.
func (n *Named) keyedName() string {
	return n.successor() + keyMark + certs.KeyDigest(n.Certificate())[:12]
}

// served is lookup for the names of signed objects, which may be keyed.
func (d *Directory) served(ctx context.Context, name string, serializable bool) (*Named, error) {
	base, _, keyed := strings.Cut(name, keyMark)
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
	return nil, pkitypes.ErrNoSuchAuthority.WithHint("%s has no such key, or no longer", base)
}

// NameAt returns the name of the authority whose object is served at a path with name in it: that of the former key if only certificates of that
// have the address.
func (d *Directory) NameAt(ctx context.Context, name, at string) string {
	n, err := d.lookup(ctx, name, true)
	if err != nil || n.hasAddress(at) {
		return name // reading the object tells the error
	}
	if keys, err := d.generations(ctx, n); err == nil && len(keys) > 1 && keys[1].hasAddress(at) {
		return keys[1].Name
	}
	return name
}

func (n *Named) hasAddress(at string) bool {
	return slices.ContainsFunc(slices.Concat(n.CRLURLs, n.IssuerURLs), func(u string) bool { return strings.HasSuffix(u, at) })
}

// ownDirectory returns an address without its file, if it has the form of those at which members serve the objects of an authority.
func ownDirectory(address, name string) (string, bool) {
	dir, file := path.Split(address)
	ext := path.Ext(file)
	base, _, _ := strings.Cut(strings.TrimSuffix(file, ext), keyMark)
	return dir, base == name && (ext == ".crl" && strings.HasSuffix(dir, "/crl/") || ext == ".crt" && strings.HasSuffix(dir, "/ca/"))
}

// nextAddresses returns the addresses for certificates of the staged key of n. Those of another form stay: something else serves them.
func (d *Directory) nextAddresses(ctx context.Context, n *Named) (lists, issuers []string, err error) {
	s, err := d.o.Core.Status(ctx, d.o.System)
	if err != nil || s.FeatureLevel < keyedLevel {
		return n.CRLURLs, n.IssuerURLs, err
	}
	next, err := d.Lookup(ctx, n.Name+nextSuffix)
	if errors.Is(err, pkitypes.ErrNoSuchAuthority) {
		err = pkitypes.ErrMoved
	}
	if err != nil {
		return nil, nil, err
	}
	keyed := func(addresses []string) (out []string) {
		for _, u := range addresses {
			if dir, own := ownDirectory(u, n.Name); own {
				u = dir + next.keyedName() + path.Ext(u)
			}
			out = append(out, u)
		}
		return out
	}
	return keyed(n.CRLURLs), keyed(n.IssuerURLs), nil
}

// newAddresses returns those that come with the new key while n is replaced.
func (d *Directory) newAddresses(ctx context.Context, n *Named) (_ []string, err error) {
	var lists, issuers []string
	switch n.rotation.Phase {
	case pkitypes.Idle:
	case pkitypes.Staged:
		if lists, issuers, err = d.nextAddresses(ctx, n); errors.Is(err, pkitypes.ErrMoved) {
			return nil, nil // the leader has just taken the next step
		}
	case pkitypes.Applied:
		lists, issuers = n.CRLURLs, n.IssuerURLs
	}
	return slices.DeleteFunc(slices.Concat(lists, issuers), func(u string) bool { return !strings.Contains(u, n.Name+keyMark) }), err
}
