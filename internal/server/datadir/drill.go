package datadir

import "holdfast.dev/holdfast/internal/base/fault"

// drillName names the encrypted file that marks the member that `restore --drill` created. The
// state has a mark too, but gossip and offline commands do not open the state.
const drillName = "drill"

var errDrillKEK = fault.New(fault.Conflict, "a drill does not change its key encryption key (KEK), because a production member may use the same key file").
	WithHint("to try another key, restore the backup again with --drill and --seal-kek")

// IsDrill reports whether the directory belongs to the first member of a drill.
func (d *Dir) IsDrill() (bool, error) {
	return d.exists(SealedFiles, drillName)
}

// MarkDrill sets the result of IsDrill.
func (d *Dir) MarkDrill(drill bool) error {
	if !drill {
		return d.Remove(drillName)
	}
	return d.Store(drillName, []byte{1})
}
