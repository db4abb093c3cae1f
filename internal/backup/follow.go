package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

const actionFollow = "follow"

// FormerName is no name for a standby: it means the cluster that this one has taken over from.
const FormerName = "former"

// FollowRequest says which standby asks for the log, and how far it has come.
type FollowRequest struct {
	Standby   string   // its name, for people
	Recipient string   // age's public key of the standby
	Public    []string // HOST:PORT of the public ports that it opens when it takes over
	Cluster   uint64   // that it follows; 0: whichever is asked
	// After is the newest entry that the standby has. Index 0 asks for a full copy first.
	After state.Position
}

// Faults of Follow.
var (
	// ErrLogCut means that the standby has to begin with a whole state again.
	ErrLogCut = fault.New(fault.OutOfRange, "the log does not go on from what the standby has")

	errStandbyName   = fault.New(fault.Invalid, "this is no name for a standby").WithHint("it has 1 to 64 characters, no slash, and is not \"" + FormerName + "\": --name")
	errNoSuchStandby = fault.New(fault.NotFound, "there is no standby of that name")
)

const (
	followPause = 20 * time.Millisecond // how long new entries may wait
	followSure  = time.Second           // how often the standby is told that it has everything
	followSeen  = time.Minute           // how often the cluster notes that a standby follows
	followTurn  = time.Hour             // after which the standby has to ask again, so that its rights are checked again
)

// Follow sends w what a standby lacks, as long as ctx lasts: backup files one after the other (wire.PartWriter), first a whole state if
// it has none, then the log. A file of the log has the time up to which the standby has everything that was acknowledged. flush is called
// after each file.
func (s *Service) Follow(ctx context.Context, who policy.Principal, r FollowRequest, w io.Writer, flush func() error) error {
	if err := s.allow(who, actionFollow, fmt.Sprintf("standby %q", r.Standby)); err != nil {
		return err
	}
	if r.Standby == "" || r.Standby == FormerName || len(r.Standby) > 64 || !utf8.ValidString(r.Standby) || strings.ContainsRune(r.Standby, '/') {
		return errStandbyName
	}
	if err := s.o.Core.CheckCluster(r.Cluster); err != nil {
		return err
	}
	confirmed := s.o.Now()
	if err := s.confirm(ctx); err != nil {
		return err
	}
	f := &follower{s: s, r: r, by: who, out: wire.NewPartWriter(w), flush: flush, index: r.After.Index, confirmed: confirmed}
	defer s.hold(f, 0) // by connection: the next one of the same standby may have begun
	if r.After.Index == 0 {
		if err := f.whole(ctx); err != nil {
			return err
		}
	} else if err := f.continues(ctx); err != nil {
		return err
	}
	s.o.Log.Info("a standby follows", "standby", r.Standby, "after-entry", f.index)
	return f.run(ctx)
}

// follower is one standby that is being served.
type follower struct {
	s         *Service
	r         FollowRequest
	by        policy.Principal
	out       *wire.PartWriter
	flush     func() error
	index     uint64 // of the newest entry that was sent
	confirmed time.Time
	noted     time.Time
}

// whole sends a whole state.
func (f *follower) whole(ctx context.Context) error {
	f.s.hold(f, f.s.o.Replica.Status().Applied) // the state stands there or later
	info, err := f.s.write(ctx, Request{Recipients: []string{f.r.Recipient}}, f.out, func(backupfile.Info) {})
	if err == nil {
		err = f.out.End()
	}
	f.index = info.Index
	f.s.hold(f, f.index)
	return err
}

// continues checks that this member's log continues the standby's copy.
func (f *follower) continues(ctx context.Context) error {
	f.s.hold(f, f.index)
	if err := f.s.checkHistory(ctx, f.r.After); err != nil {
		return err
	}
	_, ok, err := f.s.o.Replica.AppliedAfter(f.index, 1)
	if err == nil && !ok {
		err = ErrLogCut
	}
	return err
}

// run sends the log until ctx ends, or it is time to ask again.
func (f *follower) run(ctx context.Context) error {
	turn := time.NewTimer(followTurn)
	defer turn.Stop()
	tick := time.NewTicker(followPause)
	defer tick.Stop()
	for {
		now := f.s.o.Now()
		sure := now.Sub(f.confirmed) >= followSure
		if sure {
			if err := f.s.confirm(ctx); err != nil {
				return err
			}
		}
		if err := f.drain(ctx); err != nil {
			return err
		}
		if sure {
			f.confirmed = now
			if err := f.send(ctx, nil); err != nil {
				return err
			}
			f.note(ctx, now)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-turn.C:
			return nil
		case <-tick.C:
		}
	}
}

// drain sends what this member has applied.
func (f *follower) drain(ctx context.Context) error {
	for {
		entries, ok, err := f.s.o.Replica.AppliedAfter(f.index, logBytes)
		if err == nil && !ok {
			err = ErrLogCut
		}
		if err != nil || len(entries) == 0 {
			return err
		}
		if err := f.send(ctx, entries); err != nil {
			return err
		}
	}
}

// send sends one file of the log.
func (f *follower) send(ctx context.Context, entries []replica.Entry) error {
	o, err := f.s.fileOptions(ctx, Request{Recipients: []string{f.r.Recipient}, Local: true})
	if err != nil {
		return err
	}
	o.Recovery = nil // the state has it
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
	f.s.hold(f, f.index)
	return f.flush()
}

// StandbySpan has the rows about standbys in SpaceCA.
func StandbySpan() storage.Span {
	return storage.Span{Start: []byte(standbyPrefix), End: []byte("standby0")}
}

const standbyPrefix = "standby/"

// Standby is what the cluster knows of a standby that follows it.
type Standby struct {
	Name        string    `json:"name"`
	Since       time.Time `json:"since"`                 // the first time
	Seen        time.Time `json:"seen"`                  // the last time, to the minute
	By          string    `json:"by"`                    // the certificate or user that it comes with
	Certificate string    `json:"certificate,omitempty"` // ISSUER/SERIAL
	Public      []string  `json:"public,omitempty"`      // see FollowRequest
}

// maxPublic is how many public ports of a standby are noted.
const maxPublic = 8

// note writes down that the standby follows, so that status can tell on every member when one no longer does.
func (f *follower) note(ctx context.Context, now time.Time) {
	if now.Sub(f.noted) < followSeen {
		return
	}
	f.noted = now
	row := Standby{Name: f.r.Standby, Since: now.UTC().Truncate(time.Second)}
	_, err := f.s.readJSON(ctx, standbyPrefix+f.r.Standby, true, &row)
	if err == nil {
		row.By, row.Seen, row.Public = f.by.String(), now.UTC().Truncate(time.Second), f.r.Public[:min(len(f.r.Public), maxPublic)]
		if c, ok := f.by.Certificate(); ok {
			row.Certificate = c.Issuer + "/" + c.Serial
		}
		err = f.s.writeJSON(ctx, standbyPrefix+f.r.Standby, row)
	}
	if err != nil && ctx.Err() == nil {
		f.s.o.Log.Warn("that a standby follows cannot be written down", "standby", f.r.Standby, "error", err)
	}
}

// Standbys lists the standbys that follow the cluster, or did.
func (s *Service) Standbys(ctx context.Context) ([]Standby, error) {
	page, err := s.o.Core.Range(ctx, s.o.System, core.RangeRequest{Space: mvcc.SpaceCA, Serializable: true, Query: mvcc.Query{Span: StandbySpan(), NoCount: true}})
	if err != nil {
		return nil, err
	}
	list := make([]Standby, len(page.KVs))
	for i := range page.KVs {
		if err := decodeRow(&page.KVs[i], &list[i]); err != nil {
			return nil, err
		}
	}
	return list, nil
}

// ForgetStandby removes what the cluster knows of a standby that is gone.
func (s *Service) ForgetStandby(ctx context.Context, who policy.Principal, name string) error {
	if err := s.allow(who, "forget standby", fmt.Sprintf("%q", name)); err != nil {
		return err
	}
	res, err := s.o.Core.Delete(ctx, s.o.System, &state.Delete{Space: mvcc.SpaceCA, Span: storage.KeySpan([]byte(standbyPrefix + name))})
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

// confirm is catchUp with the advice for a standby.
func (s *Service) confirm(ctx context.Context) error {
	err := s.catchUp(ctx)
	if errors.Is(err, errNoQuorum) {
		return errFollowQuorum
	}
	return err
}
