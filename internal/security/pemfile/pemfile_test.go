package pemfile

import (
	"bytes"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
	"holdfast.dev/holdfast/internal/testutil/testca"
)

func block(label, content string) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: label, Bytes: []byte(content)}))
}

func labels(blocks []Block) (s string) {
	for _, b := range blocks {
		s += fmt.Sprintf("%s:%s@%d ", b.Label, b.Bytes, b.Line)
	}
	return strings.TrimSpace(s)
}

// TestParse: whatever a person's editor, shell or YAML file has done to the text around the blocks, none is lost.
func TestParse(t *testing.T) {
	t.Parallel()
	a, b := block("X509 CRL", "one"), block("CERTIFICATE", "two")
	const both = "X509 CRL:one@1 CERTIFICATE:two@4"
	indented := "  " + strings.ReplaceAll(strings.TrimSpace(a+b), "\n", "\n\t  ")
	for name, c := range map[string]struct{ text, want string }{
		"nothing":                      {"", ""},
		"text only":                    {"subject=CN = x\nBEGINNER\n- END users\n", ""},
		"plain":                        {a + b, both},
		"no last line end":             {strings.TrimSpace(a + b), both},
		"a mark":                       {"\ufeff" + a + b, both},
		"a mark in the middle too":     {"\ufeff" + a + "\ufeff" + b, both},
		"an indent":                    {indented, both},
		"CRLF":                         {strings.ReplaceAll(a+b, "\n", "\r\n"), both},
		"CR":                           {strings.ReplaceAll(a+b, "\n", "\r"), both},
		"blanks at the ends of lines":  {strings.ReplaceAll(a+b, "\n", " \t\n"), both},
		"text around":                  {"Bag Attributes\n" + a + "subject=CN = x\n\n" + b + "bye", "X509 CRL:one@2 CERTIFICATE:two@7"},
		"a block in a comment":         {"# " + strings.ReplaceAll(strings.TrimSpace(a), "\n", "\n#") + "\n" + b, "CERTIFICATE:two@4"},
		"headers":                      {strings.Replace(a, "CRL-----\n", "CRL-----\nComment: x\nproc: y\n\n", 1), "X509 CRL:one@1"},
		"blank lines inside":           {strings.ReplaceAll(a, "\n", "\n\n"), "X509 CRL:one@1"},
		"a line for each four letters": {"-----BEGIN A-----\nb25l\ndHdv\n-----END A-----", "A:onetwo@1"},
	} {
		got, err := Parse([]byte(c.text))
		if err != nil || labels(got) != c.want {
			t.Errorf("%s: %q, %v", name, labels(got), err)
		}
	}
}

// TestParseRefuses: a block that cannot be read is never passed over, and the error names its line.
func TestParseRefuses(t *testing.T) {
	t.Parallel()
	a, b := block("X509 CRL", "one"), block("CERTIFICATE", "two")
	utf16 := "\xff\xfe"
	for _, c := range a {
		utf16 += string([]byte{byte(c), 0})
	}
	for name, c := range map[string]struct{ text, want string }{
		"joined":                     {strings.TrimSpace(a) + b, "line 3: END and BEGIN are on the same line"},
		"a mark where lines meet":    {strings.TrimSpace(a) + "\ufeff" + b, "line 3: END and BEGIN"},
		"cut before the next":        {a[:len(a)-8] + "\n" + b, "line 3: malformed BEGIN or END"},
		"no END before the next":     {a[:20] + "\nb25l\n" + b, "line 1: malformed BEGIN or END"},
		"no END":                     {strings.Split(a, "-----END")[0] + b, "line 1: the X509 CRL block is truncated: it has no END before the next BEGIN on line 3"},
		"no END at all":              {b + strings.Split(a, "-----END")[0], "line 4: the X509 CRL block is truncated: it has no END"},
		"no BEGIN":                   {b + strings.SplitN(a, "\n", 2)[1], "line 5: END without a matching BEGIN"},
		"four dashes":                {a[1:] + b, "line 1: malformed BEGIN or END"},
		"dashes of a word processor": {strings.ReplaceAll(a, "-----", "\u2014\u2013") + b, "line 1: malformed BEGIN or END"},
		"two kinds":                  {strings.Replace(a, "END X509 CRL", "END CERTIFICATE", 1), "line 3: the X509 CRL block that begins on line 1 ends as a CERTIFICATE"},
		"quoted mail":                {"> " + a, "line 1: malformed BEGIN or END"},
		"a key and its value":        {"crl: " + a, "line 1: malformed BEGIN or END"},
		"escaped line ends":          {strings.ReplaceAll(a, "\n", `\n`), "line 1: the line breaks are escaped"},
		"in base64 once more":        {b + "ca.crt: " + base64.StdEncoding.EncodeToString([]byte(a)), "line 4: the PEM data is base64-encoded"},
		"UTF-16 behind text":         {b + utf16, "line 4: found a zero byte"},
		"damaged":                    {strings.Replace(a, "b25l", "b2*l", 1), "line 2: invalid base64 character in the X509 CRL block that begins on line 1"},
		"letters lost":               {strings.Replace(a, "b25l", "b25", 1), "line 1: the X509 CRL block is corrupt"},
		"nothing in it":              {strings.Replace(a, "b25l\n", "", 1), "line 1: the X509 CRL block is corrupt"},
		"a comment inside":           {strings.Replace(a, "b25l\n", "b25l\n#\n", 1), "line 3: invalid base64 character"},
		"a label that is a text":     {strings.ReplaceAll(a, "X509 CRL", strings.Repeat("x", 65)), "line 1: malformed BEGIN or END"},
	} {
		got, err := Parse([]byte(c.text))
		if err == nil || !strings.HasPrefix(err.Error(), c.want) {
			t.Errorf("%s: %v, %q", name, err, labels(got))
		}
	}
	if blocks, err := Parse([]byte(utf16)); err != nil || len(blocks) != 1 {
		t.Errorf("UTF-16: %d blocks, %v", len(blocks), err)
	}
	if _, err := Parse(make([]byte, MaxSize+1)); err == nil || strings.Contains(err.Error(), "line") {
		t.Errorf("too large: %v", err)
	}
}

// TestFind: what a file may hold beside the block that is meant depends on what the file is for.
func TestFind(t *testing.T) {
	t.Parallel()
	cert, key, csr := block("CERTIFICATE", "c"), block("RSA PRIVATE KEY", "k"), block("NEW CERTIFICATE REQUEST", "r")
	for name, c := range map[string]struct {
		text         string
		want, beside Kind
		labels, err  string
	}{
		"one of two":         {key + csr, Request, Known, "NEW CERTIFICATE REQUEST:r@4", ""},
		"one of two refused": {cert + csr, Certificate, PrivateKey, "", "line 4: found a NEW CERTIFICATE REQUEST where certificates are expected: have a CA sign"},
		"unknown":            {cert + block("CERTIFCATE", "x"), Certificate, Known, "", "line 4: found a CERTIFCATE where certificates are expected: if only the label is wrong, change it to \"CERTIFICATE\""},
		"PKCS #7":            {block("PKCS7", "x"), Certificate, Known, "", "line 1: found a PKCS7 where certificates are expected: run openssl pkcs7"},
		"only another":       {key, Request, Known, "", "no signing request found: the input has a RSA PRIVATE KEY where signing requests are expected (line 1)"},
		"text":               {"hello", Request, Known, "", "no signing request found: the input is neither DER nor PEM"},
		"no BEGIN, no END":   {"MIIB" + strings.Repeat("A", 60), Request, Known, "", "no signing request found: the input is base64 without the -----BEGIN CERTIFICATE REQUEST-----"},
		"DER":                {"\x30\x03\x02\x01\x00", Request, Known, ":\x30\x03\x02\x01\x00@0", ""},
		"text with a digit":  {"0 s:CN = x\n" + cert, Certificate, 0, "CERTIFICATE:c@2", ""},
	} {
		got, err := Find([]byte(c.text), c.want, c.beside)
		if labels(got) != c.labels || (err == nil) != (c.err == "") || err != nil && !strings.HasPrefix(err.Error(), c.err) {
			t.Errorf("%s: %q, %v", name, labels(got), err)
		}
	}
	if _, err := FindOne([]byte(csr+key+csr), Request, Known); err == nil || !strings.HasPrefix(err.Error(), "line 7: found a second signing request (the first is on line 1)") {
		t.Error(err)
	}
	for _, text := range []string{block("ENCRYPTED PRIVATE KEY", "k"), strings.Replace(key, "KEY-----\n", "KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\n", 1)} {
		if b, err := FindOne([]byte(text), PrivateKey, 0); err != nil || !b.Encrypted {
			t.Errorf("%v: taken for a key without a passphrase", err)
		}
	}
}

// TestParseIsLinear: no text of a megabyte takes long, whatever it repeats.
func TestParseIsLinear(t *testing.T) {
	t.Parallel()
	for _, part := range []string{
		"-", " ", "\r", "\n", "#", "A", "\ufeff", "\ufeff ", "\u2014", "a:\n", "-----BEGIN A-----\n", "-----BEGIN A-----", "-----END A-----", "-----BEGIN A-----\nAAAA\n-----END A-----\n",
	} {
		for _, front := range []string{"", "-----BEGIN A-----\n"} {
			text := []byte(front + strings.Repeat(part, 1<<20/len(part)))
			fuzztest.Bounded(t, len(text), func() { _, _ = Parse(text) })
		}
	}
}

// FuzzParse: no BEGIN is lost, nothing is found that is not there, and what encoding/pem finds is found too.
func FuzzParse(f *testing.F) {
	a, b := block("X509 CRL", "one"), block("CERTIFICATE", strings.Repeat("two", 50))
	for _, s := range []string{a + b, strings.TrimSpace(a) + b, "\ufeff" + a, "  " + a, "# " + a, "\r" + a, "-----BEGIN A-----\na: b\n\nAAAA\n-----END A-----", "0\x00", ""} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		var blocks []Block
		var err error
		fuzztest.Bounded(t, len(text), func() { blocks, err = Parse(text) })
		if err != nil {
			return
		}
		begins := 0
		for line := range bytes.SplitSeq(bytes.ReplaceAll(text, []byte("\r"), []byte("\n")), []byte("\n")) {
			if clean, _ := cutLine(line); !bytes.HasPrefix(clean, []byte("#")) {
				begins += bytes.Count(line, []byte("-----BEGIN"))
			}
		}
		if begins != len(blocks) {
			t.Errorf("%d BEGIN, %d blocks", begins, len(blocks))
		}
		var again []byte
		for _, b := range blocks {
			again = append(again, b.Text()...)
		}
		if back, err := Parse(again); err != nil || !slices.EqualFunc(back, blocks, func(a, b Block) bool { return a.Label == b.Label && bytes.Equal(a.Bytes, b.Bytes) }) {
			t.Errorf("%s became %s (%v)", labels(blocks), labels(back), err)
		}
		for _, b := range blocks {
			theirs, _ := pem.Decode(b.Text())
			if theirs == nil || theirs.Type != b.Label || !bytes.Equal(theirs.Bytes, b.Bytes) {
				t.Errorf("encoding/pem reads a %s as %v", b.Label, theirs)
			}
		}
		for rest := text; ; {
			var theirs *pem.Block
			if theirs, rest = pem.Decode(rest); theirs == nil {
				break
			}
			if !slices.ContainsFunc(blocks, func(b Block) bool { return b.Label == theirs.Type && bytes.Equal(b.Bytes, theirs.Bytes) }) {
				t.Errorf("encoding/pem finds a %s that was passed over", theirs.Type)
			}
		}
	})
}

// FuzzFind: what is found is of the kind that was asked for, and a pair is one.
func FuzzFind(f *testing.F) {
	for _, s := range []string{block("CERTIFICATE", "c") + block("PRIVATE KEY", "k"), block("PKCS7", "x"), "\x30\x03\x02\x01\x00", "hello"} {
		f.Add([]byte(s), uint8(Certificate), uint8(Known))
	}
	cert, key := selfSigned(f)
	f.Add([]byte(cert+key), uint8(Certificate), uint8(PrivateKey))
	f.Fuzz(func(t *testing.T, data []byte, want, ignore uint8) {
		fuzztest.Bounded(t, len(data), func() {
			found, err := Find(data, Kind(want)&Known, Kind(ignore))
			if (err == nil) != (len(found) > 0) || slices.ContainsFunc(found, func(b Block) bool { return b.Kind&Kind(want) == 0 && want != 0 && b.Label != "" }) {
				t.Errorf("%s, %v", labels(found), err)
			}
			if one, err := FindOne(data, PrivateKey, Known); err == nil && one.Kind != PrivateKey {
				t.Errorf("a %s", one.Kind)
			}
			pair, err := KeyPair(data, data)
			if err == nil && (pair.PrivateKey == nil || pair.Leaf == nil) || errors.Is(err, ErrEncrypted) && len(data) < 20 {
				t.Errorf("%v, %v", pair, err)
			}
		})
	})
}

// TestKeyPair: the key is looked for among all that a file has, and what is wrong is named.
func TestKeyPair(t *testing.T) {
	t.Parallel()
	cert, key := selfSigned(t)
	other, otherKey := selfSigned(t)
	params := block("EC PARAMETERS", "x")
	for name, c := range map[string]struct{ cert, key, want string }{
		"plain":                       {cert, key, ""},
		"one file":                    {cert + params + key + other, cert + params + key + other, ""},
		"another key in front":        {cert, otherKey + key, ""},
		"another key":                 {cert, otherKey, "tls: private key does not match public key (key on line 1)"},
		"the CA in front":             {other + cert, key, "which must come first in its file"},
		"a passphrase":                {cert, strings.ReplaceAll(key, "PRIVATE", "ENCRYPTED PRIVATE"), "encrypted with a passphrase"},
		"no key":                      {cert, cert, "invalid key: no private key found"},
		"a certificate that is wrong": {cert + block("CERTIFICATE", "x"), key, "certificate 2"},
		"PKCS #12":                    {"\x30\x03\x02\x01\x03", key, "openssl pkcs12"},
		"too many keys":               {cert, strings.Repeat(otherKey, maxKeys+1), "17 private keys"},
	} {
		pair, err := KeyPair([]byte(c.cert), []byte(c.key))
		if c.want == "" && (err != nil || len(pair.Certificate) != strings.Count(c.cert, "BEGIN CERT")) || c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s: %v, %d certificates", name, err, len(pair.Certificate))
		}
	}
}

func selfSigned(t testing.TB) (cert, key string) {
	t.Helper()
	pair := testca.Sign(t, &x509.Certificate{SerialNumber: big.NewInt(1)}, nil, nil)
	return string(pair.CertPEM()), string(pair.KeyPEM())
}
