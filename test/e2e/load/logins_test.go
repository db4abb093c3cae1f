package load

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestLoginFloodFailsNoPut: a flood of wrong passwords must not keep a client that has a token from working, nor use unlimited memory. Attempts for
// one name are soon refused without a hash. Those for ever new names all want one.
func TestLoginFloodFailsNoPut(t *testing.T) {
	t.Run("one-name", func(t *testing.T) { floodLogins(t, "one name", func(int) string { return "root" }) })
	t.Run("new-names", func(t *testing.T) {
		floodLogins(t, "distinct names", func(n int) string { return fmt.Sprint("user", n) })
	})
}

func floodLogins(t *testing.T, what string, name func(n int) string) {
	c := fixture.WithClients(t, clustertest.Start(t, clustertest.Etcd, 1))
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	good := withPassword(ctx, c)
	member := c.Members[0].Process
	var peak int64
	measure := func(d time.Duration) fixture.Measurement {
		m := good.measure(func() {
			for end := time.Now().Add(d); time.Now().Before(end); fixture.Wait(ctx, 10*time.Millisecond) {
				peak = max(peak, anonymous(t, member))
			}
		})
		if m.Failed > 0 {
			t.Errorf("%d puts of the good client failed", m.Failed)
		}
		return m
	}
	quiet := measure(sample.Pick(500*time.Millisecond, 3*time.Second))
	base, audit, used := peak, diskUsage(t, c.Members[0].DataDir+"/audit"), fixture.CPUTime(t, member)

	bad := &badLogins{t: t, name: name}
	for range 8 {
		conn, err := grpc.NewClient(c.Members[0].Address(clustertest.Client), grpc.WithTransportCredentials(credentials.NewTLS(c.AdminTLS())))
		testkit.Check(t, err)
		defer conn.Close()
		bad.clients = append(bad.clients, pb.NewAuthClient(conn))
	}
	flooding, stop := context.WithCancel(ctx)
	var work sync.WaitGroup
	defer work.Wait()
	defer stop()
	began := time.Now()
	work.Go(func() { bad.send(flooding, sample.Pick(500, 10_000)) })
	loud := measure(sample.Pick(2*time.Second, 10*time.Second))
	stop()
	seconds := time.Since(began).Seconds()
	cores := (fixture.CPUTime(t, member) - used).Seconds() / seconds
	work.Wait()
	audit = diskUsage(t, c.Members[0].DataDir+"/audit") - audit

	if _, err := bad.clients[0].Authenticate(ctx, &pb.AuthenticateRequest{Name: "good", Password: "right"}); err != nil {
		t.Errorf("a good login after the flood: %v", err)
	}
	if peak-base > 512<<20 {
		t.Errorf("memory grew by %d MB from %d MB, want at most 512 MB", (peak-base)>>20, base>>20)
	}
	rate := float64(bad.sent) / seconds
	t.Logf("%.0f bad logins a second for %s, %.0f s: %d hashed, %d refused without a hash, %d given up after %v; a good client's puts: %v (before: %v); "+
		"memory %d MB above %d MB, %.2f cores, %.1f MB of audit record; load of the machine %s",
		rate, what, seconds, bad.hashed.Load(), bad.refused.Load(), bad.givenUp.Load(), loginPatience, loud, quiet, (peak-base)>>20, base>>20, cores, float64(audit)/1e6, fixture.MachineLoad())
	record.Target(t, "login-flood", loud.P99() <= 50*time.Millisecond && loud.Failed == 0 && (rate >= 9900 || !sample.Full()),
		"At %s logins per second for %s, the p99 latency of puts went from %s to %s.%s", fixture.Thousands(int(rate)), what, fixture.Rounded(quiet.P99()), fixture.Rounded(loud.P99()), loud.Failures())
}

// withPassword turns authentication on, and returns a client that has logged in as the user good.
func withPassword(ctx context.Context, c *fixture.TestCluster) *quietClient {
	c.T.Helper()
	cl := c.Dial()
	_, err := cl.RoleAdd(ctx, "root")
	testkit.Check(c.T, err)
	for _, user := range []string{"root", "good"} {
		_, err = cl.UserAdd(ctx, user, "right")
		testkit.Check(c.T, err)
		_, err = cl.UserGrantRole(ctx, user, "root")
		testkit.Check(c.T, err)
	}
	_, err = cl.AuthEnable(ctx)
	testkit.Check(c.T, err)
	return startQuietClient(c, quietOptions{User: "good", Password: "right"})
}

// loginPatience is how long a bad login waits for its answer.
const loginPatience = time.Second

// badLogins sends wrong passwords and counts what came of them.
type badLogins struct {
	t       *testing.T
	clients []pb.AuthClient
	name    func(n int) string

	complain                 sync.Once
	sent                     int
	hashed, refused, givenUp atomic.Int64
}

// send keeps to the rate whether answers come or not, until ctx ends. A machine that cannot keep up sends fewer: those of one second may be under way.
func (b *badLogins) send(ctx context.Context, perSecond int) {
	var work sync.WaitGroup
	defer work.Wait()
	underWay := make(chan struct{}, perSecond)
	for began := time.Now(); fixture.Wait(ctx, time.Millisecond); {
		for due := int(time.Since(began).Seconds() * float64(perSecond)); b.sent < due && len(underWay) < perSecond; b.sent++ {
			n := b.sent
			underWay <- struct{}{}
			work.Go(func() {
				b.try(n)
				<-underWay
			})
		}
	}
}

func (b *badLogins) try(n int) {
	ctx, cancel := context.WithTimeout(context.Background(), loginPatience)
	defer cancel()
	_, err := b.clients[n%len(b.clients)].Authenticate(ctx, &pb.AuthenticateRequest{Name: b.name(n), Password: "wrong"})
	deadline, _ := ctx.Deadline()
	switch answer := status.Convert(err); {
	case answer.Message() == rpctypes.ErrAuthFailed.Error():
		b.hashed.Add(1)
	case answer.Message() == rpctypes.ErrTooManyRequests.Error():
		b.refused.Add(1)
	case err != nil && (answer.Code() == codes.DeadlineExceeded || time.Now().After(deadline)):
		b.givenUp.Add(1)
	default:
		b.complain.Do(func() { b.t.Errorf("a wrong password was answered with %v", err) })
	}
}
