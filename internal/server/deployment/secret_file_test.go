package deployment

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestSecretFileModeIsReported(t *testing.T) {
	name := filepath.Join(t.TempDir(), "join-secret")
	for mode, want := range map[fs.FileMode]bool{0o600: false, 0o640: false, 0o644: true, 0o602: true} {
		if err := errors.Join(os.WriteFile(name, nil, mode), os.Chmod(name, mode)); err != nil {
			t.Fatal(err)
		}
		if got := exposed(name); got != want {
			t.Errorf("exposed(%v) = %t, want %t", mode, got, want)
		}
		if got := explainDenied(name, fs.ErrPermission).Error(); !strings.Contains(got, fmt.Sprintf("mode %04o", mode)) || !strings.Contains(got, "chown") {
			t.Errorf("the error is %q, want the mode and the remedy", got)
		}
	}
	if err := explainDenied(name, fs.ErrInvalid); !errors.Is(err, fs.ErrInvalid) {
		t.Errorf("another error became %v, want it unchanged", err)
	}
}
