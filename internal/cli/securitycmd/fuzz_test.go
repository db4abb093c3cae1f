package securitycmd

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// FuzzSince parses any text as the value of --since.
func FuzzSince(f *testing.F) {
	for _, s := range []string{"", "90d", "36h", "-1d", "99999d", "%"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Limit(t, len(text))
		now, q := time.Unix(1_700_000_000, 0), admintypes.AuditQuery{}
		if err := parseSince(text, now, &q); err != nil && q != (admintypes.AuditQuery{}) {
			t.Errorf("%q is refused, and is %+v", text, q)
		}
	})
}

// FuzzAuditKeys reads any text as the file of --keys.
func FuzzAuditKeys(f *testing.F) {
	key := strings.Repeat("ab", ed25519.PublicKeySize)
	f.Add([]byte("# two\n" + key + " 00000000000000aa a\n\n" + strings.ToUpper(key) + "\n"))
	f.Add([]byte("abc"))
	f.Add([]byte("\xff\xfea\x00\n\x00")) // UTF-16
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Limit(t, len(data))
		keys, err := readAuditKeys(data)
		for record, k := range keys {
			if len(record) != 16 || len(k) != ed25519.PublicKeySize {
				t.Errorf("%s: %x", record, k)
			}
		}
		if err == nil && len(keys) == 0 {
			t.Error("no key is no error")
		}
		proof := audit.Proof{Key: func(string) ed25519.PublicKey { return nil }}
		n, err := addLines(bytes.NewReader(data), "-", &proof, func(int, error) {})
		text, wantErr := io.ReadAll(userfile.TextStream(bytes.NewReader(data)))
		if want := len(slices.Collect(bytes.Lines(text))); n != want || !errors.Is(err, wantErr) {
			t.Errorf("addLines(%q) = %d, %v; want %d, %v", data, n, err, want, wantErr)
		}
	})
}
