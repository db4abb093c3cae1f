package backupplan

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"filippo.io/age"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/fault"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// fileFor returns a file with the header that belongs to a name.
func fileFor(t *testing.T, n backupfile.Name) []byte {
	t.Helper()
	identity, err := age.GenerateHybridIdentity()
	check(t, err)
	var out bytes.Buffer
	w, err := backupfile.NewWriter(&out, backupfile.Options{
		Info:       backupfile.Info{Kind: n.Kind, Cluster: n.Cluster, From: n.From, Index: n.Index, Time: n.Time},
		Recipients: []age.Recipient{identity.Recipient()}, Signer: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)),
	})
	check(t, err)
	check(t, w.Close())
	return out.Bytes()
}

func destination(t *testing.T, files map[string][]byte) blobstore.Store {
	t.Helper()
	dir := t.TempDir()
	for name, content := range files {
		check(t, os.WriteFile(filepath.Join(dir, name), content, 0o600))
	}
	store, err := blobstore.At(dir, nil)
	check(t, err)
	return store
}

// TestManyUnusableCopies hides the end of a span behind files for the same entries. The leader
// continues from the header of that end.
func TestManyUnusableCopies(t *testing.T) {
	t.Parallel()
	full := backupfile.Name{Kind: backupfile.KindState, Cluster: 1, Index: 10, Time: at(0)}
	log := backupfile.Name{Kind: backupfile.KindLog, Cluster: 1, From: 10, Index: 20}
	files := map[string][]byte{full.String(): fileFor(t, full)}
	for i := range 100 {
		log.Time = at(i)
		files[log.String()] = []byte("junk")
	}
	files[log.String()] = fileFor(t, log)
	p, err := Read(t.Context(), destination(t, files), "")
	check(t, err)
	if end := p.Clusters[0].Newest().Spans()[0].End; end.Name != log || end.Header == nil {
		t.Errorf("the span ends with %s, header %v", end, end.Header)
	}
}

// busy is a destination that lists its files but does not serve them.
type busy struct{ blobstore.Store }

var errBusy = fault.New(fault.Unavailable, "busy")

// Open implements objects.Store.
func (busy) Open(context.Context, string) (io.ReadCloser, error) { return nil, errBusy }

func TestListDoesNotOmitUnreadFiles(t *testing.T) {
	t.Parallel()
	store := destination(t, map[string][]byte{"manual": fileFor(t, backupfile.Name{Kind: backupfile.KindState, Cluster: 1})})
	if l, err := List(t.Context(), busy{store}, "", at(0)); !errors.Is(err, errBusy) {
		t.Errorf("%+v, %v", l, err)
	}
}

// TestRangeWithWrongClock checks that files from a clock that was ahead do not extend a range.
func TestRangeWithWrongClock(t *testing.T) {
	t.Parallel()
	for files, want := range map[string][2]int{
		"F10@0 10-12@1 F12@9999 12-14@9999 F14@3 14-20@5": {0, 5},
		"F12@9999 12-14@9999 F14@3 14-20@5":               {3, 5},
		"F10@0 10-12@1 F12@7":                             {0, 7},
	} {
		span := planOf(t, files).Clusters[0].Newest().Spans()[0]
		if r := span.Ranges(); len(r) != 1 || r[0].From != at(want[0]) || r[0].Until != at(want[1]) || span.Until != r[0].Until {
			t.Errorf("%s: until %v, ranges %+v", files, span.Until, r)
		}
	}
}
