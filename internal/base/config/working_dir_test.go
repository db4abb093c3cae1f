package config

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestListedMemberDoesNotStartEmptyInAnotherDirectory(t *testing.T) {
	t.Parallel()
	root, c := t.TempDir(), Server()
	file := filepath.Join(root, "holdfast.yaml")
	if err := errors.Join(os.WriteFile(file, []byte("cluster: {members: [a, b]}"), 0o600), c.ReadFile(file)); err != nil {
		t.Fatal(err)
	}
	for i, step := range []struct {
		remove, name, wd string
		want             error
	}{
		{"none", "a", "first", nil},
		{"none", "a", "second", ErrBesideData},
		{"none", "a", "second", ErrBesideData},
		{"none", "b", "third", nil},
		{"first", "a", "first", nil},
		{"first", "a", "second", nil},
	} {
		c.Name = step.name
		wd := filepath.Join(root, step.wd)
		err := errors.Join(os.RemoveAll(filepath.Join(root, step.remove)), os.MkdirAll(filepath.Join(wd, defaultDataDir, "lost+found"), 0o700), c.checkWorkingDir(root, wd))
		if err == nil {
			err = os.WriteFile(filepath.Join(wd, defaultDataDir, "KEYRING"), nil, 0o600)
		}
		if !errors.Is(err, step.want) {
			t.Errorf("step %d: got %v, want %v", i, err, step.want)
		}
	}
}
