package bootstrap

import (
	"context"
	"log/slog"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/store/state"
)

// Next describes a pending move of a member to another cluster. The record contains all information
// required to create the new member at the next start, without the token and without contacting the
// other cluster.
type Next struct {
	joiningFile
	Left   uint64                 `json:"left,string"`      // the cluster that the member leaves
	Term   uint64                 `json:"term,string"`      // Raft term at that time; a later term means the member has run since
	Answer *pkitypes.JoinResponse `json:"answer,omitempty"` // nil until the other cluster has confirmed the admission
}

var errTooOld = fault.New(fault.Unsupported, "the other cluster runs a newer version")

// AskNext asks the token's cluster to admit this host as a new member. AskNext stores the new
// member's keys first, so that the request can be repeated if the response is lost. The current
// member is not modified.
func (cr *Creator) AskNext(ctx context.Context, token certs.Token) (*Next, error) {
	var n Next
	ok, err := cr.Data.LoadJSON(layout.Next, &n)
	if err != nil {
		return nil, err
	}
	if !ok || n.Answer != nil {
		n = Next{}
		if n.joiningFile, err = cr.newKeys(); err != nil {
			return nil, err
		}
		if err := cr.Data.StoreJSON(layout.Next, n); err != nil {
			return nil, err
		}
	}
	answer, err := cr.askWith(ctx, token, n.joiningFile)
	if err != nil { // keep the keys: the token may be bound to them, and a retry needs them
		return nil, err
	}
	if answer.Level > state.MaxLevel {
		return nil, errTooOld.WithHint("install the same version on this host, and run this command again with the same token. Until then, the other cluster lists this host as member %016x", answer.Member)
	}
	n.Answer = answer
	return &n, nil
}

// Store commits to the move by writing n to disk.
func (n *Next) Store(d *datadir.Dir) error { return d.StoreJSON(layout.Next, n) }

// LoadNext returns the pending move to perform at this start, or nil if there is none.
func LoadNext(d *datadir.Dir) (*Next, error) {
	var n Next
	ok, err := d.LoadJSON(layout.Next, &n)
	if err != nil || !ok || n.Answer == nil {
		return nil, err
	}
	return &n, nil
}

// ForgetNext removes the file written by AskNext or Store.
func ForgetNext(d *datadir.Dir) error { return d.Remove(layout.Next) }

// Adopt stores the new member's identity in a directory whose previous member has been removed.
func (n *Next) Adopt(d *datadir.Dir, log *slog.Logger) (*Member, error) {
	f, err := admitted(d, log, n.Answer, n.joiningFile)
	if err != nil {
		return nil, err
	}
	f.Left = n.Left
	return f, nil
}
