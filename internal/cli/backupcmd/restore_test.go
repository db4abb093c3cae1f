package backupcmd

import (
	"os"
	"path/filepath"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
)

func TestRefuseUnusableRestore(t *testing.T) {
	t.Parallel()
	unit := &config.Config{DataDir: "/var/lib/holdfast/data", Seal: config.Seal{KEK: "credential:sealing-key"}}
	for _, c := range []struct {
		dir, kek string
		unit     *config.Config
		refused  bool
	}{
		{"/var/lib/holdfast/data/", "", unit, true},
		{"/var/lib/holdfast/data", "file:/etc/holdfast/sealing.key", unit, false},
		{"/var/lib/holdfast/trial", "", unit, false},
		{"/var/lib/holdfast/data", "", nil, false},
	} {
		err := refuseUnusableRestore(&config.Config{DataDir: c.dir, Seal: config.Seal{KEK: c.kek}}, c.unit)
		if (err != nil) != c.refused {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestRestoreConfigFile(t *testing.T) {
	t.Parallel()
	m := restoredMember{file: filepath.Join(t.TempDir(), "h.yaml"), name: "flag"}
	if err := os.WriteFile(m.file, []byte("name: file\ndata-dir: /srv/data\nseal: {kek: 'env:KEY'}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if c, err := m.config(config.ModeServer, nil); err != nil || c.Name != "flag" || c.DataDir != "/srv/data" || c.Seal.KEK != "env:KEY" {
		t.Errorf("got %+v, %v", c, err)
	}
	if _, err := m.config(config.ModeEtcd, nil); err == nil {
		t.Error("the file of `holdfast server` was accepted for a backup of `holdfast etcd`")
	}
}
