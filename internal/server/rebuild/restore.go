package rebuild

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/consul/agenttls"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Restored describes the result of a restore.
type Restored struct {
	*restore.Loaded
	Cluster, Member uint64
	RootKey         bool   // the cluster's root key was restored from the backup
	Expired                // in a drill, what a real restore would have done
	BackedUpTo      string // the previous cluster's backup destination, if it had a schedule

	// Only Restore sets the fields below.
	Carried         *restore.Carried
	FromCRLs        int              // revocations found only in RestoreOptions.CRLs
	ScheduleCommand string           // command that recreates the previous cluster's last schedule, if any
	Standbys        []string         // the previous cluster's standbys, sorted
	Recovery        *backup.Recovery // the current recovery code, or nil
	WasReadOnly     bool
	Drill           bool  // the new cluster has its own keys, and cannot affect the previous cluster
	Refusal         error // in a drill, why a real restore would fail

	descent  *restore.Descent
	schedule []byte // the row of the previous cluster's last schedule, or nil
	isolated bool   // the state is that of a drill, or of a drill's backup
}

// RestoreOptions selects what a restore preserves.
type RestoreOptions struct {
	CRLs                 [][]byte // contents of CRL files whose entries are also revoked
	SkipLaterRevocations bool     // ignore revocations in later backups
	Drill                bool     // see Restored.Drill
	WithoutLaterCodes    bool     // restore even if later backups need a recovery code that is missing

	needsLater bool // also fail if later backups are missing or corrupt, because no admin sees a report
}

// checkLater fails if the restore would lose revocations and keys that the backups may still hold.
// Missing and corrupt files are only reported, because no later attempt could read them.
func (o *RestoreOptions) checkLater(unreadable []restore.Interval) error {
	var refusal error
	for _, i := range unreadable {
		switch {
		case i.Covered, i.Superseded:
		case blobstore.Withheld(i.Cause):
			return fmt.Errorf("%w: %s", errLaterWithheld, i.Reason())
		case refusal == nil && (o.needsLater || backupfile.NeedsOtherKey(i.Cause) && !o.WithoutLaterCodes):
			refusal = fmt.Errorf("%w: %s", errLaterUnread, i.Reason())
		}
	}
	return refusal
}

var (
	errLaterWithheld = fault.New(fault.Conflict, "the destination does not deliver later backups, so the restore would undo their revocations").
				WithHint("make the file readable. " + restore.GiveUpWithheld)
	errLaterUnread = fault.New(fault.Conflict, "later backups cannot be read, so the restore would undo their revocations").
			WithHint("pass every later recovery code, each with --code-file (`holdfast backup list FROM` identifies them). " +
			"Only if a code is lost, add --stop-at-gap, which gives up the revocations and KMS keys in its backups")
)

// Restore creates the first member of a new cluster from a backup, in an empty data directory.
// Restore does not start the member. The options may be nil.
func Restore(ctx context.Context, c *config.Config, env member.Env, from *restore.Source, o *RestoreOptions) (r *Restored, err error) {
	b, err := openForFilling(c, env)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, b.Data.Close()) }()
	f, err := b.Creator.First()
	if err != nil {
		return nil, err
	}
	if r, err = b.restore(ctx, f, from, cmp.Or(o, &RestoreOptions{})); err != nil {
		return nil, err
	}
	return r, b.finish(r.origin())
}

// restore creates the log and the state of the member f.
func (b *Builder) restore(ctx context.Context, f *bootstrap.Member, from *restore.Source, o *RestoreOptions) (*Restored, error) {
	r := &Restored{Cluster: f.Cluster, Member: f.Member}
	err := b.CreateFilled(f, func(e *storage.Engine) (err error) {
		if err := b.load(ctx, e, from, r, o); err != nil {
			return err
		}
		if err := agenttls.PrepareRestored(b.Data, r.Carried.AgentTLSRequired); err != nil {
			return err
		}
		// The backup may come from a drill, and an interrupted drill may have left the file behind.
		if err := b.Data.MarkDrill(r.isolated); err != nil {
			return err
		}
		return b.ConvertState(e, f, r, Conversion{Gap: true})
	})
	if err != nil {
		return nil, err
	}
	b.Info.Token = r.Info.Token
	return r, nil
}

// load builds the restored state in e, and carries the later changes over. It writes no files.
func (b *Builder) load(ctx context.Context, e *storage.Engine, from *restore.Source, r *Restored, o *RestoreOptions) (err error) {
	if r.Loaded, err = from.Load(ctx, e); err != nil {
		return err
	}
	if r.Refusal = o.checkLater(r.Unreadable); r.Refusal != nil && !o.Drill {
		return r.Refusal
	}
	return b.carryOver(e, r, o)
}

// origin returns the first audit event of the restored member.
func (r *Restored) origin() audit.Event {
	return audit.Event{Action: "restore", Subject: fmt.Sprintf("cluster %s as of %s, revision %d", admintypes.HexID(r.Info.Cluster), r.Moment().UTC().Format(time.RFC3339), r.Revision)}
}

// Conversion describes how a new cluster differs from the previous cluster.
type Conversion struct {
	Gap         bool   // clients may have seen later revisions; see state.UnusedRevision
	ReadOnlyFor string // if not empty, the new cluster is read-only and names this successor
	Successor   bool   // it replaces the previous cluster; otherwise it may be a test alongside it
	Complete    bool   // it has every write of the previous cluster, including all revocations of grants
}

// ConvertState turns the state in e into the state of a new cluster, and creates the files of its
// only member. It is safe to call ConvertState again after an interruption.
func (b *Builder) ConvertState(e *storage.Engine, f *bootstrap.Member, r *Restored, how Conversion) error {
	if made := config.Mode(r.Info.Mode); made != b.Config.Mode {
		return fault.New(fault.Invalid, "the backup is from a different server mode").WithHint("the backup was created by `holdfast %s`", made)
	}
	first := state.Member{ID: f.Member, Name: b.Config.Name, PeerURLs: b.Config.Advertise.Peer.Strings()}
	var advance func(int64) int64
	if now := b.Env.Now(); how.Gap {
		advance = func(revision int64) int64 { return state.UnusedRevision(revision, now.UnixMicro()) }
	}
	if err := state.NewCluster(e, f.Cluster, first, advance); err != nil {
		return err
	}
	o, err := r.Options()
	if err != nil {
		return err
	}
	m, err := state.Open(e, o)
	if err != nil {
		return err
	}
	if m.Applied() == 0 {
		err = b.firstEntry(m, r, how)
	}
	if err == nil && b.Config.Mode == config.ModeServer {
		err = b.createIdentity(m, f, r)
	}
	return errors.Join(err, m.Close())
}

// carryOver copies state that must never be rolled back, such as revocations, from later backups
// and CRLs into the restored state in e.
func (b *Builder) carryOver(e *storage.Engine, r *Restored, o *RestoreOptions) (err error) {
	options, err := r.Options()
	if err != nil {
		return err
	}
	m, err := state.Open(e, options)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, m.Close()) }()
	r.WasReadOnly = m.ReadOnly() != nil
	if r.descent, err = restore.DescentFrom(m, r.Carryover); err != nil {
		return err
	}
	if r.Carried, err = r.Carryover.CarryOver(m, member.Self, o.SkipLaterRevocations); err != nil {
		return err
	}
	r.Refusal = cmp.Or(r.Refusal, r.Carried.Refusal)
	if r.Refusal != nil && !o.Drill {
		return r.Refusal
	}

	for _, text := range o.CRLs {
		listed, err := authority.RevocationsFromCRLs(text, caspace.RowsOf(m))
		if err != nil {
			return err
		}
		r.FromCRLs += len(listed)
		if err := restore.Commit(m, member.Self, append(listed, authority.InvalidateCRLs(listed)...)...); err != nil {
			return err
		}
	}
	if r.Drill = o.Drill; r.Drill {
		err = b.isolate(m, r)
	} else {
		err = r.describe(m, b.Config.Cluster.Listed())
	}
	if err != nil {
		return err
	}
	of, err := caspace.ValuesOf(m)([]byte(caspace.DrillRow))
	r.isolated = of != nil
	return err
}

// describe records the previous cluster's standbys and backup schedule, which the new cluster
// lacks, and the current recovery code. For listed members, it also keeps a copy of the schedule.
func (r *Restored) describe(m *state.Machine, listed bool) error {
	schedule, err1 := caspace.ValuesOf(m)([]byte(caspace.ScheduleRow))
	recovery, err2 := caspace.ValuesOf(m)([]byte(caspace.RecoveryRow))
	standbys, err3 := caspace.RowsOf(m)(caspace.Prefix(caspace.StandbyRows))
	suspended, err4 := caspace.ValuesOf(m)([]byte(caspace.SuspendedScheduleRow))
	if err := errors.Join(err1, err2, err3, err4); err != nil {
		return err
	}
	r.Standbys = slices.Clone(r.Carried.Standbys)
	for _, kv := range standbys {
		r.Standbys = append(r.Standbys, string(kv.Key[len(caspace.StandbyRows):]))
	}
	slices.Sort(r.Standbys)
	r.Standbys = slices.Compact(r.Standbys)
	if recovery != nil {
		if err := json.Unmarshal(recovery, &r.Recovery); err != nil {
			return fmt.Errorf("decoding row %s: %w", caspace.RecoveryRow, err)
		}
	}
	row := r.Carried.Schedule
	if row == nil {
		row = schedule
	}
	if row == nil {
		row = suspended // the previous cluster was restored too
	}
	if row == nil {
		return nil
	}
	r.schedule = row
	r.BackedUpTo, err1 = backup.ScheduledTo(row)
	r.ScheduleCommand, err2 = backup.ScheduleCommand(row)
	deployment, err3 := caspace.ValuesOf(m)([]byte(caspace.DeploymentRow))
	if err := errors.Join(err1, err2, err3); err != nil || deployment == nil && !listed {
		return err
	}
	remember, err := backup.RememberSchedule(deployment, row)
	if err != nil {
		return err
	}
	return restore.Commit(m, member.Self, remember)
}

// firstEntry applies the first entry of the new cluster. The entry deletes the previous cluster's
// join tokens and standby records, and advances the CRL numbers. The entry also records the
// cluster's ancestor, suspends the backup schedule, except in a failover, and replaces an expired
// cluster CA.
func (b *Builder) firstEntry(m *state.Machine, r *Restored, how Conversion) error {
	gone := []storage.Span{caspace.Prefix(caspace.TokenRows), caspace.Prefix(caspace.StandbyRows)}
	if how.Complete {
		gone = append(authority.JoinTokenSpans(), caspace.Prefix(caspace.StandbyRows))
	}
	gone = append(gone, storage.KeySpan([]byte(backup.FailoverRow(r.Info.Cluster))))
	if !how.Successor {
		for _, key := range backup.ScheduleRows() {
			gone = append(gone, storage.KeySpan(key))
		}
	}
	var calls []state.Call
	// A promoted standby stops renewing its certificate, which is no reason for a warning.
	err := caspace.ScanState(m, caspace.Prefix(caspace.StandbyRows), caspace.JSON(func(_ *mvcc.KV, s backuptypes.Standby) error {
		reminders, err := authority.ChainReminders(caspace.ValuesOf(m), s.Certificate)
		gone, calls = append(gone, reminders...), append(calls, state.Call{Who: member.Self, Request: authority.RememberStandby(s)})
		return err
	}))
	if err != nil {
		return err
	}
	if r.descent == nil { // a failover carries nothing over
		if r.descent, err = restore.DescentFrom(m, nil); err != nil {
			return err
		}
	}
	descent, err := r.descent.Record(m)
	if err != nil {
		return err
	}
	calls = append(calls, state.Call{Who: member.Self, Request: descent})
	for _, span := range gone {
		calls = append(calls, state.Call{Who: member.Self, Request: &state.Delete{Space: mvcc.SpaceCA, Span: span}})
	}
	if r.schedule != nil {
		suspension := backup.Suspension{Cluster: r.Info.Cluster, Since: b.Env.Now().UTC(), Known: r.Known.UTC()}
		suspend, err := suspension.Record(r.schedule)
		if err != nil {
			return err
		}
		calls = append(calls, state.Call{Who: member.Self, Request: suspend})
	}
	if how.Successor {
		from := caspace.Put([]byte(backup.FailoverRow(r.Cluster)), strconv.AppendUint(nil, r.Info.Cluster, 10))
		calls = append(calls, state.Call{Who: member.Self, Request: from})
	}
	floors, err := authority.SkipCRLNumbers(caspace.RowsOf(m))
	if err != nil {
		return err
	}
	for _, p := range floors {
		calls = append(calls, state.Call{Who: member.Self, Request: p})
	}
	revival, err := b.revive(m, r)
	if err != nil {
		return err
	}
	for _, request := range revival {
		calls = append(calls, state.Call{Who: member.Self, Request: request})
	}
	if how.ReadOnlyFor != "" {
		calls = append(calls, state.Call{Who: member.Self, Request: &state.SetReadOnly{On: true, Successor: how.ReadOnlyFor}})
	}
	boot, err := b.Env.RandomID()
	if err != nil {
		return err
	}
	data, err := state.EncodeBatch(state.Proposal{Member: r.Member, Boot: boot, Seq: 1}, calls)
	if err != nil {
		return err
	}
	state.StampBatch(data, b.Env.Now().UnixMilli())
	out, err := m.Apply([]state.Entry{{Index: 1, Term: 1, Data: data}})
	if err != nil {
		return err
	}
	for _, batch := range out.Batches {
		for _, result := range batch.Results {
			err = errors.Join(err, result.Err)
		}
	}
	return err
}

// createIdentity issues the certificates of a `holdfast server` member from the restored CA, and
// stores them along with the cluster's secrets.
func (b *Builder) createIdentity(m *state.Machine, f *bootstrap.Member, r *Restored) error {
	if r.Encryption != nil {
		if err := b.Data.Store(layout.Encryption, r.Encryption); err != nil {
			return err
		}
	}
	if r.Drill {
		return b.Creator.CertifyWithNewCA(f, r.Secrets.Cluster)
	}
	row := caspace.ValuesOf(m)
	keys, err := r.Keys()
	if err != nil {
		return err
	}
	own, err := authority.BootstrapFromRows(row, keys)
	if err != nil {
		return err
	}
	if err := b.Creator.Certify(own, f, r.Secrets.Cluster); err != nil {
		return err
	}
	for name, file := range map[string]string{caspace.BackupRootKeyRow: layout.RootKey, caspace.BackupNextRootKeyRow: layout.NextRootKey} {
		sealed, err := row([]byte(name))
		if err != nil {
			return err
		}
		if sealed == nil {
			continue
		}
		key, err := backup.OpenRootKey(sealed, r.Decrypt, r.Codes...)
		if err != nil {
			b.Env.Log.Warn("the backup contains no cluster root key for this recovery code; the cluster works without that key until its issuers need renewal", "row", name, "error", err)
			continue
		}
		if err := b.Data.Store(file, key); err != nil {
			return err
		}
		r.RootKey = r.RootKey || name == caspace.BackupRootKeyRow
	}
	return nil
}
