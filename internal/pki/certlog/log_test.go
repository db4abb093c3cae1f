package certlog

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"math/bits"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	"golang.org/x/mod/sumdb/tlog"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
	"holdfast.dev/holdfast/internal/testutil/fuzztest/onemember"
)

type openSecrets struct{}

func (openSecrets) Seal(_, _ string, secret []byte) ([]byte, error) { return secret, nil }
func (openSecrets) Open(_, _ string, sealed []byte) ([]byte, error) { return sealed, nil }

// fixture is a log, and the leaves that it has to have.
type fixture struct {
	*Log
	t      *testing.T
	leaves [][]byte
}

// newFixture returns a log whose key depends on seed only.
func newFixture(t *testing.T, seed byte) *fixture {
	return &fixture{t: t, Log: New(onemember.Start(t), policy.NewSystem("test"), openSecrets{}, bytes.NewReader(bytes.Repeat([]byte{seed}, 32)))}
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (f *fixture) write(ops ...state.Op) {
	f.t.Helper()
	_, err := f.rows.Core.Txn(f.t.Context(), f.rows.System, &state.Txn{Space: mvcc.SpaceCA, Success: ops}, false)
	check(f.t, err)
}

// issue writes n records in one transaction. Each issuer has the same hundred serial numbers.
func (f *fixture) issue(n int) {
	var ops []state.Op
	for range n {
		i, der := len(f.leaves), []byte(strings.Repeat(rand.Text(), 50))
		value, err := json.Marshal(map[string]any{"der": der})
		check(f.t, err)
		ops, f.leaves = append(ops, state.Op{Put: caspace.Put(fmt.Appendf(nil, "issued/a%02d/%02d", i/100, i%100), value)}), append(f.leaves, der)
	}
	slices.Reverse(ops)
	f.write(ops...)
}

func (f *fixture) checkpoint() Checkpoint {
	f.t.Helper()
	h, err := f.Head(f.t.Context(), 0)
	check(f.t, err)
	c, err := ParseCheckpoint(h.Checkpoint)
	check(f.t, err)
	if c.Size != int64(len(f.leaves)) || c.Root != rootOf(f.leaves) {
		f.t.Fatalf("the checkpoint of %d leaves with the root %v:\n%s", len(f.leaves), rootOf(f.leaves), c.Text)
	}
	return c
}

func (f *fixture) continues(kept Checkpoint) error {
	h, err := f.Head(f.t.Context(), kept.Size)
	check(f.t, err)
	_, err = continues(h, kept)
	return err
}

// rootOf is the definition in RFC 6962, section 2.1.
func rootOf(leaves [][]byte) tlog.Hash {
	switch len(leaves) {
	case 0:
		return sha256.Sum256(nil)
	case 1:
		return sha256.Sum256(append([]byte{0}, leaves[0]...))
	}
	k := 1 << (bits.Len(uint(len(leaves)-1)) - 1)
	left, right := rootOf(leaves[:k]), rootOf(leaves[k:])
	return sha256.Sum256(slices.Concat([]byte{1}, left[:], right[:]))
}

// TestRewritten: who has the key cannot drop or replace entries without the holder of a checkpoint noticing it.
func TestRewritten(t *testing.T) {
	t.Parallel()
	honest, forger, other := newFixture(t, 1), newFixture(t, 1), newFixture(t, 2)
	honest.issue(3)
	kept := honest.checkpoint()
	for size := range 6 {
		if err := forger.continues(kept); !errors.Is(err, ErrRewritten) {
			t.Errorf("%d other entries: %v", size, err)
		}
		forger.issue(1)
	}
	if err := other.continues(kept); !errors.Is(err, ErrOtherLog) {
		t.Errorf("another key: %v", err)
	}
	if _, err := ParseCheckpoint(strings.Replace(kept.Text, "\n3\n", "\n2\n", 1)); !errors.Is(err, ErrBadCheckpoint) {
		t.Errorf("a changed checkpoint: %v", err)
	}
	e, err := honest.Find(t.Context(), 3, "01", honest.leaves[1])
	check(t, err)
	for _, wrong := range []pkitypes.LogEntry{{Index: 0, Leaf: e.Leaf, Proof: e.Proof}, {Index: -1, Leaf: e.Leaf, Proof: e.Proof}, {Index: 1, Leaf: honest.leaves[0], Proof: e.Proof}, {Index: 1, Leaf: e.Leaf, Proof: e.Proof[1:]}} {
		if err := kept.Includes(wrong); !errors.Is(err, ErrBadProof) {
			t.Errorf("a wrong proof: %v", err)
		}
	}
	if _, err := honest.Find(t.Context(), 3, "00", forger.leaves[0]); !errors.Is(err, ErrNotLogged) {
		t.Errorf("another certificate with a known serial number: %v", err)
	}
	for _, r := range [][2]int64{{4, 0}, {-1, 0}, {3, -1}, {3, 4}} {
		if _, err := honest.Entries(t.Context(), r[0], r[1]); !errors.Is(err, ErrRange) {
			t.Errorf("size and start %v: %v", r, err)
		}
	}
	changed, err := json.Marshal(batch{Names: make([]string, 3), Revisions: make([]int64, 3), Hashes: make([]byte, 4*tlog.HashSize)})
	check(t, err)
	honest.write(state.Op{Put: caspace.Put(batchKey(2), changed)})
	honest.issue(1)
	if err := honest.Append(t.Context()); !errors.Is(err, errCorrupt) {
		t.Errorf("changed rows were signed: %v", err)
	}
}

// TestProofs: every record is in the log, also those from before it, those without a certificate and deleted ones.
func TestProofs(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1)
	for range 4 { // more than one step takes
		f.issue(110)
	}
	var kept []Checkpoint
	for _, n := range []int{1, 1, batchSize, 6, batchSize + 1} {
		f.issue(n)
		kept = append(kept, f.checkpoint())
	}
	f.write(state.Op{Put: caspace.Put([]byte("issued/b/7"), []byte(`{"subject":"old"}`))})
	f.write(caspace.Delete([]byte("issued/b/7")))
	f.leaves = append(f.leaves, []byte("record b/7"))
	for _, c := range append(kept, f.checkpoint()) {
		check(t, f.continues(c))
		for next := int64(0); next < c.Size; {
			page, err := f.Entries(t.Context(), c.Size, next)
			check(t, err)
			for _, e := range page {
				if check(t, c.Includes(e)); e.Index != next || !bytes.Equal(e.Leaf, f.leaves[next]) {
					t.Fatalf("entry %d in place of %d", e.Index, next)
				}
				next++
			}
		}
	}
	for i, leaf := range f.leaves {
		e, err := f.Find(t.Context(), kept[3].Size, fmt.Sprintf("%02d", i%100), leaf)
		if int64(i) >= kept[3].Size {
			if !errors.Is(err, ErrNotLogged) {
				t.Fatalf("%d is newer than the checkpoint: %v", i, err)
			}
		} else if err != nil || e.Index != int64(i) || kept[3].Includes(e) != nil {
			t.Fatalf("%d is found at %d: %v", i, e.Index, err)
		}
	}
}

// TestWithoutHistory: a restore drops the history. Records that were not in the log by then get in, each once.
func TestWithoutHistory(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1)
	compact := func() {
		f.write(state.Op{Put: caspace.Put([]byte("other"), nil)})
		_, revision, err := f.rows.head(t.Context(), false)
		check(t, err)
		_, err = f.rows.Core.Janitor.Compact(t.Context(), f.rows.System, &state.Compact{Space: mvcc.SpaceCA, Revision: revision}, true)
		check(t, err)
	}
	f.issue(5)
	kept := f.checkpoint()
	for range 4 {
		f.issue(110)
	}
	compact()
	h, goal, err := f.rows.head(t.Context(), false)
	check(t, err)
	check(t, f.step(t.Context(), h, goal))
	f.issue(3)
	compact() // in the middle of the first gap
	f.issue(2)
	now := f.checkpoint()
	check(t, f.continues(kept))
	for i, leaf := range f.leaves {
		if e, err := f.Find(t.Context(), now.Size, fmt.Sprintf("%02d", i%100), leaf); err != nil || e.Index != int64(i) || now.Includes(e) != nil {
			t.Fatalf("%d is found at %d: %v", i, e.Index, err)
		}
	}
}

// TestSeveralAppend: members that append at once make one log, and write nothing once it has everything.
func TestSeveralAppend(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1)
	var members sync.WaitGroup
	for range 30 {
		f.issue(2)
		for range 3 {
			members.Go(func() {
				if err := New(f.rows.Core, f.rows.System, openSecrets{}, rand.Reader).Append(t.Context()); err != nil {
					t.Error(err)
				}
			})
		}
	}
	members.Wait()
	_, before, err := f.rows.head(t.Context(), false)
	check(t, err)
	f.checkpoint()
	if _, after, err := f.rows.head(t.Context(), false); err != nil || after != before {
		t.Errorf("an idle log went from revision %d to %d: %v", before, after, err)
	}
}

// TestGoldenCheckpoint: people keep these files for years.
func TestGoldenCheckpoint(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("testdata/checkpoint")
	check(t, err)
	if c, err := ParseCheckpoint(string(text)); err != nil || c.Size != 4 || c.Text != string(text) {
		t.Errorf("%+v, %v", c, err)
	}
}

// FuzzReaders: checkpoints and rows. No text says anything else in the name of a log than what its key has signed.
func FuzzReaders(f *testing.F) {
	text, err := signCheckpoint(ed25519.NewKeyFromSeed(make([]byte, 32)), 7, tlog.Hash{1})
	check(f, err)
	good, err := ParseCheckpoint("\ufeff" + strings.ReplaceAll(text, "\n", " \r\n"))
	check(f, err)
	f.Add(text)
	f.Add(`{"first":0,"names":["a/1"],"revisions":[2],"hashes":"","der":"AA=="}`)
	f.Add(`{"der":"AQ==","subject":"x,\"der\":\"AA=="}`)
	f.Add(`{"der":"AQ==","other":{"a":1,"der":"AA=="}}`)
	f.Add(`{"subject":"x","der":"\u0041Q=="}`)
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Bounded(t, len(text), func() {
			if c, err := ParseCheckpoint(text); err != nil {
				fuzztest.Hinted(t, err)
			} else if c.SameLog(good) == nil && (c.Size != good.Size || c.Root != good.Root) {
				t.Errorf("forged: %+v", c)
			}
			if b, err := parseBatch([]byte(text)); err == nil && len(b.Hashes) < len(b.Names)*tlog.HashSize {
				t.Error("entries without hashes")
			}
			if len(leafOf(&mvcc.KV{Key: []byte("issued/a/1"), Value: []byte(text)})) == 0 {
				t.Error("a record without a leaf")
			}
			var r struct {
				DER []byte `json:"der"`
			}
			if der := trailingDER([]byte(text)); len(der) > 0 && json.Unmarshal([]byte(text), &r) == nil && !bytes.Equal(der, r.DER) {
				t.Errorf("the last field is %x, but the record contains %x", der, r.DER)
			}
		})
	})
}

// TestProgressSurvivesCompaction checks that a compaction does not make another member scan all
// records, and that the leader then stops writing.
func TestProgressSurvivesCompaction(t *testing.T) {
	t.Parallel()
	f := newFixture(t, 1)
	f.issue(3)
	f.checkpoint()
	for range 3 {
		f.write(state.Op{Put: caspace.Put([]byte("other"), nil)})
	}
	check(t, f.Append(t.Context()))
	revision := func() int64 {
		_, revision, err := f.rows.head(t.Context(), false)
		check(t, err)
		return revision
	}
	for _, writes := range []int64{1, 0} {
		before := revision()
		_, err := f.rows.Core.Janitor.Compact(t.Context(), f.rows.System, &state.Compact{Space: mvcc.SpaceCA, Revision: before}, true)
		check(t, err)
		check(t, f.Append(t.Context()))
		stored := revision()
		f.Log = New(f.rows.Core, f.rows.System, f.secrets, nil) // another member
		if f.checkpoint(); stored != before+writes || revision() != stored {
			t.Errorf("the revision went from %d to %d on the leader, and to %d on another member", before, stored, revision())
		}
	}
	f.issue(2)
	f.checkpoint()
}
