package certagent

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"software.sslmate.com/src/go-pkcs12"

	"holdfast.dev/holdfast/internal/api/hostcert"
	"holdfast.dev/holdfast/internal/testutil/publicport"
)

// TestPKCS12Follows: the copies follow renewals and the password, and the program is told only then.
func TestPKCS12Follows(t *testing.T) {
	t.Parallel()
	c := publicport.Start(t)
	dir, place := c.Issue("web"), t.TempDir()
	keys, trust, word, count := filepath.Join(place, "k.p12"), filepath.Join(place, "t.p12"), filepath.Join(place, "word"), filepath.Join(place, "count")
	one := Certificate{Dir: dir, Copy: Copies{PKCS12: keys, TrustStore: trust}, NewKey: true, ReloadShell: "echo x >> " + count}
	if one.check() == nil {
		t.Error("copies without a password are taken")
	}
	one.PasswordFile = word
	k, log := newKeeper(c, one)
	for i, step := range []struct {
		days     time.Duration
		password string
		told     int
	}{{0, "first", 1}, {1, "first", 1}, {70, "first", 2}, {0, " second", 3}} {
		check(t, os.WriteFile(word, []byte("\ufeff"+step.password+"\r\n"), 0o600))
		c.Advance(step.days * 24 * time.Hour)
		_ = k.renewal.Check(t.Context())
		check(t, k.Reload(t.Context()))
		h, err := hostcert.In(dir).Load()
		check(t, err)
		_, leaf, err := pkcs12.Decode([]byte(read(t, keys)), step.password)
		check(t, err)
		roots, err := pkcs12.DecodeTrustStore([]byte(read(t, trust)), step.password)
		check(t, err)
		check(t, leaf.CheckSignatureFrom(roots[0]))
		if told := strings.Count(read(t, count), "x"); !leaf.Equal(h.Leaf()) || told != step.told {
			t.Errorf("step %d: told %d times, serial %x\n%s", i, told, leaf.SerialNumber, log)
		}
	}
}
