package cmdutil

import (
	"io/fs"
	"strings"
	"syscall"
	"testing"

	"holdfast.dev/holdfast/internal/base/fault"
)

func TestHintForOpenFileLimit(t *testing.T) {
	t.Parallel()
	cause := &fs.PathError{Op: "open", Path: "keyring", Err: syscall.EMFILE}
	for _, err := range []error{cause, WithHint(cause, "restore the key"), fault.Advise(cause, &fault.Error{Hint: "restore the key"})} {
		if hint := HintOf(err); !strings.HasPrefix(hint, "raise the limit on open files") {
			t.Errorf("%T has the hint %q", err, hint)
		}
	}
}
