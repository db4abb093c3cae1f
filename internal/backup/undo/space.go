package undo

import (
	"bytes"
	"context"

	"holdfast.dev/holdfast/internal/api/admintypes"
)

// CheckSpace fails if the changes that Preview has found do not fit into every quota. It writes nothing.
func (j *Job) CheckSpace(ctx context.Context) error {
	if len(j.parts) == 0 {
		return nil
	}
	_, err := j.Write(ctx, admintypes.UndoWrite{UndoScope: j.Scope(j.Selectors[0]), Revision: j.Oldest, Plan: j.parts})
	return err
}

// tally adds up the changes of one selector. A quota at or above the selector applies to all its keys, so
// the longest prefix with a quota within the selector determines all quotas of a key.
type tally struct {
	parts []admintypes.UndoPart
	index map[partKey]int // in parts
}

type partKey struct {
	quota  int // the index of the longest prefix, or -1
	delete bool
}

func (t *tally) add(c admintypes.UndoChange, quotas [][]byte) {
	if requestBytes(c) > admintypes.MaxUndoBytes {
		return // Apply skips it.
	}

	key := partKey{longestPrefix(c.Key, quotas), c.Delete}
	i, ok := t.index[key]
	if !ok {
		if t.index == nil {
			t.index = map[partKey]int{}
		}
		i = len(t.parts)
		t.index[key] = i
		t.parts = append(t.parts, admintypes.UndoPart{Key: bytes.Clone(c.Key), Delete: c.Delete})
	}
	t.parts[i].Keys++
	t.parts[i].Bytes += c.Part().Bytes
}

// longestPrefix returns the index of the longest of the prefixes that key has, or -1.
func longestPrefix(key []byte, prefixes [][]byte) int {
	longest := -1
	for i, prefix := range prefixes {
		if bytes.HasPrefix(key, prefix) && (longest < 0 || len(prefix) > len(prefixes[longest])) {
			longest = i
		}
	}
	return longest
}
