// Package pemfile parses PEM (RFC 7468) certificates, keys, CSRs and CRLs from files and messages.
//
// The parser either reads every block or returns an error that names the offending line. The parser
// also checks which kinds of blocks may accompany the wanted kind. No other package may parse PEM,
// because encoding/pem silently skips malformed blocks, so a missing CRL or CA would go unnoticed.
// Except in KeyPair, the contents of blocks are left to the caller.
//
// All functions are pure. The functions accept byte-order marks, UTF-16, indentation, blank lines
// and any line endings. Text between blocks and lines that start with # are ignored. Input is
// limited to MaxSize bytes, and time and memory use are linear in its size. Errors quote only a
// block's label, because any other text may be part of a key.
package pemfile

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"

	"holdfast.dev/holdfast/internal/base/userfile"
)

// MaxSize is the maximum input size in bytes. The limit accommodates a CRL with a million entries.
const MaxSize = 64 << 20

// Block is a decoded PEM block.
type Block struct {
	Label     string // the words after BEGIN; empty for DER
	Kind      Kind
	Bytes     []byte // DER
	Line      int    // 1-based line number of BEGIN; 0 for DER
	Encrypted bool   // whether the block is a passphrase-encrypted private key
	Cipher    string // the DEK-Info header, if the block uses RFC 1421 encryption
}

const (
	dashes   = "-----"
	begin    = dashes + "BEGIN "
	end      = dashes + "END "
	maxLabel = 64

	encodedBegin = "LS0tLS1CRUdJTi" // the BEGIN marker, base64-encoded
)

// Parse returns all blocks in text, in order. Text without any block is not an error.
func Parse(text []byte) ([]Block, error) {
	if len(text) > MaxSize {
		return nil, fmt.Errorf("the input is too large (%d bytes); the limit is %d", len(text), MaxSize)
	}
	text, err := userfile.Text(text)
	if err != nil {
		return nil, err
	}
	var blocks []Block
	var open *Block // the block being read
	var data []byte // its base64 content so far
	for n := 1; len(text) > 0; n++ {
		var line []byte
		line, text = cutLine(text)
		if open == nil && bytes.HasPrefix(line, []byte("#")) {
			continue
		}
		word, label, err := boundary(line)
		switch {
		case err != nil:
			return nil, lineError(n, "%w", err)
		case word == begin && open != nil:
			return nil, lineError(open.Line, "the %s block is truncated: it has no END before the next BEGIN on line %d", open.Label, n)
		case word == begin:
			open, data = &Block{Label: label, Kind: kindOf(label), Line: n, Encrypted: label == "ENCRYPTED PRIVATE KEY"}, nil
		case word == end && open == nil:
			return nil, lineError(n, "END without a matching BEGIN: the %s block is truncated, or its BEGIN line does not have five dashes on each side", label)
		case word == end && label != open.Label:
			return nil, lineError(n, "the %s block that begins on line %d ends as a %s: the BEGIN and END lines of two blocks are mixed up", open.Label, open.Line, label)
		case word == end:
			if open.Bytes, err = base64.StdEncoding.AppendDecode(nil, data); err != nil || len(open.Bytes) == 0 {
				return nil, lineError(open.Line, "the %s block is corrupt: its base64 data is truncated or contains other text", open.Label)
			}
			blocks, open = append(blocks, *open), nil
		case open == nil && bytes.Contains(line, []byte(encodedBegin)):
			return nil, lineError(n, "%w", errEncoded)
		case open == nil: // text between blocks
		case len(data) == 0 && bytes.IndexByte(line, ':') > 0: // an RFC 1421 header
			open.Encrypted = open.Encrypted || bytes.HasPrefix(line, []byte("Proc-Type:")) && bytes.Contains(line, []byte("ENCRYPTED"))
			if cipher, ok := bytes.CutPrefix(line, []byte("DEK-Info:")); ok {
				open.Cipher = string(bytes.TrimSpace(cipher))
			}
		default:
			var ok bool
			if data, ok = appendBase64(data, line); !ok {
				return nil, lineError(n, "invalid base64 character in the %s block that begins on line %d", open.Label, open.Line)
			}
		}
	}
	if open != nil {
		return nil, lineError(open.Line, "the %s block is truncated: it has no END line", open.Label)
	}
	return blocks, nil
}

func lineError(line int, format string, args ...any) error {
	return fmt.Errorf("line %d: %w", line, fmt.Errorf(format, args...))
}

// cutLine splits off the first line and strips its line ending (LF, CRLF or CR), byte-order marks
// and surrounding whitespace.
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

// Errors for input whose BEGIN or END line cannot be parsed.
var (
	errEscaped  = errors.New(`the line breaks are escaped as \n: replace them with real line breaks`)
	errEncoded  = errors.New("the PEM data is base64-encoded, as in a Kubernetes Secret: decode it with base64 -d")
	errJoined   = errors.New("END and BEGIN are on the same line: insert a line break between them (the first of two concatenated files had no trailing newline)")
	errBoundary = errors.New("malformed BEGIN or END marker: it must be on a line of its own, with five hyphens on each side")
)

// boundary parses a BEGIN or END line. For any other line, word is empty. A line that only
// resembles a boundary is an error, because a block would otherwise be silently lost.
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
	case hasBegin, hasEnd, resemblesBoundary(line):
		return "", "", errBoundary
	}
	return "", "", nil
}

// resemblesBoundary reports whether line starts with dashes of any kind followed by BEGIN or END,
// as a word processor might produce.
func resemblesBoundary(line []byte) bool {
	rest := bytes.TrimLeft(line, "-\u2010\u2011\u2012\u2013\u2014\u2015\u2212 ")
	return len(line)-len(rest) >= 3 && (bytes.HasPrefix(rest, []byte("BEGIN ")) || bytes.HasPrefix(rest, []byte("END ")))
}

// isLabel reports whether name can be shown in a message: it must be short and printable.
func isLabel(name []byte) bool {
	return len(name) > 0 && len(name) <= maxLabel && !bytes.Contains(name, []byte("--")) &&
		!bytes.ContainsFunc(name, func(r rune) bool { return r < ' ' || r > '~' })
}

// appendBase64 appends the base64 characters of line to data, ignoring whitespace.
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
