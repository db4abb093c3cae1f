package load

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
	"holdfast.dev/holdfast/test/lab/powerfs"
)

// TestSlowDiskMovesLeadership: under writes, each sync of the leader's disk begins to take 1 to 2 s, and another member has to take over.
func TestSlowDiskMovesLeadership(t *testing.T) {
	fixture.RequireRoot(t)
	if _, err := os.Stat("/dev/fuse"); err != nil {
		t.Fatalf("this test needs FUSE: %v", err)
	}

	random := fixture.Random(t)
	c := fixture.WithClients(t, clustertest.New(t, clustertest.Etcd, 3))
	var disks []*powerfs.Disk
	for i := range c.Members {
		testkit.Check(t, os.Mkdir(c.Members[i].DataDir, 0o700))
		disk, err := powerfs.New(c.Members[i].DataDir, 4<<30)
		testkit.Check(t, err)
		t.Cleanup(func() { testkit.Check(t, disk.Close()) })
		testkit.Check(t, os.Chmod(c.Members[i].DataDir, 0o700))
		disks = append(disks, disk)
		c.Members[i].Flags = append(c.Members[i].Flags, "--seal-kek", "file:"+c.Members[i].DataDir+".kek")
		c.Members[i].Launch()
	}
	var clients []*clientv3.Client
	for i := range c.Members {
		c.Members[i].AwaitReady()
		clients = append(clients, c.Dial(i))
	}
	l := fixture.StartLoad(c, "slow", 2, 100)
	var times []time.Duration
	var handedOver int
	var slowestPut time.Duration
	for range sample.Pick(1, 10) {
		l.More(50)
		leader, delay := slices.Index(c.Members, c.Leader()), time.Second+time.Duration(random.IntN(1000))*time.Millisecond
		logged := len(c.Members[leader].Log.String())
		began := time.Now()
		disks[leader].Slow(delay)
		testkit.Eventually(t, "another member is the leader", func() error { return otherLeads(t.Context(), c, clients, leader) })
		took := time.Since(began).Round(10 * time.Millisecond)
		began = time.Now()
		testkit.Eventually(t, "a healthy member accepts a put", func() error {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			_, err := clients[(leader+1)%len(clients)].Put(ctx, "beside", "v")
			return err
		})
		put := time.Since(began).Round(time.Millisecond)
		slowestPut = max(slowestPut, put)
		disks[leader].Slow(0)
		// On a busy machine there are elections for other reasons too.
		if strings.Contains(c.Members[leader].Log.String()[logged:], "this member's disk is slower") {
			handedOver++
		}
		t.Logf("syncs of %v on m%d: another leader after %v, then a put in %v", delay.Round(time.Millisecond), leader, took, put)
		times = append(times, took)
	}
	l.Stop(0, 1, 2)
	slices.Sort(times)
	slowest := times[len(times)-1]
	if slowest > 5*time.Second {
		t.Errorf("leadership moved after %v, want at most 5s", slowest)
	}
	t.Logf("the leader's syncs take 1 to 2 s, %d times: another member leads after p50 %v, max %v; %d times the leader handed over because of its disk; "+
		"a put at another member then takes %v at most; %d writes, none lost; load of the machine %s",
		len(times), times[len(times)/2], slowest, handedOver, slowestPut, l.Ledger.Acknowledged(), fixture.MachineLoad())
	record.Target(t, "slow-disk", slowest <= 5*time.Second, "In %s, leadership moved after %s (p50; maximum %s). Puts on healthy members then took at most %s.",
		record.Count(len(times), "trial"), fixture.Rounded(times[len(times)/2]), fixture.Rounded(slowest), fixture.Rounded(slowestPut))
}

// otherLeads returns nil if a member besides old says that it leads. clients has one client for each member.
func otherLeads(ctx context.Context, c *fixture.TestCluster, clients []*clientv3.Client, old int) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	for i, cl := range clients {
		if i == old {
			continue
		}
		if s, err := cl.Status(ctx, c.Members[i].URL(clustertest.Client)); err == nil && s.Leader == s.Header.MemberId {
			return nil
		}
	}
	return fmt.Errorf("no member besides m%d leads", old)
}
