package rebuild

import (
	"context"
	"errors"

	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/repair"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Import creates the first member of a new cluster from the data of another store, which fill
// writes into the new state. If fill returns that store's backup schedule, the new cluster suspends
// it. The source argument identifies that store in the audit log. Import does not start the member.
func Import(ctx context.Context, c *config.Config, env member.Env, source string, fill func(*storage.Engine) (schedule []byte, err error)) (cluster uint64, err error) {
	b, err := openForFilling(c, env)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, b.Data.Close()) }()
	f, err := b.Creator.NewCluster(ctx)
	if err != nil {
		return 0, err
	}
	if err := b.CreateFilled(f, func(e *storage.Engine) error {
		if err := state.Bootstrap(e, f.Cluster, f.Members, f.Level, f.Secure); err != nil {
			return err
		}
		schedule, err := fill(e)
		if err != nil {
			return err
		}

		suspension := backup.ImportedSuspension(schedule, env.Now())
		if suspension == nil {
			return b.ApplyFirst(e, f.Member)
		}
		suspend, err := suspension.Put()
		if err != nil {
			return err
		}
		return b.ApplyFirst(e, f.Member, suspend)
	}); err != nil {
		return 0, err
	}
	return f.Cluster, b.finish(audit.Event{Action: "import", Subject: source})
}

// Builder is the first member of a new cluster whose state comes from a backup or from another
// store. The member is not running.
type Builder struct {
	*member.Disk
	Creator *bootstrap.Creator
}

// ErrIsMember means that the data directory belongs to a member, which may be a promoted standby.
var ErrIsMember = fault.New(fault.Conflict, "the data directory already holds a member")

// openForFilling opens an empty data directory for a Builder.
func openForFilling(c *config.Config, env member.Env) (*Builder, error) {
	member.DeriveServer(c)
	c.Bootstrap.Restore = true
	defer func() { c.Bootstrap.Restore = false }() // the caller may reuse c to start a member
	data, err := datadir.Open(c, env.DataDir())
	if err != nil {
		return nil, err
	}
	if !data.Fresh() {
		err := ErrIsMember.WithHint("choose an empty directory; %s was not modified", data.Root())
		return nil, errors.Join(err, data.Close())
	}
	return NewBuilder(c, env, data), nil
}

// NewBuilder returns a Builder for an open data directory.
func NewBuilder(c *config.Config, env member.Env, data *datadir.Dir) *Builder {
	return &Builder{
		Disk: &member.Disk{
			Config: c, Env: env, Data: data,
			Fail:      func(err error) { env.Log.Error("the member cannot continue", "error", err) },
			OnCorrupt: func(repair.Corruption) {}, // the read returns an error too
		},
		Creator: &bootstrap.Creator{Config: c, Data: data, Env: env.Authn()},
	}
}

// finish writes the remaining files that a member needs besides its state. No member can start in
// the directory until finish has completed.
func (b *Builder) finish(origin audit.Event) error {
	err := b.KeepInfo()
	if err == nil {
		err = b.RecordOrigin(origin)
	}
	if err = errors.Join(err, b.Store.Close()); err != nil {
		return err
	}
	return b.Data.Filled()
}
