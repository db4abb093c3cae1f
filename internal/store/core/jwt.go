package core

import (
	"crypto"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

// errVerifyOnly is returned by Authenticate on a member that has only a public key.
var errVerifyOnly = fault.New(fault.Unsupported, "this member can verify tokens but has no key to sign them")

const defaultJWTTTL = 5 * time.Minute

// jwtTokens signs and verifies etcd's JWTs, which have the claims username, revision and exp.
type jwtTokens struct {
	method    jwt.SigningMethod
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
	t := &jwtTokens{ttl: defaultJWTTTL, method: jwt.GetSigningMethod(opts["sign-method"])}
	if t.method == nil || t.method == jwt.SigningMethodNone {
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
	if _, ok := t.method.(*jwt.SigningMethodHMAC); ok {
		if len(priv) == 0 {
			return errors.New("jwt with HMAC requires priv-key")
		}
		t.signKey, t.verifyKey = priv, priv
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
	text := block.Text()
	switch t.method.(type) {
	case *jwt.SigningMethodRSA, *jwt.SigningMethodRSAPSS:
		return jwt.ParseRSAPrivateKeyFromPEM(text)
	case *jwt.SigningMethodECDSA:
		return jwt.ParseECPrivateKeyFromPEM(text)
	case *jwt.SigningMethodEd25519:
		key, err := jwt.ParseEdPrivateKeyFromPEM(text)
		if err != nil {
			return nil, err
		}
		signer, ok := key.(crypto.Signer)
		if !ok {
			return nil, errors.New("not a signing key")
		}
		return signer, nil
	}
	return nil, fmt.Errorf("sign-method %s is not supported", t.method.Alg())
}

func (t *jwtTokens) parsePublic(data []byte) (crypto.PublicKey, error) {
	found, err := pemfile.Find(data, pemfile.PublicKey|pemfile.Certificate, pemfile.Known)
	if err != nil {
		return nil, err
	}
	if len(found) > 1 && found[0].Kind != pemfile.Certificate { // the blocks after a certificate are its chain
		return nil, errors.New("the file contains more than one public key")
	}
	text := found[0].Text()
	switch t.method.(type) {
	case *jwt.SigningMethodRSA, *jwt.SigningMethodRSAPSS:
		return jwt.ParseRSAPublicKeyFromPEM(text)
	case *jwt.SigningMethodECDSA:
		return jwt.ParseECPublicKeyFromPEM(text)
	case *jwt.SigningMethodEd25519:
		return jwt.ParseEdPublicKeyFromPEM(text)
	}
	return nil, fmt.Errorf("sign-method %s is not supported", t.method.Alg())
}

func (t *jwtTokens) sign(user string, revision uint64, now time.Time) (string, error) {
	if t.signKey == nil {
		return "", errVerifyOnly
	}
	token, err := jwt.NewWithClaims(t.method, jwt.MapClaims{
		"username": user, "revision": revision, "exp": now.Add(t.ttl).Unix(),
	}).SignedString(t.signKey)
	if err != nil {
		return "", fmt.Errorf("core: failed to sign a token: %w", err)
	}
	return token, nil
}

// verify checks the signature and expiry of a token and returns the token's user and auth revision.
func (t *jwtTokens) verify(token string, now time.Time) (user string, revision uint64, ok bool) {
	claims := jwt.MapClaims{}
	parsed, err := jwt.ParseWithClaims(token, claims, func(*jwt.Token) (any, error) { return t.verifyKey, nil },
		jwt.WithValidMethods([]string{t.method.Alg()}), jwt.WithTimeFunc(func() time.Time { return now }), jwt.WithExpirationRequired())
	if err != nil || !parsed.Valid {
		return "", 0, false
	}
	user, ok = claims["username"].(string)
	number, isNumber := claims["revision"].(float64)
	if !ok || user == "" || !isNumber || number < 0 || number > 1<<53 {
		return "", 0, false
	}
	return user, uint64(number), true
}
