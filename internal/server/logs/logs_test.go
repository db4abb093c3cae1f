package logs

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func open(t *testing.T, c config.Log) (*Log, *bytes.Buffer) {
	t.Helper()
	var out bytes.Buffer
	l, err := Open(c, Streams{Stderr: &out, Stdout: &out})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l, &out
}

func TestJSONLines(t *testing.T) {
	t.Parallel()
	l, out := open(t, config.Log{Level: "debug", Format: "json"})
	l.Info("hello \"you\"", "n", 7, "given", json.Number("9"), "u", uint64(8), "ok", true, "took", 300*time.Millisecond, "err", errors.New("bad"), "list", []string{"a"}, "bytes\xff", "\xff")
	l.With("a", 1).WithGroup("g").With("b", 2).Warn("grouped", "c", 3)
	l.Log(t.Context(), LevelFatal, "over")
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	if len(lines) != 3 {
		t.Fatalf("%d lines: %s", len(lines), out)
	}
	for i, want := range []map[string]any{
		{"level": "info", "msg": `hello "you"`, "n": 7.0, "given": 9.0, "u": 8.0, "ok": true, "took": "300ms", "err": "bad"},
		{"level": "warn", "msg": "grouped", "a": 1.0},
		{"level": "fatal", "msg": "over"},
	} {
		var got map[string]any
		if err := json.Unmarshal([]byte(lines[i]), &got); err != nil {
			t.Fatalf("%s: %v", lines[i], err)
		}
		for k, v := range want {
			if got[k] != v {
				t.Errorf("%s: %s = %v, want %v", lines[i], k, got[k], v)
			}
		}
		if _, err := time.Parse("2006-01-02T15:04:05.999999Z0700", got["ts"].(string)); err != nil {
			t.Error(err)
		}
		if c := got["caller"].(string); !strings.HasPrefix(c, "logs/logs_test.go:") {
			t.Errorf("caller %q", c)
		}
	}
	if !strings.Contains(lines[1], `"g":{"b":2},"g":{"c":3}`) && !strings.Contains(lines[1], `"g":{"b":2}`) {
		t.Errorf("groups: %s", lines[1])
	}
}

func TestLevelsAndFormats(t *testing.T) {
	t.Parallel()
	l, out := open(t, config.Log{Level: "warn", Format: "console"})
	l.Info("no")
	l.Warn("yes", "k", "v w")
	if s := out.String(); strings.Contains(s, "no\t") || !strings.Contains(s, "\twarn\tlogs/logs_test.go:") || !strings.HasSuffix(s, "\tyes\t{\"k\":\"v w\"}\n") {
		t.Errorf("%q", s)
	}
	l, out = open(t, config.Log{Level: "info", Format: "text"})
	l.Info("listening", "url", "https://x", "note", "a b", "at", time.Unix(0, 0).UTC(), slog.Group("g", "x", 1))
	if s := out.String(); !strings.HasSuffix(s, " info  listening url=https://x note=\"a b\" at=1970-01-01T00:00:00Z g.x=1\n") {
		t.Errorf("%q", s)
	}
	for _, c := range []config.Log{{Level: "loud"}, {Format: "xml"}, {Outputs: []string{"default", "stderr"}}, {Rotate: true, Outputs: []string{"stderr"}, Rotation: "{}"}, {Rotate: true, Outputs: []string{"x"}, Rotation: "{"}, {Outputs: []string{"systemd/journal"}}} {
		if _, err := Open(c, Streams{Stderr: out, Stdout: out}); err == nil {
			t.Errorf("%+v was accepted", c)
		}
	}
}

func TestRotationDeletesOnlyItsOwnBackups(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	expired := "etcd-2020-01-02T03-04-05.000.log"
	foreign := []string{"etcd-events.log", "etcd-backup.log.gz", "etcd-events-2020-01-02T03-04-05.000.log"}
	longAgo := time.Date(2020, 1, 2, 3, 4, 5, 0, time.UTC)
	for _, name := range append(foreign, expired) {
		path := filepath.Join(dir, name)
		testkit.Check(t, os.WriteFile(path, []byte("a line\n"), 0o600))
		testkit.Check(t, os.Chtimes(path, longAgo, longAgo))
	}

	path := filepath.Join(dir, "etcd.log")
	l, _ := open(t, config.Log{Outputs: []string{path}, Rotate: true, Rotation: `{"maxsize":1,"maxage":7,"maxbackups":1,"compress":true}`})
	for range 4 { // The fourth line exceeds 1 MiB.
		l.Info(strings.Repeat("x", 300<<10))
	}

	// Backups are compressed and deleted in the background.
	testkit.Eventually(t, "one compressed backup remains", func() error {
		backups, err := filepath.Glob(filepath.Join(dir, "etcd-2*"))
		if len(backups) != 1 || filepath.Ext(backups[0]) != ".gz" {
			return fmt.Errorf("the backups are %v", backups)
		}
		return err
	})
	for _, name := range foreign {
		if _, err := os.Stat(filepath.Join(dir, name)); err != nil {
			t.Errorf("the file of another program is gone: %v", err)
		}
	}
	info, err := os.Stat(path)
	testkit.Check(t, err)
	if info.Size() > 1<<20 || info.Mode().Perm() != 0o600 {
		t.Errorf("the log has %d bytes and mode %v, want at most 1 MiB and 0600", info.Size(), info.Mode())
	}
}

func TestRotatedLogMustBeWritable(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "file")
	testkit.Check(t, os.WriteFile(file, nil, 0o600))

	_, err := Open(config.Log{Outputs: []string{filepath.Join(file, "etcd.log")}, Rotate: true, Rotation: "{}"}, Streams{})
	if err == nil {
		t.Error("a log below a regular file was opened, want an error at the start")
	}
}

func TestRotationDoesNotRenameADirectory(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "log")
	testkit.Check(t, os.Mkdir(dir, 0o700))

	_, err := Open(config.Log{Outputs: []string{dir}, Rotate: true, Rotation: "{}"}, Streams{})
	if err == nil {
		t.Error("a directory was opened as a log, want an error at the start")
	}
	if info, err := os.Stat(dir); err != nil || !info.IsDir() {
		t.Errorf("the directory is gone: %v", err)
	}
}
