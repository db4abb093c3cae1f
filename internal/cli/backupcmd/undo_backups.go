package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

const interruptGrace = 3 * time.Second

var (
	errBeyondHistory = errors.New("the cluster's history does not reach back to that point in time")
	errCoarseHistory = errors.New("the keys changed so close to that time that the cluster's history cannot tell their state")
)

// historyError says why the history cannot be used.
func (u *undoCommand) historyError() error {
	if u.point.Between != nil {
		return errCoarseHistory
	}
	return errBeyondHistory
}

// offerRevisions adds the nearest states that the history knows to an error of the backups. They are a
// remedy that needs no backups.
func (u *undoCommand) offerRevisions(err error) error {
	between := u.point.Between
	if between == nil || u.selection.history != "" {
		return err
	}

	choices := []string{"select a state from the history, with one of these revisions or a revision in between:"}
	for _, m := range []admintypes.UndoMoment{between.Before, between.After} {
		choice := fmt.Sprint("  - --at ", m.Revision)
		if !m.Time.IsZero() {
			choice += " for the state at " + formatUndoTime(m.Time)
		}
		choices = append(choices, choice)
	}
	hint := strings.Join(choices, "\n")
	if other := cmdutil.HintOf(err); other != "" {
		hint = other + "\nor " + hint
	}
	return cmdutil.WithHint(errors.New(err.Error()), hint) // The hint of a wrapped fault would prevail.
}

// withBackups loads the target from the backups, and calls f while job.Then reads that state.
func (u *undoCommand) withBackups(ctx context.Context, f func() error) (err error) {
	p := cmdutil.NewProgress(u.cmd.ErrOrStderr(), "read")
	defer p.End()
	from, err := u.findBackups(ctx, p)
	if err != nil {
		return u.offerRevisions(err)
	}
	dir, err := os.MkdirTemp("", "holdfast-undo-")
	if err != nil {
		return cmdutil.WithHint(err, "set TMPDIR to a writable directory with room for a copy of the store")
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	e, err := openScratchEngine(dir, u.cmd.ErrOrStderr())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, e.Close()) }()
	loaded := make(chan struct{})
	defer context.AfterFunc(ctx, func() { // an engine that waits for disk space ignores Ctrl-C
		select {
		case <-loaded:
		case <-time.After(interruptGrace):
			abandonScratch(dir, context.Cause(ctx), u.cmd.ErrOrStderr())
		}
	})()
	m, err := from.Open(ctx, e)
	close(loaded)
	if err != nil {
		return u.offerRevisions(err)
	}
	defer func() { err = errors.Join(err, m.Close()) }()
	p.End()
	space := mvcc.SpaceEtcd
	if u.point.Keyspace == admintypes.KeyspaceConsulKV {
		space = mvcc.SpaceConsulKV
	}
	u.report.Source, u.report.Revision, u.report.Time = "backups", m.Space(space).Revision(), u.target.Time.UTC()
	u.job.Then = func(_ context.Context, scope admintypes.UndoScope, after []byte) (admintypes.UndoPage, error) {
		return core.ReadUndoPage(m, e, space, admintypes.UndoRead{UndoScope: scope, After: after})
	}
	return f()
}

// findBackups selects the files of this cluster that contain the target.
func (u *undoCommand) findBackups(ctx context.Context, p *cmdutil.Progress) (_ *restore.Source, err error) {
	if u.point.Keyspace == admintypes.KeyspaceConsulKV && u.target.Revision != 0 {
		return nil, cmdutil.WithHint(errBeyondHistory, "pass a time to --at; the backups cannot be searched for an index of Consul KV")
	}
	o := restore.Options{
		Getenv: os.Getenv, Stdin: u.cmd.InOrStdin(), History: u.target.History, Time: u.target.Time, Revision: u.target.Revision,
		Progress: p.Add, Files: p.Files, Note: p.Note, Otherwise: "pass a time to --at that `holdfast backup list` shows as restorable",
	}
	if o.History == nil { // a history may belong to the cluster before a restore or a failover
		if o.Cluster, err = strconv.ParseUint(u.point.Cluster, 16, 64); err != nil {
			return nil, fmt.Errorf("the member has sent an invalid cluster ID: %w", err)
		}
	}
	if o.From, err = u.destination(ctx); err != nil {
		return nil, err
	}
	if o.History == nil {
		p.Note(fmt.Sprintf("The history cannot tell the state at %s; reading the backups in %s.", describePointInTime(u.target, cmdutil.Now()), cmdutil.Printable(o.From)))
	}
	from, err := restore.Find(ctx, o)
	if err != nil {
		return nil, err
	}
	u.target.History = from.History()
	keys, err := u.Keys(u.cmd, false) // ask only if the backups may have the target
	from.UseKeys(keys)
	return from, err
}

// destination returns the value of --from, or else the destination of the schedule.
func (u *undoCommand) destination(ctx context.Context) (string, error) {
	if u.from != "" {
		return u.from, checkDestination(u.from)
	}
	status, err := api.BackupStatus.Call(ctx, u.members, api.None{})
	if err != nil {
		return "", cmdutil.WithHint(fmt.Errorf("%w, and the backup schedule cannot be read: %v", u.historyError(), err), "pass the backup destination to --from")
	}
	if status.Schedule == nil && u.point.Between != nil {
		return "", fmt.Errorf("%w, and there is no backup schedule", errCoarseHistory)
	}
	if status.Schedule == nil {
		return "", cmdutil.WithHint(fmt.Errorf("%w, and there is no backup schedule", errBeyondHistory),
			"choose a later point in time, or pass the destination of an earlier schedule to --from. "+
				"The history has no times from before feature level 12; for those, pass a revision to --at")
	}
	to := status.Schedule.To
	if !blobstore.IsURL(to) {
		if _, err := blobstore.Stat(ctx, to); err != nil {
			return "", cmdutil.WithHint(fmt.Errorf("%w, and this host cannot read the backups: %v", u.historyError(), err),
				"run the command on a member's host as a user who may read them, or pass their location to --from")
		}
	}
	return to, nil
}

// openScratchEngine opens an engine in dir whose key exists only in memory. Even a directory that a
// crash leaves behind can therefore never be decrypted.
func openScratchEngine(dir string, stderr io.Writer) (*storage.Engine, error) {
	_, kek, err := seal.NewRecoveryCode()
	if err != nil {
		return nil, err
	}
	memory := vfs.NewMem()
	if err := memory.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	ring, err := seal.CreateKeyring(memory, dir, kek)
	if err != nil {
		return nil, err
	}
	return storage.Open(storage.Options{
		Dir: dir, Split: mvcc.Split, Fences: mvcc.Fences(),
		Logger:  slog.New(slog.NewTextHandler(stderr, &slog.HandlerOptions{Level: slog.LevelWarn})),
		Encrypt: func(fs vfs.FS) vfs.FS { return seal.NewFS(fs, ring, dir) },
		OnFatal: func(err error) { abandonScratch(dir, err, stderr) },
	})
}

// abandonScratch removes dir and exits, because the calls of its engine may never return.
func abandonScratch(dir string, cause error, stderr io.Writer) {
	err := errors.Join(fmt.Errorf("the temporary copy of the backups was abandoned: %w", cause), os.RemoveAll(dir))
	cmdutil.PrintError(stderr, cmdutil.WithHint(err, "set TMPDIR to a directory with room for a copy of the store"))
	os.Exit(1)
}
