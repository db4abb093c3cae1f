package catalog

import (
	"math"

	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Restores reports whether op is allowed in a batch for Replace, that is, whether it sets a node,
// service, check, session or KV entry.
func (op *Op) Restores() bool {
	switch op.Verb {
	case NodeSet, ServiceSet, CheckSet, SessionCreate, KVSet:
		return op.WellFormed()
	}
	return false
}

// Replace replaces all KV entries and the entire catalog with the contents of a batch. Each
// operation must follow the operations that it depends on, in the order that Copy produces: nodes,
// services, checks, sessions, KV entries. Unlike Apply, Replace preserves a KV entry's LockIndex,
// and also its Session if that session is in the batch.
//
// If an operation fails, nothing is changed, and the failure is reported in Outcome.Failures.
// Unchanged KV entries keep their indexes, and all catalog entries get new indexes. All lock-delays
// are cleared.
func Replace(kv, cat *mvcc.Writer, b Batch) (Outcome, error) {
	a := newApplication(kv, cat, b.Time, true)
	a.level = b.Level
	a.visits, a.rows = math.MaxInt, math.MaxInt // the size of the existing data must not prevent a restore
	if err := a.clearCatalog(); err != nil {
		return Outcome{}, err
	}
	pairs := len(b.Ops)
	for i := range b.Ops {
		if b.Ops[i].Verb == KVSet {
			pairs = i
			break
		}
		var r Result
		f, err := a.do(&b.Ops[i], &r)
		if err != nil {
			return Outcome{}, err
		}
		if f != nil {
			f.Op = i
			return Outcome{Failures: []Failure{*f}}, nil
		}
	}
	if at, err := a.replacePairs(b.Ops[pairs:]); err != nil {
		return Outcome{}, err
	} else if at >= 0 {
		f := refused("the entry is out of order or has an empty key")
		f.Op = pairs + at
		return Outcome{Failures: []Failure{*f}}, nil
	}
	return a.finish(nil)
}

// clearCatalog stages the deletion of the whole catalog.
func (a *application) clearCatalog() error {
	all, err := a.cat.collect(storage.Span{Start: []byte{0}}, true)
	if err != nil {
		return err
	}
	for i := range all {
		a.cat.remove(all[i].Key)
	}
	for _, t := range []byte{topicNodes, topicServices, topicSessions} {
		a.topicAll(t)
	}
	for _, state := range []string{anyState, Passing, Warning, Critical} {
		a.topics[string(topicKey(topicStates, state))] = liveness{}
	}
	return nil
}

// replacePairs stages the KV entries in ops and deletes all other KV entries. at is the index of
// the first operation that does not set a KV entry, or -1.
func (a *application) replacePairs(ops []Op) (at int, err error) {
	kept := make(map[string]bool, len(ops))
	for i := range ops {
		if ops[i].Verb != KVSet || ops[i].Pair.Key == "" {
			return i, nil
		}
		kept[ops[i].Pair.Key] = true
	}
	var deleted [][]byte
	err = a.kv.each(tree(""), func(kv *mvcc.KV) bool {
		if !kept[string(kv.Key)] {
			deleted = append(deleted, kv.Key)
		}
		return true
	})
	if err != nil {
		return -1, err
	}
	for _, key := range deleted {
		a.kv.remove(key)
	}
	for i := range ops {
		p := *ops[i].Pair
		if p.Session != "" {
			sessionExists, err := a.cat.exists(rowKey(tableSession, p.Session))
			if err != nil {
				return -1, err
			}
			if !sessionExists {
				p.Session = ""
			} else if err := a.putMarker(rowKey(tableLock, p.Session, p.Key)); err != nil {
				return -1, err
			}
		}
		if err := a.writePair(&p, nil); err != nil {
			return -1, err
		}
	}
	return -1, nil
}

// copyPageRows is the number of rows that Copy reads per page.
const copyPageRows = 256

// Copy calls f with the operations that recreate the KV and catalog spaces, in the order that
// Replace expects: each node followed by its services and checks, then all sessions, then all KV
// entries. Copy stops if f returns an error. Only a few pages of rows are held in memory.
func Copy(r storage.Reader, kv, cat *mvcc.Space, f func(*Op) error) error {
	err := eachRow(r, cat, rows(tableNode), func(row *mvcc.KV) error {
		n, err := readNode(row)
		if err != nil {
			return err
		}
		if err := f(&Op{Verb: NodeSet, Node: &n}); err != nil {
			return err
		}
		err = eachRow(r, cat, rows(tableService, ascii.Lower(n.Name)), func(row *mvcc.KV) error {
			s, err := readService(row)
			if err != nil {
				return err
			}
			return f(&Op{Verb: ServiceSet, Service: &s})
		})
		if err != nil {
			return err
		}
		return eachRow(r, cat, rows(tableCheck, ascii.Lower(n.Name)), func(row *mvcc.KV) error {
			c, err := readCheck(row)
			if err != nil {
				return err
			}
			return f(&Op{Verb: CheckSet, Check: &c})
		})
	})
	if err != nil {
		return err
	}
	err = eachRow(r, cat, rows(tableSession), func(row *mvcc.KV) error {
		s, err := readSession(row)
		if err != nil {
			return err
		}
		return f(&Op{Verb: SessionCreate, Session: &s})
	})
	if err != nil {
		return err
	}
	return eachRow(r, kv, tree(""), func(row *mvcc.KV) error {
		p, err := readPair(row)
		if err != nil {
			return err
		}
		return f(&Op{Verb: KVSet, Pair: &p})
	})
}

// eachRow calls f with the latest version of each row in span, in order.
func eachRow(r storage.Reader, s *mvcc.Space, span storage.Span, f func(*mvcc.KV) error) error {
	for {
		page, err := s.Read(r, mvcc.Query{Span: span, Limit: copyPageRows, MaxBytes: pageBytes, NoCount: true})
		if err != nil {
			return err
		}
		for i := range page.KVs {
			if err := f(&page.KVs[i]); err != nil {
				return err
			}
		}
		if !page.More || len(page.KVs) == 0 {
			return nil
		}
		last := page.KVs[len(page.KVs)-1].Key
		span.Start = append(append(make([]byte, 0, len(last)+1), last...), 0)
	}
}
