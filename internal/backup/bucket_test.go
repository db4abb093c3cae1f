package backup

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/backup/blobstore/s3test"
)

// bucketLeader is a leader whose schedule has the default intervals and writes to a bucket.
type bucketLeader struct {
	*leader
	s3     *s3test.S3
	bucket blobstore.Store
	// intercept may delay a request, or answer it and return true.
	intercept atomic.Pointer[func(http.ResponseWriter, *http.Request) bool]
}

func newBucketLeader(t *testing.T) *bucketLeader {
	t.Helper()
	l := &bucketLeader{leader: newLeader(t), s3: &s3test.S3{}}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if f := l.intercept.Load(); f == nil || !(*f)(w, r) {
			l.s3.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(server.Close)
	l.scheduleTo("s3://bucket/p?endpoint=" + server.URL)
	return l
}

func (l *bucketLeader) scheduleTo(to string) {
	t := l.t
	t.Helper()
	bucket, err := blobstore.At(to, func(name string) string {
		return map[string]string{"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"}[name]
	})
	if err != nil {
		t.Fatal(err)
	}
	l.bucket, l.open = bucket, func(string, func(string) string) (blobstore.Store, error) { return bucket, nil }
	r := backuptypes.ScheduleRequest{To: to, Every: seconds(DefaultEvery), Log: seconds(DefaultLog), Keep: seconds(DefaultKeep)}
	if _, err := l.SetSchedule(t.Context(), l.o.System, r); err != nil {
		t.Fatal(err)
	}
	l.until("the first full backup", l.covered)
}

// nextDay takes the next daily full backup, and returns its key.
func (l *bucketLeader) nextDay() string {
	l.t.Helper()
	previous := l.chain.base
	l.pass(DefaultEvery)
	l.until("a full backup", func() bool { return l.chain.base != previous && l.covered() && l.chain.checks.running == nil })
	return "p/" + l.chain.base.String()
}

func TestIdleClusterMakesFewRequests(t *testing.T) {
	t.Parallel()
	l := newBucketLeader(t)
	for range 15 {
		l.nextDay()
	}
	// The daily cleanup may still be running in the background, so the hour uses another access key.
	var err error
	l.chain.store, err = blobstore.At(l.chain.schedule.To, func(name string) string {
		return map[string]string{"AWS_ACCESS_KEY_ID": "idle", "AWS_SECRET_ACCESS_KEY": "secret"}[name]
	})
	if err != nil {
		t.Fatal(err)
	}
	end := l.clock().Add(time.Hour)
	l.until("an hour", func() bool { return !l.clock().Before(end) })
	var requests []*http.Request
	for _, r := range l.s3.Requests() {
		if strings.Contains(r.Header.Get("Authorization"), "Credential=idle/") {
			requests = append(requests, r)
		}
	}
	if limit := 160_000 / (30 * 24); len(requests) == 0 || len(requests) > limit {
		t.Errorf("an idle hour took %d requests, want 1 to %d", len(requests), limit)
	}
	for _, r := range requests {
		if r.Method == http.MethodGet && strings.HasSuffix(r.URL.Path, ".age") && r.Header.Get("Range") == "" {
			t.Fatalf("%s %s has no range, want only the header to be read", r.Method, r.URL)
		}
	}
	if p := l.Progress(); l.clock().Sub(p.Covered) > DefaultLog {
		t.Errorf("the backups cover the time until %v, want %v", p.Covered, l.clock())
	}
}

func TestIdleClusterNoticesChangesInABucket(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change func(l *bucketLeader, middle string) error
		within time.Duration
	}{
		"the newest file is deleted": {func(l *bucketLeader, _ string) error { return l.bucket.Remove(l.t.Context(), l.chain.tip.String()) }, bucketPace.idle},
		"an earlier file is deleted": {func(l *bucketLeader, middle string) error { return l.bucket.Remove(l.t.Context(), middle) }, bucketPace.chain},
		"another writer is ahead": {func(l *bucketLeader, _ string) error {
			next := l.chain.tip
			next.From, next.Index, next.Bytes = next.Index, next.Index+100, 1
			return l.bucket.Put(l.t.Context(), next.String(), strings.NewReader("x"))
		}, bucketPace.idle},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newBucketLeader(t)
			middle := l.writeCovered()
			l.writeCovered()
			if err := c.change(l, middle); err != nil {
				t.Fatal(err)
			}
			changed, before := l.clock(), len(l.s3.Requests())
			l.until("a file that repairs the chain", func() bool {
				return slices.ContainsFunc(l.s3.Requests()[before:], func(r *http.Request) bool { return r.Method == http.MethodPut })
			})
			if took := l.clock().Sub(changed); took > c.within+DefaultLog {
				t.Errorf("the change was noticed after %v, want at most %v", took, c.within+DefaultLog)
			}
		})
	}
}

func TestListingDoesNotDelayIncrementalBackups(t *testing.T) {
	t.Parallel()
	for name, trigger := range map[string]func(*bucketLeader){
		"hourly":            func(l *bucketLeader) { l.pass(checkAllEvery) },
		"after an election": func(l *bucketLeader) { l.restart() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newBucketLeader(t)
			l.nextDay()
			base, release := l.chain.base, make(chan struct{})
			hold := func(_ http.ResponseWriter, r *http.Request) bool {
				if q := r.URL.Query(); q.Has("list-type") && q.Get("start-after") == "" {
					select {
					case <-release:
					case <-r.Context().Done():
					}
				}
				return false
			}
			l.intercept.Store(&hold)
			trigger(l)
			for range 3 {
				l.append(1)
				l.pass(DefaultLog)
				if l.RunDue(t.Context()); !l.covered() || l.chain.checks.running == nil {
					t.Fatalf("got %+v, want a new incremental backup during a listing", l.Progress())
				}
			}
			close(release)
			l.until("the end of the listing", func() bool { return l.chain.checks.running == nil })
			if p := l.Progress(); l.chain.base != base || p.Gap != nil || !p.Missing.IsZero() || !p.Broken.IsZero() || p.Failed != "" {
				t.Errorf("got %+v, want the same intact chain", p)
			}
		})
	}
}

func TestBrokenChainIsNotExtendedWhileListingFails(t *testing.T) {
	t.Parallel()
	l := newBucketLeader(t)
	middle := l.writeCovered()
	l.writeCovered()
	if err := l.bucket.Remove(t.Context(), middle); err != nil {
		t.Fatal(err)
	}
	refuse := func(w http.ResponseWriter, r *http.Request) bool {
		if q := r.URL.Query(); !q.Has("list-type") || q.Get("start-after") != "" {
			return false
		}
		w.WriteHeader(http.StatusForbidden)
		return true
	}
	l.intercept.Store(&refuse)
	l.until("a failure", func() bool { return l.Progress().Failed != "" })
	l.chain.checks.chainCost = listPage // as if the listing of the chain had run in the background
	covered, end := l.Progress().Covered, l.clock().Add(time.Minute)
	l.until("a minute", func() bool { return l.clock().After(end) })
	if p := l.Progress(); p.Covered.After(covered) || p.Failed == "" {
		t.Errorf("got %+v, want a failure, and no writes covered after %v", p, covered)
	}
}

func TestIdleClusterKeepsReportingAFailingBucket(t *testing.T) {
	t.Parallel()
	l := newBucketLeader(t)
	l.until("the end of the listing", func() bool { return l.chain.checks.running == nil })
	refuse := func(w http.ResponseWriter, _ *http.Request) bool { w.WriteHeader(http.StatusForbidden); return true }
	l.intercept.Store(&refuse)
	l.until("a failure", func() bool { return l.Progress().Failed != "" })
	first := l.Progress()
	l.until("a minute", func() bool { return l.clock().Sub(first.Since) > time.Minute })
	if p := l.Progress(); !p.Since.Equal(first.Since) || !p.Covered.Equal(first.Covered) {
		t.Errorf("got %+v, want the failure of %v, and no later time covered", p, first.Since)
	}
}

func TestIdleClusterStopsReportingABucketThatHasRecovered(t *testing.T) {
	t.Parallel()
	l := newBucketLeader(t)
	l.until("the end of the listing", func() bool { return l.chain.checks.running == nil })
	refuseWholeListing := func(w http.ResponseWriter, r *http.Request) bool {
		if q := r.URL.Query(); !q.Has("list-type") || q.Get("start-after") != "" {
			return false
		}
		w.WriteHeader(http.StatusForbidden)
		return true
	}
	l.intercept.Store(&refuseWholeListing)
	l.writeCovered()
	l.until("a failure", func() bool { return l.Progress().Failed != "" })

	l.intercept.Store(nil)
	limit := l.clock().Add(retryAfter + 2*DefaultLog)
	l.until("the recovery", func() bool { return l.Progress().Failed == "" || l.clock().After(limit) })

	if problems := l.problems(); len(problems) > 0 {
		t.Errorf("got the problems %q after the bucket has recovered, want none", problems)
	}
}

func TestRefusedFileIsNotReportedAsMissing(t *testing.T) {
	t.Parallel()
	l := newBucketLeader(t)
	l.nextDay()
	refused := l.writeCovered()
	refuse := func(w http.ResponseWriter, r *http.Request) bool {
		if path.Base(r.URL.Path) != refused {
			return false
		}
		w.WriteHeader(http.StatusForbidden)
		fmt.Fprint(w, "<Error><Code>AccessDenied</Code></Error>")
		return true
	}
	l.intercept.Store(&refuse)
	if got := strings.Join(l.problems(), "\n"); !strings.Contains(got, "cannot read "+refused) || strings.Contains(got, "missing") {
		t.Errorf("the check reports %q, want only that the file cannot be read", got)
	}
	base := l.chain.base
	l.until("a new chain", func() bool {
		if p := l.Progress(); !p.Broken.IsZero() || !p.Missing.IsZero() {
			t.Fatalf("got %+v, want no missing files", p)
		}
		return l.chain.base != base && l.covered()
	})
}

func TestArchivedBackupsAreReportedAndExpire(t *testing.T) {
	t.Parallel()
	l := newBucketLeader(t)
	keys := []string{"p/" + l.chain.base.String()}
	for range 16 {
		l.s3.Archive(keys[len(keys)-1], false)
		keys = append(keys, l.nextDay())
	}
	if err := l.cleanUp(t.Context(), l.bucket, l.chain.schedule, l.chain.history, l.clock(), true); err != nil {
		t.Fatal(err)
	}
	left := slices.DeleteFunc(l.s3.Files(), func(key string) bool { return !isState(key) })
	if !slices.Equal(left, keys[2:]) {
		t.Errorf("the bucket has the full backups %q, want %q", left, keys[2:])
	}
	if newest, _ := backupfile.ParseName(path.Base(keys[15])); !l.Progress().Archived.Equal(newest.Time) {
		t.Errorf("got %+v, want files archived until %v", l.Progress(), newest.Time)
	}
	l.s3.Archive(keys[15], true)
	listing, err := l.List(t.Context(), l.o.System, backuptypes.ListQuery{})
	if err != nil {
		t.Fatal(err)
	}
	if ranges := listing.Clusters[0].Histories[0].Ranges; len(ranges) != 1 || len(ranges[0].Full) != 2 || len(listing.Unusable) != 13 {
		t.Errorf("got %+v, want one range with the restored and the newest full backup, and 13 unusable files", listing)
	}
}
