package config

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestOnlyListedMembersGetPackageDefaults(t *testing.T) {
	t.Parallel()
	const listed, plain = "cluster: {members: [a]}\n", "holdfast.data,"
	for _, test := range []struct{ file, text, beside, want string }{
		{"holdfast.yaml", listed, "sealing.key", "/var/lib/holdfast/data,credential:sealing-key"},
		{"holdfast.yaml", listed + "data-dir: /d\nseal: {kek: 'file:/k'}", "sealing.key", "/d,file:/k"},
		{"holdfast.yaml", listed, "join-secret", plain},
		{"holdfast.yaml", "name: a", "sealing.key", plain},
		{"other.yaml", listed, "sealing.key", plain},
	} {
		root, c := t.TempDir(), Server()
		dir := filepath.Join(root, "etc", "holdfast")
		file := filepath.Join(dir, test.file)
		if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(file, []byte(test.text), 0o600), os.WriteFile(filepath.Join(dir, test.beside), nil, 0o600), c.ReadFile(file)); err != nil {
			t.Fatal(err)
		}
		c.usePackageDefaults(root)
		if got := c.DataDir + "," + c.Seal.KEK; got != test.want {
			t.Errorf("%+v: got %s", test, got)
		}
	}
}
