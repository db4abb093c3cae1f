package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

const actionFollow = "follow"

// FormerName is a reserved standby name. It refers to the cluster that this cluster replaced in a
// failover.
const FormerName = "former"

// FollowRequest identifies a standby that requests the log, and its current position.
type FollowRequest struct {
	Standby   string   // display name of the standby
	Recipient string   // the standby's age public key
	Public    []string // HOST:PORT of each public listener that it opens after a failover
	Cluster   uint64   // expected cluster ID; 0 accepts any cluster
	// After is the newest entry that the standby has. Index 0 requests a full copy first.
	After state.Position
}

// Errors returned by Follow.
var (
	// ErrLogCut means that the log no longer reaches back to the standby's position, so the standby
	// must start again from a full copy. Standbys match on the text, which must not change.
	ErrLogCut = fault.New(fault.OutOfRange, "the log does not go on from what the standby has")

	errStandbyName   = fault.New(fault.Invalid, "invalid standby name").WithHint("set --name to 1 to 64 characters without a slash, other than \"" + FormerName + "\": --name")
	errNoSuchStandby = fault.New(fault.NotFound, "standby not found")
)

const (
	followPollInterval    = 20 * time.Millisecond // interval between polls for new entries
	followConfirmInterval = time.Second           // interval between confirmations that the standby is up to date
	followRecordInterval  = time.Minute           // interval between updates of the standby's last-seen time
	maxFollowDuration     = time.Hour             // maximum stream duration; reconnecting authenticates again
)

// Follow streams the data that a standby is missing to w until ctx is done. The stream is a
// sequence of backup files framed by wire.PartWriter: a full backup if the standby has no state
// yet, followed by incremental backups. Each incremental backup carries the time up to which the
// standby has all acknowledged writes. Follow calls flush after each file.
func (s *Service) Follow(ctx context.Context, who policy.Principal, r FollowRequest, w io.Writer, flush func() error) error {
	if err := s.allow(who, policy.Follow, actionFollow, fmt.Sprintf("standby %q", r.Standby)); err != nil {
		return err
	}
	if r.Standby == "" || r.Standby == FormerName || len(r.Standby) > 64 || !utf8.ValidString(r.Standby) || strings.ContainsRune(r.Standby, '/') {
		return errStandbyName
	}
	if err := s.o.Core.CheckCluster(r.Cluster); err != nil {
		return err
	}
	confirmed := s.o.Now()
	if err := s.catchUpForStandby(ctx); err != nil {
		return err
	}
	hold := &standbyHold{Writer: w, s: s, holder: standbyHolder{r.Standby, r.Recipient}}
	f := &follower{s: s, r: r, by: who, hold: hold, out: wire.NewPartWriter(hold), flush: flush, index: r.After.Index, confirmed: confirmed}
	defer hold.end()
	if r.After.Index == 0 {
		if err := f.sendFull(ctx); err != nil {
			return err
		}
	} else if err := f.checkContinuity(ctx); err != nil {
		return err
	}
	s.o.Log.Info("standby connected", "standby", r.Standby, "after-entry", f.index)
	// Hosts need the standby's addresses after a failover, which can follow the first entries. The
	// standby does not count as seen yet, because a standby that cannot apply entries also reconnects.
	f.record(ctx, time.Time{})
	return f.run(ctx)
}

// follower serves the stream of one standby.
type follower struct {
	s            *Service
	r            FollowRequest
	by           policy.Principal
	hold         *standbyHold
	out          *wire.PartWriter
	flush        func() error
	index        uint64 // index of the newest entry sent
	confirmed    time.Time
	lastRecorded time.Time
}

// sendFull sends a full backup.
func (f *follower) sendFull(ctx context.Context) error {
	f.hold.begin(f.s.o.Replica.Status().Applied) // the backup is taken at this index or later
	info, err := f.s.write(ctx, Request{Recipients: []string{f.r.Recipient}, copied: &f.hold.copied}, f.out, func(backupfile.Info) {})
	if err == nil {
		err = f.out.End()
	}
	f.index = info.Index
	return err
}

// checkContinuity returns an error unless this member's log continues from the standby's position.
func (f *follower) checkContinuity(ctx context.Context) error {
	f.hold.begin(f.index)
	if err := f.s.checkHistory(ctx, f.r.After); err != nil {
		return err
	}
	_, ok, err := f.s.o.Replica.AppliedAfter(f.index, 1)
	if err == nil && !ok {
		err = ErrLogCut
	}
	return err
}

// run streams the log until ctx is done or maxFollowDuration has elapsed.
func (f *follower) run(ctx context.Context) error {
	turn, cancel := context.WithTimeout(ctx, maxFollowDuration)
	defer cancel()
	for range wait.NowAndEvery(turn, followPollInterval) {
		now := f.s.o.Now()
		confirmDue := now.Sub(f.confirmed) >= followConfirmInterval
		if confirmDue {
			if err := f.s.catchUpForStandby(ctx); err != nil {
				return err
			}
		}
		if err := f.drain(ctx); err != nil {
			return err
		}
		if confirmDue {
			f.confirmed = now
			if err := f.send(ctx, nil); err != nil {
				return err
			}
			f.recordSeen(ctx, now)
		}
	}
	return ctx.Err()
}

// drain sends all entries that this member has applied but not yet sent.
func (f *follower) drain(ctx context.Context) error {
	for {
		entries, ok, err := f.s.o.Replica.AppliedAfter(f.index, logBytes)
		if err == nil && !ok {
			err = ErrLogCut
		}
		if f.hold.caughtUp = len(entries) == 0 && err == nil; err != nil || len(entries) == 0 {
			return err
		}
		if err := f.send(ctx, entries); err != nil {
			return err
		}
	}
}

// send sends entries as one incremental backup.
func (f *follower) send(ctx context.Context, entries []replica.Entry) error {
	// Removing an etcd user or its role closes no connection.
	if err := f.s.o.Core.Permit(f.by, f.s.needed(policy.Follow)); err != nil {
		return err
	}
	o, err := f.s.fileOptions(ctx, Request{Recipients: []string{f.r.Recipient}, Local: true})
	if err != nil {
		return err
	}
	o.Recovery = nil // already included in the full backup
	o.Info.Kind, o.Info.From, o.Info.Index, o.Info.Time = backupfile.KindLog, f.index, f.index, f.confirmed.UTC().Truncate(time.Millisecond)
	if n := len(entries); n > 0 {
		o.Info.Index, o.Info.Term = entries[n-1].Index, entries[n-1].Term
	}
	content, err := logFile(o, entries)
	if err != nil {
		return err
	}
	if _, err := f.out.Write(content); err != nil {
		return err
	}
	if err := f.out.End(); err != nil {
		return err
	}
	f.index = o.Info.Index
	f.hold.advance(f.index)
	return f.flush()
}

// maxPublic is the maximum number of public addresses recorded for a standby.
const maxPublic = 8

// recordSeen records the time at which the standby was last seen, so that the status on any member
// can report a standby that has stopped following.
func (f *follower) recordSeen(ctx context.Context, now time.Time) {
	if wait.Elapsed(f.lastRecorded, now) < followRecordInterval {
		return
	}
	f.lastRecorded = now
	f.record(ctx, now)
}

// record writes the standby's row. If seen is zero, it keeps the last-seen time, and writes the row
// only if the standby or its addresses are new.
func (f *follower) record(ctx context.Context, seen time.Time) {
	now := f.s.o.Now().UTC().Truncate(time.Second)
	row := backuptypes.Standby{Name: f.r.Standby, Since: now, Seen: now}
	exists, err := f.s.readJSON(ctx, caspace.StandbyRows+f.r.Standby, true, &row)
	if err == nil {
		known := row.Public
		row.By, row.Public = f.by.String(), f.r.Public[:min(len(f.r.Public), maxPublic)]
		if c, ok := f.by.Certificate(); ok {
			row.Certificate = c.Issuer + "/" + c.Serial
		}
		if !seen.IsZero() {
			row.Seen = seen.UTC().Truncate(time.Second)
		} else if exists && slices.Equal(row.Public, known) {
			return
		}
		err = f.s.space.Store(ctx, []byte(caspace.StandbyRows+f.r.Standby), row)
	}
	if err != nil && ctx.Err() == nil {
		f.s.o.Log.Warn("cannot record the standby's last-seen time", "standby", f.r.Standby, "error", err)
	}
}

// Standbys lists the standbys that follow the cluster or have followed it in the past.
func (s *Service) Standbys(ctx context.Context) ([]backuptypes.Standby, error) {
	list := []backuptypes.Standby{}
	err := s.space.Scan(ctx, caspace.Prefix(caspace.StandbyRows), true, caspace.JSON(func(_ *mvcc.KV, standby backuptypes.Standby) error {
		list = append(list, standby)
		return nil
	}))
	return list, err
}

// ForgetStandby deletes the record of a standby that no longer exists.
func (s *Service) ForgetStandby(ctx context.Context, who policy.Principal, name string) error {
	if err := s.allow(who, policy.Follow, "forget standby", fmt.Sprintf("%q", name)); err != nil {
		return err
	}
	res, err := s.o.Core.Delete(ctx, s.o.System, &state.Delete{Space: mvcc.SpaceCA, Span: storage.KeySpan([]byte(caspace.StandbyRows + name))})
	if err != nil || res.Deleted > 0 {
		return err
	}
	known, err := s.Standbys(ctx)
	if err != nil {
		return err
	}
	if len(known) == 0 {
		return errNoSuchStandby.WithHint("the cluster has no standbys")
	}
	names := make([]string, len(known))
	for i, standby := range known {
		names[i] = strconv.Quote(standby.Name)
	}
	return errNoSuchStandby.WithHint("the cluster has these standbys: %s", strings.Join(names, ", "))
}

// catchUpForStandby is like catchUp, but its error carries a hint for the operator of a standby.
func (s *Service) catchUpForStandby(ctx context.Context) error {
	err := s.catchUp(ctx)
	if errors.Is(err, errNoQuorum) {
		return errFollowQuorum
	}
	return err
}
