package state

const (
	// AdvanceLevel is the first level with AdvanceRevisions.
	AdvanceLevel uint32 = 13
	// GuardedCompactLevel is the first level with Compact.Guarded.
	GuardedCompactLevel uint32 = 13
)
