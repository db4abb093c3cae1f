package standby

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestClusterIsCheckedAroundStartOfMember(t *testing.T) {
	t.Parallel()
	for name, beforeStart := range map[string]bool{"writable before the start": true, "writable during the start": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := newHost(t, "a").serve()
			b := standbyOf(a, "b")
			b.stop()
			reopen := func() { must(t, a.setReadOnly(admintypes.ReadOnlyChange{Force: true})) }
			env, started := b.Env, false
			env.Started = func(*member.Lifetime, *replica.Replica) { started = true; reopen() }
			f, err := New(Options{Config: new(*b.Config), Env: env})
			must(t, err)
			f.startTasks(t.Context())
			attempt := new(attempt)
			must(t, f.stopCluster(t.Context(), attempt))
			must(t, f.pause())
			if beforeStart {
				reopen()
			}
			_, _, err = f.commit(t.Context(), attempt)
			wantError(t, err, errReopened)
			if hint := fault.From(err).Hint; started == beforeStart || strings.Contains(hint, "ran briefly") != started {
				t.Errorf("the member has started: %t, with the hint %q; want a start, and a hint about it, only if the cluster was still read-only", started, hint)
			}
			must(t, b.follow(false))
			b.catchUp(a)
		})
	}
}

// A cluster that reports a later attempt each time would keep a rollback going, into the next failover.
func TestStandbyEndsRollbackAfterWithdrawWait(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	cluster := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		json.NewEncoder(w).Encode(admintypes.ReadOnlyAnswer{Index: 2, Stale: true})
	}))
	defer cluster.Close()
	from, env, ended := &failover.RemoteCluster{Endpoints: []string{cluster.URL}}, newHost(t, "b").Env, make(chan error, 1)
	interrupted, interrupt := context.WithCancel(t.Context())
	interrupt()
	go func() { ended <- from.Withdraw(interrupted, env, admintypes.ReadOnlyChange{Withdraw: " (cluster 01)"}) }()
	select {
	case err := <-ended:
		wantError(t, err, context.DeadlineExceeded)
	case <-time.After(testkit.Patience):
		t.Fatalf("the rollback continues, want it to end after %s", failover.WithdrawWait)
	}
}

// A standby of an earlier release does not say which attempt it withdraws, so the cluster must not
// keep the request until it has a quorum again.
func TestClusterDropsRollbackAfterWithdrawWait(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	a := newHost(t, "a")
	a.Config.Raft.Election = userfile.Duration(20 * time.Second) // other requests then wait longer than WithdrawWait
	follower := newHost(t, "follower").join(a.serve())
	const name = " (cluster 01)"
	must(t, a.setReadOnly(admintypes.ReadOnlyChange{On: true, Successor: name}))
	follower.stop()
	ended := make(chan error, 1)
	go func() {
		_, err := a.Node.Succession.SetReadOnly(t.Context(), member.Self, admintypes.ReadOnlyChange{Withdraw: name})
		ended <- err
	}()
	outage, cancel := context.WithTimeout(t.Context(), 2*failover.WithdrawWait)
	defer cancel()
	<-outage.Done()
	follower.serve()
	if err := <-ended; err == nil || a.writable() {
		t.Errorf("got %v, and the cluster is writable: %t; want an error, and a read-only cluster", err, a.writable())
	}
}

func TestSalvagedCopyOfInterruptedFailoverIsReadOnly(t *testing.T) {
	t.Parallel()
	a := newHost(t, "a").serve()
	b := standbyOf(a, "b")
	b.stop()
	marker := filepath.Join(b.Config.DataDir, layout.Sealed, layout.Following)
	following, err := os.ReadFile(marker)
	must(t, err)
	dir, err := failover.OpenStandby(b.Config, b.Env, nil)
	must(t, err)
	_, err = dir.TakeOver(nil, nil)
	must(t, errors.Join(err, dir.Close(), os.WriteFile(marker, following, 0o600))) // as after a crash before its removal
	b.Config.DataDir, err = datadir.SetAside(b.Config.DataDir, b.Env.Now())
	must(t, err)
	for range 2 {
		_, err = Salvage(t.Context(), Options{Config: b.Config, Env: b.Env})
		must(t, err)
		if b.serve(); b.writable() || !a.writable() {
			t.Errorf("the copy is writable: %t, and the cluster: %t; want only the cluster", b.writable(), a.writable())
		}
		b.stop()
	}
}
