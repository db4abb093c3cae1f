package backupcmd

import (
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/server/datadir"
)

func TestRestoreInheritsProvider(t *testing.T) {
	t.Parallel()
	const plugin, tpm = "kms:/run/kms.sock\n", "tpm:/dev/tpmrm0\nrecovery-key:abc\n"
	for name, c := range map[string]struct {
		files             map[string]string
		service, kek      string
		want, wantRefusal string
	}{
		"no provider":            {files: map[string]string{"old.kek": strings.Repeat("ab", 32)}},
		"next to the directory":  {files: map[string]string{"old.kek": plugin}, want: plugin},
		"in the user's files":    {files: map[string]string{"holdfast/kek/old-1.kek": tpm}, want: tpm},
		"the service's provider": {service: "kms:/run/kms.sock", files: map[string]string{"old.kek": plugin}, want: plugin},
		"a list with a key file": {files: map[string]string{"old.kek": plugin + "file:/etc/key\n"}},
		"an explicit key":        {files: map[string]string{"old.kek": plugin}, kek: "env:KEY"},
		"an existing directory":  {files: map[string]string{"old.kek": plugin, "new/KEYRING": ""}},
		"several providers":      {files: map[string]string{"a.kek": plugin, "b.kek": tpm}, wantRefusal: "b.kek"},
	} {
		dir := t.TempDir()
		for file, text := range c.files {
			file = filepath.Join(dir, file)
			if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(file, []byte(text), 0o400); err != nil {
				t.Fatal(err)
			}
		}
		member := &config.Config{DataDir: filepath.Join(dir, "new"), Seal: config.Seal{KEK: c.kek}}
		_, err := hostKeys{userDir: dir, service: c.service}.inherit(io.Discard, member)
		got, _ := os.ReadFile(member.DataDir + ".kek")
		if string(got) != c.want || (err != nil) != (c.wantRefusal != "") || !strings.Contains(cmdutil.HintOf(err), c.wantRefusal) {
			t.Errorf("%s: the key file contains %q, error %v", name, got, err)
		}
	}
}

// The default key file of a previous member in the same place takes precedence.
func TestRestoreKeepsDefaultKeyFile(t *testing.T) {
	t.Parallel()
	c, env := config.Server(), datadir.System(slog.New(slog.DiscardHandler))
	c.DataDir, env.UserConfigDir, env.Mounts = filepath.Join(t.TempDir(), "data"), t.TempDir(), nil
	host := hostKeys{userDir: env.UserConfigDir, service: "kms:/run/kms.sock"}
	if len(host.providers(c.DataDir)) != 1 {
		t.Error("the service's provider was not found")
	}
	d, err := datadir.Open(c, env)
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	if lists := host.providers(c.DataDir); lists != nil {
		t.Errorf("%v is offered although %s exists", lists, d.Key())
	}
}
