package main

import (
	"bytes"
	"crypto/ed25519"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// FuzzPolicyFile: a policy file is accepted or refused, and writing and reading an accepted one gives the same policy.
func FuzzPolicyFile(f *testing.F) {
	whole, err := yaml.Marshal(certs.DefaultPolicy())
	if err != nil {
		f.Fatal(err)
	}
	f.Add(whole)
	f.Add([]byte("subject: {commonName: supplied}\nsans: ['dns:*.a.b']\nlife: 90d\n"))
	f.Add([]byte("life: 0\nunknown: 1\n"))
	f.Add([]byte("a: &a [*a]\n"))
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Bounded(t, len(data), func() {
			p, err := readPolicy(data)
			if err != nil {
				return
			}
			if err := p.Check(); err != nil {
				fuzztest.Hinted(t, err)
				return
			}
			out, err := yaml.Marshal(p)
			if err != nil {
				t.Fatal(err)
			}
			again, err := readPolicy(out)
			if err != nil {
				t.Fatalf("%s: %v", out, err)
			}
			if two, err := yaml.Marshal(again); err != nil || string(two) != string(out) {
				t.Errorf("%s became %s (%v)", out, two, err)
			}
		})
	})
}

// FuzzWords parses any text as a lifetime from the command line.
func FuzzWords(f *testing.F) {
	for _, s := range []string{"", "90d", "36h", "-1d", "99999d", "%"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if d, err := parseLife("--life", text); err == nil && d < 0 || err == nil && d == 0 && text != "" {
			t.Errorf("%q is a life of %s", text, d)
		}
		now, q := time.Unix(1_700_000_000, 0), admintypes.AuditQuery{}
		if err := parseSince(text, now, &q); err != nil && q != (admintypes.AuditQuery{}) {
			t.Errorf("%q is refused, and is %+v", text, q)
		}
	})
}

// FuzzAuditKeys reads any text as the file of --keys.
func FuzzAuditKeys(f *testing.F) {
	key := strings.Repeat("ab", ed25519.PublicKeySize)
	f.Add([]byte("# two\n" + key + " 00000000000000aa a\n\n" + strings.ToUpper(key) + "\n"))
	f.Add([]byte("abc"))
	f.Fuzz(func(t *testing.T, data []byte) {
		keys, err := readAuditKeys(data)
		for record, k := range keys {
			if len(record) != 16 || len(k) != ed25519.PublicKeySize {
				t.Errorf("%s: %x", record, k)
			}
		}
		if err == nil && len(keys) == 0 {
			t.Error("no key is no error")
		}
		proof := audit.Proof{Key: func(string) ed25519.PublicKey { return nil }}
		n, err := addLines(bytes.NewReader(data), "-", &proof, func(int, error) {})
		if err != nil || n != bytes.Count(append(data[:len(data):len(data)], '\n'), []byte("\n")) && !bytes.HasSuffix(data, []byte("\n")) && len(data) > 0 {
			t.Errorf("%d lines, %v", n, err)
		}
	})
}
