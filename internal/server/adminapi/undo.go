package adminapi

import (
	"errors"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

func serveUndo(m *mux) {
	serve(m, api.LocateUndo, func(c *call, b admintypes.UndoTarget) (admintypes.UndoPoint, error) {
		space, err := c.keyspace(b.Keyspace)
		if err != nil {
			return admintypes.UndoPoint{}, err
		}
		point, err := core.UndoOf(c.Core).Locate(c.ctx, c.who, space, b)
		if c.mode == api.Server {
			point.Other = admintypes.KeyspaceEtcd
			if space == mvcc.SpaceEtcd {
				point.Other = admintypes.KeyspaceConsulKV
			}
		}
		return explainDenial(point, err)
	})
	serve(m, api.HoldUndo, func(c *call, b admintypes.UndoHold) (admintypes.UndoHeld, error) {
		space, err := c.keyspace(b.Keyspace)
		if err != nil {
			return admintypes.UndoHeld{}, err
		}
		return explainDenial(core.UndoOf(c.Core).Hold(c.ctx, c.who, space, b))
	})
	serve(m, api.ReadUndo, func(c *call, b admintypes.UndoRead) (admintypes.UndoPage, error) {
		space, err := c.keyspace(b.Keyspace)
		if err != nil {
			return admintypes.UndoPage{}, err
		}
		return explainDenial(core.UndoOf(c.Core).Read(c.ctx, c.who, space, b))
	})
	serve(m, api.WriteUndo, func(c *call, b admintypes.UndoWrite) (admintypes.UndoResult, error) {
		space, err := c.keyspace(b.Keyspace)
		if err != nil {
			return admintypes.UndoResult{}, err
		}
		return explainDenial(core.UndoOf(c.Core).Write(c.ctx, c.who, space, b))
	})
}

// explainDenial adds a hint to a denial that has none. A client would otherwise recommend an admin
// certificate.
func explainDenial[T any](result T, err error) (T, error) {
	if f := fault.From(err); errors.Is(err, state.ErrPermissionDenied) && f.Hint == "" {
		err = f.WithHint("an undo needs permission to read all keys with the prefix, and to write the keys that it changes")
	}
	return result, err
}
