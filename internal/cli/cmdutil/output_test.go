package cmdutil

import (
	"os"
	"testing"
)

// TestNoTerminal: services and cron jobs have /dev/null, where nobody can be asked and nobody reads a recovery code.
func TestNoTerminal(t *testing.T) {
	t.Parallel()
	f, err := os.Open(os.DevNull)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if IsTerminal(f) {
		t.Error("/dev/null is taken for a terminal")
	}
}
