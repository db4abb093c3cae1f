package contexts

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/atomicfile"
)

func TestSaveAndLoad(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	f, err := Load(dir)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.Get(""); !errors.Is(err, ErrNone) {
		t.Errorf("an empty directory: %v", err)
	}
	for _, cert := range []string{"one", "two", "three"} {
		if err := Save(dir, Context{Name: "c1", Endpoints: []string{"https://x"}}, Credentials{CA: []byte("ca"), Cert: []byte(cert), Key: []byte("key of " + cert)}); err != nil {
			t.Fatal(err)
		}
		f, err = Load(dir)
		if err != nil {
			t.Fatal(err)
		}
		c, err := f.Get("")
		if err != nil || c.Name != "c1" || len(c.Endpoints) != 1 {
			t.Fatalf("%+v %v", c, err)
		}
		key, err := os.ReadFile(c.KeyFile)
		if err != nil || string(key) != "key of "+cert {
			t.Errorf("%q %v", key, err)
		}
		for _, name := range []string{c.CAFile, c.CertFile, c.KeyFile, filepath.Join(dir, "holdfast", "client.yaml")} {
			if info, err := os.Stat(name); err != nil || info.Mode().Perm() != 0o600 {
				t.Errorf("%s: %v %v", name, info, err)
			}
		}
	}
	sets, err := os.ReadDir(filepath.Join(dir, "holdfast", "contexts", "c1"))
	if err != nil || len(sets) != 2 {
		t.Errorf("sets kept: %v %v", sets, err)
	}
	if err := Save(dir, Context{Name: "c2"}, Credentials{Cert: []byte("x")}); err != nil {
		t.Fatal(err)
	}
	f, err = Load(dir)
	if err != nil || f.Current != "c1" || len(f.Contexts) != 2 {
		t.Errorf("%+v %v", f, err)
	}
	if _, err := f.Get("c3"); err == nil || errors.Is(err, ErrNone) {
		t.Errorf("an unknown name: %v", err)
	}
}

func TestUnknownKey(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, "holdfast"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "holdfast", "client.yaml"), []byte("currant: x\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Load(dir); err == nil || !strings.Contains(err.Error(), "currant") {
		t.Errorf("%v", err)
	}
}

// TestCurrent: the current context changes when its user says so, or when another server has taken the place of its own.
func TestCurrent(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	save := func(name, endpoint string) {
		t.Helper()
		if err := Save(dir, Context{Name: name, Endpoints: []string{endpoint, "https://shared:1"}}, Credentials{Cert: []byte(name)}); err != nil {
			t.Fatal(err)
		}
	}
	current := func(want string) {
		t.Helper()
		f, err := Load(dir)
		if err != nil || f.Current != want {
			t.Errorf("the current context is %q, want %q (%v)", f.Current, want, err)
		}
	}
	save("aa01", "https://127.0.0.1:1")
	save("aa02", "https://127.0.0.1:2")
	current("aa01")
	if err := Touch(dir, Context{Name: "aa02", Endpoints: []string{"https://127.0.0.1:3"}}); err != nil {
		t.Fatal(err)
	}
	current("aa01")
	save("bb03", "https://127.0.0.1:1")
	current("bb03")
	if _, err := Use(dir, "aa"); err == nil {
		t.Error("a beginning that two names have was taken")
	}
	if c, err := Use(dir, "aa02"); err != nil || c.Name != "aa02" {
		t.Errorf("%v %v", c, err)
	}
	current("aa02")
	key := filepath.Join(dir, "holdfast", "contexts", "aa02")
	if _, err := Remove(dir, "aa02"); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(key); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the certificates of a removed context: %v", err)
	}
	current("")
	f, err := Load(dir)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.Get(""); err == nil || errors.Is(err, ErrNone) || !strings.Contains(err.Error(), "holdfast context use") {
		t.Errorf("none is current: %v", err)
	}
	if _, err := Remove(dir, "b"); err != nil {
		t.Fatal(err)
	}
	current("aa01")
}

// TestRemoveStaysBelow: a context that was written by hand removes no directory but its own.
func TestRemoveStaysBelow(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"..", ".", "../kek", "x/../.."} {
		dir := t.TempDir()
		own := filepath.Join(dir, "holdfast")
		for _, file := range []string{"kek/data.kek", "contexts/aa/ca.pem"} {
			if err := errors.Join(os.MkdirAll(filepath.Dir(filepath.Join(own, file)), 0o700), os.WriteFile(filepath.Join(own, file), nil, 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		if err := os.WriteFile(filepath.Join(own, fileName), []byte("contexts: [{name: \""+name+"\"}]\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := Remove(dir, name); err != nil {
			t.Error(err)
		}
		for _, file := range []string{"kek/data.kek", "contexts/aa/ca.pem"} {
			if _, err := os.Stat(filepath.Join(own, file)); err != nil {
				t.Errorf("removing %q: %v", name, err)
			}
		}
	}
}

func TestRootKeepsTheOwner(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file := filepath.Join(dir, "holdfast", fileName)
	if err := Save(dir, Context{Name: "c1"}, Credentials{}); err != nil {
		t.Fatal(err)
	}
	const user = 4321
	if err := os.Chown(file, user, user); err != nil {
		t.Skipf("requires root: %v", err)
	}
	if _, err := Use(dir, "c1"); err != nil {
		t.Fatal(err)
	}
	info, err := os.Stat(file)
	if err != nil {
		t.Fatal(err)
	}
	if uid, gid, _ := atomicfile.Owner(info); uid != user || gid != user {
		t.Errorf("the owner is %d:%d, want %d", uid, gid, user)
	}
}

func TestSocketBelongsToOneContext(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for _, step := range []struct{ name, endpoints, want string }{
		{"old", "unix:///a unix:///b https://x", "old; old unix:///a unix:///b"},
		{"new", "unix:///a https://y", "old; old unix:///b; new unix:///a"},
		{"new", "unix:///a unix:///b https://y", "new; new unix:///a unix:///b"},
	} {
		err := SaveLocal(dir, Context{Name: step.name, Endpoints: strings.Fields(step.endpoints)}, nil)
		f, loadErr := Load(dir)
		got := f.Current
		for _, c := range f.Contexts {
			got += "; " + c.Name + " " + strings.Join(c.Sockets(), " ")
		}
		if err := errors.Join(err, loadErr); err != nil || got != step.want {
			t.Errorf("got %q, %v; want %q", got, err, step.want)
		}
	}
}
