package idtoken

import (
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// FuzzToken: a token that the issuer has not signed is refused with a hint, and signed claims are
// accepted only if they meet the condition.
func FuzzToken(f *testing.F) {
	key := newKey(f)
	issuer := &Issuer{URL: "i", Audience: "a", Claims: map[string]string{"k/n": "prod"}, Keys: published(f, key)}
	v := NewVerifier(authn.Env{Now: func() time.Time { return time.Unix(1000, 0) }})
	const good = `{"iss":"i","aud":"a","exp":2000,"k":{"n":"prod"}}`
	f.Add(good)
	f.Add(`{"iss":"i","aud":["a"],"exp":2e3,"k/n":[1,true,{}]}`)
	f.Add(sign(f, newKey(f), []byte(good)))
	f.Add("eyJhbGciOiJub25lIn0.e30.")
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Bounded(t, len(text), func() {
			if _, _, err := Peek(text); err != nil {
				fuzztest.Hinted(t, err)
			}
			_, err := v.Verify(t.Context(), issuer, text)
			fuzztest.Hinted(t, err)
		})
		if claims, err := v.Verify(t.Context(), issuer, sign(t, key, []byte(text))); err != nil {
			fuzztest.Hinted(t, err)
		} else if !claims.match("k/n", "prod") {
			t.Errorf("accepted %v", claims)
		}
	})
}

// FuzzIssuer: an issuer is usable, or refused with a hint.
func FuzzIssuer(f *testing.F) {
	f.Add("https://issuer.example", "", "")
	f.Add("https://issuer.example", "-----BEGIN CERTIFICATE-----", "")
	f.Add("kubernetes/serviceaccount", "", published(f, newKey(f)))
	f.Add("i", "", `{"keys":[null,{"kty":"RSA","n":"AA","e":"AA"},{"kty":"oct","k":"AA"}]}`)
	f.Fuzz(func(t *testing.T, url, bundle, keys string) {
		fuzztest.Bounded(t, len(url)+len(bundle)+len(keys), func() {
			i := Issuer{URL: url, Audience: "a", Claims: map[string]string{"sub": "x"}, CA: bundle, Keys: keys}
			if err := i.Check(); err != nil {
				fuzztest.Hinted(t, err)
			} else if keys == "" && !strings.HasPrefix(strings.ToLower(url), "https://") {
				t.Errorf("keys would be fetched from %q", url)
			}
		})
	})
}

// FuzzExpand: a claim adds neither a star nor a label to a name.
func FuzzExpand(f *testing.F) {
	f.Add("*.{a}.svc", "web")
	f.Add("{a}{b/c}", "*.x")
	f.Add("{a", "")
	f.Fuzz(func(t *testing.T, template, value string) {
		fuzztest.Limit(t, len(template)+len(value))
		got, err := Expand(template, "", func(string) (string, bool) { return value, true })
		if err != nil {
			fuzztest.Hinted(t, err)
		}
		for _, special := range []string{"*", ".", "/", ":", "@"} {
			if strings.Count(got, special) > strings.Count(template, special) || strings.ContainsAny(got, "{}") {
				t.Errorf("%q with %q is %q", template, value, got)
			}
		}
	})
}
