package blobstore

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
)

// TestLeftovers: half a file is no file, and does not stay for ever.
func TestLeftovers(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	store, err := At(dir, nil)
	if err != nil {
		t.Fatal(err)
	}
	broken := errors.New("broken")
	if err := store.Put(t.Context(), "a", io.MultiReader(strings.NewReader("half"), failing{broken})); !errors.Is(err, broken) {
		t.Errorf("a file that breaks off: %v", err)
	}
	if err := store.Put(t.Context(), "b", strings.NewReader("whole")); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{".ours.state.1" + partialSuffix, ".theirs.state.2" + partialSuffix, ".foreign.part"} {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	list, err := store.List(t.Context())
	if err != nil || len(list) != 2 || list[0].Name != ".foreign.part" || list[1].Name != "b" {
		t.Errorf("%v, %v", list, err)
	}
	if n, err := RemoveUnfinished(t.Context(), store, func(o Object) bool { return o.Name == "ours.state" }); n != 1 || err != nil {
		t.Errorf("RemoveUnfinished = %d, %v; want 1", n, err)
	}
	left, err := os.ReadDir(dir)
	if err != nil || len(left) != 3 || left[1].Name() != ".theirs.state.2"+partialSuffix {
		t.Errorf("%v, %v", left, err)
	}
}

// TestPublish checks that with each method exactly one of several concurrent writers gets the name.
func TestPublish(t *testing.T) {
	t.Parallel()
	for name, method := range map[string]func(from, to string) error{"best": publish, "link": linkAndRemove, "reserve": reserveAndRename} {
		dir := t.TempDir()
		to := filepath.Join(dir, "file")
		results := make([]error, 8)
		var writers sync.WaitGroup
		for i := range results {
			writers.Go(func() {
				from := filepath.Join(dir, strconv.Itoa(i))
				results[i] = errors.Join(os.WriteFile(from, []byte{byte(i)}, 0o600), method(from, to))
			})
		}
		writers.Wait()
		got, err := os.ReadFile(to)
		if err != nil {
			t.Fatal(name, err)
		}
		for i, err := range results {
			if won := int(got[0]) == i; won && err != nil || !won && !errors.Is(err, fs.ErrExist) {
				t.Errorf("%s: the file is writer %d's, and writer %d got %v", name, got[0], i, err)
			}
		}
		if left, _ := os.ReadDir(dir); len(left) != len(results) {
			t.Errorf("%s leaves %v", name, left)
		}
	}
}

type failing struct{ error }

func (f failing) Read([]byte) (int, error) { return 0, f.error }
