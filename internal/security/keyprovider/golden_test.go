package keyprovider

import (
	"bytes"
	"encoding/hex"
	"os"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/security/seal"
)

// The golden file was written by an independent implementation of docs/formats/key-providers.md.
func TestGolden(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("testdata/kms.hex")
	check(t, err)
	wrapped, err := hex.DecodeString(strings.TrimSpace(string(text)))
	check(t, err)
	e, err := parseEnvelope(seal.WrapKMS, wrapped)
	check(t, err)
	r, err := parseKMSBlob(e.blob)
	check(t, err)
	if r.KeyId != "key-1" || string(r.Ciphertext) != "ciphertext" || string(r.Annotations["a.example"]) != "value" {
		t.Errorf("the blob was parsed as %v", r)
	}
	key := bytes.Repeat([]byte{7}, keySize)
	if got, err := e.open(key, []byte(testAAD)); err != nil || string(got) != testSecret || !e.commitsTo(key) {
		t.Errorf("got %q, %v", got, err)
	}
}
