package datadir

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/layout"
)

func TestConsulDataDirectory(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		files  string
		server bool
		hint   string // empty: the agent starts
	}{
		{"bin/consul config/a.json tls/ca/ca.pem data/x logs/consul.log notes.txt", true, ""},
		{"raft/peers.json raft/peers.info node-id", true, ""},
		{"node-id serf/local.snapshot services/a", false, ""},
		{"raft/raft.db", false, ""},
		{"raft/raft.db node-id", true, "snapshot save"},
		{"raft/wal/1.wal", true, "snapshot save"},
		{"raft/snapshots/2-3-4/state.bin", true, "snapshot save"},
		{"bin/consul data/raft/raft.db", true, "snapshot save"},
		{"log/consul.log", false, "change log_file"},
		{"raft.consul/raft.db node-id", true, ""},
		{"holdfast.data/KEYRING holdfast.data/pki/a", false, "set data_dir to that path"},
	} {
		conf := config.ConsulAgent()
		conf.DataDir, conf.Consul.Server = filepath.Join(t.TempDir(), "consul"), c.server
		for name := range strings.FieldsSeq(c.files) {
			name = filepath.Join(conf.DataDir, name)
			if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, nil, 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		var log strings.Builder
		env := Env{FS: vfs.Default, Log: slog.New(slog.NewTextHandler(&log, nil))}
		d, err := Open(conf, env)
		if c.hint != "" {
			if _, created := os.Stat(filepath.Join(conf.DataDir, layout.Keyring)); !errors.Is(err, ErrForeign) || !strings.Contains(hintOf(err), c.hint) || created == nil {
				t.Errorf("%s: %v, hint %q", c.files, err, hintOf(err))
			}
			continue
		}
		if err != nil {
			t.Fatalf("%s: %v", c.files, err)
		}
		if err := d.Close(); err != nil {
			t.Fatal(err)
		}
		if strings.HasPrefix(c.files, "raft/peers.json") && strings.Contains(log.String(), "unrelated files") {
			t.Errorf("the agent's own files cause a warning: %s", &log)
		}
		if c.files == "raft/raft.db" { // a start as a client agent does not lift the refusal
			conf.Consul.Server = true
			if _, err := Open(conf, env); !errors.Is(err, ErrForeign) {
				t.Errorf("as a server after a start as a client agent: %v", err)
			}
		}
	}
}
