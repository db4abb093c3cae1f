package packages

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// architectures returns the amd64 binary, and a script that runs the packaged arm64 binary under
// qemu. The script cannot run `holdfast ctl`, which executes the binary again.
func architectures(t *testing.T) (amd64, arm64 string) {
	fixture.Require(t, "qemu-aarch64-static")
	archive := currentPackages(t, "arm64").file(t, "*-linux-arm64.tar.gz")
	dir := t.TempDir()
	fixture.Run(t, "tar", "-xzf", archive, "-C", dir, "--strip-components=1")
	amd64, arm64 = clustertest.Binary(t), filepath.Join(dir, "holdfast")
	testkit.Check(t, os.WriteFile(arm64, []byte("#!/bin/sh\n"+`exec qemu-aarch64-static "${0%/*}/bin/holdfast" "$@"`), 0o700))
	for binary, want := range map[string]string{amd64: "linux/amd64", arm64: "linux/arm64"} {
		if got := fixture.Run(t, binary, "version"); !strings.Contains(got, want) {
			t.Fatalf("%s is not built for %s:\n%s", binary, want, got)
		}
	}
	return amd64, arm64
}

// sizedValues records values of 1 byte to 1 MiB by key.
type sizedValues map[string]string

// add writes one value of each power of two. Half of each value can be compressed.
func (v sizedValues) add(c *fixture.TestCluster, member int) {
	for size := 1; size <= 1<<20; size *= 2 {
		key, value := fmt.Sprint("sized/", len(v)), make([]byte, size)
		rand.Read(value[size/2:])
		v[key] = string(value)
		c.RetryRequest(member, "a put", func(ctx context.Context, cl *clientv3.Client) error {
			_, err := cl.Put(ctx, key, v[key])
			return err
		})
	}
}

// verify reads every value from every member, and compares the members' hashes.
func (v sizedValues) verify(c *fixture.TestCluster) {
	c.T.Helper()
	for i, m := range c.Members {
		got, err := c.Dial(i).Get(c.T.Context(), "sized/", clientv3.WithPrefix())
		testkit.Check(c.T, err)
		if len(got.Kvs) != len(v) {
			c.T.Errorf("%s has %d keys, want %d", m, len(got.Kvs), len(v))
		}
		for _, kv := range got.Kvs {
			if string(kv.Value) != v[string(kv.Key)] {
				c.T.Errorf("%s has a wrong value for %s", m, kv.Key)
			}
		}
	}
	c.SameHashes()
}

// TestARM64WorksWithAMD64 has subtests, so that it builds the packages for arm64 only once.
func TestARM64WorksWithAMD64(t *testing.T) {
	amd64, arm64 := architectures(t)
	t.Run("members-agree", func(t *testing.T) { membersAgree(t, amd64, arm64) })
	t.Run("restore", func(t *testing.T) { restoreEachOthersBackups(t, amd64, arm64) })
}

func membersAgree(t *testing.T, amd64, arm64 string) {
	config := filepath.Join(t.TempDir(), "holdfast.yaml")
	testkit.Check(t, os.WriteFile(config, []byte("raft: {snapshot-count: 10, snapshot-catchup-entries: 5}\n"), 0o600))
	c := fixture.WithClients(t, clustertest.New(t, clustertest.Server, 3, clustertest.Flags("--config", config)))
	c.Members[1].Binary = arm64
	c.Start()
	values := sizedValues{}
	for i, leader := range c.Members[:2] {
		lagging := c.Members[1-i] // has the other architecture
		leader.Eventually(leader.Name+" is the leader", func() error {
			view, err := leader.View()
			if err != nil || view.Leader == view.Self {
				return err
			}
			err = c.Leader().Call(clustertest.Client, "POST /v3/maintenance/transfer-leadership", map[string]string{"targetID": view.Self}, nil)
			return fmt.Errorf("%s was the leader (transfer: %v)", view.Leader, err)
		})
		values.add(c, 1-i)
		values.verify(c)

		const sending = "sending a snapshot"
		before := strings.Count(leader.Log.String(), sending)
		lagging.Kill()
		values.add(c, i)
		for n := range 500 {
			c.Put("filler", strconv.Itoa(n))
		}
		c.Start()
		lagging.AwaitLog("installed a snapshot")
		if strings.Count(leader.Log.String(), sending) == before {
			t.Errorf("%s did not receive its snapshot from %s", lagging, leader)
		}
		values.verify(c)
	}

	// Each architecture recovers the data directory of the other after a crash.
	for _, m := range c.Members {
		m.Kill()
	}
	c.Members[0].Binary, c.Members[1].Binary = arm64, amd64
	c.Start()
	values.verify(c)
}

func restoreEachOthersBackups(t *testing.T, amd64, arm64 string) {
	for _, way := range []struct{ name, from, to string }{{"to-arm64", amd64, arm64}, {"to-amd64", arm64, amd64}} {
		t.Run(way.name, func(t *testing.T) {
			c := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1, func(h *clustertest.Host) { h.Binary = way.from }))
			values, m := sizedValues{}, c.Members[0]
			values.add(c, 0)
			testkit.Check(t, os.WriteFile(c.Path("code"), []byte(c.Must("backup", "recovery", "create")), 0o600))
			c.Must("backup", "create", "all.backup")
			m.Kill()

			m.Binary, m.DataDir = way.to, c.Path("restored")
			c.Must("restore", "all.backup", "--code-file", "code", "--name", m.Name, "--data-dir", m.DataDir, "--advertise-host", m.IP)
			c.Start()
			values.add(c, 0)
			values.verify(c)
		})
	}
}
