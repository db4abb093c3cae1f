package backup

import (
	"bytes"
	"context"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// logBytes is the approximate maximum amount of log data in one incremental backup.
const logBytes = 8 << 20

// copyLog writes incremental backups of the entries that are not yet in the chain. It reports
// whether the files now contain every write that was acknowledged before the call.
func (s *Service) copyLog(ctx context.Context) (complete bool, err error) {
	c := &s.chain
	begun := s.o.Now()
	if err := s.catchUp(ctx); err != nil { // a deposed leader may lack writes
		return false, err
	}
	head, err := s.o.Core.Copies.Head(ctx)
	if err != nil {
		return false, err
	}
	// A removed recipient must not receive the entries that follow its removal.
	if now, err := s.scheduled(ctx); err != nil || now == nil || now.revision != c.schedule.revision {
		return false, err
	}
	for c.at.Index < head.Index {
		entries, ok, err := s.o.Replica.AppliedAfter(c.at.Index, logBytes)
		if err == nil && !ok {
			s.o.Log.Warn("the log was truncated before it was backed up; taking a new full backup", "after-entry", c.at.Index)
			s.cancelFull() // the entries that follow it may have been truncated too
			c.at, c.base = state.Position{}, backupfile.Name{}
			s.updateProgress(func(p *backuptypes.Progress) { p.Broken = begun.UTC() })
		}
		if err != nil || len(entries) == 0 {
			return false, err
		}
		o, err := s.fileOptions(ctx, Request{Recipients: c.schedule.Recipients})
		if err != nil {
			return false, err
		}
		if o.Recovery != nil && backupfile.KeysTag(o.Recovery.Code, c.schedule.Recipients) != c.keys {
			return false, nil // the recovery code just changed, so the chain will restart
		}
		entries = entries[:min(uint64(len(entries)), head.Index-c.at.Index)]
		if err := s.writeIncremental(ctx, o, entries, head, begun); err != nil {
			return false, err
		}
	}
	return true, nil
}

// writeIncremental writes one incremental backup and appends it to the chain. The log up to head
// must contain all writes acknowledged before the time at.
func (s *Service) writeIncremental(ctx context.Context, o backupfile.Options, entries []replica.Entry, head state.Head, at time.Time) error {
	c := &s.chain
	end := c.at
	for _, e := range entries {
		end = end.Next(state.Entry(e))
	}
	i := &o.Info
	if end.Index == head.Index {
		end, i.Revision = head.Position, head.Revision // a raised feature level may have enabled the digest
	} else {
		at = newestTime(entries, c.tip.Time)
	}
	i.Kind, i.History, i.From, i.Time = backupfile.KindLog, c.history, c.at.Index, at.UTC().Truncate(time.Millisecond)
	i.Index, i.Term, i.Digest, i.Origin = end.Index, end.Term, end.Digest, end.Origin
	content, err := logFile(o, entries)
	if err != nil {
		return err
	}
	name := backupfile.Name{
		Kind: i.Kind, Cluster: i.Cluster, Index: i.Index, From: i.From, Time: i.Time, History: c.history, Keys: c.keys, Bytes: uint64(len(content)),
	}
	s.setPendingSince(s.o.Now())
	if err := c.store.Put(ctx, name.String(), bytes.NewReader(content)); err != nil {
		return err
	}
	c.at, c.tip = end, name
	s.holdLog(end.Index)
	return nil
}

// newestTime returns the leader's timestamp from the last entry that has one, or otherwise if no
// entry does.
func newestTime(entries []replica.Entry, otherwise time.Time) time.Time {
	for i := len(entries) - 1; i >= 0; i-- {
		if batch, err := state.DecodeBatch(entries[i].Data); err == nil && batch.Time != 0 {
			return time.UnixMilli(batch.Time)
		}
	}
	return otherwise
}

func logFile(o backupfile.Options, entries []replica.Entry) ([]byte, error) {
	var out bytes.Buffer
	w, err := backupfile.NewWriter(&out, o)
	if err != nil {
		return nil, err
	}
	var buf []byte
	for _, e := range entries {
		buf = backupfile.AppendEntry(buf[:0], backupfile.Entry(e))
		if _, err := w.Write(buf); err != nil {
			return nil, err
		}
	}
	err = w.Close()
	return out.Bytes(), err
}
