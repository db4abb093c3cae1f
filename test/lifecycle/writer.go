package lifecycle

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/test/availability"
)

// writer is the client that writes during all steps.
type writer struct {
	mu      sync.Mutex // held during a write
	host    *host      // nil: paused
	history *history
	failure error // of the newest write

	judged bool // the host runs the binary under test
	outage availability.Outage
	hidden error // the first outage that the host's status did not report
}

func (w *writer) run(ctx context.Context) {
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for n := 0; ; n++ {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			w.write(ctx, fmt.Sprintf("data/%d", n))
		}
	}
}

func (w *writer) write(ctx context.Context, key string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.host == nil {
		return
	}
	acknowledge := w.history.send(key, time.Now())
	var revision int64
	if revision, w.failure = w.host.put(key); w.failure == nil {
		acknowledge(revision, time.Now())
	}
	// A failure is the cluster's fault if the same client can still read the status.
	fails := w.failure != nil && w.judged
	if fails {
		if _, err := w.status(ctx); err != nil {
			w.outage.Unknown()
			return
		}
		w.outage.What = fmt.Sprintf("writes have failed (%v)", w.failure)
	}
	w.hidden = cmp.Or(w.hidden, w.outage.Observe(ctx, fails, availability.Member{Name: w.host.name, Status: w.status}))
}

func (w *writer) status(context.Context) (*admintypes.Status, error) {
	s := new(admintypes.Status)
	return s, w.host.call(http.MethodGet, "/holdfast/v1/status", nil, s)
}

func (w *writer) hiddenOutage() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.hidden
}

// direct waits for the write in flight, and sends the following ones to another host.
func (w *writer) direct(to *host, h *history) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.host, w.history = to, h
	w.judged, w.outage = to != nil && !to.released && !to.etcd, availability.Outage{}
}

func (w *writer) lastFailure() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.failure
}
