package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestStoppedEtcdClusterKeepsDataAndIDs replaces the binary of three members. The member that lags starts first.
func TestStoppedEtcdClusterKeepsDataAndIDs(t *testing.T) {
	t.Parallel()
	c := fixture.WithClients(t, clustertest.New(t, clustertest.Etcd, 3))
	for _, m := range c.Members {
		fixture.LaunchEtcd(m, clustertest.EtcdProgram(t, "etcd"))
	}
	c.Settle()
	c.PutAt(0, "on all")
	_ = c.Members[0].Stop() // etcd reports the signal as its end
	c.PutAt(1, "on two")
	c.Settle()
	want, _ := fixture.Dump(t, c.Dial(1))
	before, err := c.Dial(1).Status(t.Context(), c.Members[1].URL(clustertest.Client))
	testkit.Check(t, err)

	c.RefusesStart(0, "a peer is running etcd")
	_, _ = c.Members[1].Stop(), c.Members[2].Stop()
	c.Members[0].Launch()
	c.Members[0].AwaitLog("waiting for the other members")
	c.Start()
	for i := range 3 {
		got, _ := fixture.Dump(t, c.Dial(i))
		fixture.SameDump(t, fmt.Sprint("member ", i), got, want)
		if files, _ := filepath.Glob(filepath.Join(c.Members[i].DataDir, "member*")); len(files) != 1 || !strings.Contains(files[0], "member.imported-") {
			t.Errorf("etcd's files of member %d: got %v, want only member.imported-*", i, files)
		}
	}
	after, err := c.Dial(1).Status(t.Context(), c.Members[1].URL(clustertest.Client))
	testkit.Check(t, err)
	if after.Header.ClusterId != before.Header.ClusterId || after.Header.MemberId != before.Header.MemberId {
		t.Errorf("the IDs changed from %v to %v, want no change", before.Header, after.Header)
	}
}
