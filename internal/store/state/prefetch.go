package state

import "holdfast.dev/holdfast/internal/store/mvcc"

// prefetch lets the workers look up the keys that the calls will probably write in SpaceEtcd. In a
// large store, these lookups are most of the work of an entry.
func (a *application) prefetch(calls []BatchCall) {
	if a.m.workers == nil {
		return
	}
	expect := func(space mvcc.SpaceID, p *Put) {
		if space == mvcc.SpaceEtcd && p != nil && !p.PrevKV && !p.IgnoreValue { // hints have no values
			a.writer(space).Expect(p.Key)
		}
	}
	for i := range calls {
		switch r := calls[i].Request.(type) {
		case *Put:
			expect(r.Space, r)
		case *Txn:
			for _, op := range r.Success {
				expect(r.Space, op.Put)
			}
		}
	}
	if w := a.writers[mvcc.SpaceEtcd]; w != nil {
		w.Prefetch(a.m.workers)
	}
}
