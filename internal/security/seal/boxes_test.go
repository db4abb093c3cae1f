package seal

import (
	"bytes"
	"errors"
	"slices"
	"testing"
)

func TestBoxes(t *testing.T) {
	t.Parallel()
	one, two := bytes.Repeat([]byte{1}, keySize), bytes.Repeat([]byte{2}, keySize)
	b, err := NewBoxes(one)
	if err != nil {
		t.Fatal(err)
	}
	old, err := b.Seal("purpose", "place", []byte("secret"))
	if err != nil {
		t.Fatal(err)
	}
	if added, err := b.Add(slices.Concat(two, one, two)); err != nil || !added {
		t.Fatal(added, err)
	}
	if added, err := b.Add(two); err != nil || added {
		t.Fatal("a known key was added again", err)
	}
	first, err := NewBoxes(one)
	if err != nil {
		t.Fatal(err)
	}
	second, err := NewBoxes(two)
	if err != nil {
		t.Fatal(err)
	}
	if b.ActiveName() != first.ActiveName() {
		t.Error("a key that was added seals at once")
	}
	if b.Use("0000000000000000") {
		t.Error("an unknown key is used")
	}
	if !b.Use(second.ActiveName()) || b.ActiveName() != second.ActiveName() || !bytes.Equal(b.Keys(), slices.Concat(one, two)) {
		t.Errorf("%s seals, of %x", b.ActiveName(), b.Keys())
	}

	now, changed, err := b.Reseal("purpose", "place", old)
	if err != nil || !changed {
		t.Fatal(changed, err)
	}
	if _, changed, err := b.Reseal("purpose", "place", now); err != nil || changed {
		t.Error("it was sealed twice under the same key", err)
	}
	if _, err := first.Open("purpose", "place", now); !errors.Is(err, ErrTampered) {
		t.Error("the former key opens it:", err)
	}
	for _, sealed := range [][]byte{old, now} {
		if plain, err := b.Open("purpose", "place", sealed); err != nil || string(plain) != "secret" {
			t.Errorf("%q %v", plain, err)
		}
		if _, err := b.Open("purpose", "another place", sealed); !errors.Is(err, ErrTampered) {
			t.Error(err)
		}
		if _, _, err := b.Reseal("another purpose", "place", sealed); !errors.Is(err, ErrTampered) {
			t.Error(err)
		}
	}
	for _, keys := range [][]byte{nil, one[1:], append(slices.Clone(one), 0)} {
		if _, err := NewBoxes(keys); err == nil {
			t.Errorf("%d bytes were taken for keys", len(keys))
		}
	}
}
