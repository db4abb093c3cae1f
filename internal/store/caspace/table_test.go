package caspace_test

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

var rewrite = flag.Bool("rewrite", false, "write the lists of docs/formats/ca-keyspace.md instead of comparing it")

func TestDeclarationsAreComplete(t *testing.T) {
	t.Parallel()
	for _, row := range caspace.Rows() {
		if found, _ := caspace.Find(row.Prefix); found != row {
			t.Errorf("%q is hidden by %q, want the longer prefix first", row.Prefix, found.Prefix)
		}
		if row.Is(caspace.Revert) == row.Is(caspace.Merge) {
			t.Errorf("%q has both or neither of Revert and Merge, want one", row.Prefix)
		}
		if row.Is(caspace.Revert) && row.Is(caspace.Tracked|caspace.Local) {
			t.Errorf("%q is Tracked or Local, want these only with Merge", row.Prefix)
		}
		if !strings.HasSuffix(row.Purpose, ".") {
			t.Errorf("the purpose of %q is %q, want a sentence", row.Prefix, row.Purpose)
		}
	}
}

// Package state cannot import the declarations, because this package depends on it.
func TestRowsOfTheStateMachineAreDeclared(t *testing.T) {
	t.Parallel()
	for key, want := range map[string]string{
		string(state.RevokedKey(policy.Certificate{Issuer: "aa", Serial: "01"})): caspace.RevokedRows,
		state.EncryptionRows: state.EncryptionRows,
	} {
		if got, _ := caspace.Find(key); got.Prefix != want {
			t.Errorf("%q is declared with the prefix %q, want %q", key, got.Prefix, want)
		}
	}
}

func TestUndeclaredRowIsNotWritten(t *testing.T) {
	t.Parallel()
	s, key := start(t), []byte("undeclared/row")
	put := state.Op{Put: caspace.Put(key, nil)}
	_, direct := s.Txn(t.Context(), nil, put)
	_, nested := s.Txn(t.Context(), nil, state.Op{Txn: &state.Txn{Space: mvcc.SpaceCA, Success: []state.Op{put}}})
	for name, err := range map[string]error{"Write": s.Write(t.Context(), key, nil), "Txn": direct, "a nested Txn": nested} {
		if err == nil {
			t.Errorf("%s succeeded, want an error", name)
		}
	}
	if kv, err := s.Get(t.Context(), key, false); err != nil || kv != nil {
		t.Errorf("Get = %v, %v; want no row", kv, err)
	}
}

func TestPage(t *testing.T) {
	t.Parallel()
	const page, marker = "../../../docs/formats/ca-keyspace.md", "<!-- rows -->\n"
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	var merged, reverted []string
	for _, row := range caspace.Rows() {
		if prefix := "`" + row.Prefix + "`"; row.Is(caspace.Merge) {
			merged = append(merged, prefix)
		} else {
			reverted = append(reverted, prefix)
		}
	}
	slices.Sort(merged)
	slices.Sort(reverted)
	introduction, _, _ := strings.Cut(string(text), marker)
	want := fmt.Sprintf("%s%s\n**Merged:** %s.\n\n**Reverted:** %s.\n", introduction, marker,
		strings.Join(merged, ", "), strings.Join(reverted, ", "))
	if *rewrite {
		if err := os.WriteFile(page, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if string(text) != want {
		t.Errorf("%s is out of date, want the lists that `make docs` writes", page)
	}
}
