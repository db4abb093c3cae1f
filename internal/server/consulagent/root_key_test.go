package consulagent

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/member"
)

func TestRootIsNotStoredWithoutItsKey(t *testing.T) {
	t.Parallel()
	a := &Agent{config: config.ConsulAgent(), env: member.System(slog.New(slog.DiscardHandler))}
	a.config.DataDir = filepath.Join(t.TempDir(), "data")
	a.config.Consul.Server, a.config.Consul.Connect = true, true
	var err error
	if a.data, err = datadir.Open(a.config, a.env.DataDir()); err != nil {
		t.Fatal(err)
	}
	defer a.data.Close()
	obstacle := a.data.Path(layout.Sealed, layout.ConnectKey+".tmp")
	if err := os.MkdirAll(filepath.Join(obstacle, "entry"), 0o700); err != nil {
		t.Fatal(err)
	}
	if a.ensureRoot(t.Context()) == nil {
		t.Fatal("ensureRoot did not report the failed write")
	}
	if err := errors.Join(os.RemoveAll(obstacle), a.ensureRoot(t.Context())); err != nil {
		t.Fatal(err)
	}
	if _, ok, err := a.data.Load(layout.ConnectKey); err != nil || !ok {
		t.Errorf("the root has no key after the second attempt: %v", err)
	}
}
