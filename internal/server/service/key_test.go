//go:build linux

package service

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestReplaceKeyKeepsEveryPreviousKey(t *testing.T) {
	t.Parallel()
	u := newSystemd(t).open()
	if _, err := u.KeyFile("tpm"); !errors.Is(err, errEncryptedKey) {
		t.Errorf("an encrypted credential: %v", err)
	}
	if _, err := u.KeyFile("lost"); !errors.Is(err, errNoCredential) {
		t.Errorf("a missing file: %v", err)
	}
	f, err := u.KeyFile("plain")
	must(t, err)
	must(t, os.Chmod(string(f), 0o400))
	now := time.Unix(0, 0)
	first, err := f.Replace([]byte("one"), now)
	must(t, err)
	second, err := f.Replace([]byte("two"), now)
	must(t, err)
	if again, err := f.Replace([]byte("two"), now); again != "" || err != nil {
		t.Errorf("the same content: %q, %v", again, err)
	}
	for path, want := range map[string]string{first: "key", second: "one", string(f): "two"} {
		wantFile(t, want, path)
		if info, err := os.Stat(path); err != nil || info.Mode() != 0o400 {
			t.Errorf("%s: %v, %v", path, info, err)
		}
	}
}

func TestAllowTPM(t *testing.T) {
	t.Parallel()
	s := newSystemd(t)
	u := s.open()
	if _, err := u.AllowTPM(t.Context(), filepath.Join(s.dir, "missing")); !errors.Is(err, errDevice) {
		t.Errorf("a missing device: %v", err)
	}
	if dropIn, err := u.AllowTPM(t.Context(), filepath.Join(s.dir, "sealing.key")); dropIn != "" || err != nil {
		t.Errorf("not a device: %q, %v", dropIn, err)
	}
	s.wantCalls()
	dropIn, err := u.AllowTPM(t.Context(), os.DevNull)
	must(t, err)
	if text, err := os.ReadFile(dropIn); err != nil || !strings.HasSuffix(string(text), "\nPrivateDevices=no\nDevicePolicy=closed\nDeviceAllow=/dev/null rw\n") {
		t.Errorf("got %q, %v", text, err)
	}
	must(t, u.Cycle(t.Context()))
	s.wantCalls("daemon-reload", "restart")
}
