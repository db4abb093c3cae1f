package datadir

import (
	"cmp"
	"errors"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/diskspace"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Space returns the volume that all writers of the directory share.
func (d *Dir) Space() *diskspace.Volume { return d.space }

// StoreOptions returns the options for opening or creating the Raft log.
func (d *Dir) StoreOptions() replica.StoreOptions {
	return replica.StoreOptions{FS: d.env.FS, Dir: d.dir, Ring: d.ring, Logger: d.env.Log, Space: d.space, RemoveUnfinished: d.removeUnfinished}
}

// OpenEngine opens the storage engine in one of the state directories of s, which is nil while the
// Raft log is being created. See storage.Options for onFatal and onCorrupt.
func (d *Dir) OpenEngine(s *replica.Store, stateDir string, onFatal, onCorrupt func(error)) (*storage.Engine, error) {
	return storage.Open(d.engineOptions(s, stateDir, onFatal, onCorrupt))
}

func (d *Dir) engineOptions(s *replica.Store, stateDir string, onFatal, onCorrupt func(error)) storage.Options {
	o := storage.Options{
		FS: d.base, Dir: stateDir, Space: d.space, Jobs: d.env.Jobs, CacheBytes: d.cacheBytes, Split: mvcc.Split, Fences: mvcc.Fences(), Logger: d.env.Log, OnCorrupt: onCorrupt,
		Encrypt:     func(fs vfs.FS) vfs.FS { return seal.NewFS(fs, d.ring, d.dir) },
		MakeDurable: func(path string) error { return seal.Rewrite(d.env.FS, path) },
	}
	if onFatal != nil { // a directory that has gone explains any failure of the engine
		o.OnFatal = func(err error) { onFatal(cmp.Or(d.CheckInPlace(), err)) }
	}
	if s != nil && stateDir == s.StateDir() {
		o.Intact = func(r storage.Reader) bool { return intact(s, r) }
	}
	return o
}

// cacheBytes returns the size to which an engine's cache grows. The share of the memory limit leaves
// space for garbage, and for a second engine that receives a snapshot.
func cacheBytes(configured, memoryLimit int64) int64 {
	return min(max(cmp.Or(configured, memoryLimit/4, 512<<20), storage.DefaultCacheBytes), 1<<40)
}

// intact reports whether a state matches its log and does not await a repair. The mark of an
// unfinished repair is ignored once no other member remains, because the mark would stay forever.
func intact(s *replica.Store, r storage.Reader) bool {
	info, err := state.ReadInfo(r)
	return err == nil && s.CanReplayFrom(info.Index) && (!s.MarkedCorrupt() || len(info.Voters)+len(info.Learners) == 1)
}

// removeUnfinished frees the space of the files that an earlier run did not finish.
func (d *Dir) removeUnfinished(s *replica.Store) error {
	err := seal.RemoveCopies(d.env.FS, s.StateDir(), d.Path(layout.Log), d.AuditDir())
	done := make(chan error, 2) // the engine can block forever after a fatal error
	go func() {
		// The regular open that follows reports corruption.
		done <- storage.RemoveUnfinished(d.engineOptions(s, s.StateDir(), func(err error) { done <- err }, func(error) {}))
	}()
	return errors.Join(err, <-done)
}
