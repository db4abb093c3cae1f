package clustercmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/server/service"
)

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
	p := &Service{Unit: &service.Unit{ConfigDir: t.TempDir()}, Config: &config.Config{DataDir: t.TempDir()}}
	cmd := &cobra.Command{}
	cmd.SetContext(t.Context())
	cmd.SetIn(strings.NewReader("y\n"))
	if err := p.confirmReplace(cmd, false); err != nil {
		t.Errorf("an empty directory: %v", err)
	}
	if err := os.WriteFile(filepath.Join(p.Config.DataDir, "KEYRING"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := p.confirmReplace(cmd, false); !strings.Contains(cmdutil.HintOf(err), "--replace") {
		t.Errorf("without a terminal: %v", err)
	}
	if err := p.confirmReplace(cmd, true); err != nil {
		t.Errorf("with --replace: %v", err)
	}
}

func TestRefuseForce(t *testing.T) {
	t.Parallel()
	for _, answers := range []bool{false, true} {
		s := &admintypes.Status{Member: "1", Members: []admintypes.StatusMember{{ID: "1", Answers: true}, {ID: "2", Answers: answers}}}
		if err := refuseForce(s); (err != nil) != answers {
			t.Errorf("the other member answers: %t; got %v", answers, err)
		}
	}
}
