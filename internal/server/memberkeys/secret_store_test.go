package memberkeys

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/state"
)

// TestSecretStoredFirst: a member confirms no secret that is not on its disk, also when it is asked again.
func TestSecretStoredFirst(t *testing.T) {
	t.Parallel()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	c := config.Etcd()
	c.DataDir = filepath.Join(t.TempDir(), "data")
	m := member.New(t.Context(), c, member.System(slog.New(slog.DiscardHandler)), nil)
	var err error
	m.Data, err = datadir.Open(c, m.Env.DataDir())
	check(err)
	defer m.Data.Close()
	keys, err := seal.NewBoxes(make([]byte, bootstrap.SecretSize))
	check(err)
	s := &Secret{Keys: keys, Runtime: m.Runtime(), Data: m.Data}
	next, dir := bytes.Repeat([]byte{1}, bootstrap.SecretSize), m.Data.Path(layout.Sealed)
	check(os.Rename(dir, dir+".away"))
	for i := range 2 {
		if s.learn(next) == nil {
			t.Errorf("call %d confirms a secret that is not stored", i+1)
		}
	}
	if _, err := s.Unseal("purpose", "place", nil); !errors.Is(err, state.ErrSecretPending) {
		t.Errorf("a row that it cannot open, before it can ask others: %v", err)
	}
	check(os.Rename(dir+".away", dir))
	check(s.learn(next))
	if stored, err := bootstrap.LoadSecret(m.Data); err != nil || !bytes.Contains(stored, next) {
		t.Errorf("it is not stored: %v", err)
	}
}
