package authority

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// `holdfast apply` records which files have declared each subject and grant, so that it notices an
// entry that is deleted from its file. The records give no access and withdraw none.

var errDeclaration = fault.New(fault.Invalid, "invalid declaration").WithHint("an entry has the form subjects.NAME or grants.ID")

// Declarations returns all records, ordered by entry.
func (a *Authority) Declarations(ctx context.Context) ([]admintypes.Declaration, error) {
	list := []admintypes.Declaration{}
	err := a.space.Scan(ctx, caspace.Prefix(caspace.DeclarationRows), false, caspace.JSON(func(_ *mvcc.KV, d admintypes.Declaration) error {
		list = append(list, d)
		return nil
	}))
	return list, err
}

// SetDeclarations replaces and deletes the records of the given entries.
func (a *Authority) SetDeclarations(ctx context.Context, who policy.Principal, change admintypes.Declarations) error {
	if err := a.o.Core.Require(who, policy.AccessManage, "apply declarations"); err != nil {
		return err
	}

	var ops []state.Op
	for _, d := range change.Entries {
		if !strings.HasPrefix(d.Entry, admintypes.SubjectEntry) && !strings.HasPrefix(d.Entry, admintypes.GrantEntry) {
			return errDeclaration
		}
		value, err := json.Marshal(d)
		if err != nil {
			return err
		}
		ops = append(ops, state.Op{Put: caspace.Put([]byte(caspace.DeclarationRows+d.Entry), value)})
	}
	for _, entry := range change.Delete {
		ops = append(ops, caspace.Delete([]byte(caspace.DeclarationRows+entry)))
	}

	for some := range slices.Chunk(ops, maxRevocationsPerTxn) {
		if _, err := a.space.Txn(ctx, nil, some...); err != nil {
			return err
		}
	}
	return nil
}

// MissingEntry is a subject or a grant that was deleted from a file, and still gives access.
type MissingEntry struct {
	Entry string // as in the file
	File  admintypes.DeclaringFile
}

// MissingEntries returns the entries that a run has found missing, unless their access has ended
// since. It reads this member's local state.
func (a *Authority) MissingEntries(ctx context.Context) ([]MissingEntry, error) {
	var list []MissingEntry
	err := a.space.Scan(ctx, caspace.Prefix(caspace.DeclarationRows), true, caspace.JSON(func(_ *mvcc.KV, d admintypes.Declaration) error {
		i := slices.IndexFunc(d.Files, func(f admintypes.DeclaringFile) bool { return !f.Missing.IsZero() })
		if i < 0 {
			return nil
		}
		entry, active, err := a.activeEntry(ctx, d.Entry)
		if active {
			list = append(list, MissingEntry{entry, d.Files[i]})
		}
		return err
	}))
	return list, err
}

// activeEntry reports whether the subject or grant of a record gives access, and returns the name
// that it has in a file.
func (a *Authority) activeEntry(ctx context.Context, entry string) (name string, active bool, err error) {
	if id, ok := strings.CutPrefix(entry, admintypes.GrantEntry); ok {
		var g pkitypes.Grant
		if _, err := a.space.Load(ctx, grantKey(id), true, &g); err != nil {
			return "", false, err
		}
		return admintypes.GrantEntry + cmp.Or(g.Name, id), g.Active(a.now()), nil
	}

	caller, err := a.o.Core.Identify(ctx, a.o.System, true)
	if err != nil {
		return "", false, err
	}
	subject := access.Get[*access.Subject](caller.View.Grants.(*access.View), strings.TrimPrefix(entry, admintypes.SubjectEntry))
	return entry, subject != nil, nil
}
