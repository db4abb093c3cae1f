package backup

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"path"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/fault"
)

// faultyStore is a store in which opening a file can fail.
type faultyStore struct {
	blobstore.Store
	mu   sync.Mutex
	fail func(name string) error
}

// Open implements blobstore.Store.
func (s *faultyStore) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	s.mu.Lock()
	err := s.fail(name)
	s.mu.Unlock()
	if err != nil {
		return nil, err
	}
	return s.Store.Open(ctx, name)
}

// failOpens makes l open its files through fail, which is never called concurrently.
func (l *leader) failOpens(fail func(name string) error) {
	store := &faultyStore{Store: l.store, fail: fail}
	l.Wait()
	l.open = func(string, func(string) string) (blobstore.Store, error) { return store, nil }
	l.chain.store = store
}

// failMiddleFile adds two files to the chain, and returns the name of the first. Each attempt to open
// that file returns the result of fail.
func (l *leader) failMiddleFile(fail func(name string) error) (middle string) {
	l.t.Helper()
	middle = l.writeCovered()
	l.writeCovered()
	l.failOpens(func(name string) error {
		if name != middle {
			return nil
		}
		return fail(name)
	})
	return middle
}

var errNoAnswer = fault.New(fault.Unavailable, "the object does not answer")

// runFor runs the schedule for the given time, or until stop returns true.
func (l *leader) runFor(d time.Duration, stop func() bool) {
	l.t.Helper()
	end := l.clock().Add(d)
	l.until("the end of the period", func() bool { return stop() || !l.clock().Before(end) })
}

// wantNewChain checks that l withdraws its coverage in time, and reports none until it has a new full
// backup.
func (l *leader) wantNewChain(within time.Duration) {
	l.t.Helper()
	base := l.Progress().Base
	withdrawn := func() bool { return l.Progress().Covered.IsZero() }
	if l.runFor(within, withdrawn); !withdrawn() {
		l.t.Fatalf("got %+v after %v, want no writes covered", l.Progress(), within)
	}

	l.runFor(time.Minute, func() bool {
		if p := l.Progress(); withdrawn() && p.Failed == "" && p.Broken.IsZero() {
			l.t.Fatalf("got %+v, want a problem that fails the status", p)
		}
		return !withdrawn()
	})
	if p := l.Progress(); !p.HasChain() || p.Base == base {
		l.t.Fatalf("got %+v, want writes covered only by a new full backup", p)
	}

	l.runFor(10*time.Second, func() bool { return false })
	if problems := l.problems(); len(problems) > 0 || l.Progress().Gap == nil {
		l.t.Errorf("got the problems %q and %+v, want only a gap", problems, l.Progress())
	}
}

func TestUnusableFileWithinTheChainIsReplaced(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(l *leader, file string){
		"unreadable": func(l *leader, file string) {
			l.failOpens(func(name string) error {
				if name == file {
					return &fs.PathError{Op: "open", Path: name, Err: fs.ErrPermission}
				}
				return nil
			})
		},
		"zeroed": func(l *leader, file string) {
			l.Wait()
			clear(l.store.files[file])
		},
	} {
		for _, others := range []int{0, listPage} { // A long listing runs in the background.
			t.Run(fmt.Sprintf("%s, beside %d other files", name, others), func(t *testing.T) {
				t.Parallel()
				l := scheduledLeader(t)
				for i := range others {
					l.store.add(map[string][]byte{fmt.Sprintf("%016x-other-%d", l.o.Cluster, i): []byte("x")})
				}
				middle := l.writeCovered()
				l.writeCovered()

				damage(l, middle)

				if got := strings.Join(l.problems(), "\n"); !strings.Contains(got, "out of the destination") {
					t.Errorf("the check reports %q, want a remedy", got)
				}
				l.wantNewChain(time.Minute)
				if n := l.store.states(); n != 2 {
					t.Errorf("got %d full backups, want 2", n)
				}
			})
		}
	}
}

func TestRefusedFileWithinTheChainOfABucketIsReplaced(t *testing.T) {
	t.Parallel()
	l := newBucketLeader(t)
	refused := l.writeCovered()
	l.writeCovered()
	refuse := func(w http.ResponseWriter, r *http.Request) bool {
		if path.Base(r.URL.Path) != refused {
			return false
		}
		w.WriteHeader(http.StatusForbidden)
		fmt.Fprint(w, "<Error><Code>AccessDenied</Code></Error>")
		return true
	}
	l.intercept.Store(&refuse)

	l.wantNewChain(time.Hour + bucketPace.chain)
}

func TestFileThatNeverAnswersIsReplaced(t *testing.T) {
	t.Parallel()
	for _, others := range []int{0, listPage} { // A long listing runs in the background.
		t.Run(fmt.Sprintf("beside %d other files", others), func(t *testing.T) {
			t.Parallel()
			l := scheduledLeader(t)
			for i := range others {
				l.store.add(map[string][]byte{fmt.Sprintf("%016x-other-%d", l.o.Cluster, i): []byte("x")})
			}
			middle := l.failMiddleFile(func(string) error { return errNoAnswer })
			before, failing := l.Progress(), l.clock()

			l.runFor(10*time.Minute, func() bool {
				p := l.Progress()
				if p.Opened.After(failing) {
					t.Fatalf("got %+v, but a file has not been opened since %v", p, failing)
				}
				return !p.HasChain()
			})
			if p := l.Progress(); p.HasChain() || !strings.Contains(p.Failed, middle) {
				t.Fatalf("got %+v, want no writes covered, and a failure that names %s", p, middle)
			}

			l.until("a new chain", func() bool {
				p := l.Progress()
				return p.HasChain() && p.Failed == "" && p.Opened.After(failing)
			})
			if l.Progress().Base == before.Base {
				t.Errorf("the writes are covered by %s again, want a new full backup", before.Base)
			}
		})
	}
}

func TestRefusedFileThatThenStopsAnsweringIsReplaced(t *testing.T) {
	t.Parallel()
	l := scheduledLeader(t)
	requests := 0
	l.failMiddleFile(func(name string) error {
		requests++
		if requests > 2 { // A pass repeats a refused request once.
			return errNoAnswer
		}
		return &fs.PathError{Op: "open", Path: name, Err: fs.ErrPermission}
	})

	l.wantNewChain(time.Minute)
}

func TestOneUnansweredPassCausesNoFullBackup(t *testing.T) {
	t.Parallel()
	l := scheduledLeader(t)
	failures := 0
	l.failMiddleFile(func(string) error {
		failures++
		if failures%maxFailedPasses == 0 {
			return nil
		}
		return errNoAnswer
	})

	l.runFor(10*time.Minute, func() bool { return false })

	if n := l.store.states(); n != 1 || failures < 2*maxFailedPasses {
		t.Errorf("got %d full backups after %d requests, want the same chain", n, failures)
	}
}

func TestProgressSaysWhenTheWholeChainWasOpened(t *testing.T) {
	t.Parallel()
	l := newBucketLeader(t)
	for range 80 { // more than one pass opens
		l.writeCovered()
	}

	l.resetChain() // as after an election
	elected := l.clock()
	l.until("coverage", l.covered)
	if p := l.Progress(); !p.Opened.IsZero() {
		t.Fatalf("got %+v after one pass, want no time at which all files were opened", p)
	}

	l.runFor(bucketPace.chain+time.Minute, func() bool { return false })
	if opened := l.Progress().Opened; opened.Before(elected) || opened.After(elected.Add(time.Minute)) {
		t.Errorf("all files were opened at %v, want the start of the round at %v", opened, elected)
	}
}

func TestTransientReadErrorsCauseNoFullBackup(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		lasts    time.Duration // from the first failure; 0 for a single request
		reported bool
	}{
		"one request":  {0, false},
		"four seconds": {4 * time.Second, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := scheduledLeader(t)
			var began time.Time
			failures := 0
			l.failMiddleFile(func(name string) error {
				since := l.clock().Sub(began)
				switch {
				case since > 20*time.Second:
					began = l.clock()
				case since >= c.lasts:
					return nil
				}
				failures++
				return &fs.PathError{Op: "open", Path: name, Err: syscall.EIO}
			})

			reported := false
			l.runFor(5*time.Minute, func() bool {
				reported = reported || l.Progress().Covered.IsZero()
				return false
			})
			l.until("coverage", l.covered)

			if n := l.store.states(); n != 1 || failures < 5 || reported != c.reported || l.Progress().Failed != "" {
				t.Errorf("got %d full backups after %d failures, reported: %v, and %+v; want the same chain, reported: %v", n, failures, reported, l.Progress(), c.reported)
			}
		})
	}
}

func TestChainOfABucketIsOpenedInBoundedPasses(t *testing.T) {
	t.Parallel()
	const perPass = 75
	l := newBucketLeader(t)
	opens := map[string]int{}
	for range perPass + 5 {
		opens[l.writeCovered()] = 0
	}
	l.writeCovered()
	l.Wait()

	var mu sync.Mutex
	inPass := 0
	count := func(_ http.ResponseWriter, r *http.Request) bool {
		mu.Lock()
		defer mu.Unlock()
		if _, ok := opens[path.Base(r.URL.Path)]; ok {
			opens[path.Base(r.URL.Path)]++
			inPass++
		}
		return false
	}
	l.intercept.Store(&count)
	l.runFor(time.Hour, func() bool {
		mu.Lock()
		defer mu.Unlock()
		if inPass > perPass {
			t.Fatalf("a pass has made %d requests for files, want at most %d", inPass, perPass)
		}
		inPass = 0
		return false
	})

	mu.Lock()
	defer mu.Unlock()
	for name, n := range opens {
		if n != 1 {
			t.Fatalf("%s was opened %d times in an hour, want once", name, n)
		}
	}
}
