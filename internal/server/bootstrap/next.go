package bootstrap

import (
	"context"
	"log/slog"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/store/state"
)

// Next is what a member becomes that goes over to another cluster. The new member is made at the next start, when nothing else is needed any
// more: neither the token nor an answer of the other cluster.
type Next struct {
	joiningFile
	Left   uint64               `json:"left,string"`      // the cluster that the member leaves
	Term   uint64               `json:"term,string"`      // of the log at that time: if it has gone on since, somebody has used the member
	Answer *pkitypes.JoinAnswer `json:"answer,omitempty"` // nil: the other cluster has not admitted the member, as far as is known
}

var errTooOld = fault.New(fault.Unsupported, "the other cluster runs a newer version")

// AskNext asks the cluster of the token to admit this member's host as a new member. It stores the keys of the new member first, so that a
// request whose answer was lost can be repeated. The present member is not changed.
func (cr *Creator) AskNext(ctx context.Context, token certs.Token) (*Next, error) {
	var n Next
	ok, err := cr.Data.LoadJSON(datadir.NextName, &n)
	if err != nil {
		return nil, err
	}
	if !ok || n.Answer != nil {
		n = Next{}
		if n.joiningFile, err = cr.newKeys(); err != nil {
			return nil, err
		}
		if err := cr.Data.StoreJSON(datadir.NextName, n); err != nil {
			return nil, err
		}
	}
	answer, err := cr.askWith(ctx, token, n.joiningFile)
	if err != nil { // the keys stay: the token may be bound to them, and works again once the reason of a refusal is gone
		return nil, err
	}
	if answer.Level > state.MaxLevel {
		return nil, errTooOld.WithHint("install the same version here, and run this command again with the same token. It was admitted as member %016x, which is listed there until then", answer.Member)
	}
	n.Answer = answer
	return &n, nil
}

// Store decides that this member becomes the next one.
func (n *Next) Store(d *datadir.Dir) error { return d.StoreJSON(datadir.NextName, n) }

// LoadNext returns what this member becomes at this start; nil: it stays what it is.
func LoadNext(d *datadir.Dir) (*Next, error) {
	var n Next
	ok, err := d.LoadJSON(datadir.NextName, &n)
	if err != nil || !ok || n.Answer == nil {
		return nil, err
	}
	return &n, nil
}

// ForgetNext removes what AskNext or Store has stored.
func ForgetNext(d *datadir.Dir) error { return d.Remove(datadir.NextName) }

// Adopt stores the identity of the new member in a directory that has no member any more.
func (n *Next) Adopt(d *datadir.Dir, log *slog.Logger) (*Member, error) {
	f, err := admitted(d, log, n.Answer, n.joiningFile)
	if err != nil {
		return nil, err
	}
	f.Left = n.Left
	return f, nil
}
