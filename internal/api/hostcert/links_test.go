package hostcert

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestRootDoesNotInstallThroughForeignLink(t *testing.T) {
	t.Parallel()
	testkit.Slow(t)
	if os.Geteuid() != 0 {
		t.Skip("only root can create the link of another user")
	}
	s, other := In(t.TempDir()), filepath.Join(t.TempDir(), "other")
	s.Key = s.Cert
	testkit.Check(t, errors.Join(os.WriteFile(other, []byte("old"), 0o600), os.Symlink(other, s.Cert), os.Lchown(s.Cert, 4242, 4242)))
	for _, err := range []error{s.CheckWritable(), s.install([]byte("chain"), []byte("key"))} {
		if !errors.Is(err, atomicfile.ErrForeignLink) {
			t.Errorf("got %v, want ErrForeignLink", err)
		}
	}
	if data, err := os.ReadFile(other); string(data) != "old" {
		t.Errorf("the link's target contains %q, %v, want it unchanged", data, err)
	}
}
