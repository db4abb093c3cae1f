// Package pemfile reads PEM text (RFC 7468): certificates, keys, requests and revocation lists as files and messages have them.
//
// Job: read every block of a text, or return an error with the line that is wrong; decide which kinds of blocks a file may have besides the
// wanted one. Only this package parses PEM: encoding/pem skips blocks that it cannot read, and a missing revocation or CA would go
// unnoticed. Not its job: the content of the blocks, except for KeyPair.
//
// Invariants: all functions are pure. They accept byte-order marks, UTF-16, indentation, blank lines and any line ends, and ignore lines that begin
// with # and text between blocks. A text has at most MaxSize bytes; time and memory are proportional to its size. Errors quote only the
// label of a block, because anything else may be a key.
package pemfile

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"

	"holdfast.dev/holdfast/internal/base/userfile"
)

// MaxSize is the size of the largest accepted text in bytes. It is enough for a revocation list of a million certificates.
const MaxSize = 64 << 20

// Block is one object of a text.
type Block struct {
	Label     string // the words after BEGIN; empty for DER
	Kind      Kind
	Bytes     []byte // DER
	Line      int    // line of its BEGIN, from 1; 0 for DER
	Encrypted bool   // it is a private key that is encrypted with a passphrase
	Cipher    string // its header DEK-Info, if it is encrypted as RFC 1421 says
}

const (
	dashes   = "-----"
	begin    = dashes + "BEGIN "
	end      = dashes + "END "
	maxLabel = 64

	encodedBegin = "LS0tLS1CRUdJTi" // begin in base64
)

// Parse returns all blocks of text in order. A text without blocks is no error.
func Parse(text []byte) ([]Block, error) {
	if len(text) > MaxSize {
		return nil, fmt.Errorf("%d bytes are too many; the limit is %d", len(text), MaxSize)
	}
	text, err := userfile.Text(text)
	if err != nil {
		return nil, err
	}
	var blocks []Block
	var open *Block // between its BEGIN and its END
	var data []byte // of open, as base64
	for n := 1; len(text) > 0; n++ {
		var line []byte
		line, text = cutLine(text)
		if open == nil && bytes.HasPrefix(line, []byte("#")) {
			continue
		}
		word, label, err := boundary(line)
		switch {
		case err != nil:
			return nil, at(n, "%w", err)
		case word == begin && open != nil:
			return nil, at(open.Line, "the %s has no END before the next BEGIN, in line %d: it is cut short", open.Label, n)
		case word == begin:
			open, data = &Block{Label: label, Kind: kindOf(label), Line: n, Encrypted: label == "ENCRYPTED PRIVATE KEY"}, nil
		case word == end && open == nil:
			return nil, at(n, "an END without its BEGIN: the %s above it is cut short, or the dashes of its BEGIN are not five on each side", label)
		case word == end && label != open.Label:
			return nil, at(n, "the %s of line %d ends as a %s: two blocks are mixed up", open.Label, open.Line, label)
		case word == end:
			if open.Bytes, err = base64.StdEncoding.AppendDecode(nil, data); err != nil || len(open.Bytes) == 0 {
				return nil, at(open.Line, "the %s is damaged: its base64 is cut short or has other text in it", open.Label)
			}
			blocks, open = append(blocks, *open), nil
		case open == nil && bytes.Contains(line, []byte(encodedBegin)):
			return nil, at(n, "%w", errEncoded)
		case open == nil: // text between blocks
		case len(data) == 0 && bytes.IndexByte(line, ':') > 0: // a header, RFC 1421
			open.Encrypted = open.Encrypted || bytes.HasPrefix(line, []byte("Proc-Type:")) && bytes.Contains(line, []byte("ENCRYPTED"))
			if cipher, ok := bytes.CutPrefix(line, []byte("DEK-Info:")); ok {
				open.Cipher = string(bytes.TrimSpace(cipher))
			}
		default:
			var ok bool
			if data, ok = appendBase64(data, line); !ok {
				return nil, at(n, "a character that is no base64, in the %s of line %d", open.Label, open.Line)
			}
		}
	}
	if open != nil {
		return nil, at(open.Line, "the %s has no END: it is cut short", open.Label)
	}
	return blocks, nil
}

func at(line int, format string, args ...any) error {
	return fmt.Errorf("line %d: %w", line, fmt.Errorf(format, args...))
}

// cutLine returns the first line without its end (LF, CRLF or CR), and without byte-order marks and blanks around it.
func cutLine(text []byte) (line, rest []byte) {
	line = text
	if i := bytes.IndexAny(text, "\r\n"); i >= 0 {
		line, rest = text[:i], text[i+1:]
		if text[i] == '\r' {
			rest = bytes.TrimPrefix(rest, []byte("\n"))
		}
	}
	return []byte(userfile.Trim(string(line))), rest
}

// The reasons why a line with BEGIN or END cannot be parsed.
var (
	errEscaped  = errors.New(`the line ends are written out as \n: replace them by real ones`)
	errEncoded  = errors.New("PEM that is in base64 once more, as in Kubernetes' secrets: decode it with base64 -d")
	errJoined   = errors.New("an END and a BEGIN stand on one line: put a line end between them (the first of two joined files had none at its end)")
	errBoundary = errors.New("BEGIN or END of a block that cannot be read: it has to be a line of its own, with five hyphens on each side")
)

// boundary parses a line that begins or ends a block; for other lines word is empty. A line that only resembles one is an error, because
// otherwise a block would be lost.
func boundary(line []byte) (word, label string, err error) {
	for _, w := range []string{begin, end} {
		if rest, ok := bytes.CutPrefix(line, []byte(w)); ok {
			if name, ok := bytes.CutSuffix(rest, []byte(dashes)); ok && isLabel(name) {
				return w, string(name), nil
			}
		}
	}
	hasBegin, hasEnd := bytes.Contains(line, []byte(dashes+"BEGIN")), bytes.Contains(line, []byte(dashes+"END"))
	switch {
	case (hasBegin || hasEnd) && bytes.Contains(line, []byte(`\n`)):
		return "", "", errEscaped
	case hasBegin && hasEnd && bytes.Index(line, []byte(dashes+"END")) < bytes.Index(line, []byte(dashes+"BEGIN")):
		return "", "", errJoined
	case hasBegin, hasEnd, resembles(line):
		return "", "", errBoundary
	}
	return "", "", nil
}

// resembles reports whether line begins with any kind of dashes and BEGIN or END, as a word processor may write it.
func resembles(line []byte) bool {
	rest := bytes.TrimLeft(line, "-\u2010\u2011\u2012\u2013\u2014\u2015\u2212 ")
	return len(line)-len(rest) >= 3 && (bytes.HasPrefix(rest, []byte("BEGIN ")) || bytes.HasPrefix(rest, []byte("END ")))
}

// isLabel reports whether name can be shown in a message: it must be short and printable.
func isLabel(name []byte) bool {
	return len(name) > 0 && len(name) <= maxLabel && !bytes.Contains(name, []byte("--")) &&
		!bytes.ContainsFunc(name, func(r rune) bool { return r < ' ' || r > '~' })
}

// appendBase64 appends the base64 characters of line, and ignores blanks.
func appendBase64(data, line []byte) ([]byte, bool) {
	for _, c := range line {
		switch {
		case c >= 'A' && c <= 'Z', c >= 'a' && c <= 'z', c >= '0' && c <= '9', c == '+', c == '/', c == '=':
			data = append(data, c)
		case c == ' ', c == '\t':
		default:
			return data, false
		}
	}
	return data, true
}

// isDER reports whether data is a DER value and not text.
func isDER(data []byte) bool {
	return len(data) > 1 && data[0] == 0x30 && (data[1] >= 0x80 || int(data[1])+2 == len(data))
}

func kindOf(label string) Kind {
	switch label {
	case "CERTIFICATE", "X509 CERTIFICATE":
		return Certificate
	case "X509 CRL":
		return RevocationList
	case "CERTIFICATE REQUEST", "NEW CERTIFICATE REQUEST":
		return Request
	case "PUBLIC KEY", "RSA PUBLIC KEY":
		return PublicKey
	}
	switch {
	case strings.HasSuffix(label, "PRIVATE KEY"):
		return PrivateKey
	case strings.HasSuffix(label, " PARAMETERS"):
		return Parameters
	}
	return unknown
}
