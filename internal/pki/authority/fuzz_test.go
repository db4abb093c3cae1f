package authority

import (
	"bytes"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"math/big"
	"slices"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// FuzzRows: rows of the authority's space.
func FuzzRows(f *testing.F) {
	f.Add([]byte(caspace.AuthorityRows+"web"), []byte(`{"mode":"root","chain":["AA=="],"policy":{}}`))
	f.Add([]byte(caspace.IssuedRows+"aa/01"), []byte(`{"subject":"x","by":"holdfast"}`))
	f.Add([]byte(caspace.HeldByRows+"0000000000000abc/aa/01"), []byte(`{"reason":1}`))
	f.Fuzz(func(t *testing.T, key, value []byte) {
		fuzztest.Bounded(t, len(key)+len(value), func() {
			kv := &mvcc.KV{Key: key, Value: value}
			if n, err := parseCA(kv); err == nil && n == nil {
				t.Error("neither an authority nor an error")
			}
			if r, err := parseRevocation(kv); err == nil && r == nil {
				t.Error("neither a revocation nor an error")
			}
			if use, err := DescribeUse(kv, "holdfast"); err == nil && use == "" && bytes.HasPrefix(key, []byte(caspace.AuthorityRows)) {
				t.Error("an authority counts as nothing")
			}
			if c, member, ok := parseHeldBy(key); ok {
				if span := heldBySpan(member); bytes.HasPrefix(key, span.Start) && string(key) != string(span.Start)+c.Issuer+"/"+c.Serial {
					t.Errorf("%q is %+v of %x", key, c, member)
				}
			}
		})
	})
}

// FuzzCreateRequest: a request for an authority is fine, or refused with a reason.
func FuzzCreateRequest(f *testing.F) {
	f.Add("web", "internal", "http://crl.example/web.crl")
	f.Add("kms", "external", "ftp://x")
	f.Fuzz(func(t *testing.T, name, mode, url string) {
		fuzztest.Limit(t, len(name)+len(mode)+len(url))
		r := CreateRequest{Name: name, Mode: pkitypes.Mode(mode), CRLURLs: []string{url}}
		var refusal *fault.Error
		if err := r.Check(); err != nil && !errors.As(err, &refusal) {
			t.Errorf("%v has no reason", err)
		}
	})
}

// FuzzListedRows: a file with revocation lists names revocations only if an authority of the state has signed it.
func FuzzListedRows(f *testing.F) {
	src := certs.Source{Now: time.Unix(1e9, 0), Rand: rand.Reader}
	own, err := NewBootstrap(src, 1)
	if err != nil {
		f.Fatal(err)
	}
	issuer := own.Issuer(policy.RoleClient)
	list, err := x509.CreateRevocationList(src.Rand, &x509.RevocationList{
		Number: big.NewInt(1), ThisUpdate: src.Now, NextUpdate: src.Now.Add(time.Hour),
		RevokedCertificateEntries: []x509.RevocationListEntry{{SerialNumber: big.NewInt(257), RevocationTime: src.Now}},
	}, issuer.Certificate, issuer.Signer)
	if err != nil {
		f.Fatal(err)
	}
	f.Add([]byte{}, list)
	f.Add([]byte{0, 1}, list)
	f.Fuzz(func(t *testing.T, change, list []byte) {
		fuzztest.Limit(t, len(change)+len(list))
		text := slices.Clone(list)
		for i, c := range change {
			if i < len(text) {
				text[i] ^= c
			}
		}
		rows, err := RevocationsFromCRLs(text, func(span storage.Span) ([]mvcc.KV, error) {
			if string(span.Start) != "root/" {
				return nil, nil
			}
			return []mvcc.KV{{Key: rootKey("client"), Value: issuer.Certificate.Raw}}, nil
		})
		if err == nil && len(rows) > 0 && !bytes.HasPrefix(rows[0].Key, state.RevokedKey(policy.Certificate{Issuer: certs.KeyDigest(issuer.Certificate)})) {
			t.Errorf("%q revokes something of another issuer", rows[0].Key)
		}
	})
}

// FuzzCredentialRows: a row is a credential, gives no access, or is an error.
func FuzzCredentialRows(f *testing.F) {
	h := newHouse(f)
	f.Add("0000000000000001", []byte(`{"client":true,"expires":"2040-01-01T00:00:00Z"}`))
	f.Add("request/1", []byte(`{"oidc":{},"uses":1,"used":1}`))
	f.Add("", []byte("{"))
	f.Add("", h.ClusterIssuers.Root().Raw)
	f.Fuzz(func(t *testing.T, id string, value []byte) {
		fuzztest.Bounded(t, len(id)+len(value), func() {
			grant, _ := h.Inventory.readGrant(t.Context(), id, value)
			token, _ := h.Inventory.readJoinToken(t.Context(), id, value)
			for _, c := range []*pkitypes.Credential{grant, token} {
				if c != nil && (c.Expires.Before(h.now) || !slices.Contains(credentialKinds(), c.Kind)) {
					t.Errorf("%+v", c)
				}
			}
			if c, err := readJoinSecret(t.Context(), id, value); c != nil && (err != nil || c.ID != caspace.JoinSecretRows+id) {
				t.Errorf("join secret %q: got %+v and %v", id, c, err)
			}
			if rows, err := h.records.compromisedKeyRows(t.Context(), value, value); err != nil || len(rows) > 1 {
				t.Errorf("%d rows for one key: %v", len(rows), err)
			}
		})
	})
}

// FuzzCheckIn: a report without a proof of a key that the cluster has certified is refused with a reason.
func FuzzCheckIn(f *testing.F) {
	h := newHouse(f)
	r := h.report("client", newHouse(f).issue("client", "", "eve", 0))
	f.Add(r.Certificate, r.Trusted, r.Nonce, r.Proof)
	f.Add([]byte{0x30}, r.Trusted, r.Nonce, []byte{})
	f.Add(r.Certificate, r.Trusted, []byte{}, r.Proof)
	f.Fuzz(func(t *testing.T, certificate, trusted, nonce, proof []byte) {
		fuzztest.Limit(t, len(certificate)+len(trusted)+len(nonce)+len(proof))
		fuzztest.Typed(t, h.Hosts.CheckIn(WithPublicRequest(t.Context()), pkitypes.CheckIn{Certificate: certificate, Trusted: trusted, Nonce: nonce, Proof: proof}, ""))
	})
}
