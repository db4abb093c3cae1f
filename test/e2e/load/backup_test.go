package load

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestBackupsRestoreLostCluster: every machine is lost under load, and the cluster comes back out of its continuous backup on a host
// that has the recovery code only. HOLDFAST_S3 names a place in S3 (with AWS_ variables in the environment) instead of a directory.
func TestBackupsRestoreLostCluster(t *testing.T) {
	var lost, back []float64
	var writes int
	random := fixture.Random(t)
	for i := range sample.Pick(1, 20) {
		lasts := 6*time.Second + time.Duration(random.IntN(5000))*time.Millisecond
		t.Run(strconv.Itoa(i), func(t *testing.T) {
			x := loseMachines(t, sample.Pick(1, 3), lasts)
			lost, back, writes = append(lost, x.lost.Seconds()), append(back, x.back.Seconds()), writes+x.writes
		})
	}
	if len(lost) == 0 || t.Failed() {
		return
	}
	slices.Sort(lost)
	slices.Sort(back)
	p50, most := lost[len(lost)/2], lost[len(lost)-1]
	if most > 10 { // two intervals of incremental backups, because the last backup may be incomplete
		t.Errorf("%.1f s of writes were lost, want at most 10 s", most)
	}
	t.Logf("%d writes; service resumed after at most %.1f s", writes, slices.Max(back))
	record.Figure(t, "all-members-lost", "In %s, the last %.1f s of writes were lost (p50; maximum %.1f s). Service resumed after %.1f s (p50).", record.Count(len(lost), "restore"), p50, most, back[len(back)/2])
}

// loss is what became of one cluster.
type loss struct {
	lost, back time.Duration
	writes     int
}

// loseMachines writes until all members are killed, restores, and looks which write was the last that came back.
func loseMachines(t *testing.T, members int, lasts time.Duration) loss {
	t.Helper()
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, members))
	place := os.Getenv("HOLDFAST_S3")
	if place == "" {
		place = filepath.Join(t.TempDir(), "backups")
	} else {
		head, query, _ := strings.Cut(place, "?")
		place = head + "/" + strconv.FormatInt(time.Now().UnixNano(), 36) + "?" + query
	}
	code := s.Path("code")
	testkit.Check(t, os.WriteFile(code, []byte(s.Must("backup", "recovery", "create")), 0o600))
	s.Must("backup", "schedule", place)
	cl := s.Dial(0)
	var acked sync.Map // number -> when it was acknowledged
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	done := make(chan int)
	go func() {
		n := 0
		for ctx.Err() == nil {
			if _, err := cl.Put(ctx, "n", strconv.Itoa(n+1)); err == nil {
				n++
				acked.Store(n, time.Now())
			}
		}
		done <- n
	}()
	// The time until the loss counts from the first full backup.
	testkit.Until(t, "the first full backup exists", func() bool { return fixture.BackupsCover(s.Must("backup", "status"), time.Time{}) })
	fixture.Wait(ctx, lasts)
	for _, m := range s.Members {
		m.Kill()
	}
	gone := time.Now()
	stop()
	total := <-done

	next := s.Path("restored")
	out := s.Must("restore", place, "--name", "m0", "--code-file", code, "--data-dir", next, "--advertise-host", "127.0.0.1")
	s.Admin.DataDir = next
	s.Admin.Start()
	r, err := s.Dial(0).Get(context.Background(), "n")
	testkit.Check(t, err)
	back := time.Since(gone)
	if len(r.Kvs) != 1 {
		t.Fatalf("the key is gone:\n%s", out)
	}
	n, err := strconv.Atoi(string(r.Kvs[0].Value))
	testkit.Check(t, err)
	if r.Kvs[0].Version != int64(n) {
		t.Errorf("write %d has version %d: one was lost in the middle, or done twice", n, r.Kvs[0].Version)
	}
	after, ok := acked.Load(n + 1)
	if !ok {
		return loss{0, back, total} // nothing that was acknowledged is missing
	}
	at, _ := after.(time.Time)
	return loss{gone.Sub(at), back, total}
}
