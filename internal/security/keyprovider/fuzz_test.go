package keyprovider

import (
	"bytes"
	"net/url"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

func FuzzLocation(f *testing.F) {
	for location := range validLocations {
		f.Add(location)
	}
	for _, location := range invalidLocations {
		f.Add(location)
	}
	f.Fuzz(func(t *testing.T, location string) {
		fuzztest.Limit(t, len(location))
		kind, at, _ := strings.Cut(location, ":")
		p, err := Open(kind, at)
		if err != nil {
			fuzztest.Hinted(t, err)
			return
		}
		id := p.ID()
		if len(id) > maxID || !strings.HasPrefix(id, kind+":") || strings.ContainsFunc(id, func(r rune) bool { return r <= ' ' || r > '~' }) {
			t.Errorf("invalid ID %q", id)
		}
	})
}

func FuzzWrapped(f *testing.F) {
	key := make([]byte, keySize)
	for _, blob := range [][]byte{
		[]byte("\x01k\x01c\x01\x03a.b\x01v"), []byte("vault:v1:AAAA"), sealedObject{1 << 7, key, key, key}.encode(),
	} {
		wrapped, err := encodeEnvelope(seal.WrapKMS, blob, key, []byte(testSecret), nil)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(wrapped)
		f.Add(blob)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Limit(t, len(data))
		if e, err := parseEnvelope(seal.WrapKMS, data); err == nil {
			if got, err := e.open(key, nil); err == nil && string(got) != testSecret {
				t.Errorf("a forged secret was accepted: %q", got)
			}
		}
		if _, err := parseKMSBlob(data); err != nil {
			fuzztest.Hinted(t, err)
		}
		if _, err := parseKeyVersion(data); err != nil {
			fuzztest.Hinted(t, err)
		}
		if o, err := parseSealedObject(data); err == nil && !bytes.Equal(o.encode(), data) {
			t.Error("a TPM object has two encodings")
		}
	})
}

func FuzzResponse(f *testing.F) {
	for _, seed := range []string{
		`{"data":{"plaintext":"AAAA"},"errors":["a"]}`, "https://b.test/v1/a", "http://b.test/v1/a", "ab,cd",
		"holdfast-00000000000000ab-1-00", "\x80\x01\x00\x00\x00\x0a\x00\x00\x00\x00", "\x80\x01\xff\x00\x00\x0a\x00\x00\x00\x00",
	} {
		f.Add(seed)
	}
	s := &vaultServer{base: url.URL{Scheme: "https", Host: "a.test"}}
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Limit(t, len(text))
		if _, err := readVaultResponse(200, strings.NewReader(text)); err != nil {
			fuzztest.Hinted(t, err)
		}
		if _, err := s.parseRedirect(307, text, "/v1/a"); err == nil && !strings.HasPrefix(strings.ToLower(text), "https://") {
			t.Errorf("a redirect to %q was accepted", text)
		}
		if _, err := parseClusters(text, text); err != nil {
			fuzztest.Hinted(t, err)
		}
		if response, _, err := readTPMResponse(strings.NewReader(text)); err == nil && !strings.HasPrefix(text, string(response)) {
			t.Error("the response contains bytes that the TPM did not send")
		}
	})
}
