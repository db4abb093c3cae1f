package core

import (
	"context"

	"holdfast.dev/holdfast/internal/store/state"
)

// Head returns the last entry that this member has applied.
func (c *Copies) Head(ctx context.Context) (state.Head, error) {
	if err := c.checkRunning(ctx); err != nil {
		return state.Head{}, err
	}
	g := c.acquire()
	defer g.release()
	return g.machine.Head()
}

// EndOfTerm calls state.Machine.EndOfTerm on this member's state.
func (c *Copies) EndOfTerm(ctx context.Context, term uint64) (state.Position, error) {
	if err := c.checkRunning(ctx); err != nil {
		return state.Position{}, err
	}
	g := c.acquire()
	defer g.release()
	return g.machine.EndOfTerm(term)
}
