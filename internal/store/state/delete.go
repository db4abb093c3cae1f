package state

import (
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

const kindDelete requestKind = 2

// Delete deletes every key in Span.
type Delete struct {
	Space  mvcc.SpaceID
	Span   storage.Span
	PrevKV bool
}

// DeleteResult is the result of Delete.
type DeleteResult struct {
	Revision int64
	Deleted  int64
	Prev     []mvcc.KV
}

func (*Delete) kind() requestKind     { return kindDelete }
func (*Delete) level() uint32         { return FirstLevel }
func (*Delete) name() string          { return "delete" }
func (r *Delete) space() mvcc.SpaceID { return r.Space }

func (r *Delete) size() int { return 16 + spanSize(r.Span) }

func (r *Delete) encode(b []byte) ([]byte, error) { return r.encodeOp(append(b, byte(r.Space))), nil }

func (r *Delete) decode(d *decoder) Request {
	r.Space = mvcc.SpaceID(d.Byte())
	r.decodeOp(d)
	return r
}

// encodeOp encodes everything except the space, which operations in a transaction do not have.
func (r *Delete) encodeOp(b []byte) []byte {
	return appendSpan(append(b, wire.Flag(r.PrevKV, 1)), r.Span)
}

func (r *Delete) decodeOp(d *decoder) { r.PrevKV, r.Span = d.Flags(1) != 0, d.span() }

func (r *Delete) authorize(a authorizer, who policy.Principal) (*fault.Error, error) {
	return a.delete(&who, r.Space, r), nil
}

func (a *authorizer) delete(who *policy.Principal, space mvcc.SpaceID, d *Delete) *fault.Error {
	if f := a.keys(who, space, d.Span, policy.Write); f != nil {
		return f
	}
	if d.PrevKV {
		return a.keys(who, space, d.Span, policy.Read)
	}
	return nil
}

func (r *Delete) validate() *fault.Error {
	if f := checkSpace(r.Space); f != nil {
		return f
	}
	return checkSpan(r.Span)
}

func (*Delete) cost() int64 { return 0 }

func (r *Delete) apply(a *application) (any, *fault.Error, error) {
	w := a.writer(r.Space)
	if f, err := a.checkDelete(w, r); f != nil || err != nil {
		return nil, f, err
	}
	w.Begin()
	prev, deleted, err := w.DeleteSpan(r.Span, r.PrevKV)
	revision := w.End()
	if err != nil {
		return nil, nil, err
	}
	a.read += pageBytes(prev)
	if deleted > 0 {
		a.wrote(r.Space, nil)
	}
	return &DeleteResult{Revision: revision, Deleted: deleted, Prev: prev}, nil, nil
}
