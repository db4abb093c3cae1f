package etcdfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"go.etcd.io/bbolt"
)

// written returns the file with these buckets, checked for its size.
func written(t testing.TB, buckets []Bucket) []byte {
	t.Helper()
	f, err := New(buckets)
	if err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	if err := f.Write(&out); err != nil {
		t.Fatal(err)
	}
	if int64(out.Len()) != f.Size() {
		t.Fatalf("%d bytes were written, %d promised", out.Len(), f.Size())
	}
	return out.Bytes()
}

// open lets bbolt open the file.
func open(t testing.TB, file []byte, readOnly bool) *bbolt.DB {
	t.Helper()
	path := filepath.Join(t.TempDir(), "db")
	if err := os.WriteFile(path, file, 0o600); err != nil {
		t.Fatal(err)
	}
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: readOnly})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := db.Close(); err != nil {
			t.Error(err)
		}
	})
	return db
}

func check(t testing.TB, db *bbolt.DB) {
	t.Helper()
	if err := db.View(func(tx *bbolt.Tx) error {
		for err := range tx.Check() {
			t.Error(err)
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
}

// compare checks that bbolt finds exactly the rows that were written, walking and looking each up.
func compare(t testing.TB, db *bbolt.DB, want map[string][]Row) {
	t.Helper()
	err := db.View(func(tx *bbolt.Tx) error {
		names := 0
		if err := tx.ForEach(func([]byte, *bbolt.Bucket) error { names++; return nil }); err != nil || names != len(want) {
			t.Errorf("%d buckets, want %d (%v)", names, len(want), err)
		}
		for name, rows := range want {
			b := tx.Bucket([]byte(name))
			if b == nil {
				return fmt.Errorf("no bucket %q", name)
			}
			i := 0
			if err := b.ForEach(func(k, v []byte) error {
				if i >= len(rows) || !bytes.Equal(k, rows[i].Key) || !bytes.Equal(v, rows[i].Value) {
					return fmt.Errorf("bucket %q: row %d is %.40x", name, i, k)
				}
				i++
				return nil
			}); err != nil {
				return err
			}
			if i != len(rows) {
				t.Errorf("bucket %q: %d rows, want %d", name, i, len(rows))
			}
			for _, r := range rows {
				if got := b.Get(r.Key); !bytes.Equal(got, r.Value) {
					return fmt.Errorf("bucket %q: %.40x is not found", name, r.Key)
				}
			}
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}

func try(t *testing.T, want map[string][]Row) {
	t.Helper()
	var buckets []Bucket
	for name, rows := range want {
		buckets = append(buckets, NewBucket(name, rows))
	}
	slices.SortFunc(buckets, func(a, b Bucket) int { return bytes.Compare([]byte(a.Name), []byte(b.Name)) })
	file := written(t, buckets)
	db := open(t, file, true)
	check(t, db)
	compare(t, db, want)
}

// numbered returns n rows with keys of one length and values of another.
func numbered(n, key, value int) []Row {
	rows := make([]Row, n)
	for i := range rows {
		rows[i] = Row{fmt.Appendf(nil, "%0*d", key, i), bytes.Repeat([]byte{byte('a' + i%26)}, value)}
	}
	return rows
}

// TestLimits writes buckets whose pages are just full, or hold just one byte too much.
func TestLimits(t *testing.T) {
	t.Parallel()
	try(t, nil)
	try(t, map[string][]Row{"key": nil, "lease": nil})
	const alone = pageBytes - pageHeaderBytes - elementBytes // of one element in a page
	for value := alone - 17 - 2; value <= alone-17+2; value++ {
		try(t, map[string][]Row{"one": numbered(1, 17, value), "three": numbered(3, 17, value)})
	}
	for _, value := range []int{2*pageBytes - 49, 2*pageBytes - 48, 2*pageBytes - 47, 1 << 20} { // one page more, or none
		try(t, map[string][]Row{"key": numbered(4, 17, value)})
	}
	// A branch over leaves of one row each has room for (4096-16)/(16+17) = 123 of them.
	for _, leaves := range []int{1, 2, 3, 122, 123, 124, 125, 245, 246, 247, 123 * 122, 123*123 - 1, 123 * 123, 123*123 + 1} {
		try(t, map[string][]Row{"key": numbered(leaves, 17, alone-17)})
	}
	// Keys that fill more than a page, so that a branch has only what it must.
	for n := range 9 {
		try(t, map[string][]Row{"authUsers": numbered(n, 5000, 1), "key": numbered(n, 2030, 3000)})
	}
}

func TestRandomBuckets(t *testing.T) {
	t.Parallel()
	for seed := range uint64(60) {
		r := rand.New(rand.NewPCG(seed, 5))
		want := map[string][]Row{}
		for range r.IntN(6) {
			rows := numbered(r.IntN(1<<r.IntN(13)), 17, 0)
			for i := range rows {
				rows[i].Key = append(rows[i].Key, bytes.Repeat([]byte{'t'}, r.IntN(3))...)
				rows[i].Value = make([]byte, r.IntN(1<<r.IntN(15)))
				for j := range rows[i].Value {
					rows[i].Value[j] = byte(r.Uint32())
				}
			}
			want[fmt.Sprint("bucket", r.IntN(100))] = rows
		}
		try(t, want)
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
}

// TestWritesGoOn lets bbolt change and delete in a file that it has not written itself.
func TestWritesGoOn(t *testing.T) {
	t.Parallel()
	db := open(t, written(t, []Bucket{NewBucket("empty", nil), NewBucket("key", numbered(30_000, 17, 60)), NewBucket("small", numbered(3, 8, 8))}), false)
	r := rand.New(rand.NewPCG(1, 1))
	for range 20 {
		err := db.Update(func(tx *bbolt.Tx) error {
			for _, name := range []string{"empty", "key", "small"} {
				b := tx.Bucket([]byte(name))
				from := r.IntN(30_000)
				for i := range 1500 {
					key := fmt.Appendf(nil, "%017d", from+i)
					if err := b.Delete(key); err != nil {
						return err
					}
					if err := b.Put(fmt.Appendf(nil, "%017d", r.IntN(40_000)), make([]byte, r.IntN(3000))); err != nil {
						return err
					}
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	check(t, db)
}

// TestRefusals: what would make a file that bbolt reads wrongly is an error.
func TestRefusals(t *testing.T) {
	t.Parallel()
	for name, rows := range map[string][]Row{
		"unordered": {{[]byte("b"), nil}, {[]byte("a"), nil}},
		"doubled":   {{[]byte("a"), nil}, {[]byte("a"), nil}},
		"no key":    {{nil, nil}},
	} {
		if _, err := New([]Bucket{NewBucket("key", rows)}); !errors.Is(err, errOrder) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := New([]Bucket{NewBucket("b", nil), NewBucket("a", nil)}); !errors.Is(err, errOrder) {
		t.Errorf("unordered buckets: %v", err)
	}
	// A bucket that has grown, or shrunk, since it was measured.
	for _, now := range []int{0, 10, 5000} {
		measured, b := numbered(1000, 17, 100), NewBucket("key", numbered(now, 17, 100))
		b.Sizes = NewBucket("key", measured).Sizes
		f, err := New([]Bucket{b})
		if err != nil {
			t.Fatal(err)
		}
		if err := f.Write(io.Discard); !errors.Is(err, ErrChanged) {
			t.Errorf("%d rows in place of 1000: %v", now, err)
		}
	}
	f, err := New([]Bucket{NewBucket("key", numbered(1000, 17, 100))})
	if err != nil {
		t.Fatal(err)
	}
	r, w := io.Pipe()
	gone := errors.New("the reader is gone")
	r.CloseWithError(gone)
	if err := f.Write(w); !errors.Is(err, gone) {
		t.Errorf("a writer that fails: %v", err)
	}
}
