package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/test/lab/powerfs"
	"holdfast.dev/holdfast/test/scorecard/record"
)

// TestRowSlowDisk is row 12: under writes, each sync of the leader's disk begins to take 1 to 2 s, and another member has to take over.
func TestRowSlowDisk(t *testing.T) {
	if testing.Short() && !record.Full() {
		t.Skip("a row of the scorecard; `make test-scorecard` runs it")
	}
	if _, err := os.Stat("/dev/fuse"); err != nil || os.Getuid() != 0 {
		t.Skip("the disks need FUSE and root")
	}
	c := layOutCluster(t, 3)
	var disks []*powerfs.Disk
	for i := range c.members {
		check(t, os.Mkdir(c.dataDir(i), 0o700))
		disk, err := powerfs.New(c.dataDir(i), 4<<30)
		check(t, err)
		t.Cleanup(func() { check(t, disk.Close()) })
		check(t, os.Chmod(c.dataDir(i), 0o700))
		disks = append(disks, disk)
		c.restart(i)
	}
	var clients []*clientv3.Client
	for i := range c.members {
		c.ready(i)
		clients = append(clients, c.dial(i))
	}
	l := startLoad(c, "slow", 2, 100)
	var times []time.Duration
	var handedOver int
	var slowestPut time.Duration
	for range record.Pick(1, 10) {
		l.more(50)
		until(t, "all members catch up", func() error { return caughtUp(t.Context(), clients) })
		leader, delay := c.leaderIndex(), time.Second+rand.N(time.Second)
		logged := len(c.members[leader].log.String())
		began := time.Now()
		disks[leader].Slow(delay)
		until(t, "another leader", func() error { return c.otherLeads(t.Context(), clients, leader) })
		took := time.Since(began).Round(10 * time.Millisecond)
		began = time.Now()
		until(t, "a put beside the slow member", func() error {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			_, err := clients[(leader+1)%len(clients)].Put(ctx, "beside", "v")
			return err
		})
		put := time.Since(began).Round(time.Millisecond)
		slowestPut = max(slowestPut, put)
		disks[leader].Slow(0)
		// On a busy machine there are elections for other reasons too.
		if strings.Contains(c.members[leader].log.String()[logged:], "this member's disk is slower") {
			handedOver++
		}
		t.Logf("syncs of %v on m%d: another leader after %v, then a put in %v", delay.Round(time.Millisecond), leader, took, put)
		times = append(times, took)
	}
	l.stop(0, 1, 2)
	slices.Sort(times)
	slowest := times[len(times)-1]
	if record.Full() && slowest > 5*time.Second {
		t.Errorf("leadership moved only after %v", slowest)
	}
	record.Row(t, 12, fmt.Sprintf("the leader's syncs take 1 to 2 s, %d times: another member leads after p50 %v, max %v; %d times the leader handed over because of its disk; "+
		"a put at another member then takes %v at most; %d writes, none lost; load of the machine %s",
		len(times), times[len(times)/2], slowest, handedOver, slowestPut, l.acked.Load(), machineLoad()),
		map[string]float64{"rounds": float64(len(times)), "p50_s": times[len(times)/2].Seconds(), "max_s": slowest.Seconds()})
}

// caughtUp returns nil if each client's member has applied what was committed before the call.
func caughtUp(ctx context.Context, clients []*clientv3.Client) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	for _, cl := range clients {
		if _, err := cl.Get(ctx, "x"); err != nil {
			return err
		}
	}
	return nil
}

// otherLeads returns nil if a member besides old says that it leads. clients has one client for each member.
func (c *cluster) otherLeads(ctx context.Context, clients []*clientv3.Client, old int) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	for i, cl := range clients {
		if i == old {
			continue
		}
		if s, err := cl.Status(ctx, c.endpoint(i)); err == nil && s.Leader == s.Header.MemberId {
			return nil
		}
	}
	return fmt.Errorf("no member besides m%d leads", old)
}
