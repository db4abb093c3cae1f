package clustercmd

import (
	"context"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
)

// TestServerFlags: each flag of `holdfast server` reaches the configuration.
func TestServerFlags(t *testing.T) {
	values := map[string]string{
		"name": "x", "datacenter": "x", "domain": "x", "data-dir": "x", "join": "x", "join-file": "x", "peers": "a=https://127.0.0.1:1", "advertise-host": "x",
		"listen-client": "https://127.0.0.1:1", "listen-peer": "https://127.0.0.1:1", "listen-public": "https://127.0.0.1:1",
		"listen-metrics": "http://127.0.0.1:1", "listen-consul": "https://127.0.0.1:1", "listen-probe": "http://127.0.0.1:2381", "listen-pki": "http://127.0.0.1:1", "listen-dns": "127.0.0.1:1", "listen-gossip": "127.0.0.1:1",
		"listen-cfssl": "a=https://127.0.0.1:1", "seal-kek": "file:/x", "encryption-provider-config": "x", "encryption-etcd-prefix": "x",
		"skip-entry": "x", "audit-to": "syslog:", "force-new-cluster": "true", "log-level": "debug", "log-format": "json",
		"tracing-endpoint": "http://127.0.0.1:1", "tracing-sampling-rate": "1", "stale-trust": "1m",
		"admin-socket": "x", "admin-group": "x", "admin-key": "none", "password-clients": "true",
	}
	final := func(args ...string) *config.Config {
		t.Helper()
		cmd, c, f := &cobra.Command{}, config.Server(), serverFlags{}
		f.define(cmd.Flags(), c)
		if err := cmd.ParseFlags(args); err != nil {
			t.Fatal(err)
		}
		out, err := f.loadWithEnv(cmd, c)
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	without := final()
	NewServer().Flags().VisitAll(func(f *pflag.Flag) {
		switch value, ok := values[f.Name]; {
		case f.Name == "config", f.Name == "print-config":
		case f.Name == "service", f.Name == "replace", f.Name == "or-standby", f.Name == "check-key": // they select what runs
		case !ok:
			t.Errorf("--%s needs a value here", f.Name)
		case reflect.DeepEqual(final("--"+f.Name+"="+value), without):
			t.Errorf("--%s changes nothing: load has no line for it", f.Name)
		}
	})
}

// TestStopDuringTheStart: SIGTERM is no failure, also while a member still looks for its cluster.
func TestStopDuringTheStart(t *testing.T) {
	t.Parallel()
	m := inprocess.NewEtcd(t, 2)[0]
	m.Config.Bootstrap.State = "existing"
	ctx, stop := context.WithCancel(t.Context())
	stop()
	if err := serve(ctx, m.Config, m.Env); err != nil || !m.Log.Contains("stopped during startup") {
		t.Errorf("got error %v, want none and a log entry about the stop", err)
	}
}

// TestKeysOfEtcdFlags: the keys that the error names are in the configuration file.
func TestKeysOfEtcdFlags(t *testing.T) {
	for flag, path := range etcdFlagConfigKeys {
		section, key, _ := strings.Cut(path, ".")
		if err := config.Server().Read(fmt.Appendf(nil, "%s: {%s: null}", section, key)); err != nil {
			t.Errorf("--%s: %v", flag, err)
		}
	}
}
