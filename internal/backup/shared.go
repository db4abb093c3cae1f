package backup

import (
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/store/caspace"
)

// An unmounted share looks like an empty directory, and backups in it are lost with the leader's disk.
// Only a shared file system shows one host the file of another host. The members therefore look for a
// test file before a directory is accepted, and for the newest full backup from then on. Both names
// are new, so no NFS client has cached their absence.

// SharedProbe asks a member to find a test file that another member has written.
type SharedProbe struct {
	Directory string `json:"directory"`
	File      string `json:"file"`
}

// ErrUnchecked is the result of a SharedProbe for a member that is stopped, or whose release lacks it.
var ErrUnchecked = errors.New("the member cannot check the backup directory")

var errNotShared = fault.New(fault.Invalid, "the members do not share the backup directory")

const (
	// findWait is how long a member looks for a test file. Some file systems show new files late.
	findWait = 2 * time.Second
	// answerWait limits a member's whole test, and askWait the wait for its answer.
	answerWait, askWait = 4 * time.Second, 5 * time.Second

	// watchEvery is the interval at which a follower looks for the newest full backup.
	watchEvery = 5 * time.Second
)

// checkShared returns an error if another voter cannot use a directory. It returns the names of the
// voters that could not be asked. They must not prevent backups, and WatchDirectory covers them later.
func (s *Service) checkShared(ctx context.Context, store blobstore.Store, directory string) (unchecked []string, err error) {
	if blobstore.IsURL(directory) || s.o.AskVoters == nil || len(s.o.Replica.Status().Peers) == 0 {
		return nil, nil
	}

	probe := SharedProbe{Directory: directory, File: probeName + "-" + rand.Text()}
	if err := store.Put(ctx, probe.File, strings.NewReader("")); err != nil {
		return nil, err
	}
	defer func() { _ = store.Remove(ctx, probe.File) }() // the first probe has reported whether deletion works

	asking, cancel := context.WithTimeout(ctx, askWait)
	defer cancel()
	answers, err := s.o.AskVoters(asking, probe)
	if err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(answers)) {
		switch answer := answers[name]; {
		case errors.Is(answer, ErrUnchecked):
			unchecked = append(unchecked, name)
		case answer != nil:
			return nil, errNotShared.WithHint("member %s: %v. Mount the same file system at %s on every member, writable for the member's user", name, answer, directory)
		}
	}
	return unchecked, nil
}

var errTestFileHidden = errors.New("a test file of another member does not appear there")

// AnswerProbe returns an error unless this member finds the test file, and can store backups beside it.
func (s *Service) AnswerProbe(ctx context.Context, p SharedProbe) error {
	if blobstore.IsURL(p.Directory) || !strings.HasPrefix(p.File, probeName) || filepath.Base(p.File) != p.File {
		return fault.New(fault.Invalid, "the request does not name a test file in a directory")
	}
	ctx, cancel := context.WithTimeoutCause(ctx, answerWait, blobstore.ErrNoAnswer)
	defer cancel()

	if err := checkDirectory(ctx, p.Directory, s.o.DataDir, ownSandbox()); err != nil {
		return err
	}
	store, err := s.open(p.Directory, s.o.Getenv)
	if err != nil {
		return err
	}
	store = blobstore.Existing(store)

	const pause = 200 * time.Millisecond
	err = findFile(ctx, store, p.File)
	for left := findWait; errors.Is(err, blobstore.ErrNotFound) && left > 0 && wait.For(ctx, pause); left -= pause {
		_, _ = blobstore.Stat(ctx, p.Directory) // an NFS client drops its cached lookups if the directory has changed
		err = findFile(ctx, store, p.File)
	}
	if errors.Is(err, blobstore.ErrNotFound) {
		return errTestFileHidden
	}
	if err != nil {
		return err
	}

	_, err = blobstore.Probe(ctx, store, probeName+"-"+rand.Text())
	return err
}

// findFile returns an error unless a file can be opened.
func findFile(ctx context.Context, store blobstore.Store, name string) error {
	file, err := store.Open(ctx, name)
	if err != nil {
		return err
	}
	return file.Close()
}

// directoryWatch is the state of WatchDirectory.
type directoryWatch struct {
	directory string
	store     blobstore.Store // kept, because it limits the calls to an unreachable file server
	next      time.Time
	failed    bool // the previous attempt failed
}

// WatchDirectory makes a follower check that it sees the leader's newest full backup. It must be
// called from the goroutine that calls RunDue.
func (s *Service) WatchDirectory(ctx context.Context) {
	w := &s.watch
	now := s.o.Now()
	if waiting(now, w.next, watchEvery) && s.DirectoryProblem() == "" {
		return
	}
	w.next = now.Add(watchEvery)

	// One failure proves nothing, because this member may not know the newest backup yet.
	err := s.findNewestFull(ctx)
	text := ""
	switch {
	case err == nil || !w.failed:
	case errors.Is(err, blobstore.ErrNotFound), errors.Is(err, fs.ErrNotExist):
		text = "the newest full backup is not there"
	default:
		text = backupplan.Reason(err)
	}
	w.failed = err != nil

	s.mu.Lock()
	defer s.mu.Unlock()
	s.directoryProblem = text
}

// findNewestFull returns nil if this member finds the newest full backup, or has nothing to look for.
func (s *Service) findNewestFull(ctx context.Context) error {
	schedule, _ := s.scheduled(ctx) // the status reports an unreadable state
	if schedule == nil || blobstore.IsURL(schedule.To) || s.o.Replica.Status().Self {
		return nil
	}
	var newest newestFullRecord
	_, _ = s.readJSON(ctx, caspace.NewestBackupRow, true, &newest)
	if newest.Schedule != schedule.revision || newest.State == "" {
		return nil
	}

	w := &s.watch
	if w.directory != schedule.To {
		store, err := s.open(schedule.To, s.o.Getenv)
		if err != nil {
			return err
		}
		w.directory, w.store = schedule.To, store
	}
	ctx, cancel := context.WithTimeoutCause(ctx, answerWait, blobstore.ErrNoAnswer)
	defer cancel()
	return findFile(ctx, w.store, newest.State)
}

// DirectoryProblem returns why this follower does not see the backups in the schedule's directory, or "".
func (s *Service) DirectoryProblem() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.directoryProblem
}
