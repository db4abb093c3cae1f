package certindex

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// Holders finds the certificates and grants of one name, so that a change of one subject does not
// read those of all subjects. It is safe for concurrent use.
type Holders struct {
	gate
	holderOf func(*mvcc.KV) (string, error)
	limit    int

	ranges map[string]*heldRows // by key prefix
	size   int
}

// NewHolders returns an index of at most limit rows. holderOf returns the holder of a row.
func NewHolders(space caspace.Space, limit int, holderOf func(*mvcc.KV) (string, error)) *Holders {
	x := &Holders{holderOf: holderOf, limit: limit}
	x.gate = gate{space: space, lock: make(chan struct{}, 1), drop: func() { x.ranges, x.size = nil, 0 }}
	return x
}

// heldRows indexes the grants, or the certificates of one issuer.
type heldRows struct {
	followedRows
	names map[string][]string // by holder, the sorted keys without their prefix
}

// Scan is like a linearizable scan of the rows under prefix that begins at the key prefix+from, but it
// may omit the rows of other holders.
func (x *Holders) Scan(ctx context.Context, prefix, from, holder string, each func(*mvcc.KV) error) error {
	names, err := x.find(ctx, prefix, from, holder)
	if errors.Is(err, errIndexStale) {
		return x.space.Scan(ctx, caspace.PrefixFrom(prefix, from), false, each)
	}
	for i := 0; i < len(names) && err == nil; i++ {
		var kv *mvcc.KV
		if kv, err = x.space.Get(ctx, []byte(prefix+names[i]), true); err == nil && kv != nil {
			err = each(kv)
		}
	}
	if errors.Is(err, caspace.ErrStop) {
		return nil
	}
	return err
}

// find returns the keys for Scan without their prefix, or errIndexStale if the index cannot tell.
func (x *Holders) find(ctx context.Context, prefix, from, holder string) (names []string, err error) {
	err = x.with(ctx, func(ctx context.Context, revision int64) error {
		rows, err := x.open(ctx, prefix)
		if err != nil {
			return err
		}
		for rows.behind(revision) {
			if _, err := rows.step(ctx, x.space, revision, scanPage); err != nil {
				if errors.Is(err, errIndexStale) {
					x.drop()
				}
				return err
			}
		}
		at, _ := slices.BinarySearch(rows.names[holder], from)
		names = slices.Clone(rows.names[holder][at:])
		return nil
	})
	return names, err
}

// open returns the index of the rows under prefix, which may be behind.
func (x *Holders) open(ctx context.Context, prefix string) (*heldRows, error) {
	if rows := x.ranges[prefix]; rows != nil {
		return rows, nil
	}
	span := caspace.Prefix(prefix)
	page, err := x.space.Range(ctx, mvcc.Query{Span: span, CountOnly: true}, true)
	if err != nil || page.Count > int64(x.limit-x.size) {
		return nil, cmp.Or(err, errIndexStale)
	}
	names := map[string][]string{}
	add := func(kv *mvcc.KV) error {
		holder, err := x.holderOf(kv)
		name := string(kv.Key[len(prefix):])
		at, known := slices.BinarySearch(names[holder], name)
		if err != nil || known {
			return err
		}
		if x.size++; x.size > x.limit {
			return errIndexStale
		}
		names[holder] = slices.Insert(names[holder], at, name)
		return nil
	}
	if x.ranges == nil {
		x.ranges = map[string]*heldRows{}
	}
	x.ranges[prefix] = &heldRows{followedRows{span, span.Start, page.Revision, add}, names}
	return x.ranges[prefix], nil
}
