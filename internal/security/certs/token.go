package certs

import (
	"bytes"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base32"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strconv"
	"strings"
)

// A join token has the text form
//
//	HF1-PAYLOAD[@HOST:PORT,HOST:PORT...]
//
// A request token has the same form with the prefix HFR1-.
//
// PAYLOAD is the unpadded, lower-case base32 encoding of the version (1 byte, value 1), root digest
// (32 bytes), token ID (8), secret (16) and checksum (4). The checksum is a prefix of the SHA-256
// hash of the preceding bytes and the text after the payload. It distinguishes a mistyped token
// from a token that was already used. Each token has exactly one text form.
const (
	tokenPrefix   = "HF1-"
	requestPrefix = "HFR1-"
	tokenVersion  = 1
	tokenSecret   = 16
	tokenPayload  = 1 + sha256.Size + 8 + tokenSecret + 4
	maxToken      = 2048
	maxEndpoints  = 16
)

// ErrToken is returned for text that is not a valid join token.
var ErrToken = errors.New("not a join token")

// ErrRequestToken is returned for text that is not a valid request token.
var ErrRequestToken = errors.New("not a request token")

// Token is either a join token, which lets one machine join a cluster once, or a request token,
// which lets its holder request certificates from a CA. A Token contains the fingerprint of the
// cluster's root and a secret whose hash the cluster stores. Printing a Token shows only its ID.
// Use Text to get the full token.
type Token struct {
	Root      [sha256.Size]byte  // RootDigest of the cluster's root
	ID        uint64             // identifies the cluster's record that stores Hash; never zero
	Endpoints []string           // HOST:PORT of public listeners, in the order to try; may be empty
	isRequest bool               // whether this is a request token
	secret    *[tokenSecret]byte // a pointer, so that printing an enclosing struct shows only an address; nil matches nothing
}

// NewToken creates a join token for the cluster with the given root.
func NewToken(rand io.Reader, root [sha256.Size]byte, endpoints []string) (Token, error) {
	t := Token{Root: root, Endpoints: endpoints, secret: new([tokenSecret]byte)}
	var b [8]byte
	if _, err := io.ReadFull(rand, b[:]); err != nil {
		return Token{}, fmt.Errorf("failed to generate a join token: %w", err)
	}
	t.ID = binary.BigEndian.Uint64(b[:]) | 1
	if _, err := io.ReadFull(rand, t.secret[:]); err != nil {
		return Token{}, fmt.Errorf("failed to generate a join token: %w", err)
	}
	if err := checkEndpoints(endpoints); err != nil {
		return Token{}, err
	}
	return t, nil
}

// NewRequestToken creates a request token. Its ID identifies a grant.
func NewRequestToken(rand io.Reader, root [sha256.Size]byte, endpoints []string) (Token, error) {
	t, err := NewToken(rand, root, endpoints)
	t.isRequest = true
	return t, err
}

// Hash returns the hash of the token's secret, which the cluster stores. The secret is 128 random
// bits, so a plain hash is safe. The same secret hashes differently in join tokens and request
// tokens.
func (t Token) Hash() [sha256.Size]byte {
	if t.secret == nil {
		return [sha256.Size]byte{}
	}
	b := binary.BigEndian.AppendUint64([]byte("holdfast "+t.kind()+" 1\x00"), t.ID)
	return sha256.Sum256(append(b, t.secret[:]...))
}

// Matches compares the token with a stored Hash in constant time.
func (t Token) Matches(kept [sha256.Size]byte) bool {
	have := t.Hash()
	return t.secret != nil && subtle.ConstantTimeCompare(have[:], kept[:]) == 1
}

// PinsRoot reports whether the DER-encoded root matches the token's fingerprint.
func (t Token) PinsRoot(der []byte) bool {
	have := sha256.Sum256(der)
	return subtle.ConstantTimeCompare(have[:], t.Root[:]) == 1
}

// Text returns the full token, which an operator copies to the new member. It returns "" for the
// zero Token.
func (t Token) Text() string {
	if t.secret == nil {
		return ""
	}
	tail := ""
	if len(t.Endpoints) > 0 {
		tail = "@" + strings.Join(t.Endpoints, ",")
	}
	b := make([]byte, 0, tokenPayload)
	b = append(b, tokenVersion)
	b = append(b, t.Root[:]...)
	b = binary.BigEndian.AppendUint64(b, t.ID)
	b = append(b, t.secret[:]...)
	b = append(b, tokenChecksum(b, tail)...)
	return t.prefix() + tokenEncoding().EncodeToString(b) + tail
}

func (t Token) kind() string {
	if t.isRequest {
		return "request token"
	}
	return "join token"
}

func (t Token) prefix() string {
	if t.isRequest {
		return requestPrefix
	}
	return tokenPrefix
}

// ParseToken parses a join token. It accepts only the canonical form that Text returns.
func ParseToken(text string) (Token, error) { return parseToken(text, Token{}, ErrToken) }

// ParseRequestToken is like ParseToken, but parses a request token.
func ParseRequestToken(text string) (Token, error) {
	return parseToken(text, Token{isRequest: true}, ErrRequestToken)
}

// ParseRequestPassword parses a request token that is used as a password. The endpoint list, from
// the @ onward, may be missing, because some programs truncate long passwords. If the endpoint list
// is missing, the checksum is not verified.
func ParseRequestPassword(text string) (Token, error) {
	payload, short := strings.CutPrefix(text, requestPrefix)
	if b, err := tokenEncoding().DecodeString(payload); short && err == nil && len(b) == tokenPayload && b[0] == tokenVersion {
		return Token{
			Root: [sha256.Size]byte(b[1:]), ID: binary.BigEndian.Uint64(b[1+sha256.Size:]), isRequest: true,
			secret: (*[tokenSecret]byte)(bytes.Clone(b[1+sha256.Size+8:])),
		}, nil
	}
	return ParseRequestToken(text)
}

func parseToken(text string, t Token, wrong error) (Token, error) {
	rest, ok := strings.CutPrefix(text, t.prefix())
	if !ok {
		if other := (Token{isRequest: !t.isRequest}); strings.HasPrefix(text, other.prefix()) {
			return Token{}, fmt.Errorf("%w: it is a %s", wrong, other.kind())
		}
		return Token{}, fmt.Errorf("%w: it does not begin with %s", wrong, t.prefix())
	}
	if strings.ContainsAny(text, " \t\r\n") { // the user also copied the line that `holdfast token create` prints below the token
		return Token{}, fmt.Errorf("%w: it contains spaces or line breaks; copy only the word that begins with %s, on one line", wrong, t.prefix())
	}
	if len(text) > maxToken {
		return Token{}, fmt.Errorf("%w: longer than %d characters", wrong, maxToken)
	}
	payload, tail, found := strings.Cut(rest, "@")
	b, err := tokenEncoding().DecodeString(payload)
	if err != nil || len(b) != tokenPayload {
		return Token{}, fmt.Errorf("%w: the token is truncated or contains an invalid character", wrong)
	}
	if found {
		tail = "@" + tail
		t.Endpoints = strings.Split(tail[1:], ",")
	}
	body, sum := b[:tokenPayload-4], b[tokenPayload-4:]
	if subtle.ConstantTimeCompare(sum, tokenChecksum(body, tail)) != 1 {
		return Token{}, fmt.Errorf("%w: checksum mismatch; copy the token again", wrong)
	}
	if body[0] != tokenVersion {
		return Token{}, fmt.Errorf("%w: unsupported token version %d; this release supports only version %d", wrong, body[0], tokenVersion)
	}
	if err := checkEndpoints(t.Endpoints); err != nil {
		return Token{}, err
	}
	copy(t.Root[:], body[1:])
	t.ID = binary.BigEndian.Uint64(body[1+sha256.Size:])
	t.secret = (*[tokenSecret]byte)(bytes.Clone(body[1+sha256.Size+8:]))
	if t.ID == 0 || t.Text() != text {
		return Token{}, fmt.Errorf("%w: non-canonical encoding", wrong)
	}
	return t, nil
}

func tokenEncoding() *base32.Encoding {
	return base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)
}

func tokenChecksum(body []byte, tail string) []byte {
	h := sha256.New()
	h.Write(body)
	io.WriteString(h, tail)
	return h.Sum(nil)[:4]
}

// checkEndpoints accepts only HOST:PORT with a numeric port. It rejects characters that would split
// the token in a shell or a list.
func checkEndpoints(endpoints []string) error {
	if len(endpoints) > maxEndpoints {
		return fmt.Errorf("%w: more than %d endpoints", ErrToken, maxEndpoints)
	}
	for _, e := range endpoints {
		host, port, err := net.SplitHostPort(e)
		n, perr := strconv.ParseUint(port, 10, 16)
		if err != nil || perr != nil || n == 0 || net.ParseIP(host) == nil && !ValidHost(host) || strings.Contains(host, "*") {
			return fmt.Errorf("%w: endpoint %q is not HOST:PORT", ErrToken, e)
		}
	}
	return nil
}

// String returns only the token's kind and ID, never the secret.
func (t Token) String() string { return fmt.Sprintf("%s %016x", t.kind(), t.ID) }

// GoString is like String, so that %#v does not reveal the secret.
func (t Token) GoString() string { return t.String() }

// LogValue is like String, so that logs do not reveal the secret.
func (t Token) LogValue() slog.Value { return slog.StringValue(t.String()) }

// MarshalJSON encodes only the token's kind and ID. Use Text for the full token.
func (t Token) MarshalJSON() ([]byte, error) { return []byte(strconv.Quote(t.String())), nil }
