package swarm

import (
	"encoding/json"
	"net"
	"net/http"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestUpdateWaitsForTheAuthority: right after `holdfast rotate ca` or `ca create` the endpoint is not ready, and Docker refuses the move.
func TestUpdateWaitsForTheAuthority(t *testing.T) {
	const (
		unreachable = "rpc error: code = InvalidArgument desc = there must be at least one valid, reachable external CA corresponding to the desired CA certificate"
		uncertified = "rpc error: code = Internal desc = unable to generate a cross-signed certificate for root rotation"
	)
	for _, c := range []struct {
		name, refusal   string
		refusals, calls int64
		retry           time.Duration
		moves           bool
	}{
		{"ready", "", 0, 1, time.Hour, true},
		{"has the former key", unreachable, 2, 3, time.Hour, true},
		{"does not know the managers", uncertified, 1, 2, time.Hour, true},
		{"is not served", unreachable, 1000, 1, 0, false},
		{"another refusal", "update out of sequence", 1, 1, time.Hour, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			socket := filepath.Join(testkit.SocketDir(t), "s")
			l, err := net.Listen("unix", socket)
			if err != nil {
				t.Fatal(err)
			}
			var calls atomic.Int64
			engine := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				if calls.Add(1) <= c.refusals {
					w.WriteHeader(http.StatusBadRequest)
					json.NewEncoder(w).Encode(map[string]string{"message": c.refusal})
				}
			})}
			go engine.Serve(l)
			defer engine.Close()
			m, err := NewManager("unix://" + socket)
			if err != nil {
				t.Fatal(err)
			}
			m.retry = c.retry
			s := &Swarm{spec: map[string]json.RawMessage{}, ca: map[string]json.RawMessage{}}
			err = m.UseAuthority(t.Context(), s, "root", []string{"https://ca.example.com"})
			if c.moves && err != nil || !c.moves && !RefusedAs(err, c.refusal) || calls.Load() != c.calls {
				t.Errorf("%v after %d calls, want %d calls", err, calls.Load(), c.calls)
			}
		})
	}
}
