package state

import (
	"fmt"
	"slices"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

const kindAccessChange requestKind = 18

// MaintainerLevel is the first level at which a subject can have policy.MaintainerRole.
const MaintainerLevel uint32 = 12

// AccessChange atomically changes subjects or Consul's ACL objects. Its result is an
// *access.Result.
type AccessChange struct {
	access.Change
}

func (*AccessChange) kind() requestKind   { return kindAccessChange }
func (*AccessChange) name() string        { return "access change" }
func (*AccessChange) space() mvcc.SpaceID { return 0 } // revoking access must succeed during an alarm
func (*AccessChange) cost() int64         { return 0 }

func (r *AccessChange) level() uint32 {
	level := AccessLevel
	for _, op := range r.Ops {
		if op.Object != nil && op.Object.Kind() >= access.KindSubjectToken {
			level = AgentLevel
		}
		switch s, ok := op.Object.(*access.Subject); { // earlier releases reject these roles
		case ok && slices.Contains(s.Roles, policy.MaintainerRole):
			return MaintainerLevel
		case ok && slices.Contains(s.Roles, policy.KubeAPIServerRole):
			level = AgentLevel
		}
	}
	return level
}

func (r *AccessChange) size() int { return 16 + len(access.AppendChange(nil, &r.Change)) }

func (r *AccessChange) encode(b []byte) ([]byte, error) {
	return wire.AppendBytes(b, access.AppendChange(nil, &r.Change)), nil
}

func (r *AccessChange) decode(d *decoder) Request {
	r.Change = d.accessChange()
	return r
}

func (d *decoder) accessChange() access.Change {
	ch, err := access.DecodeChange(d.Bytes())
	if err != nil {
		d.Fail()
	}
	return ch
}

func (r *AccessChange) authorize(a authorizer, who policy.Principal) (*fault.Error, error) {
	if len(r.Ops) == 0 {
		return systemOnly(&who), nil
	}
	for i := range r.Ops {
		if f := a.accessOp(&who, &r.Ops[i]); f != nil {
			return f, nil
		}
	}
	return nil, nil
}

func (a *authorizer) accessOp(who *policy.Principal, op *access.Op) *fault.Error {
	switch op.Verb {
	case access.Create, access.Update, access.Delete, access.Check:
		switch op.Object.(type) {
		case *access.Subject, *access.SubjectToken:
			return a.control(who, policy.AccessManage)
		case *access.Enforcement:
			return systemOnly(who)
		}
		return a.allConsul(who)
	case access.Bootstrap: // the store accepts only the first caller
		if who.ACL() != policy.ACLOff {
			return nil
		}
	case access.Logout:
		if op.Object != nil && who.Token() != "" && op.Object.Key() == who.Token() {
			return nil
		}
	}
	return systemOnly(who)
}

func (r *AccessChange) validate() *fault.Error { return r.Validate() }

func (r *AccessChange) apply(a *application) (any, *fault.Error, error) {
	result, f := a.access.Apply(&r.Change, a.clock.time)
	if f != nil {
		return nil, f, nil
	}
	a.storeAccess(result)
	return result, nil, nil
}

// storeAccess writes the result of a change to the batch.
func (a *application) storeAccess(r *access.Result) {
	for _, row := range r.Rows {
		key := append([]byte{machineSpace, tableAccess}, row.Key...)
		if row.Value == nil {
			a.batch.Delete(key)
		} else {
			a.batch.Set(key, row.Value)
		}
	}
	e := &a.out.Effects
	e.AccessChanged = e.AccessChanged || r.View.Revision() != a.access.Revision()
	e.AccessNarrowed = e.AccessNarrowed || r.Narrowed
	a.access = r.View
}

func loadAccess(r storage.Reader) (*access.View, error) {
	return access.Load(func(add func(value []byte) error) error {
		return readRows(r, tableAccess, func(_, value []byte) error {
			if err := add(value); err != nil {
				return fmt.Errorf("%w: %w", ErrBadRow, err)
			}
			return nil
		})
	})
}

// Access returns an immutable view of the current subjects and ACL objects.
func (m *Machine) Access() *access.View { return m.access.Load() }
