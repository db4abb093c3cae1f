package datadir

import (
	"bytes"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/seal"
)

// opened opens c's data directory, closes it, and returns where its key was.
func opened(t *testing.T, c *config.Config, env Env) (Key, error) {
	t.Helper()
	env.FS = vfs.Default
	if env.Log == nil {
		env.Log = slog.New(slog.DiscardHandler)
	}
	d, err := Open(c, env)
	if err != nil {
		return Key{}, err
	}
	return d.key, d.Close()
}

func makeFile(t *testing.T, path string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte("x"), 0o600)); err != nil {
		t.Fatal(err)
	}
}

// TestFilesOfOthers: what somebody put into the directory of a member is left alone, and is no damage either.
func TestFilesOfOthers(t *testing.T) {
	t.Parallel()
	c := config.Etcd()
	c.DataDir = filepath.Join(t.TempDir(), "data")
	if _, err := opened(t, c, Env{}); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{".bashrc", "notes.txt", "backup/old.db", "member/snap/db"} {
		makeFile(t, filepath.Join(c.DataDir, name))
	}
	var log bytes.Buffer
	env := Env{FS: vfs.Default, Log: slog.New(slog.NewTextHandler(&log, nil))}
	d, err := Open(c, env)
	if err != nil {
		t.Fatalf("a directory with a keyring does not open: %v", err)
	}
	defer d.Close()
	if !strings.Contains(log.String(), "notes.txt") {
		t.Errorf("no warning names the files: %s", log.String())
	}
	err = d.Scrub(t.Context(), Unlimited, func(f seal.Finding) { t.Errorf("the scrub calls %s %s", f.Path, f.Kind) })
	if err != nil {
		t.Error(err)
	}
}

// TestFirstStartGuards: over directories of others nothing is founded, and over their files only by `holdfast etcd`, unless they are
// hidden or named by the configuration.
func TestFirstStartGuards(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]string{
		".bash_logout": "", ".gitkeep": "", "lost+found/x": "", "etcd.log": "", "version.txt": "",
		"diaries/x": "diaries", "member/wal/x": "", "log/x": "no KEYRING", "state-1/x": "no KEYRING",
	} {
		c := config.Etcd()
		c.DataDir = filepath.Join(t.TempDir(), "data")
		c.Log.Outputs = []string{filepath.Join(c.DataDir, "etcd.log")}
		makeFile(t, filepath.Join(c.DataDir, name))
		_, err := opened(t, c, Env{})
		if (want == "") != (err == nil) || !strings.Contains(hintOf(err), want) {
			t.Errorf("%s: %v (%s), want %q", name, err, hintOf(err), want)
		}
	}
	c := config.Server()
	c.DataDir = filepath.Join(t.TempDir(), "data")
	makeFile(t, filepath.Join(c.DataDir, "member", "wal", "x"))
	if _, err := opened(t, c, Env{}); !strings.Contains(hintOf(err), "etcd's data directory") {
		t.Errorf("`holdfast server` on etcd's directory: %v", err)
	}
	c.DataDir = filepath.Join(t.TempDir(), "data")
	makeFile(t, filepath.Join(c.DataDir, "diary.txt"))
	if _, err := opened(t, c, Env{}); !strings.Contains(hintOf(err), "diary.txt") {
		t.Errorf("holdfast server founds a cluster over files of others: %v", err)
	}
}

// TestOpenExistingCreatesNothing: who looks into the wrong directory leaves no keyring there, and no key beside it.
func TestOpenExistingCreatesNothing(t *testing.T) {
	t.Parallel()
	c := config.Etcd()
	c.DataDir = filepath.Join(t.TempDir(), "data")
	makeFile(t, filepath.Join(c.DataDir, ".bashrc"))
	if _, err := OpenExisting(c, Env{FS: vfs.Default, Log: slog.New(slog.DiscardHandler)}); !errors.Is(err, ErrDamaged) {
		t.Errorf("a directory without a member: %v", err)
	}
	for _, dir := range []string{c.DataDir, filepath.Dir(c.DataDir)} {
		if names, err := os.ReadDir(dir); err != nil || len(names) != 1 {
			t.Errorf("something was made in %s: %v %v", dir, names, err)
		}
	}
}

// TestLostData: a key without its data tells that a member was here. Whoever joins, or names the key, knows what he does.
func TestLostData(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		change func(c *config.Config)
		warns  bool
	}{
		"starts as before": {func(*config.Config) {}, true},
		"is listed":        {func(c *config.Config) { c.Cluster.Members = []string{"a"} }, true},
		"joins anew":       {func(c *config.Config) { c.JoinFile = "token" }, false},
		"names the key":    {func(c *config.Config) { c.Seal.KEK = "file:" + c.DataDir + ".kek" }, false},
	} {
		c := config.Etcd()
		c.DataDir = filepath.Join(t.TempDir(), "data")
		if _, err := opened(t, c, Env{}); err != nil {
			t.Fatal(err)
		}
		if err := os.RemoveAll(c.DataDir); err != nil {
			t.Fatal(err)
		}
		test.change(c)
		log := &strings.Builder{}
		if _, err := opened(t, c, Env{Log: slog.New(slog.NewTextHandler(log, nil))}); err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(log.String(), "with the existing key encryption key") || strings.Contains(log.String(), "it previously held a member") != test.warns {
			t.Errorf("%s: want a warning: %v; the log:\n%s", name, test.warns, log)
		}
		if strings.Contains(log.String(), "leave it running") != (len(c.Cluster.Members) > 0) {
			t.Errorf("%s: got the wrong remedy:\n%s", name, log)
		}
	}
}

// TestNewKeyOutlivesData: a new key is made only where it lasts as long as the data; in the data directory only if it is named.
func TestNewKeyOutlivesData(t *testing.T) {
	t.Parallel()
	volume := outsideData(Placement{Apart: true, Volatile: true}).Mounts
	dir := t.TempDir()
	c := config.Etcd()
	c.DataDir = filepath.Join(dir, "data")
	_, err := opened(t, c, Env{Mounts: volume})
	if !errors.Is(err, ErrKeyLocation) {
		t.Fatalf("a volume without a place for the key: %v", err)
	}
	inside := "file:" + filepath.Join(c.DataDir, insideName)
	if !strings.Contains(hintOf(err), "--seal-kek "+inside) {
		t.Errorf("the hint does not show the way out: %s", hintOf(err))
	}
	if found, err := filepath.Glob(filepath.Join(dir, "*.kek")); err != nil || len(found) > 0 {
		t.Errorf("a key was made all the same: %v %v", found, err)
	}
	for range 2 { // made, and found again
		c.Seal.KEK = inside
		k, err := opened(t, c, Env{Mounts: volume})
		if err != nil || !strings.Contains(k.protects(), "nothing") {
			t.Errorf("named by its operator: %v, %s", err, k.protects())
		}
	}
}

// TestKeyPlaces: the place of the key, whoever runs the member and whatever home directory it has.
func TestKeyPlaces(t *testing.T) {
	t.Parallel()
	file := func(t *testing.T, dir string) string { // nothing can be made below a file, not even by root
		makeFile(t, filepath.Join(dir, "file"))
		return filepath.Join(dir, "file")
	}
	for name, test := range map[string]struct {
		c    *config.Config
		user func(t *testing.T, dir string) string
		want string
	}{
		"server":                             {config.Server(), func(_ *testing.T, dir string) string { return filepath.Join(dir, "home") }, "home/holdfast/kek/data-*.kek"},
		"server without home":                {config.Server(), func(*testing.T, string) string { return "" }, "data.kek"},
		"server with a home it cannot write": {config.Server(), file, "data.kek"},
		"server at home":                     {config.Server(), func(_ *testing.T, dir string) string { return filepath.Join(dir, "data", ".config") }, "data.kek"},
		"etcd":                               {config.Etcd(), func(_ *testing.T, dir string) string { return filepath.Join(dir, "home") }, "data.kek"},
	} {
		dir := t.TempDir()
		test.c.DataDir = filepath.Join(dir, "data")
		k, err := opened(t, test.c, Env{UserConfigDir: test.user(t, dir)})
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if ok, err := filepath.Match(filepath.Join(dir, test.want), k.at); !ok || err != nil {
			t.Errorf("%s: the key is %s, want %s", name, k.at, test.want)
		}
		if again, err := opened(t, test.c, Env{UserConfigDir: filepath.Join(dir, "other")}); test.want == "data.kek" && (err != nil || again.at != k.at) {
			t.Errorf("%s: with another home: %v %v", name, again, err)
		}
	}
}

// TestKeyOfVolume: Kubernetes gives a group the right to read and write all files of a volume at each start, the sealing key among them.
func TestKeyOfVolume(t *testing.T) {
	t.Parallel()
	c := config.Server()
	c.DataDir = filepath.Join(t.TempDir(), "data")
	k, err := opened(t, c, Env{})
	if err != nil {
		t.Fatal(err)
	}
	for mode, opens := range map[fs.FileMode]bool{0o660: true, 0o440: true, 0o664: false, 0o404: false} {
		var log bytes.Buffer
		if err := os.Chmod(k.at, mode); err != nil {
			t.Fatal(err)
		}
		_, err := opened(t, c, Env{Log: slog.New(slog.NewTextHandler(&log, nil))})
		info, statErr := os.Stat(k.at)
		if statErr != nil {
			t.Fatal(statErr)
		}
		if (err == nil) != opens || opens != (info.Mode().Perm() == 0o400) || opens != strings.Contains(log.String(), "file was accessible to its group") {
			t.Errorf("mode %04o: %v, now %04o, log %s", mode, err, info.Mode().Perm(), &log)
		}
	}
}

// TestRenamedDirectory: the key of a renamed data directory is found where it was left, and a wrong one beside it does no harm.
func TestRenamedDirectory(t *testing.T) {
	t.Parallel()
	for _, c := range []*config.Config{config.Server(), config.Etcd()} {
		dir := t.TempDir()
		env := Env{UserConfigDir: filepath.Join(dir, "home")}
		other := *c
		c.DataDir, other.DataDir = filepath.Join(dir, "old"), filepath.Join(dir, "new")
		k, err := opened(t, c, env)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := opened(t, &other, env); err != nil { // whose key stays where that of old is looked for now
			t.Fatal(err)
		}
		if err := errors.Join(os.RemoveAll(other.DataDir), os.Rename(c.DataDir, other.DataDir)); err != nil {
			t.Fatal(err)
		}
		if found, err := opened(t, &other, env); err != nil || found.at != k.at {
			t.Errorf("%s: opened with %v, want %v: %v", c.Mode, found, k, err)
		}
		other.Seal.KEK = "file:" + filepath.Join(dir, "nowhere")
		if _, err := opened(t, &other, env); !errors.Is(err, fs.ErrNotExist) || !strings.Contains(hintOf(err), k.at) {
			t.Errorf("%s: a wrong --seal-kek: %v (%s)", c.Mode, err, hintOf(err))
		}
		if err := os.Remove(k.at); err != nil {
			t.Fatal(err)
		}
		other.Seal.KEK = ""
		if _, err := opened(t, &other, env); !errors.Is(err, seal.ErrWrongKEK) {
			t.Errorf("%s: without its key: %v", c.Mode, err)
		}
	}
}

func TestMovedDirectoryNamesItsKeyFile(t *testing.T) {
	t.Parallel()
	c, moved := config.Etcd(), filepath.Join(t.TempDir(), "data")
	c.DataDir = filepath.Join(t.TempDir(), "data")
	k, err := opened(t, c, Env{})
	if err = errors.Join(err, os.Rename(c.DataDir, moved)); err != nil {
		t.Fatal(err)
	}
	c.DataDir = moved
	lock := filepath.Join(moved, "LOCK")
	expectHint := func(want string) {
		t.Helper()
		if _, err := opened(t, c, Env{}); !errors.Is(err, fs.ErrNotExist) || !strings.Contains(hintOf(err), want) {
			t.Errorf("Open returned %v (%s), want a missing file and a hint with %s", err, hintOf(err), want)
		}
	}
	if keyPath(lock) != "" { // not every file system has extended attributes
		expectHint(k.at)
		expectHint(k.at) // a failed start keeps the record
	}
	if err := os.Remove(lock); err != nil {
		t.Fatal(err)
	}
	expectHint("PREVIOUS-DIRECTORY.kek")
	if err := os.Rename(k.at, moved+".kek"); err != nil {
		t.Fatal(err)
	}
	if _, err := opened(t, c, Env{}); err != nil {
		t.Errorf("Open returned %v, want success after the key file has followed", err)
	}
}

// TestSealKEKIsNoSecretInMessages: whoever puts the key itself where its place belongs does not find it in the log.
func TestSealKEKIsNoSecretInMessages(t *testing.T) {
	t.Parallel()
	c := config.Etcd()
	c.DataDir, c.Seal.KEK = filepath.Join(t.TempDir(), "data"), "holdfast-kek-1-hush"
	if _, err := opened(t, c, Env{}); err == nil || strings.Contains(err.Error(), "hush") || !strings.Contains(err.Error(), "file:PATH") {
		t.Error(err)
	}
}
