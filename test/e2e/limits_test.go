package e2e

import (
	"bytes"
	"context"
	"errors"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// sender returns a client of one member that may send and receive anything.
func sender(c *fixture.TestCluster, member int) *clientv3.Client {
	c.T.Helper()
	config := c.Config([]string{c.Members[member].URL(clustertest.Client)})
	config.MaxCallSendMsgSize, config.MaxCallRecvMsgSize = 1<<31-1, 1<<31-1
	return c.Connect(config)
}

// TestRequestsUpToTheLimitReachAllMembers checks that requests up to --max-request-bytes reach every member, even if the others have other limits, and that larger ones
// are refused with etcd's error while other writes continue.
func TestRequestsUpToTheLimitReachAllMembers(t *testing.T) {
	// The request timeout grows with the election timeout, and must suffice on a busy machine.
	const election = "15000"
	large := sample.Pick(10<<20, 100<<20)
	if !sample.Full() {
		t.Parallel()
	}

	for _, x := range []struct {
		name   string
		limits [3]int // 0: the default
	}{{"default", [3]int{}}, {"large", [3]int{large, large, large}}, {"different", [3]int{large, 0, 0}}} {
		t.Run(x.name, func(t *testing.T) {
			c := fixture.WithClients(t, clustertest.New(t, clustertest.Etcd, 3, clustertest.Flags("--quota-backend-bytes", strconv.Itoa(8<<30), "--election-timeout", election)))
			for i, limit := range x.limits {
				if m := c.Members[i]; limit != 0 {
					m.Flags = append(m.Flags, "--max-request-bytes", strconv.Itoa(limit))
				}
			}
			c.Start()
			ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
			defer cancel()
			limit := x.limits[0]
			if limit == 0 {
				limit = 1536 << 10
			}
			first := sender(c, 0)
			status, err := first.Status(ctx, c.Members[0].URL(clustertest.Client))
			testkit.Check(t, err)
			if status.Leader == status.Header.MemberId { // what is asked for goes through a follower
				other, err := first.Status(ctx, c.Members[1].URL(clustertest.Client))
				testkit.Check(t, err)
				_, err = first.MoveLeader(ctx, other.Header.MemberId)
				testkit.Check(t, err)
			}
			value := bytes.Repeat([]byte("v"), limit-1<<10)
			_, err = first.Put(ctx, "large", string(value))
			testkit.Check(t, err)
			for i := range c.Members {
				got, err := sender(c, i).Get(ctx, "large")
				testkit.Check(t, err)
				if len(got.Kvs) != 1 || !bytes.Equal(got.Kvs[0].Value, value) {
					t.Fatalf("member %d does not return the value that was written", i)
				}
			}
			_, err = first.Put(ctx, "larger", strings.Repeat("v", limit+1<<10))
			if !errors.Is(err, rpctypes.ErrRequestTooLarge) {
				t.Errorf("a request above the limit: got %v, want ErrRequestTooLarge", err)
			}
			for i := range c.Members {
				_, err := c.Dial(i).Put(ctx, "small", "v")
				testkit.Check(t, err)
			}
		})
	}
}

// TestExcessiveRequestLimitIsRefused checks that a limit that is too large for the links between members is an error at the start, which names the largest
// possible one.
func TestExcessiveRequestLimitIsRefused(t *testing.T) {
	t.Parallel()
	m := clustertest.New(t, clustertest.Etcd, 1).Admin
	m.Refused(append(m.Args(), "--max-request-bytes", strconv.Itoa(1<<32)), "--max-request-bytes", strconv.Itoa(250<<20))
}
