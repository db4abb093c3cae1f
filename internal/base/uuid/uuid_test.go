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
