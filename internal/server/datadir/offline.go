package datadir

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/keyfile"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// OpenExisting opens the data directory of a stopped member, to inspect it. OpenExisting creates
// nothing.
func OpenExisting(c *config.Config, env Env) (*Dir, error) {
	d, err := OpenKeys(c, env)
	if err == nil && d.fresh {
		return nil, errors.Join(ErrDamaged.WithHint("%s contains a keyring but no member", d.dir), d.Close())
	}
	return d, err
}

// OpenKeys is like OpenExisting, but also accepts a directory that has a keyring and no member, such
// as that of a Consul client agent. Files that root writes get the owner of the keyring.
func OpenKeys(c *config.Config, env Env) (*Dir, error) {
	env.ShowRecoveryCode = nil
	var err error
	if env.FS, err = confineShared(env.FS, c.DataDir); err != nil {
		return nil, err
	}
	names, err := env.FS.List(c.DataDir)
	if err != nil {
		return nil, err
	}
	if len(names) == 0 {
		return nil, ErrDamaged.WithHint("%s is empty", c.DataDir)
	}
	if !slices.Contains(names, layout.Keyring) { // Open would create one
		dir, err := filepath.Abs(c.DataDir)
		if err == nil {
			err = (&Dir{env: env, dir: dir}).checkNames(c)
		}
		return nil, cmp.Or(err, error(ErrDamaged.WithHint("%s contains no member", c.DataDir)))
	}
	if owner, err := env.FS.Stat(env.FS.PathJoin(c.DataDir, layout.Keyring)); err == nil && os.Geteuid() == 0 && !Confined(env.FS) {
		env.FS = ownedFS{env.FS, owner}
	}
	d, err := open(c, env, true)
	if err == nil && !d.fresh {
		d.stopped = true
		d.keys.Attach(Host{FeatureLevel: d.featureLevel, MissingFiles: d.missingFiles})
	}
	return d, err
}

// ownedFS gives the files that it creates the owner of another file.
type ownedFS struct {
	vfs.FS
	like fs.FileInfo
}

// Create implements vfs.FS.
func (o ownedFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := o.FS.Create(name, category)
	if err != nil {
		return nil, err
	}
	if f.Fd() == vfs.InvalidFd {
		return f, nil
	}
	if err := keyfile.ChownLike(f.Fd(), o.like); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// Sealing describes the keyring.
func (d *Dir) Sealing() admintypes.Sealing {
	s := admintypes.Sealing{
		Fingerprint: d.ring.Fingerprint(), Generation: d.ring.Generation(), Key: d.key.String(), Protects: d.keys.protects(), Slots: []string{},
		Throwaway: d.dataPlacement().Discarded != "",
	}
	for _, slot := range d.ring.Slots() {
		s.Slots = append(s.Slots, fmt.Sprintf("%d: %s", slot.ID, slot.KEKID))
	}
	return s
}

// ReadAudit calls f for every event in the audit log, oldest first, and verifies the log's hash
// chain.
func (d *Dir) ReadAudit(f func(audit.Event) error) (audit.Report, error) {
	return audit.Read(d.env.FS, d.ring, d.AuditDir(), f)
}

// ReadLog calls f for every entry in the Raft log of a data directory. ReadLog does not modify the
// directory and can be called while the member is running.
func ReadLog(c *config.Config, env Env, f func(replica.Logged) error) error {
	d, err := Peek(c, env)
	if err != nil {
		return err
	}
	return replica.ReadLog(d.env.FS, d.dir, d.ring, f)
}

// withState opens the stored state of a stopped member. The context ends if the engine fails. The
// log and the engine create files when they are opened, so only the directory's owner may do this.
func (d *Dir) withState(ctx context.Context, f func(context.Context, *storage.Engine) error) (err error) {
	s, err := replica.Open(d.StoreOptions())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	ctx, fail := context.WithCancelCause(ctx)
	e, err := d.OpenEngine(s, s.StateDir(), fail, nil)
	if err != nil {
		return err
	}
	defer func() {
		if context.Cause(ctx) == ctx.Err() { // closing a failed engine can block forever
			err = errors.Join(err, e.Close())
		}
	}()
	return errors.Join(f(ctx, e), context.Cause(ctx))
}

// Rows calls f for up to limit stored rows of the state whose keys are in span.
func (d *Dir) Rows(ctx context.Context, span storage.Span, limit int, f func(key, value []byte) error) error {
	return d.withState(ctx, func(ctx context.Context, e *storage.Engine) (err error) {
		it, err := e.NewIter(span)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, it.Close()) }()
		for ok := it.First(); ok && limit > 0 && ctx.Err() == nil; ok = it.Next() {
			if err := f(it.Key(), it.Value()); err != nil {
				return err
			}
			limit--
		}
		return it.Err()
	})
}

// featureLevel returns the feature level of a stopped member. The stored state can be older than the
// log, so a low level is looked up there too.
func (d *Dir) featureLevel(ctx context.Context) (level uint32, err error) {
	err = d.withState(ctx, func(_ context.Context, e *storage.Engine) error {
		m, err := state.Open(e, state.Options{})
		if err != nil {
			return err
		}
		level = m.FeatureLevel()
		return m.Close()
	})
	if err != nil || level >= state.SealLevel {
		return level, err
	}
	err = replica.ReadLog(d.env.FS, d.dir, d.ring, func(e replica.Logged) error {
		if len(e.Data) == 0 {
			return nil
		}
		b, err := state.DecodeBatch(e.Data)
		for _, call := range b.Calls {
			if raise, ok := call.Request.(*state.RaiseLevel); ok {
				level = max(level, raise.Level)
			}
		}
		return err
	})
	return level, err
}
