package authority

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// maxHeldRows bounds the memory of the holder index. Further ranges of rows are scanned.
const maxHeldRows = 200_000

// holderIndex finds the certificates and grants of one name, so that a change of one subject does not
// read those of all subjects. Like the expiry index, it is built in memory on first use, follows the
// history, and is dropped when it is idle.
type holderIndex struct {
	*base
	limit int

	lock   chan struct{}        // guards the following fields; see Listing.lock
	ranges map[string]*heldRows // by key prefix
	size   int
	idle   *time.Timer
}

// heldRows indexes the grants, or the certificates of one issuer.
type heldRows struct {
	followedRows
	names map[string][]string // by holder, the sorted keys without their prefix
}

// scan is like a linearizable scan of the rows under prefix that begins at the key prefix+from, but it
// may omit the rows of other holders.
func (x *holderIndex) scan(ctx context.Context, prefix, from, holder string, each func(*mvcc.KV) error) error {
	names, err := x.find(ctx, prefix, from, holder)
	if errors.Is(err, errIndexStale) {
		span := caspace.Prefix(prefix)
		span.Start = []byte(prefix + from)
		return x.space.Scan(ctx, span, false, each)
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

// find returns the keys for scan without their prefix, or errIndexStale if the index cannot tell.
func (x *holderIndex) find(ctx context.Context, prefix, from, holder string) ([]string, error) {
	current, err := x.space.Range(ctx, caspace.Key([]byte(caspace.ClusterRotationRow)), false) // any key yields the revision
	if err != nil {
		return nil, err
	}
	ctx = turns.With(ctx, nil) // the lock admits one caller, who must not wait for a turn
	select {
	case x.lock <- struct{}{}:
		defer func() { <-x.lock }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if x.idle == nil {
		x.idle = time.AfterFunc(indexIdle, x.drop)
	}
	x.idle.Reset(indexIdle)
	rows, err := x.open(ctx, prefix)
	if err != nil {
		return nil, err
	}
	for rows.behind(current.Revision) {
		if _, err := rows.step(ctx, x.base, current.Revision, scanPage); err != nil {
			if errors.Is(err, errIndexStale) {
				x.ranges, x.size = nil, 0
			}
			return nil, err
		}
	}
	at, _ := slices.BinarySearch(rows.names[holder], from)
	return slices.Clone(rows.names[holder][at:]), nil
}

func (x *holderIndex) drop() {
	x.lock <- struct{}{}
	x.ranges, x.size = nil, 0
	<-x.lock
}

// open returns the index of the rows under prefix, which may be behind.
func (x *holderIndex) open(ctx context.Context, prefix string) (*heldRows, error) {
	if rows := x.ranges[prefix]; rows != nil {
		return rows, nil
	}
	span := caspace.Prefix(prefix)
	page, err := x.space.Range(ctx, mvcc.Query{Span: span, CountOnly: true}, true)
	if err != nil || page.Count > int64(x.limit-x.size) {
		return nil, cmp.Or(err, errIndexStale)
	}
	names := map[string][]string{}
	add := func(_ policy.Certificate, kv *mvcc.KV) error {
		holder, err := holderOfRow(kv)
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

// holderOfRow returns the Credential.Subject of a grant or a certificate.
func holderOfRow(kv *mvcc.KV) (string, error) {
	if strings.HasPrefix(string(kv.Key), caspace.GrantRows) {
		var g grantRecord
		err := caspace.Decode(kv, &g)
		return g.To, err
	}
	var r issuedRecord
	err := caspace.Decode(kv, &r)
	return r.holder(), err
}

func (r *issuedRecord) holder() string { return cmp.Or(r.Subject, strings.Join(r.Hosts, ",")) }
