package core

import (
	"crypto"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

// errVerifyOnly is returned by Authenticate on a member that has only a public key.
var errVerifyOnly = fault.New(fault.Unsupported, "this member can verify tokens but has no key to sign them")

const defaultJWTTTL = 5 * time.Minute

// jwtKeyTypes maps each of etcd's signing methods to the type of its key.
var jwtKeyTypes = map[jose.SignatureAlgorithm]string{
	jose.HS256: "HMAC", jose.HS384: "HMAC", jose.HS512: "HMAC",
	jose.RS256: "RSA", jose.RS384: "RSA", jose.RS512: "RSA", jose.PS256: "RSA", jose.PS384: "RSA", jose.PS512: "RSA",
	jose.ES256: "ECDSA", jose.ES384: "ECDSA", jose.ES512: "ECDSA", jose.EdDSA: "Ed25519",
}

// jwtTokens signs and verifies etcd's JWTs, which have the claims username, revision and exp.
type jwtTokens struct {
	method    jose.SignatureAlgorithm
	signKey   any // nil if this member only verifies tokens
	verifyKey any
	ttl       time.Duration
}

// parseTokenOptions parses the value of etcd's --auth-token flag. It returns nil for simple tokens.
func parseTokenOptions(spec string, readFile func(string) ([]byte, error)) (*jwtTokens, error) {
	kind, rest, _ := strings.Cut(spec, ",")
	switch kind {
	case "", "simple":
		if rest != "" {
			return nil, errors.New("simple tokens take no options")
		}
		return nil, nil
	case "jwt":
		return parseJWTOptions(rest, readFile)
	}
	return nil, errors.New("unknown token type; must be simple or jwt") // omit the value, which may be a token
}

func parseJWTOptions(rest string, readFile func(string) ([]byte, error)) (*jwtTokens, error) {
	opts := map[string]string{}
	for part := range strings.SplitSeq(rest, ",") {
		name, value, ok := strings.Cut(part, "=")
		if !ok {
			return nil, fmt.Errorf("jwt option %q is not of the form name=value", part)
		}
		switch name {
		case "sign-method", "pub-key", "priv-key", "ttl":
		default:
			return nil, fmt.Errorf("unknown jwt option %q", name)
		}
		if _, twice := opts[name]; twice {
			return nil, fmt.Errorf("duplicate jwt option %q", name)
		}
		opts[name] = value
	}
	t := &jwtTokens{ttl: defaultJWTTTL, method: jose.SignatureAlgorithm(opts["sign-method"])}
	if jwtKeyTypes[t.method] == "" {
		return nil, fmt.Errorf("jwt option sign-method: unknown method %q", opts["sign-method"])
	}
	if s, ok := opts["ttl"]; ok {
		ttl, err := userfile.ParseDuration(s)
		if err != nil || ttl <= 0 {
			return nil, fmt.Errorf("jwt option ttl: %q is not a positive duration", s)
		}
		t.ttl = ttl
	}
	read := func(option string) ([]byte, error) {
		name := opts[option]
		if name == "" {
			return nil, nil
		}
		if readFile == nil {
			return nil, fmt.Errorf("jwt option %s: reading key files is not supported", option)
		}
		b, err := readFile(name)
		if err != nil {
			return nil, fmt.Errorf("jwt option %s: %w", option, err)
		}
		return b, nil
	}
	pub, err := read("pub-key")
	if err != nil {
		return nil, err
	}
	priv, err := read("priv-key")
	if err != nil {
		return nil, err
	}
	if len(pub) == 0 && len(priv) == 0 {
		return nil, errors.New("jwt requires pub-key or priv-key")
	}
	return t, t.setKeys(pub, priv)
}

func (t *jwtTokens) setKeys(pub, priv []byte) error {
	if jwtKeyTypes[t.method] == "HMAC" {
		if len(priv) == 0 {
			return errors.New("jwt with HMAC requires priv-key")
		}
		// etcd accepts keys that go-jose rejects as too short. HMAC itself pads a key with zeros to
		// its block size (RFC 2104), so padding to the smallest block size changes no signature.
		key := make([]byte, max(len(priv), sha256.BlockSize))
		copy(key, priv)
		t.signKey, t.verifyKey = key, key
		return nil
	}
	if len(priv) > 0 {
		signer, err := t.parsePrivate(priv)
		if err != nil {
			return fmt.Errorf("jwt option priv-key: %w", err)
		}
		t.signKey, t.verifyKey = signer, signer.Public()
	}
	if len(pub) > 0 {
		key, err := t.parsePublic(pub)
		if err != nil {
			return fmt.Errorf("jwt option pub-key: %w", err)
		}
		if t.verifyKey != nil {
			own, ok := t.verifyKey.(interface{ Equal(crypto.PublicKey) bool })
			if !ok || !own.Equal(key) {
				return errors.New("jwt options pub-key and priv-key do not match")
			}
		}
		t.verifyKey = key
	}
	return nil
}

func (t *jwtTokens) parsePrivate(data []byte) (crypto.Signer, error) {
	block, err := pemfile.FindOne(data, pemfile.PrivateKey, pemfile.Known)
	if err != nil {
		return nil, err
	}
	if block.Encrypted {
		return nil, pemfile.ErrEncrypted
	}
	signer, ok := pemfile.ParsePrivateKey(block.Bytes).(crypto.Signer)
	if !ok || pemfile.KeyType(signer.Public()) != jwtKeyTypes[t.method] {
		return nil, fmt.Errorf("key is not a valid %s private key", jwtKeyTypes[t.method])
	}
	return signer, nil
}

func (t *jwtTokens) parsePublic(data []byte) (crypto.PublicKey, error) {
	found, err := pemfile.Find(data, pemfile.PublicKey|pemfile.Certificate, pemfile.Known)
	if err != nil {
		return nil, err
	}
	if len(found) > 1 && found[0].Kind != pemfile.Certificate { // the blocks after a certificate are its chain
		return nil, errors.New("the file contains more than one public key")
	}
	key, err := found[0].PublicKey()
	if err == nil && pemfile.KeyType(key) != jwtKeyTypes[t.method] {
		return nil, fmt.Errorf("key is not a valid %s public key", jwtKeyTypes[t.method])
	}
	return key, err
}

func (t *jwtTokens) sign(user string, revision uint64, now time.Time) (string, error) {
	if t.signKey == nil {
		return "", errVerifyOnly
	}
	var token string
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: t.method, Key: t.signKey}, new(jose.SignerOptions).WithType("JWT"))
	if err == nil {
		token, err = jwt.Signed(signer).Claims(map[string]any{"username": user, "revision": revision, "exp": now.Add(t.ttl).Unix()}).Serialize()
	}
	if err != nil {
		return "", fmt.Errorf("core: failed to sign a token: %w", err)
	}
	return token, nil
}

// verify checks the signature and expiry of a token and returns the token's user and auth revision.
func (t *jwtTokens) verify(token string, now time.Time) (user string, revision uint64, ok bool) {
	// go-jose verifies the decoded parts, so it would accept other encodings of a signed token.
	for part := range strings.SplitSeq(token, ".") {
		if _, err := base64.RawURLEncoding.Strict().DecodeString(part); err != nil || strings.ContainsAny(part, "\r\n") {
			return "", 0, false
		}
	}
	claims := struct {
		User      string          `json:"username"`
		Revision  float64         `json:"revision"`
		Expiry    jwt.NumericDate `json:"exp"`
		NotBefore jwt.NumericDate `json:"nbf"`
	}{Revision: -1}
	parsed, err := jwt.ParseSigned(token, []jose.SignatureAlgorithm{t.method})
	switch {
	case err != nil, parsed.Claims(t.verifyKey, &claims) != nil:
	case !now.Before(claims.Expiry.Time()), now.Before(claims.NotBefore.Time()):
	case claims.User != "" && claims.Revision >= 0 && claims.Revision <= 1<<53:
		return claims.User, uint64(claims.Revision), true
	}
	return "", 0, false
}
