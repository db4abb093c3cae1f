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

func TestSecondServerDoesNotTakeTheAddressOfTheFirst(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	for _, step := range []struct {
		name, remove, wd, listen string
		deliberate               bool
		want                     error
	}{
		{name: "first start", wd: "first", listen: "0.0.0.0:2379"},
		{name: "another directory", wd: "second", listen: "0.0.0.0:2379", want: ErrBesideData},
		{name: "overlapping address", wd: "second", listen: "127.0.0.1:2379", want: ErrBesideData},
		{name: "another port", wd: "port", listen: "127.0.0.1:3379"},
		{name: "another host", wd: "host", listen: "127.0.0.2:3379"},
		{name: "explicit directory", wd: "explicit", listen: "0.0.0.0:2379", deliberate: true},
		{name: "restart of the first", wd: "first", listen: "0.0.0.0:2379"},
		{name: "first directory deleted", remove: "first", wd: "second", listen: "0.0.0.0:2379"},
		{name: "back in the first directory", wd: "first", listen: "0.0.0.0:2379", want: ErrBesideData},
	} {
		if step.remove != "" {
			if err := os.RemoveAll(filepath.Join(root, step.remove)); err != nil {
				t.Fatal(err)
			}
		}
		c, wd := Server(), filepath.Join(root, step.wd)
		c.Listen.Client = MustURLs("https://" + step.listen)

		err := c.claimAddress(root, wd, step.deliberate)
		if err == nil {
			data := filepath.Join(wd, defaultDataDir)
			err = errors.Join(os.MkdirAll(data, 0o700), os.WriteFile(filepath.Join(data, "KEYRING"), nil, 0o600))
		}
		if !errors.Is(err, step.want) {
			t.Errorf("%s: got %v, want %v", step.name, err, step.want)
		}
	}
}
