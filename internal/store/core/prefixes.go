package core

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// usageStep is the number of rows that a scan reads in one turn.
const usageStep = 8192

// Prefixes is the part of Core that measures and limits the prefixes of SpaceEtcd and SpaceConsulKV;
// callers reach it as Core.Prefixes.
type Prefixes struct {
	*base
	compaction AutoCompaction
}

// PrefixUsage is the logical size of the keys with a prefix.
type PrefixUsage struct {
	Prefix               string
	Keys, Bytes, History int64 // Bytes counts the latest versions, and History all other versions
}

func (u *PrefixUsage) add(v PrefixUsage) {
	u.Keys, u.Bytes, u.History = u.Keys+v.Keys, u.Bytes+v.Bytes, u.History+v.History
}

// Usage measures a prefix, and up to limit of its largest children. A child is a key, or a prefix that
// ends with the next slash. The result is not a snapshot, because writes continue between the turns.
func (p *Prefixes) Usage(ctx context.Context, who policy.Principal, space mvcc.SpaceID, prefix string, limit int) (total PrefixUsage, largest []PrefixUsage, err error) {
	if err := cmp.Or(p.checkRead(ctx, true), p.resolveRead(ctx, &who, true)); err != nil {
		return total, nil, err
	}
	work := p.Callers.BeginWork(ctx, who)
	defer work.End()
	total.Prefix = prefix
	cursor := mvcc.UsageScan{Span: state.PrefixSpan(prefix)}
	for more := true; more; work.Yield() {
		var found []PrefixUsage
		next := cursor
		err := scan(p.base, turns.With(ctx, work), who, func(m *state.Machine, who policy.Principal, work *turns.Work) (err error) {
			if err := m.AuthorizePrefix(who, space, prefix); err != nil {
				return err
			}
			found, next = nil, cursor
			more, err = next.Step(m.Space(space), storage.Metered(m.Engine(), work), usageStep, func(key []byte, size int64, current bool) {
				found = countVersion(found, childOf(key, len(prefix)), size, current)
			})
			return err
		})
		if err != nil {
			p.refused(who, "usage", err)
			return total, nil, err
		}
		for _, child := range found {
			if total.add(child); len(largest) > 0 && largest[len(largest)-1].Prefix == child.Prefix {
				largest[len(largest)-1].add(child)
				continue
			}
			if len(largest) >= 2*limit { // all children so far are complete
				largest = largestOf(largest, limit)
			}
			largest = append(largest, child)
		}
		cursor = next
	}
	p.noteRead(who, space, cursor.Span)
	return total, largestOf(largest, limit), nil
}

// childOf returns key up to the first slash that follows the prefix and one more byte. A leading slash
// therefore does not form a level of its own.
func childOf(key []byte, prefixLen int) []byte {
	from := min(prefixLen+1, len(key))
	if i := bytes.IndexByte(key[from:], '/'); i >= 0 {
		return key[:from+i+1]
	}
	return key
}

// countVersion adds a version to the last element of children, or to a new element.
func countVersion(children []PrefixUsage, child []byte, size int64, current bool) []PrefixUsage {
	if len(children) == 0 || children[len(children)-1].Prefix != string(child) {
		children = append(children, PrefixUsage{Prefix: string(child)})
	}
	if u := &children[len(children)-1]; current {
		u.Keys, u.Bytes = u.Keys+1, u.Bytes+size
	} else {
		u.History += size
	}
	return children
}

func largestOf(list []PrefixUsage, limit int) []PrefixUsage {
	slices.SortFunc(list, func(a, b PrefixUsage) int {
		return cmp.Or(cmp.Compare(b.Bytes+b.History, a.Bytes+a.History), cmp.Compare(a.Prefix, b.Prefix))
	})
	return list[:min(len(list), limit)]
}
