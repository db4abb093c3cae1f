package datadir

import (
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
)

var errDrillKEK = fault.New(fault.Conflict, "a drill does not change its key encryption key (KEK), because a production member may use the same key file").
	WithHint("to try another key, restore the backup again with --drill and --seal-kek")

// IsDrill reports whether the directory belongs to the first member of a drill.
func (d *Dir) IsDrill() (bool, error) {
	return d.exists(layout.Sealed, layout.Drill)
}

// MarkDrill sets the result of IsDrill.
func (d *Dir) MarkDrill(drill bool) error {
	if !drill {
		return d.Remove(layout.Drill)
	}
	return d.Store(layout.Drill, []byte{1})
}
