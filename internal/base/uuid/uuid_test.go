package uuid

import (
	"errors"
	"io"
	"strings"
	"testing"
)

func TestNew(t *testing.T) {
	t.Parallel()
	const want = "ffffffff-ffff-4fff-bfff-ffffffffffff"
	if got, err := New(strings.NewReader(strings.Repeat("\xff", 16))); got != want || err != nil {
		t.Errorf("New = %q, %v; want %q", got, err, want)
	}
	if got, err := New(strings.NewReader("short")); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("New with too few random bytes = %q, %v; want an error", got, err)
	}
}

func TestValid(t *testing.T) {
	t.Parallel()
	const id = "0badc0de-0000-0000-0000-00000000000a"
	for s, want := range map[string]bool{
		id: true, strings.ToUpper(id): true,
		"": false, id[:8]: false, id + "/": false, id + "\n": false, " " + id: false, "z" + id[1:]: false,
	} {
		if got := Valid(s); got != want {
			t.Errorf("Valid(%q) = %t, want %t", s, got, want)
		}
	}
}
