package authority

import (
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/fault"
)

// TestCleanSerial: each way in which programs print a serial number names the same certificate.
func TestCleanSerial(t *testing.T) {
	for _, s := range []string{"1fdb2", "01FDB2", "0x1fdb2", "01:fd:b2", " 01:fd:b2 ", "serial=01FDB2"} {
		if got, err := cleanSerial(s); err != nil || got != "1fdb2" {
			t.Errorf("%q is %q: %v", s, got, err)
		}
	}
	for _, s := range []string{"", "0x", "serial=", "ann", "cert.pem"} {
		if got, err := cleanSerial(s); err == nil || !strings.Contains(fault.From(err).Hint, "--name") {
			t.Errorf("%q is %q: %v", s, got, err)
		}
	}
}
