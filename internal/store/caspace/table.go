package caspace

import (
	"fmt"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/store/state"
)

// Row declares the rows whose keys begin with one prefix. All declarations are in rows.go.
type Row struct {
	Prefix  string // must never change once it is released
	Traits  Traits
	Purpose string // a sentence; the pages in docs/formats specify the value
}

// Traits define how a row is treated. Every row has either Revert or Merge.
type Traits uint8

const (
	// Revert makes a restore return the row to its value at the restore point.
	Revert Traits = 1 << iota
	// Merge makes a restore pass later versions of the row to a function in package carryover or
	// restore, which carries them over or reports them.
	Merge
	// Tracked marks merged rows that are few and whose changes are not monotonic. Their function
	// also receives deletions, and the row's previous version in the same history.
	Tracked
	// Local marks merged rows that describe one cluster, so that they differ in a successor even if
	// no admin has changed them.
	Local
	// Incidental marks rows that do not show a cluster to be in use, because the cluster writes them
	// by itself or because they are meaningless without it. They do not prevent `holdfast join`.
	Incidental
)

// Is reports whether r has the trait t.
func (r Row) Is(t Traits) bool { return r.Traits&t != 0 }

var declared = new([]Row) // complete once the package is initialized

// declare adds a row to the table, and returns its prefix.
func declare(prefix string, traits Traits, purpose string) string {
	*declared = append(*declared, Row{prefix, traits, purpose})
	return prefix
}

// Rows returns all declarations, in the order in which Find tries them.
func Rows() []Row { return slices.Clone(*declared) }

// Find returns the first declaration whose prefix matches key. A row that a newer release has
// written may have none.
func Find(key string) (Row, bool) {
	for _, r := range *declared {
		if strings.HasPrefix(key, r.Prefix) {
			return r, true
		}
	}
	return Row{}, false
}

// checkDeclared returns an error if ops write a row that a restore would not recognize.
func checkDeclared(ops ...state.Op) error {
	for _, op := range ops {
		switch {
		case op.Txn != nil:
			if err := checkDeclared(slices.Concat(op.Txn.Success, op.Txn.Failure)...); err != nil {
				return err
			}
		case op.Put != nil:
			if _, ok := Find(string(op.Put.Key)); !ok {
				return fmt.Errorf("the row %q is not declared in package caspace", op.Put.Key)
			}
		}
	}
	return nil
}
