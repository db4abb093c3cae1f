package main

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/server/service"
)

// TestServiceUsage: these command lines are refused before the unit is opened.
func TestServiceUsage(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"restore b --service --data-dir d":                   "--data-dir cannot be combined",
		"restore b --service --config c":                     "--config cannot be combined",
		"restore b --service --peer-urls https://a:1":        "--peer-urls cannot be combined",
		"follow --service --data-dir d":                      "--data-dir cannot be combined",
		"restore b --replace":                                "--replace requires --service",
		"server --replace":                                   "--replace requires --service",
		"server --service":                                   "requires either",
		"server --service --force-new-cluster --join-file t": "requires either",
		"server --service --force-new-cluster --replace":     "omit --replace",
		"server --service --force-new-cluster --name a":      "--name cannot be combined",
	} {
		root, stderr := newRoot(), new(bytes.Buffer)
		root.SetArgs(strings.Fields(line))
		if code := execute(t.Context(), root, stderr); code != 2 || !strings.Contains(stderr.String(), want) {
			t.Errorf("%s: exit code %d, %s", line, code, stderr)
		}
	}
}

func TestUnitConfig(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "h.yaml"), []byte("name: file\ndata-dir: data\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	c, orStandby, err := unitConfig(strings.Fields("--or-standby --config h.yaml --name flag"), dir)
	if err != nil || !orStandby || c.Name != "flag" || c.DataDir != filepath.Join(dir, "data") {
		t.Errorf("got %+v, %t, %v", c, orStandby, err)
	}
	if _, _, err := unitConfig(strings.Fields("--data-dir /my data"), dir); err == nil {
		t.Error("an argument with a space was cut")
	}
}

func TestServiceDataNeedsAgreement(t *testing.T) {
	t.Parallel()
	p := &packaged{Unit: &service.Unit{ConfigDir: t.TempDir()}, config: &config.Config{DataDir: t.TempDir()}}
	cmd := &cobra.Command{}
	cmd.SetContext(t.Context())
	cmd.SetIn(strings.NewReader("y\n"))
	if err := p.agree(cmd, false); err != nil {
		t.Errorf("an empty directory: %v", err)
	}
	if err := os.WriteFile(filepath.Join(p.config.DataDir, "KEYRING"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if h, ok := errors.AsType[*hinted](p.agree(cmd, false)); !ok || !strings.Contains(h.hint, "--replace") {
		t.Errorf("without a terminal: %v", h)
	}
	if err := p.agree(cmd, true); err != nil {
		t.Errorf("with --replace: %v", err)
	}
}

func TestRefuseForce(t *testing.T) {
	t.Parallel()
	for _, answers := range []bool{false, true} {
		s := &node.Status{Member: "1", Members: []node.StatusMember{{ID: "1", Answers: true}, {ID: "2", Answers: answers}}}
		if err := refuseForce(s); (err != nil) != answers {
			t.Errorf("the other member answers: %t; got %v", answers, err)
		}
	}
}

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
