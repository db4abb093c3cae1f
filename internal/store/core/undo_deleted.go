package core

import (
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// A page of deleted keys is for a person to read, and ends even if a large prefix has no such key.
const deletedPageKeys, deletedPageExamined = 100, 50_000

var errDeletedRevision = fault.New(fault.Invalid, "deleted keys can be listed only at the latest revision").WithHint("omit the revision")

// readDeletedPage returns the last versions of the deleted keys in a span.
func readDeletedPage(m *state.Machine, from storage.Reader, space mvcc.SpaceID, span storage.Span) (admintypes.UndoPage, error) {
	limits := mvcc.DeletionLimits{Examined: deletedPageExamined, Found: deletedPageKeys, Bytes: undoPageBytes}
	deletions, stoppedAt, err := m.Space(space).Deletions(from, span, limits)
	if err != nil {
		return admintypes.UndoPage{}, err
	}

	versions := mvcc.Page{More: stoppedAt != nil}
	for _, d := range deletions {
		versions.KVs = append(versions.KVs, d.Last)
	}
	page, err := undoPageOf(m, space, versions)
	if err != nil {
		return admintypes.UndoPage{}, err
	}

	page.After = stoppedAt
	for i, d := range deletions {
		page.Keys[i].Deleted = d.Revision
	}
	return page, nil
}
