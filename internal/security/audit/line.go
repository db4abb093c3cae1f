package audit

import (
	"bytes"
	"crypto/ed25519"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"unicode/utf8"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/seal"
)

// keyName is the name of the file in the log directory that holds the seed of the signing key.
// Starting a new log therefore also generates a new key.
const keyName = "key"

// Line is the export format of an event: one line of printable ASCII, signed by the member. See
// docs/formats/audit.md.
type Line struct {
	Record string `json:"record"` // log ID: the first 16 hex digits of the public key
	Member string `json:"member"`
	Name   string `json:"name"`
	Event
}

// signer holds the key that signs exported lines.
type signer struct {
	key    ed25519.PrivateKey
	record string
}

// openSigner loads the log's signing key, generating it if it does not exist.
func openSigner(o Options) (*signer, error) {
	path := o.FS.PathJoin(o.Dir, keyName)
	seed, err := seal.ReadFile(o.FS, o.Ring, path)
	if errors.Is(err, fs.ErrNotExist) {
		_, made, err := ed25519.GenerateKey(nil)
		if err != nil {
			return nil, err
		}
		seed = made.Seed()
		if err := seal.WriteFile(o.FS, o.Ring, path, seed); err != nil {
			return nil, err
		}
	} else if err != nil {
		return nil, err
	}
	if len(seed) != ed25519.SeedSize {
		return nil, fmt.Errorf("%w: %s does not contain a valid key", seal.ErrCorrupt, path)
	}
	s := &signer{key: ed25519.NewKeyFromSeed(seed)}
	s.record = hex.EncodeToString(s.public())[:recordDigits]
	return s, nil
}

func (s *signer) public() ed25519.PublicKey { return s.key.Public().(ed25519.PublicKey) }

const recordDigits = 16

// Key returns the public key that verifies this log's exported lines.
func (r *Record) Key() ed25519.PublicKey { return r.signer.public() }

// Line formats an event for export, without a trailing newline. The receiver can verify the line
// only if signed is true.
func (r *Record) Line(e Event, signed bool) ([]byte, error) {
	var out bytes.Buffer
	enc := json.NewEncoder(&out)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(Line{Record: r.signer.record, Member: r.o.Member, Name: r.o.Name, Event: e}); err != nil {
		return nil, err
	}
	text := printable(bytes.TrimSuffix(out.Bytes(), []byte("}\n")))
	if !signed {
		return append(text, '}'), nil
	}
	signature := ed25519.Sign(r.signer.key, text)
	text = append(text, signatureField...)
	text = base64.RawURLEncoding.AppendEncode(text, signature)
	return append(text, `"}`...), nil
}

const (
	lineStart      = `{"record":"`
	signatureField = `,"sig":"`
)

// printable escapes all characters in JSON text that are not printable ASCII, because syslog may
// alter or drop such characters.
func printable(text []byte) []byte {
	plain := func(c byte) bool { return c >= ' ' && c <= '~' }
	clean := true
	for _, c := range text {
		clean = clean && plain(c)
	}
	if clean {
		return text
	}
	out := make([]byte, 0, len(text)+64)
	for len(text) > 0 {
		c, size := utf8.DecodeRune(text)
		switch {
		case c < utf8.RuneSelf && plain(byte(c)):
			out = append(out, byte(c))
		case c > 0xffff:
			out = fmt.Appendf(out, `\u%04x\u%04x`, 0xd800+(c-0x10000)>>10, 0xdc00+(c-0x10000)&0x3ff)
		default:
			out = fmt.Appendf(out, `\u%04x`, c)
		}
		text = text[size:]
	}
	return out
}

// Errors returned by ReadLine.
var (
	ErrNoLine     = fault.New(fault.Invalid, "the line contains no signed event")
	ErrUnknownKey = fault.New(fault.NotFound, "no public key is known for the event's audit log")
	ErrForged     = fault.New(fault.Corrupt, "the signature does not match the event")
)

// ReadLine parses and verifies the event in a line of text, ignoring any prefix such as a syslog
// header. It returns ErrNoLine if the line has no signed event or is truncated. The key function
// returns the public key for a Line.Record, or nil if the key is unknown.
func ReadLine(text []byte, key func(record string) ed25519.PublicKey) (l Line, signature []byte, err error) {
	start := bytes.Index(text, []byte(lineStart))
	if start < 0 {
		return l, nil, ErrNoLine
	}
	text = bytes.TrimRight(text[start:], " \r\n")
	end := bytes.LastIndex(text, []byte(signatureField))
	if end < 0 {
		return l, nil, ErrNoLine
	}
	encoded, whole := bytes.CutSuffix(text[end+len(signatureField):], []byte(`"}`))
	if !whole {
		return l, nil, ErrNoLine
	}
	signature, err = base64.RawURLEncoding.Strict().DecodeString(string(encoded))
	if err != nil {
		return l, nil, ErrForged
	}
	if err := json.Unmarshal(text, &l); err != nil {
		return l, nil, ErrForged
	}
	public := key(l.Record)
	if public == nil {
		return l, nil, ErrUnknownKey
	}
	if len(public) != ed25519.PublicKeySize || !ed25519.Verify(public, text[:end], signature) {
		return l, nil, ErrForged
	}
	return l, signature, nil
}
