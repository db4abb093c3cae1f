package core

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/hmac"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"hash"
	"strings"
	"testing"
	"time"
)

// macToken builds a JWT without the library under test.
func macToken(h func() hash.Hash, key, method, claims string) string {
	encode := base64.RawURLEncoding.EncodeToString
	body := encode([]byte(`{"alg":"`+method+`","typ":"JWT"}`)) + "." + encode([]byte(claims))
	mac := hmac.New(h, []byte(key))
	mac.Write([]byte(body))
	return body + "." + encode(mac.Sum(nil))
}

func jwtWithKey(t *testing.T, method, option, key string) *jwtTokens {
	t.Helper()
	tokens, err := parseTokenOptions("jwt,sign-method="+method+","+option+"=file", func(string) ([]byte, error) { return []byte(key), nil })
	if err != nil {
		t.Fatalf("%s with %s: %v", method, option, err)
	}
	return tokens
}

// etcdClaims are the claims that etcd signs at the Unix time 1000.
const etcdClaims = `{"exp":1300,"revision":12345678,"username":"al"}`

func TestJWTRejectsInvalidTokens(t *testing.T) {
	t.Parallel()
	changed := func(from, to string) string {
		return macToken(sha256.New, "key", "HS256", strings.Replace(etcdClaims, from, to, 1))
	}
	tokens, good := jwtWithKey(t, "HS256", "priv-key", "key"), changed("", "")
	unsigned := func(token string) string { return token[:strings.LastIndex(token, ".")+1] }
	for name, token := range map[string]string{
		"another key":          macToken(sha256.New, "kez", "HS256", etcdClaims),
		"an empty key":         macToken(sha256.New, "", "HS256", etcdClaims),
		"another method":       macToken(sha512.New, "key", "HS512", etcdClaims),
		"the method none":      unsigned(macToken(sha256.New, "key", "none", etcdClaims)),
		"no signature":         unsigned(good),
		"a line break":         good[:4] + "\n" + good[4:],
		"stray base64 bits":    strings.Replace(changed("al", "ali"), "fQ.", "fR.", 1),
		"no expiry":            changed(`"exp":1300,`, ""),
		"an expiry of now":     changed("1300", "1000"),
		"a quoted expiry":      changed("1300", `"1300"`),
		"a future start":       changed("{", `{"nbf":1001,`),
		"no revision":          changed(`"revision":12345678,`, ""),
		"a negative revision":  changed("12345678", "-1"),
		"a huge revision":      changed("12345678", "1e19"),
		"a duplicate claim":    changed("{", `{"username":"bo",`),
		"an empty user":        changed("al", ""),
		"a claim in uppercase": changed("username", "USERNAME"),
	} {
		if _, _, ok := tokens.verify(token, time.Unix(1000, 0)); ok {
			t.Errorf("a token with %s was accepted", name)
		}
	}
}

func TestJWTMatchesEtcdWithHMACKeysOfAnyLength(t *testing.T) {
	t.Parallel()
	now := time.Unix(1000, 0)
	for method, h := range map[string]func() hash.Hash{"HS256": sha256.New, "HS384": sha512.New384, "HS512": sha512.New} {
		for n := range 130 {
			key := strings.Repeat("k", n) + "\n"
			tokens, want := jwtWithKey(t, method, "priv-key", key), macToken(h, key, method, etcdClaims)
			if got, err := tokens.sign("al", 12345678, now); got != want {
				t.Fatalf("%s with %d bytes: signed %q, %v; want %q", method, len(key), got, err, want)
			}
			if user, revision, ok := tokens.verify(want, now); !ok || user != "al" || revision != 12345678 {
				t.Fatalf("%s with %d bytes: verified as %q, %d, %t", method, len(key), user, revision, ok)
			}
		}
	}
}

func TestJWTReadsKeyFormatsOfEtcd(t *testing.T) {
	t.Parallel()
	rsaKey, _ := rsa.GenerateKey(rand.Reader, 2048)
	ecKey, _ := ecdsa.GenerateKey(elliptic.P521(), rand.Reader)
	sec1, _ := x509.MarshalECPrivateKey(ecKey)
	cert, _ := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, ecKey.Public(), ecKey)
	text := func(label string, der []byte) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: label, Bytes: der}))
	}
	now := time.Unix(1000, 0)
	for _, c := range []struct{ method, private, public string }{
		{"RS384", text("RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(rsaKey)), text("RSA PUBLIC KEY", x509.MarshalPKCS1PublicKey(&rsaKey.PublicKey))},
		{"ES512", text("EC PRIVATE KEY", sec1), text("CERTIFICATE", cert)},
		{"ES512", string(sec1), string(cert)},
	} {
		verifier := jwtWithKey(t, c.method, "pub-key", c.public)
		token, err := jwtWithKey(t, c.method, "priv-key", c.private).sign("al", 1, now)
		if _, _, ok := verifier.verify(token, now); !ok {
			t.Errorf("%s: a valid token was rejected: %v", c.method, err)
		}
		if _, _, ok := verifier.verify(macToken(sha256.New, c.public, "HS256", etcdClaims), now); ok {
			t.Errorf("%s: the public key was accepted as an HMAC key", c.method)
		}
	}
}
