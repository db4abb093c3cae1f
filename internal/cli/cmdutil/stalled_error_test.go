package cmdutil

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"

	"github.com/spf13/cobra"
)

func TestFailedCommandExitsAlthoughItsErrorIsNotRead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		reader, stderr := io.Pipe()
		defer reader.Close()
		root := NewRoot(&cobra.Command{Use: "fail", RunE: func(*cobra.Command, []string) error { return errors.New("failed") }})
		root.SetArgs([]string{"fail"})
		if code := Execute(t.Context(), root, stderr); code != 1 {
			t.Errorf("the exit code is %d, want 1", code)
		}
	})
}
