package api

import "holdfast.dev/holdfast/internal/api/admintypes"

// Routes of `holdfast undo`. They use POST, so that keys stay out of URLs.
var (
	LocateUndo = post[admintypes.UndoTarget, admintypes.UndoPoint]("LocateUndo", "undo/locate", members, readPrefix,
		"Finds a time or a revision in the history of a keyspace.", slow)
	HoldUndo = post[admintypes.UndoHold, admintypes.UndoHeld]("HoldUndo", "undo/hold", members,
		open("The caller must be allowed to read all keys with the prefix. The hold takes effect only if it may also write them."),
		"Keeps automatic compactions from discarding a revision for one minute, or for an hour if the undo has stopped.")
	ReadUndo = post[admintypes.UndoRead, admintypes.UndoPage]("ReadUndo", "undo/read", members, readPrefix,
		"Returns a page of the keys with a prefix at a revision, or of its deleted keys with their last values.", carriesKeys, slow)
	WriteUndo = post[admintypes.UndoWrite, admintypes.UndoResult]("WriteUndo", "undo/write", members,
		open("The caller must be allowed to read all keys with the prefix, and to write the keys that it changes."),
		"Writes or deletes each of the keys that no other write has changed.", carriesKeys, slow)
)

var readPrefix = open("The caller must be allowed to read all keys with the prefix.")

// carriesKeys leaves room for base64, and for the other fields of each change.
func carriesKeys(s *Spec) { s.MaxBody, s.NoStore = admintypes.MaxUndoBytes*3/2, true }
