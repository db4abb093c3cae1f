package datadir

import (
	"errors"
	"fmt"
	"syscall"
	"testing"

	"holdfast.dev/holdfast/internal/store/storage"
)

func TestFindingsHideNoOtherErrors(t *testing.T) {
	t.Parallel()
	found := []string{"state-1/MANIFEST-000001"}
	same := fmt.Errorf("%s: %w", found[0], storage.ErrCorrupt)
	for _, err := range []error{syscall.EIO, errors.Join(same, syscall.EIO), fmt.Errorf("CURRENT: %w", storage.ErrCorrupt)} {
		if explained(err, found) {
			t.Errorf("%q is dropped", err)
		}
	}
	if !explained(same, found) {
		t.Error("a finding is reported twice")
	}
}
