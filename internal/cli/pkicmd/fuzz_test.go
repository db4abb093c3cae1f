package pkicmd

import (
	"testing"

	"go.yaml.in/yaml/v4"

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
			hangup, err := readPolicy(out)
			if err != nil {
				t.Fatalf("%s: %v", out, err)
			}
			if two, err := yaml.Marshal(hangup); err != nil || string(two) != string(out) {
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
		fuzztest.Limit(t, len(text))
		if d, err := parseTTL("--cert-ttl", text); err == nil && d < 0 || err == nil && d == 0 && text != "" {
			t.Errorf("%q is a life of %s", text, d)
		}
	})
}
