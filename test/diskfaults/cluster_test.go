package diskfaults

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// cluster is the members of one case, with the record of their writes.
type cluster struct {
	t       *testing.T
	members []*inprocess.Member
	ledger  *testkit.Ledger
	rng     *rand.Rand
}

// newCluster configures members that flush their state and trim their log after a few dozen writes.
func newCluster(t *testing.T, size int) *cluster {
	t.Helper()
	c := &cluster{t: t, members: inprocess.NewCrashable(t, size), ledger: new(testkit.Ledger), rng: newRand(t)}
	for _, m := range c.members {
		m.Config.Raft.SnapshotCount, m.Config.Raft.CatchUpEntries = 60, 32
		m.Config.Seal.ScrubBytesPerSecond = 0
	}
	return c
}

// onClusters divides rounds among new clusters, because each start leaves files behind. It calls f
// with each cluster and the numbers of its rounds, and returns the number of rounds that have run
// and of acknowledged writes.
func (s *sweep) onClusters(size, rounds int, f func(c *cluster, rounds []int)) (done int, acknowledged int64) {
	const roundsPerCluster = 25
	for part := range slices.Chunk(upTo(rounds), roundsPerCluster) {
		s.run(fmt.Sprintf("size-%d-from-round-%d", size, part[0]), func(t *testing.T) {
			c := newCluster(t, size)
			defer c.discard()
			f(c, part)
			done += len(part)
			acknowledged += c.ledger.Acknowledged()
		})
	}
	return done, acknowledged
}

// upTo returns the numbers from 0 to n-1.
func upTo(n int) []int {
	numbers := make([]int, n)
	for i := range numbers {
		numbers[i] = i
	}
	return numbers
}

// tryStart starts all members at once, and waits until they are ready.
func (c *cluster) tryStart() error {
	errs := make([]error, len(c.members))
	var starts sync.WaitGroup
	for i, m := range c.members {
		starts.Go(func() {
			if err := m.TryStart(); err != nil {
				errs[i] = fmt.Errorf("%s does not start: %s", m.Config.Name, inprocess.ErrorText(err))
			}
		})
	}
	starts.Wait()
	return errors.Join(errs...)
}

func (c *cluster) start() {
	c.t.Helper()
	testkit.Check(c.t, c.tryStart())
}

func (c *cluster) discard() {
	for _, m := range c.members {
		m.Kill()
		m.Discard()
	}
}

func (c *cluster) dial() *clientv3.Client { return inprocess.Dial(c.t, c.members...) }

// verify requires that every member has the acknowledged writes, and that their hashes are equal.
func (c *cluster) verify(round int) {
	t := c.t
	t.Helper()
	var hashes []uint32
	var common int64
	for i, m := range c.members {
		cl := m.Client()
		got, revision, err := readAll(cl)
		if err != nil {
			t.Fatalf("round %d: %s cannot be read: %v", round, m.Config.Name, err)
		}
		if err := c.ledger.Settle(got); err != nil {
			t.Fatalf("round %d: %s at revision %d: %v", round, m.Config.Name, revision, err)
		}

		if i == 0 {
			common = revision
		}
		answer, err := cl.HashKV(t.Context(), cl.Endpoints()[0], common)
		testkit.Check(t, err)
		hashes = append(hashes, answer.Hash)
		cl.Close()
	}

	if slices.Min(hashes) != slices.Max(hashes) {
		t.Fatalf("round %d: the members have the hashes %v, want equal hashes", round, hashes)
	}
}

// awaitWrites waits for n further acknowledged writes.
func (c *cluster) awaitWrites(n int64) {
	c.t.Helper()
	target := c.ledger.Acknowledged() + n
	testkit.Until(c.t, fmt.Sprintf("%d further writes are acknowledged", n), func() bool {
		return c.ledger.Acknowledged() >= target
	})
}

// A refusal is the error of a member that does not start, or does not answer a read.
type refusal struct{ error }

func refused(err error) bool {
	_, ok := errors.AsType[refusal](err)
	return ok
}

// boot starts a twin of m on d, which it erases afterward. It returns a refusal, or an error if the
// twin serves something other than the writes in the ledger.
func boot(t *testing.T, m *inprocess.Member, d *inprocess.Disk, ledger *testkit.Ledger) error {
	t.Helper()
	twin := m.Twin(t, d)
	defer twin.Discard()
	if err := twin.TryStart(); errors.Is(err, inprocess.ErrNotReady) {
		return errors.New("the member neither serves nor exits")
	} else if err != nil {
		return refusal{fmt.Errorf("the member does not start: %s", inprocess.ErrorText(err))}
	}

	cl := dialUntilExit(twin)
	defer cl.Close()
	got, _, err := readAll(cl)
	if err != nil {
		return refusal{fmt.Errorf("the member cannot be read: %w", err)}
	}
	return ledger.Compare(got)
}

// dialUntilExit returns a client that closes when the member begins to stop. Another client would
// retry until its timeout.
func dialUntilExit(m *inprocess.Member) *clientv3.Client {
	cl, stopping := m.Client(), m.Node.Stopping()
	go func() {
		select {
		case <-stopping:
			cl.Close()
		case <-cl.Ctx().Done():
		}
	}()
	return cl
}
