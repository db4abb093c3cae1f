package replica

import (
	"errors"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// receiver is the only running member of three, to which a test sends snapshots.
type receiver struct {
	*node
	members []Peer
}

func newReceiver(t *testing.T, hook func(step string)) receiver {
	c := emptyCluster(t)
	c.tune = func(n *node) { n.hook = hook }
	members := []Peer{{ID: 1}, {ID: 2}, {ID: 3}}
	return receiver{c.create(3, members, []uint64{1, 2, 3}).start(), members}
}

// begin starts the transfer of a state at index. finish sends the state and returns the result.
func (r receiver) begin(from, term, index uint64) (finish func() error) {
	near, far := net.Pipe()
	r.t.Cleanup(func() { near.Close() })
	go func() {
		defer far.Close()
		r.r.receiveSnapshot(far, from)
	}()
	w := &chunkWriter{r: r.r, conn: near}
	if err := w.write(snapshotHead{term, position{index, term}, []uint64{1, 2, 3}, nil}.encode()); err != nil {
		r.t.Fatal(err)
	}
	return func() error {
		state := newLedger(vfs.NewMem(), "")
		state.state = State{Applied: index, Members: r.members}
		go func() { // a receiver that refuses the snapshot does not read it
			if _, err := w.Write(state.encodeLocked()); err == nil {
				w.end()
			}
		}()
		return (&chunkWriter{r: r.r, conn: near}).awaitResult()
	}
}

func TestSnapshotReplacesTransferOfFrozenSender(t *testing.T) {
	t.Parallel()
	for name, next := range map[string]struct {
		from, term uint64
		replaces   bool
	}{
		"a later term":     {2, 6, true},
		"the same sender":  {1, 5, true},
		"an earlier term":  {2, 4, false},
		"another follower": {2, 5, false},
	} {
		t.Run(name, func(t *testing.T) {
			staging := make(chan struct{}, 2)
			r := newReceiver(t, func(step string) {
				if step == "stage" {
					staging <- struct{}{}
				}
			})
			frozen := r.begin(1, 5, 50)
			<-staging
			err, frozenErr, applied := r.begin(next.from, next.term, 60)(), frozen(), r.ledger.State().Applied
			if next.replaces && (err != nil || frozenErr == nil || applied != 60) {
				t.Errorf("got %v, %v for the frozen sender, and index %d; want only the second snapshot to succeed", err, frozenErr, applied)
			}
			if !next.replaces && (err == nil || !strings.Contains(err.Error(), errReceiving.Error()) || frozenErr != nil || applied != 50) {
				t.Errorf("got %v, %v for the first sender, and index %d; want only the first snapshot to succeed", err, frozenErr, applied)
			}
		})
	}
}

func TestSnapshotWaitsForInstallation(t *testing.T) {
	t.Parallel()
	steps, proceed := make(chan string, 4), make(chan struct{})
	r := newReceiver(t, func(step string) {
		if steps <- step; step == "install" {
			<-proceed
		}
	})
	first, second := make(chan error, 1), make(chan error, 1)
	finish := r.begin(1, 5, 50)
	go func() { first <- finish() }()
	_, _ = <-steps, <-steps
	finishSecond := r.begin(2, 6, 60)
	go func() { second <- finishSecond() }()
	<-first // its connection was closed
	if len(steps) > 0 {
		t.Errorf("the second snapshot reached the step %q during the first installation", <-steps)
	}
	close(proceed)
	if err := <-second; err != nil {
		t.Fatal(err)
	}
	testkit.Until(t, "both snapshots are installed", func() bool { return r.r.Status().Counters.SnapshotsTaken == 2 })
	if err := r.kill(); err != nil && !errors.Is(err, ErrStopped) || r.ledger.State().Applied != 60 {
		t.Errorf("the member ended with %v at index %d, want index 60", err, r.ledger.State().Applied)
	}
}

func TestSenderWaitsWhileALargeStateIsStaged(t *testing.T) {
	testkit.RandomWithFakeClock(t)
	synctest.Test(t, func(t *testing.T) {
		r := newReceiver(t, func(step string) {
			if step == "stage" {
				<-time.After(3 * snapshotDeadline) // on the fake clock
			}
		})
		if err := r.begin(1, 5, 50)(); err != nil {
			t.Errorf("the transfer failed with %v, want it to succeed", err)
		}
	})
}
