package testkit

import (
	"errors"
	"maps"
	"strings"
	"testing"
)

// exampleLedger returns a ledger with a key for each sequence of writes, and a store that matches it.
func exampleLedger() (*Ledger, map[string]string) {
	l, timeout := new(Ledger), errors.New("timeout")
	have := map[string]string{"written": "1", "empty": "", "overwritten": "2", "maybe overwritten": "1", "maybe deleted": "1"}
	l.Put("overwritten", "1")()
	l.Put("deleted", "1")()
	for key, value := range have {
		l.Wrote(key, value, nil)
	}
	l.Deleted("deleted", nil)
	l.Deleted("maybe deleted", timeout)
	l.Wrote("maybe overwritten", "2", timeout)
	l.Wrote("maybe created", "1", timeout)
	l.Wrote("maybe created, then deleted", "1", timeout)
	l.Deleted("maybe created, then deleted", nil)
	return l, have
}

func TestLedgerDetectsLostAlteredAndResurrectedWrites(t *testing.T) {
	t.Parallel()
	const absent = "absent"
	for _, c := range []struct{ key, value, want string }{
		{"written", "1", ""},
		{"written", absent, "is lost"},
		{"written", "x", `want "1"`},
		{"empty", absent, "is lost"},
		{"overwritten", "1", `want "2"`},
		{"deleted", "1", "after its acknowledged deletion"},
		{"maybe created", "1", ""},
		{"maybe created", "x", "want no key"},
		{"maybe created, then deleted", "1", "after its acknowledged deletion"},
		{"maybe overwritten", "2", ""},
		{"maybe overwritten", absent, "is lost"},
		{"maybe deleted", absent, ""},
		{"maybe deleted", "x", `want "1"`},
		{"never written", "1", "no write explains it"},
	} {
		l, have := exampleLedger()
		if have[c.key] = c.value; c.value == absent {
			delete(have, c.key)
		}
		for _, err := range []error{l.Compare(have), l.Settle(have)} {
			switch {
			case c.want == "" && err != nil:
				t.Errorf("%s is %s: got %v, want no error", c.key, c.value, err)
			case c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)):
				t.Errorf("%s is %s: got %v, want an error with %q", c.key, c.value, err, c.want)
			}
		}
	}
}

func TestSettleDecidesUnansweredWritesOnlyInItsLedger(t *testing.T) {
	t.Parallel()
	l, without := exampleLedger()
	with := maps.Clone(without)
	with["maybe created"] = "1"
	clone := l.Clone()
	Check(t, l.Settle(with))
	if l.Compare(without) == nil {
		t.Error("a write that a read has shown is lost: got no error, want one")
	}
	Check(t, clone.Settle(without))
	if clone.Compare(with) == nil {
		t.Error("a write appears after a read has shown its absence: got no error, want one")
	}
}

func TestLedgerTellsCertainKeysFromUncertainKeys(t *testing.T) {
	t.Parallel()
	l, _ := exampleLedger()
	l.Freeze(true)
	l.Put("frozen", "1")()
	want := map[string]string{"written": "1", "empty": "", "overwritten": "2"}
	if got := l.Certain(); !maps.Equal(got, want) {
		t.Errorf("Certain() = %v, want %v", got, want)
	}
	for _, key := range l.Keys() {
		if got, want := l.MaybeCreated(key), key == "maybe created" || key == "frozen"; got != want {
			t.Errorf("MaybeCreated(%q) = %t, want %t", key, got, want)
		}
	}
}
