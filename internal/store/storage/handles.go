package storage

import "github.com/cockroachdb/pebble/v2"

// The exported types hold Pebble's objects in fields of type any, and no method has those objects in its
// signature. The compiler instantiates the generic code of every type that a package can reach, also
// through unexported fields, so each package above this one would otherwise compile parts of Pebble.

// handles are the objects of an Engine.
type handles struct {
	db      *pebble.DB
	options *pebble.Options
	cache   *blockCache
}

func handlesOf(e *Engine) *handles             { return e.handles.(*handles) }
func dbOf(e *Engine) *pebble.DB                { return handlesOf(e).db }
func batchOf(b *Batch) *pebble.Batch           { return b.b.(*pebble.Batch) }
func iteratorOf(it *Iterator) *pebble.Iterator { return it.it.(*pebble.Iterator) }
func snapshotOf(s *Snapshot) *pebble.Snapshot  { return s.s.(*pebble.Snapshot) }
