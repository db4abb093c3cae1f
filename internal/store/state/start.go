package state

import (
	"fmt"

	"holdfast.dev/holdfast/internal/store/storage"
)

// StartAt sets the applied position of a state that Bootstrap has created and that has applied no
// entry. The log of an imported cluster continues from that position.
func StartAt(e *storage.Engine, index, term uint64) error {
	b := e.NewBatch()
	defer b.Close()
	b.Set(appliedKey(), appliedRow{Index: index, Term: term}.encode())
	if err := e.Apply(b); err != nil {
		return fmt.Errorf("state: bootstrap: %w", err)
	}
	return nil
}
