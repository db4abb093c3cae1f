package certs

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math/big"
	"net/url"
	"strings"
)

const (
	spiffeForm   = "spiffe"
	spiffePrefix = "spiffe://"
	// bundleRefresh is the interval, in seconds, at which clients should refetch a bundle.
	bundleRefresh = 300
)

// parseWorkloadID parses a workload's SPIFFE ID. It accepts only the canonical form, so that policy
// patterns and peers interpret an ID identically.
func parseWorkloadID(text string) (*url.URL, error) {
	const lower = "abcdefghijklmnopqrstuvwxyz0123456789.-_"
	bad := func(why string) (*url.URL, error) {
		return nil, ErrBadName.WithHint("%q is not a valid SPIFFE ID such as spiffe://example.org/web: %s", text, why)
	}
	if len(text) > 2048 {
		return nil, ErrBadName.WithHint("a SPIFFE ID must not exceed 2048 bytes, but this ID has %d", len(text))
	}
	rest, ok := strings.CutPrefix(text, spiffePrefix)
	domain, path, _ := strings.Cut(rest, "/")
	switch {
	case !ok:
		return bad("it must begin with " + spiffePrefix)
	case len(domain) > 255 || strings.Trim(domain, lower) != "" || strings.Contains("."+domain+".", ".."):
		return bad("the trust domain must have 1 to 255 characters from a-z, 0-9, - and _, in dot-separated labels, and no user or port")
	case path == "":
		return bad("a workload ID requires a path")
	}
	for segment := range strings.SplitSeq(path, "/") {
		if segment == "" || segment == "." || segment == ".." || strings.Trim(segment, lower+strings.ToUpper(lower)) != "" {
			return bad(`path segments may contain only a-z, A-Z, 0-9, ".", "-" and "_", and must not be empty, "." or ".."`)
		}
	}
	return &url.URL{Scheme: "spiffe", Host: domain, Path: "/" + path}, nil
}

// parseNames is like parseHosts, but also accepts SPIFFE IDs. parseNames must not be used for names
// that a client proves through ACME.
func parseNames(names []string) (altNames, error) {
	var hosts []string
	var ids []*url.URL
	for _, name := range names {
		if name = strings.TrimSpace(name); !strings.HasPrefix(name, spiffePrefix) {
			hosts = append(hosts, name)
			continue
		}
		id, err := parseWorkloadID(name)
		if err != nil {
			return altNames{}, err
		}
		ids = append(ids, id)
	}
	n, err := parseHosts(hosts)
	n.uris = ids
	return n, err
}

// checkSVID returns an error unless the names are valid for an X509-SVID.
func (n altNames) checkSVID() error {
	if len(n.uris) != 1 {
		return ErrPolicy.WithHint("the profile %s requires exactly one URI, the SPIFFE ID, but the request has %d: pass the ID as --host spiffe://example.org/web", spiffeForm, len(n.uris))
	}
	_, err := parseWorkloadID(n.uris[0].String())
	return err
}

// SPIFFEBundle returns the trust bundle for the given CAs as a JWK set. sequence must increase
// whenever the CAs change.
func SPIFFEBundle(anchors []*x509.Certificate, sequence int64) ([]byte, error) {
	text := base64.RawURLEncoding.EncodeToString
	var keys []map[string]any
	for _, c := range anchors {
		var key map[string]any
		switch k := c.PublicKey.(type) {
		case *ecdsa.PublicKey:
			point, err := k.Bytes() // 04, X, Y
			if err != nil {
				return nil, err
			}
			y := 1 + len(point)/2
			key = map[string]any{"kty": "EC", "crv": k.Params().Name, "x": text(point[1:y]), "y": text(point[y:])}
		case *rsa.PublicKey:
			key = map[string]any{"kty": "RSA", "n": text(k.N.Bytes()), "e": text(big.NewInt(int64(k.E)).Bytes())}
		case ed25519.PublicKey:
			key = map[string]any{"kty": "OKP", "crv": "Ed25519", "x": text(k)}
		default:
			return nil, fmt.Errorf("%q: %w", c.Subject, ErrWeakKey)
		}
		key["use"], key["x5c"] = "x509-svid", [][]byte{c.Raw}
		keys = append(keys, key)
	}
	return json.Marshal(map[string]any{"keys": keys, "spiffe_sequence": sequence, "spiffe_refresh_hint": bundleRefresh})
}
