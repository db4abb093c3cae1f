package restore

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/testutil/fuzztest/onemember"
)

func TestFindWithoutBackups(t *testing.T) {
	t.Parallel()
	empty := t.TempDir()
	for _, from := range []string{empty, filepath.Join(empty, "missing")} {
		if _, err := Find(t.Context(), Options{From: from}); !errors.Is(err, ErrNothing) {
			t.Errorf("%s: got %v, want %v", from, err, ErrNothing)
		}
	}
}

func TestSingleFileRefusesPointInTime(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "backup")
	check(t, os.WriteFile(file, nil, 0o600))
	for _, from := range []string{file, "-"} {
		for _, o := range []Options{{Revision: 2}, {Time: onemember.Now()}, {History: new(backuptypes.History)}} {
			o.From = from
			if _, err := Find(t.Context(), o); err == nil || fault.From(err).Kind != fault.Invalid {
				t.Errorf("%+v: got %v, want an invalid request", o, err)
			}
		}
	}
}

func TestLoadFromStandardInput(t *testing.T) {
	t.Parallel()
	s := newScheduled(t)
	a := s.write("a")
	incremental, err := os.ReadFile(a.file)
	check(t, err)
	var file bytes.Buffer
	_, err = s.service.Write(t.Context(), testSystem(), backup.Request{}, &file)
	check(t, err)
	full := file.Bytes()
	otherCode, _, err := seal.NewRecoveryCode()
	check(t, err)
	canceled, cancel := context.WithCancel(t.Context())
	cancel()

	find := func(data []byte, o Options) *Source {
		if o.From, o.Stdin = "-", bytes.NewReader(data); o.Keys.Code == nil {
			o.Keys.Code = &s.codes[0]
		}
		source, err := Find(t.Context(), o)
		check(t, err)
		return source
	}
	for name, c := range map[string]struct {
		source *Source
		want   error
	}{
		"not a backup":         {find([]byte("some text\n"), Options{}), backupfile.ErrNoBackup},
		"incremental backup":   {find(incremental, Options{}), backupfile.ErrNoBackup},
		"truncated":            {find(full[:len(full)-1], Options{}), backupfile.ErrCorrupt},
		"wrong recovery code":  {find(full, Options{Keys: backupfile.Keys{Code: &otherCode}}), backupfile.ErrWrongCode},
		"below --min-revision": {find(full, Options{MinRevision: a.revision + 1}), ErrNothing},
	} {
		if _, err := c.source.Load(t.Context(), memoryEngine(t)); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
	if _, err := find(full, Options{}).Load(canceled, memoryEngine(t)); !errors.Is(err, context.Canceled) {
		t.Errorf("canceled context: got %v", err)
	}

	// Mode consumes the header of the stream, which Load must still be able to read.
	source := find(full, Options{MinRevision: a.revision})
	if mode, err := source.Mode(t.Context()); mode != "etcd" || err != nil {
		t.Errorf("Mode returned %q, %v", mode, err)
	}
	loaded, err := source.Load(t.Context(), memoryEngine(t))
	check(t, err)
	if loaded.Revision != a.revision {
		t.Errorf("restored revision %d, want %d", loaded.Revision, a.revision)
	}
}
