package upstream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestEtcdSnapshotIsRestoredInPlace moves restored snapshots into the directories of three members, and then
// removes and adds one of them.
func TestEtcdSnapshotIsRestoredInPlace(t *testing.T) {
	t.Parallel()
	c := fixture.WithClients(t, clustertest.Start(t, clustertest.Etcd, 3))
	c.PutAt(0, "in the snapshot")
	want, _ := fixture.Dump(t, c.Dial(0))
	file := c.SaveSnapshot(0)
	c.PutAt(0, "later")

	testkit.Check(t, c.Members[0].Stop())
	c.PlaceSnapshot(0, file)
	c.RefusesStart(0, "its previous cluster still has a quorum")
	testkit.Check(t, cmp.Or(c.Members[1].Stop(), c.Members[2].Stop()))
	c.PlaceSnapshot(1, file)
	c.PlaceSnapshot(2, file)
	c.Members[0].Launch()
	c.Members[1].Launch()
	c.Members[0].AwaitReady()
	c.Start() // member 2 starts after the others have begun
	for i := range 3 {
		c.Members[i].AwaitLog("moved the previous data aside")
		got, _ := fixture.Dump(t, c.Dial(i))
		fixture.SameDump(t, fmt.Sprint("member ", i), got, want)
	}

	status, err := c.Dial(2).Status(t.Context(), c.Members[2].URL(clustertest.Client))
	testkit.Check(t, err)
	testkit.Check(t, c.Members[2].Stop())
	c.Settle()
	c.RetryRequest(0, "member remove", func(ctx context.Context, cl *clientv3.Client) error {
		if _, err := cl.MemberRemove(ctx, status.Header.MemberId); !errors.Is(err, rpctypes.ErrMemberNotFound) {
			return err
		}
		return nil
	})
	c.RetryRequest(0, "member add", func(ctx context.Context, cl *clientv3.Client) error { // refused until the members have been connected for a while
		if _, err := cl.MemberAdd(ctx, []string{c.Members[2].URL(clustertest.Peer)}); !errors.Is(err, rpctypes.ErrPeerURLExist) {
			return err
		}
		return nil
	})
	c.Members[2].Start("--initial-cluster-state=existing")
	c.Members[2].AwaitLog("was added again")
	got, _ := fixture.Dump(t, c.Dial(2))
	fixture.SameDump(t, "the added member", got, want)
}

// TestEtcdImportAgreesOnRowLayout imports a large value on three members, of which the last member may run
// a release that imports only at feature level 2.
func TestEtcdImportAgreesOnRowLayout(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		restored, mixed, late bool
		level                 int
	}{
		"stopped":             {level: 9},
		"stopped mixed":       {mixed: true, level: 2},
		"stopped downgraded":  {mixed: true, late: true, level: 9},
		"restored mixed":      {restored: true, mixed: true, level: 2},
		"restored mixed late": {restored: true, mixed: true, late: true, level: 9},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := fixture.WithClients(t, clustertest.New(t, clustertest.Etcd, 3))
			c.CA = nil // startBesideOfferOfLast uses plaintext
			for _, m := range c.Members {
				fixture.LaunchEtcd(m, clustertest.EtcdProgram(t, "etcd"))
			}
			c.Settle()
			_, err := c.Dial(0).Put(t.Context(), "large", strings.Repeat("v", 8<<10))
			testkit.Check(t, err)
			c.Settle()
			want, _ := fixture.Dump(t, c.Dial(0))
			file := c.SaveSnapshot(0)
			for i, m := range c.Members {
				if _ = m.Stop(); tc.restored {
					testkit.Check(t, os.RemoveAll(filepath.Join(m.DataDir, "member")))
					c.PlaceSnapshot(i, file)
				}
			}
			last := c.Members[2]
			switch {
			case tc.late && tc.restored:
				c.Members[0].Launch()
				c.Members[1].Start()
				last.Binary = clustertest.Release(t, "755b44de")
				c.RefusesStart(2, "Nothing was changed")
				last.Binary = ""
			case tc.late:
				startBesideOfferOfLast(c)
				last.Binary = clustertest.Release(t, "755b44de")
				last.Launch()
				last.AwaitLog("starts from another member's data")
			case tc.mixed:
				last.Binary = clustertest.Release(t, "755b44de")
				last.Launch()
				last.AwaitLog("waiting for the other members")
			}
			c.Start()
			c.Members[0].AwaitLog(fmt.Sprint(`"roles":0,"feature-level":`, tc.level))
			for i := range 3 {
				got, _ := fixture.Dump(t, c.Dial(i))
				fixture.SameDump(t, fmt.Sprint("member ", i), got, want)
			}
		})
	}
}

// startBesideOfferOfLast starts two members, which decide with an offer that member 2 made before it
// was killed.
func startBesideOfferOfLast(c *fixture.TestCluster) {
	last := c.Members[2]
	last.Launch()
	last.AwaitLog("waiting for the other members")
	resp, err := http.Get(last.URL(clustertest.Peer) + "/holdfast/v1/standing")
	testkit.Check(c.T, err)
	offer, err := io.ReadAll(resp.Body)
	testkit.Check(c.T, errors.Join(err, resp.Body.Close()))
	last.Kill()
	l, err := net.Listen("tcp", resp.Request.URL.Host)
	testkit.Check(c.T, err)
	replay := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(offer) })}
	defer replay.Close()
	go func() { _ = replay.Serve(l) }()
	c.Members[0].Launch()
	c.Members[1].Start()
}
