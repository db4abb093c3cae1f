package authority

import (
	"context"
	"errors"
	"fmt"
	"math/big"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

const (
	maxDeltaLifetime = 24 * time.Hour
	maxDeltaEntries  = 5000 // above this, a newer full CRL becomes the base, since each revocation re-signs all entries
)

var (
	errNoDelta = fault.New(fault.NotFound, "the CA has no delta CRL").WithHint("see: holdfast ca delta --help")
	errJournal = errors.New("the journal since the base CRL is incomplete or has too many revocations")
)

// deltas creates the delta CRLs of one issuer (RFC 5280 section 5.2.4). A delta CRL lists the
// revocations since a full CRL, called the base. The entries of a delta CRL are read from a
// journal, so the cost does not depend on the size of the full CRL.
//
// Full and delta CRLs share one sequence of CRL numbers. The delta CRL takes the next number, and
// the full CRL follows with the same number, date and revocations. A delta CRL therefore never
// waits while a full CRL is being signed.
type deltas struct {
	*base
	crls   *CRLs // reads the rows of full CRLs and signs both kinds of CRL
	n      *CA
	issuer string
}

func (rl *CRLs) deltas(n *CA) deltas {
	return deltas{rl.base, rl, n, certs.KeyDigest(n.Certificate())}
}

func deltaKey(issuer string) []byte { return []byte(caspace.DeltaRows + issuer) }

// crlRef identifies a full CRL.
type crlRef struct {
	Number  int64     `json:"number"`
	Changes int64     `json:"changes"` // see crlRecord.Changes
	Seen    time.Time `json:"seen"`    // a time at which this CRL was current
}

// journalKey returns the key of the row that lists the revocations committed with the given version
// of the changedKey row. If the journal row is missing, that version was written by an earlier
// release, a restore or an import.
func journalKey(issuer string, version int64) []byte {
	return fmt.Appendf(nil, "%s%s/%016x", caspace.JournalRows, issuer, version)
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

// noteChange returns the condition and the rows that must be committed together with revocations of
// an issuer.
func (rl *CRLs) noteChange(ctx context.Context, issuer string, r journalRecord) (state.Compare, []*state.Put, error) {
	kv, err := rl.space.Get(ctx, changedKey(issuer), true)
	if err != nil {
		return state.Compare{}, nil, err
	}
	row, err := putJSON(journalKey(issuer, versionOf(kv)+1), r)
	return caspace.Unchanged(changedKey(issuer), caspace.Revision(kv)), []*state.Put{caspace.Put(changedKey(issuer), nil), row}, err
}

// read returns the entries of a delta CRL. It returns errJournal if the journal is incomplete or
// too long.
func (d deltas) read(ctx context.Context, r *crlRecord) (lines []certs.Revocation, err error) {
	missing := r.Changes - r.Base.Changes
	if missing == 0 {
		return nil, nil
	}
	span := storage.Span{Start: journalKey(d.issuer, r.Base.Changes+1), End: journalKey(d.issuer, r.Changes+1)}
	err = d.space.Scan(ctx, span, true, caspace.JSON(func(_ *mvcc.KV, j journalRecord) error {
		for _, text := range j.Serials {
			serial, ok := new(big.Int).SetString(text, 16)
			if !ok || len(lines) == maxDeltaEntries {
				return errJournal
			}
			lines = append(lines, certs.Revocation{Serial: serial, At: j.At, Reason: j.Reason})
		}
		missing--
		return nil
	}))
	if err == nil && missing != 0 {
		err = errJournal
	}
	return lines, err
}

// crlState holds the rows that determine the next CRL of an issuer.
type crlState struct {
	full, delta        *crlRecord // nil if the CRL does not exist
	fullRow, deltaRow  state.Compare
	changes, revision  int64 // version of the changedKey row, and the revision at which it was read
	imported, restored crlFloor
}

// readState reads the CRL state of the issuer. After a linearizable read, the revision in the
// result covers every previously committed revocation.
func (d deltas) readState(ctx context.Context, serializable bool) (l crlState, err error) {
	l.imported = d.n.record.Lists
	if _, err := d.space.Load(ctx, crlFloorKey(d.issuer), true, &l.restored); err != nil {
		return l, err
	}
	var full, delta int64
	if l.full, full, err = d.crls.readRecord(ctx, d.issuer, serializable); err != nil {
		return l, err
	}
	if delta, err = d.space.Load(ctx, deltaKey(d.issuer), true, &l.delta); err != nil {
		return l, err
	}
	l.fullRow, l.deltaRow = caspace.Unchanged(crlKey(d.issuer), full), caspace.Unchanged(deltaKey(d.issuer), delta)
	page, err := d.space.Range(ctx, caspace.Key(changedKey(d.issuer)), true) // read last, so that neither CRL is newer than this row
	if l.revision = page.Revision; len(page.KVs) > 0 {
		l.changes, l.revision = page.KVs[0].Version, max(page.Revision, page.KVs[0].ModRevision)
	}
	return l, err
}

// next returns an unsigned record for the CRL that follows the current full and delta CRLs.
func (l *crlState) next(now time.Time) *crlRecord {
	last := &crlRecord{}
	for _, r := range []*crlRecord{l.full, l.delta} {
		if r != nil && r.Number > last.Number {
			last = r
		}
	}
	after := l.imported.raise(max(last.Number, l.restored.Number), last.This)
	return &crlRecord{Number: after.Number + 1, Made: now.UTC().Truncate(time.Second), This: certs.ListDate(now, after.This), Revision: l.revision, Changes: l.changes}
}

// enabled reports whether the issuer publishes delta CRLs. Delta CRLs must be enabled explicitly,
// because OpenSSL can be tricked into accepting a delta CRL as the full CRL.
func (d deltas) enabled(l crlState) bool {
	return l.full != nil && len(l.full.Freshest) > 0 && !d.n.keyless && d.o.Now().Before(d.n.Certificate().NotAfter)
}

// served returns the current delta CRL, or nil if there is none or delta CRLs are disabled.
func (d deltas) served(ctx context.Context) (*crlRecord, error) {
	l, err := d.readState(ctx, true)
	if err != nil || !d.enabled(l) || l.delta == nil {
		return nil, err
	}
	// A delta CRL that is older than the full CRL is about to be replaced. The outdated delta CRL
	// must not be served as current.
	if l.delta.Changes < l.full.Changes {
		return nil, nil
	}
	return l.delta, nil
}

// renew returns a delta CRL that includes every revocation that this member has applied, signing a
// new one if necessary. It returns nil if delta CRLs are disabled or a full CRL must be signed
// first. If forFull is true, the next full CRL can reuse the number and date of the result.
func (d deltas) renew(ctx context.Context, forFull bool) (*crlRecord, error) {
	l, err := d.readState(ctx, true)
	if err != nil {
		return nil, err
	}
	needed := l.changes
	for range 10 {
		if !d.enabled(l) {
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
		if done, err := d.commitJSON(ctx, d.o.System, deltaKey(d.issuer), r, l.fullRow, l.deltaRow); err != nil || done {
			return r, err
		}
		if l, err = d.readState(ctx, false); err != nil {
			return nil, err
		}
	}
	return nil, pkitypes.ErrConcurrentChange
}

// sign signs the next delta CRL. The base advances only after all full CRLs older than the next
// base have expired, so the delta CRL applies to every full CRL that is still valid.
func (d deltas) sign(ctx context.Context, l crlState) (*crlRecord, error) {
	r := l.next(d.o.Now())
	newest := &crlRef{Number: l.full.Number, Changes: l.full.Changes, Seen: r.Made}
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
	return r, d.crls.signCRL(ctx, d.n, r, min(d.n.CRLLife, maxDeltaLifetime), certs.EntriesOf(lines))
}
