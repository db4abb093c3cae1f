package caimport

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"math/big"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/certs"
)

const maxLine = 16 << 10

// entry is a line of index.txt.
type entry struct {
	pkitypes.PortableRecord
	file              string // serial number as it appears in file names
	onHold            bool   // whether the certificate is on hold rather than permanently revoked
	hasCompromiseTime bool   // whether the revocation includes a time of compromise
}

// scanIndex calls each for every entry in an index.
func scanIndex(name string, r io.Reader, each func(entry) error) error {
	lines := bufio.NewScanner(userfile.TextStream(r))
	lines.Buffer(nil, maxLine)
	n := 1
	for ; lines.Scan(); n++ {
		line := strings.TrimLeft(lines.Text(), "\ufeff ") // concatenated files may contain several byte-order marks
		if strings.TrimSpace(line) == "" || line[0] == '#' && !strings.Contains(line, "\r") {
			continue
		}
		e, err := parseEntry(line)
		if err != nil {
			return fmt.Errorf("%s, line %d: %w", name, n, err)
		}
		if err := each(e); err != nil {
			return err
		}
	}
	if errors.Is(lines.Err(), bufio.ErrTooLong) {
		return fmt.Errorf("%s, line %d: line exceeds %d bytes", name, n, maxLine)
	}
	if err := lines.Err(); err != nil {
		return fmt.Errorf("%s, line %d: %w", name, n, err)
	}
	return nil
}

func parseEntry(line string) (e entry, err error) {
	if strings.Contains(line, "\x00") {
		return e, userfile.ErrZeroByte
	}
	f := strings.Split(strings.ReplaceAll(line, "\\\t", " "), "\t")
	if len(f) < 6 || strings.TrimSpace(strings.Join(f[6:], "")) != "" {
		return e, fmt.Errorf("found %d fields instead of 6 tab-separated fields (status, expiration, revocation, serial number, file, subject); check whether an editor replaced tabs or line endings", len(f))
	}
	for i := range f {
		f[i] = strings.TrimSpace(f[i])
	}
	serial, err := parseHex(f[3])
	if err != nil {
		return e, fmt.Errorf("invalid serial number: %w", err)
	}
	e.Serial, e.file, e.DN = serial.Text(16), strings.ToUpper(f[3]), unescape(f[5])
	if _, rest, ok := strings.Cut(e.DN, "/CN="); ok {
		e.CommonName, _, _ = strings.Cut(rest, "/")
	}
	if dn, err := certs.ParseDN(e.DN); err == nil {
		e.CommonName = dn.CommonName()
	}
	if e.NotAfter, err = parseTime(f[1]); err != nil {
		return e, fmt.Errorf("invalid expiration time: %w", err)
	}
	switch {
	case f[0] == "R":
		err = e.parseRevocation(f[2])
	case f[0] != "V" && f[0] != "E":
		err = fmt.Errorf("invalid status %.16q: expected V, R or E", f[0])
	case f[2] != "":
		err = fmt.Errorf("the status is %s, but the revocation field is not empty; change the status to R, or clear the third field", f[0])
	}
	return e, err
}

// parseRevocation parses TIME[,REASON[,DETAIL]].
func (e *entry) parseRevocation(text string) (err error) {
	at, rest, _ := strings.Cut(text, ",")
	if e.RevokedAt, err = parseTime(at); err != nil {
		return fmt.Errorf("invalid revocation time: %w", err)
	}
	word, _, _ := strings.Cut(rest, ",")
	switch strings.ToLower(word) {
	case "", "unspecified":
		return nil
	case "certificatehold", "holdinstruction", "removefromcrl":
		e.onHold = true
		return nil
	case "keytime":
		word, e.hasCompromiseTime = "keyCompromise", true
	case "cakeytime":
		word, e.hasCompromiseTime = "CACompromise", true
	}
	for number, known := range certs.Reasons() {
		if strings.EqualFold(word, known) {
			e.Reason = number
			return nil
		}
	}
	return fmt.Errorf("invalid revocation reason %.32q: expected a value such as keyCompromise", word)
}

// parseTime parses an ASN.1 UTCTime or GeneralizedTime.
func parseTime(text string) (time.Time, error) {
	century := ""
	if len(text) == len("YYMMDDhhmmssZ") {
		if century = "20"; text >= "50" {
			century = "19"
		}
	}
	t, err := time.Parse("20060102150405Z", century+text)
	if err != nil || t.Year() < 1970 {
		return t, fmt.Errorf("%.32q is not a timestamp in the form YYMMDDHHMMSSZ", text)
	}
	return t, nil
}

func parseHex(text string) (*big.Int, error) {
	if len(strings.TrimLeft(text, "0")) <= 40 && !strings.ContainsAny(text, "+-") {
		if n, ok := new(big.Int).SetString(text, 16); ok {
			return n, nil
		}
	}
	return nil, fmt.Errorf("%.48q is not a number of at most 40 hexadecimal digits", text)
}

// unescape decodes escapes such as \xC3\xA4 in a subject, if the result is valid UTF-8.
func unescape(text string) string {
	var out []byte
	for i := 0; i < len(text); i++ {
		if strings.HasPrefix(text[i:], `\x`) && i+4 <= len(text) {
			if b, err := strconv.ParseUint(text[i+2:i+4], 16, 8); err == nil && b >= utf8.RuneSelf {
				out, i = append(out, byte(b)), i+3
				continue
			}
		}
		out = append(out, text[i])
	}
	if !utf8.Valid(out) {
		return text
	}
	return string(out)
}
