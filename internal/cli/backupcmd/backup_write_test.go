package backupcmd

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/backup/blobstore/s3test"
)

// emptyBackup returns a copier of a backup without content.
func emptyBackup(t *testing.T) copier {
	t.Helper()
	//lint:ignore SA1019 admins still use such keys
	key, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	var file bytes.Buffer
	w, err := backupfile.NewWriter(&file, backupfile.Options{
		Info:   backupfile.Info{Kind: backupfile.KindState, Cluster: 1, Index: 1, Revision: 7, Time: time.Now()},
		Signer: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), Recipients: []age.Recipient{key.Recipient()},
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return sending(file.String(), func() error { return nil })
}

func sending(content string, then func() error) copier {
	return func(_ context.Context, begin func() (io.Writer, error)) error {
		w, err := begin()
		if err == nil {
			_, err = io.WriteString(w, content)
		}
		return errors.Join(err, then())
	}
}

func TestWriteBackupNeverOverwrites(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	var last *writtenBackup
	for range 3 {
		var err error
		if last, err = WriteBackup(t.Context(), dir, nil, emptyBackup(t)); err != nil || !last.checked || last.info.Revision != 7 {
			t.Fatalf("%+v, %v", last, err)
		}
	}
	if _, err := WriteBackup(t.Context(), last.Path, nil, emptyBackup(t)); !errors.Is(err, blobstore.ErrExists) {
		t.Errorf("to an existing file: %v", err)
	}
	if files, _ := os.ReadDir(dir); len(files) != 3 {
		t.Errorf("three backups leave %v", files)
	}
}

func TestFailedBackupLeavesNothing(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if _, err := WriteBackup(t.Context(), dir, nil, sending("<html>", func() error { return nil })); err == nil {
		t.Error("a web page counts as a backup")
	}
	if files, _ := os.ReadDir(dir); len(files) != 0 {
		t.Errorf("left %v", files)
	}
	ctx, interrupt := context.WithCancel(t.Context())
	if _, err := WriteBackup(ctx, dir, nil, sending("half", func() error { interrupt(); return ctx.Err() })); !errors.Is(err, errInterruptedBackup) {
		t.Errorf("after Ctrl-C: %v", err)
	}
	if files, _ := filepath.Glob(filepath.Join(dir, "holdfast*")); len(files) != 0 {
		t.Errorf("left %v", files)
	}
}

func TestBackupRemovesOnlyAbandonedManualFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	scheduled := backupfile.Name{Kind: backupfile.KindState, Cluster: 2, Index: 1, Time: time.Now()}.String()
	ages := map[string]time.Duration{"killed.backup": 25 * time.Hour, "running.backup": time.Hour, scheduled: 25 * time.Hour}
	temporary := func(name string) string { return filepath.Join(dir, "."+name+".1.holdfast-part") }
	for name, age := range ages {
		if err := errors.Join(os.WriteFile(temporary(name), nil, 0o600), os.Chtimes(temporary(name), time.Time{}, time.Now().Add(-age))); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := WriteBackup(t.Context(), dir, nil, emptyBackup(t)); err != nil {
		t.Fatal(err)
	}
	for name := range ages {
		if _, err := os.Stat(temporary(name)); (err != nil) != (name == "killed.backup") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestBackupIsReadBack(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("AWS_ACCESS_KEY_ID", "id")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	write := func(h http.Handler) (*writtenBackup, error) {
		server := httptest.NewServer(h)
		defer server.Close()
		return WriteBackup(t.Context(), "s3://backups/x?endpoint="+server.URL, nil, emptyBackup(t))
	}
	if f, err := write(&s3test.S3{}); err != nil || !f.checked {
		t.Errorf("a store that works: %v", err)
	}
	if f, err := write(&s3test.S3{Denied: []string{"GetObject"}}); err != nil || f.checked {
		t.Errorf("credentials that may only write: %v", err)
	}
	forgetful := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { new(s3test.S3).ServeHTTP(w, r) })
	if _, err := write(forgetful); !errors.Is(err, blobstore.ErrNotFound) || !strings.Contains(err.Error(), "reading it back failed") {
		t.Errorf("a store that drops the file: %v", err)
	}
}
