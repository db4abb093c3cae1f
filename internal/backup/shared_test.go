package backup

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// withPeer is the log of a member that has another member.
type withPeer struct{ Log }

func (l withPeer) Status() replica.Status {
	status := l.Log.Status()
	status.Peers = make([]replica.PeerStatus, 1)
	return status
}

// mounting returns a member that sees store at every destination.
func mounting(store blobstore.Store) *Service {
	return New(Options{Open: func(string, func(string) string) (blobstore.Store, error) { return store, nil }})
}

// ask makes the peer answer l's probes, without a real wait for a file that never appears.
func (l *leader) ask(peer *Service) {
	l.o.Replica = withPeer{l.log}
	l.o.AskVoters = func(_ context.Context, p SharedProbe) (map[string]error, error) {
		answers := map[string]error{"stopped": ErrUnchecked}
		synctest.Test(l.t, func(t *testing.T) { answers["peer"] = peer.AnswerProbe(t.Context(), p) })
		return answers, nil
	}
}

func TestOnlySharedDirectoryIsAccepted(t *testing.T) {
	t.Parallel()
	l := newLeader(t)
	change := backuptypes.ScheduleChange{To: "/mnt/backups"}

	l.ask(mounting(&memStore{files: map[string][]byte{}}))
	_, err := l.ChangeSchedule(t.Context(), l.o.System, change)
	if !errors.Is(err, errNotShared) {
		t.Errorf("a local directory: got %v, want %v", err, errNotShared)
	}
	if schedule, _ := l.scheduled(t.Context()); schedule != nil {
		t.Errorf("the refused schedule was stored: %+v", schedule)
	}

	l.ask(mounting(l.store))
	if got := l.change(change).Destination.Unchecked; !slices.Equal(got, []string{"stopped"}) {
		t.Errorf("unchecked: %q, want the stopped member", got)
	}
	if files := l.store.clear(); len(files) > 0 {
		t.Errorf("%d test files remain", len(files))
	}
}

func TestProbeFindsOnlyTestFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	testkit.Check(t, os.WriteFile(filepath.Join(dir, "other"), nil, 0o600))
	for _, p := range []SharedProbe{{dir, "other"}, {dir, ""}, {dir, probeName + "/../other"}, {"s3://bucket", probeName}} {
		if err := mounting(nil).AnswerProbe(t.Context(), p); err == nil || !strings.Contains(err.Error(), "does not name a test file") {
			t.Errorf("%+v: got %v, want a refusal", p, err)
		}
	}
}

func TestFollowerNoticesUnmountedDirectory(t *testing.T) {
	t.Parallel()
	l := newLeader(t)
	l.schedule(nil)
	l.until("a backup", l.covered)
	l.log.Depose()
	watch := func() string {
		l.pass(watchEvery)
		l.WatchDirectory(t.Context())
		return l.DirectoryProblem()
	}

	files := l.store.clear()
	if got := watch(); got != "" {
		t.Errorf("after one failure: %q, want no problem", got)
	}
	if watch() == "" {
		t.Error("the follower does not report the missing backup")
	}

	l.store.add(files)
	if got := watch(); got != "" {
		t.Errorf("after the mount: %q, want no problem", got)
	}
}

func TestFollowerWatchesContinuedChain(t *testing.T) {
	t.Parallel()
	l := newLeader(t)
	l.schedule(nil)
	l.until("a backup", l.covered)
	base := l.chain.base

	testkit.Check(t, l.removeSchedule(t.Context(), l.o.System))
	l.RunDue(t.Context())
	l.schedule(nil)
	l.writeCovered()
	if l.chain.base != base {
		t.Fatalf("the chain begins with %s, want it to continue %s", l.chain.base, base)
	}

	l.log.Depose()
	l.store.clear()
	for range 2 {
		l.pass(watchEvery)
		l.WatchDirectory(t.Context())
	}
	if l.DirectoryProblem() == "" {
		t.Error("the follower does not report the missing backup")
	}
}
