package authority

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

const (
	deltaLife  = 24 * time.Hour // at most
	deltaLines = 5000           // with more, a later full list becomes the base: every revocation signs them anew
)

var (
	errNoDelta = fault.New(fault.NotFound, "the authority has no delta list").WithHint("see: holdfast ca delta --help")
	errJournal = errors.New("the journal lacks revocations since the base list, or they are too many")
)

// deltas makes the delta lists of one issuer (RFC 5280 section 5.2.4): what was revoked since a full list, the base. Their lines come from a journal,
// so the work does not depend on the length of the full list.
//
// Both kinds share one sequence of numbers. The delta list takes the next one, and the full list follows with the same number, date and revocations.
// So no delta list waits for a full one that is being signed.
type deltas struct {
	*base
	lists  *CRLs // it has the rows of full lists, and signs both kinds
	n      *Named
	issuer string
}

func (rl *CRLs) deltas(n *Named) deltas {
	return deltas{rl.base, rl, n, certs.KeyDigest(n.Certificate())}
}

func deltaKey(issuer string) []byte { return []byte("delta/" + issuer) }

// listMark names a full list.
type listMark struct {
	Number  int64     `json:"number"`
	Changes int64     `json:"changes"` // as in listRecord
	Seen    time.Time `json:"seen"`    // it was the present one then
}

// journalKey returns the key of the row with the revocations that were written with one version of changedKey. Where there is no such row, something
// else has written that version: an earlier release, a restore, an import.
func journalKey(issuer string, version int64) []byte {
	return fmt.Appendf(nil, "journal/%s/%016x", issuer, version)
}

type journalRecord struct {
	Serials []string  `json:"serials"`
	At      time.Time `json:"at"`
	Reason  int       `json:"reason"`
}

func versionOf(kv *mvcc.KV) int64 {
	if kv == nil {
		return 0
	}
	return kv.Version
}

// noteChange returns what has to hold and what is to be written with revocations of an issuer.
func (rl *CRLs) noteChange(ctx context.Context, issuer string, r journalRecord) (state.Compare, []*state.Put, error) {
	kv, err := rl.look(ctx, changedKey(issuer), true)
	if err != nil {
		return state.Compare{}, nil, err
	}
	row, err := putJSON(journalKey(issuer, versionOf(kv)+1), r)
	return unchanged(changedKey(issuer), revisionOf(kv)), []*state.Put{put(changedKey(issuer), nil), row}, err
}

// read returns the lines of a delta list, or errJournal.
func (d deltas) read(ctx context.Context, r *listRecord) (lines []certs.Revocation, err error) {
	missing := r.Changes - r.Base.Changes
	if missing == 0 {
		return nil, nil
	}
	span := storage.Span{Start: journalKey(d.issuer, r.Base.Changes+1), End: journalKey(d.issuer, r.Changes+1)}
	err = d.scan(ctx, span, true, func(kv *mvcc.KV) error {
		var j journalRecord
		if err := json.Unmarshal(kv.Value, &j); err != nil {
			return fmt.Errorf("the row %s: %w", kv.Key, err)
		}
		for _, text := range j.Serials {
			serial, ok := new(big.Int).SetString(text, 16)
			if !ok || len(lines) == deltaLines {
				return errJournal
			}
			lines = append(lines, certs.Revocation{Serial: serial, At: j.At, Reason: j.Reason})
		}
		missing--
		return nil
	})
	if err == nil && missing != 0 {
		err = errJournal
	}
	return lines, err
}

// lists are the rows from which the next list of an issuer follows.
type lists struct {
	full, delta        *listRecord // nil: there is none
	fullRow, deltaRow  state.Compare
	changes, revision  int64 // the version of changedKey at a revision
	imported, restored listFloor
}

// present reads them. After a linearizable read, every revocation that was committed before is within revision.
func (d deltas) present(ctx context.Context, serializable bool) (l lists, err error) {
	l.imported = d.n.record.Lists
	floor, err := d.look(ctx, listFloorKey(d.issuer), true)
	if err == nil && floor != nil {
		err = decodeRecord(floor, &l.restored)
	}
	if err != nil {
		return l, err
	}
	var full, delta *mvcc.KV
	if l.full, full, err = d.lists.list(ctx, d.issuer, serializable); err != nil {
		return l, err
	}
	if l.delta, delta, err = d.lists.listAt(ctx, deltaKey(d.issuer), true); err != nil {
		return l, err
	}
	l.fullRow, l.deltaRow = unchanged(listKey(d.issuer), revisionOf(full)), unchanged(deltaKey(d.issuer), revisionOf(delta))
	page, err := d.page(ctx, changedKey(d.issuer), true) // last, so that no list is ahead of it
	if l.revision = page.Revision; len(page.KVs) > 0 {
		l.changes, l.revision = page.KVs[0].Version, max(page.Revision, page.KVs[0].ModRevision)
	}
	return l, err
}

// next begins the list that follows those of both kinds.
func (l *lists) next(now time.Time) *listRecord {
	last := &listRecord{}
	for _, r := range []*listRecord{l.full, l.delta} {
		if r != nil && r.Number > last.Number {
			last = r
		}
	}
	after := l.imported.raise(max(last.Number, l.restored.Number), last.This)
	return &listRecord{Number: after.Number + 1, Made: now.UTC().Truncate(time.Second), This: certs.ListDate(now, after.This), Revision: l.revision, Changes: l.changes}
}

// wanted reports whether the issuer has delta lists: only while an admin wants them, since OpenSSL can be made to take one for the full list.
func (d deltas) wanted(l lists) bool {
	return l.full != nil && len(l.full.Freshest) > 0 && !d.n.keyless && d.o.Now().Before(d.n.Certificate().NotAfter)
}

// served returns the delta list; nil if there is none, or they were turned off.
func (d deltas) served(ctx context.Context) (*listRecord, error) {
	l, err := d.present(ctx, true)
	if err != nil || !d.wanted(l) || l.delta == nil {
		return nil, err
	}
	// One from before the full list is about to be replaced. Until then it must not pass for the latest news.
	if l.delta.Changes < l.full.Changes {
		return nil, nil
	}
	return l.delta, nil
}

// renew returns a delta list with every revocation that this member has applied, and makes one if the present one will not do; nil if there are none,
// or a full list has to come first. With forFull it is one whose number and date the next full list can take.
func (d deltas) renew(ctx context.Context, forFull bool) (*listRecord, error) {
	l, err := d.present(ctx, true)
	if err != nil {
		return nil, err
	}
	needed := l.changes
	for range 10 {
		if !d.wanted(l) {
			return nil, nil
		}
		r, now := l.delta, d.o.Now()
		good := r != nil && r.Changes >= needed && r.Number >= l.full.Number && !r.outdated(now)
		if good && (!forFull || r.Number > l.full.Number && now.Sub(r.Made) < time.Minute) {
			return r, nil
		}
		r, err := d.sign(ctx, l)
		if errors.Is(err, errJournal) {
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
		row, err := putJSON(deltaKey(d.issuer), r)
		if err != nil {
			return nil, err
		}
		if done, err := d.commit(ctx, d.o.System, []state.Compare{l.fullRow, l.deltaRow}, row); err != nil || done {
			return r, err
		}
		if l, err = d.present(ctx, false); err != nil {
			return nil, err
		}
	}
	return nil, pkitypes.ErrMoved
}

// sign signs the next delta list. Its base moves on when all full lists before the next base have ended: so it fits every one that is valid.
func (d deltas) sign(ctx context.Context, l lists) (*listRecord, error) {
	r := l.next(d.o.Now())
	newest := &listMark{Number: l.full.Number, Changes: l.full.Changes, Seen: r.Made}
	switch last := l.delta; {
	case last == nil:
		r.Base, r.NextBase = newest, newest
	case r.Made.Sub(last.NextBase.Seen) > d.n.CRLLife:
		r.Base, r.NextBase = last.NextBase, newest
	default:
		r.Base, r.NextBase = last.Base, last.NextBase
	}
	lines, err := d.read(ctx, r)
	if errors.Is(err, errJournal) {
		r.Base, r.NextBase = newest, newest
		lines, err = d.read(ctx, r)
	}
	if err != nil {
		return nil, err
	}
	return r, d.lists.signList(ctx, d.n, r, min(d.n.CRLLife, deltaLife), certs.LinesOf(lines))
}
