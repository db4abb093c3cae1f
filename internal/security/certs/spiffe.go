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
	// bundleRefresh is after how many seconds readers of a bundle should fetch it again.
	bundleRefresh = 300
)

// parseWorkloadID reads the SPIFFE id of a workload. Each id has one spelling, so that what a pattern allows is what a peer reads.
func parseWorkloadID(text string) (*url.URL, error) {
	const lower = "abcdefghijklmnopqrstuvwxyz0123456789.-_"
	bad := func(why string) (*url.URL, error) {
		return nil, ErrBadName.WithHint("%q is no SPIFFE id such as spiffe://example.org/web: %s", text, why)
	}
	if len(text) > 2048 {
		return nil, ErrBadName.WithHint("a SPIFFE id has 2048 bytes at most, and this has %d", len(text))
	}
	rest, ok := strings.CutPrefix(text, spiffePrefix)
	domain, path, _ := strings.Cut(rest, "/")
	switch {
	case !ok:
		return bad("it begins with " + spiffePrefix)
	case len(domain) > 255 || strings.Trim(domain, lower) != "" || strings.Contains("."+domain+".", ".."):
		return bad("a trust domain has 1 to 255 of a-z, 0-9, - and _ with dots between them, and neither user nor port")
	case path == "":
		return bad("a workload needs a path")
	}
	for segment := range strings.SplitSeq(path, "/") {
		if segment == "" || segment == "." || segment == ".." || strings.Trim(segment, lower+strings.ToUpper(lower)) != "" {
			return bad(`the parts of a path have a-z, A-Z, 0-9, ".", "-" and "_", and are not empty, "." or ".."`)
		}
	}
	return &url.URL{Scheme: "spiffe", Host: domain, Path: "/" + path}, nil
}

// parseNames is parseHosts with SPIFFE ids. What a client proves by ACME must not be read with it.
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

// checkSVID returns an error unless the names are those of an X509-SVID.
func (n altNames) checkSVID() error {
	if len(n.uris) != 1 {
		return ErrPolicy.WithHint("the profile %s needs exactly one URI, the SPIFFE id, and the request has %d: --host spiffe://example.org/web", spiffeForm, len(n.uris))
	}
	_, err := parseWorkloadID(n.uris[0].String())
	return err
}

// SPIFFEBundle returns the bundle of a trust domain with these authorities: a JWK set. sequence has to grow when they change.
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
