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
		{"holdfast.yaml", listed + "data-dir:", "sealing.key", "/var/lib/holdfast/data,credential:sealing-key"},
	} {
		root, c := t.TempDir(), Server()
		dir := filepath.Join(root, "etc", "holdfast")
		file := filepath.Join(dir, test.file)
		if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(file, []byte(test.text), 0o600), os.WriteFile(filepath.Join(dir, test.beside), nil, 0o600), c.ReadFile(file)); err != nil {
			t.Fatal(err)
		}
		c.usePackageDefaults(root)
		if got := c.DataDir + "," + c.Seal.KEK; got != test.want {
			t.Errorf("%+v: got %s, want %s", test, got, test.want)
		}
	}
}

func TestPackagedMemberDoesNotStartEmptyBesideItsData(t *testing.T) {
	t.Parallel()
	const listed, refused = "cluster: {members: [a]}\n", "refused"
	const data, other = packageData + "/KEYRING", packageHome + "/holdfast.data/KEYRING"
	for name, test := range map[string]struct {
		file, text string
		files      []string
		want       string
	}{
		"the list is lost":            {packageConfig, "name: a", []string{data}, refused},
		"the file is empty":           {packageConfig, "", []string{data}, refused},
		"empty, with data elsewhere":  {packageConfig, "# data-dir: /srv", nil, refused},
		"the file is renamed":         {"/etc/holdfast/cluster.yaml", listed, []string{data}, refused},
		"the file is moved":           {"/srv/holdfast.yaml", listed, []string{data}, refused},
		"the file is intact":          {packageConfig, listed, []string{data, other}, packageData},
		"a first start":               {packageConfig, "name: a", nil, defaultDataDir},
		"the default is chosen":       {packageConfig, "data-dir: holdfast.data", []string{data}, defaultDataDir},
		"the default is in use":       {packageConfig, "name: a", []string{data, other}, defaultDataDir},
		"a stray file in the default": {packageConfig, "name: a", []string{data, packageHome + "/holdfast.data/.keep"}, refused},
		"a stray file in the data":    {packageConfig, listed, []string{other, packageData + "/.keep"}, refused},
		"that host adopts a list":     {packageConfig, listed, []string{other}, refused},
	} {
		root, c := t.TempDir(), Server()
		for _, file := range append(test.files, packageKey, test.file) {
			file = filepath.Join(root, file)
			if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(test.text), 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		if err := c.ReadFile(filepath.Join(root, test.file)); err != nil {
			t.Fatal(err)
		}
		c.usePackageDefaults(root)
		got := c.DataDir
		if errors.Is(c.checkDefaultDataDir(root, filepath.Join(root, packageHome)), ErrBesideData) {
			got = refused
		}
		if got != test.want {
			t.Errorf("%s: got %s, want %s", name, got, test.want)
		}
	}
}
