package seal

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Pebble can close its MANIFEST after a key rotation has selected it.
func TestReencryptSkipsClosedStream(t *testing.T) {
	t.Parallel()
	_, _, fs := newFS(t)
	f := must(fs.Create("/data/state-1/MANIFEST-000001", vfs.WriteCategoryUnspecified))(t).(*streamFile)
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	if !f.mu.TryLock() {
		t.Fatal("the file is locked after Close, want it unlocked so that the rotation does not hang")
	}
	f.mu.Unlock()
	if err := f.reencrypt(nil, surveyed{}); !errors.Is(err, errChanged) {
		t.Errorf("got %v, want %v", err, errChanged)
	}
}
