package e2e

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestNoPlaintextReachesFilesOrLogs writes unique markers as keys, values, user, role and password. It then causes everything that copies data (compaction, flushes, a
// snapshot to a lagging member, restarts), and searches for the markers in every file of every data directory, in the temporary directory and in
// the logs.
func TestNoPlaintextReachesFilesOrLogs(t *testing.T) {
	t.Parallel()
	c := fixture.WithClients(t, clustertest.New(t, clustertest.Etcd, 3, clustertest.Flags("--snapshot-count", "200", "--snapshot-catchup-entries", "50", "--log-level", "debug")))
	temp := c.Path("tmp")
	testkit.Check(t, os.Mkdir(temp, 0o700))
	for _, m := range c.Members {
		m.Env = []string{"TMPDIR=" + temp}
	}
	c.Start()
	mark := fmt.Sprintf("canary%d", time.Now().UnixNano())
	key, value, user, role, password := "k-"+mark, "v-"+mark, "u-"+mark, "r-"+mark, "p-"+mark

	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	cl := c.Dial(0, 1)
	lease, err := cl.Grant(ctx, 3600)
	testkit.Check(t, err)
	_, err = cl.Put(ctx, key, value, clientv3.WithLease(lease.ID))
	testkit.Check(t, err)
	c.MustCtl("role", "add", role)
	c.MustCtl("role", "grant-permission", role, "readwrite", key)
	c.MustCtl("user", "add", user+":"+password)
	c.MustCtl("user", "grant-role", user, role)
	c.MustCtl("user", "add", "root:"+password)
	c.MustCtl("user", "grant-role", "root", "root")
	c.MustCtl("auth", "enable")
	if out, err := c.Etcdctl("--user", user+":"+password, "get", key, "--print-value-only"); err != nil || strings.TrimSpace(out) != value {
		t.Fatalf("the user cannot read its key: %v\n%s", err, out)
	}
	if out, err := c.Etcdctl("--user", user+":wrong-"+password, "get", key); err == nil {
		t.Fatalf("a wrong password was accepted: %s", out)
	}
	if out, err := c.Etcdctl("--user", "root:"+password, "auth", "disable"); err != nil {
		t.Fatalf("auth disable: %v\n%s", err, out)
	}

	// A member that lags far enough gets a snapshot.
	c.Members[2].Kill()
	c.Settle()
	fixture.InParallel(t, 16, 3000, func(i int) error {
		_, err := cl.Put(ctx, fmt.Sprintf("%s-%d", key, i%50), strings.Repeat(value, 20))
		return err
	})
	got, err := cl.Get(ctx, key)
	testkit.Check(t, err)
	_, err = cl.Compact(ctx, got.Header.Revision, clientv3.WithCompactPhysical())
	testkit.Check(t, err)
	for i := range 2 {
		_, err = cl.Defragment(ctx, c.Members[i].URL(clustertest.Client))
		testkit.Check(t, err)
	}
	c.Members[2].Start()
	c.Members[2].AwaitLog("installed a snapshot")
	late := c.Dial(2)
	got, err = late.Get(ctx, key)
	testkit.Check(t, err)
	if len(got.Kvs) != 1 || string(got.Kvs[0].Value) != value {
		t.Fatalf("the lagging member does not have the key: %v", got)
	}
	c.Members[0].Kill()
	c.Members[0].Start()
	for _, m := range c.Members {
		if err := m.Stop(); err != nil {
			t.Errorf("a member did not exit cleanly: %v\n%s", err, m.Log.Tail())
		}
	}

	files, size := 0, int64(0)
	search := func(where string, data []byte) {
		for what, marker := range map[string]string{"key": key, "value": value, "user": user, "role": role, "password": password, "marker": mark} {
			for _, form := range []string{marker, hex.EncodeToString([]byte(marker)), base64.RawStdEncoding.EncodeToString([]byte(marker))} {
				if i := bytes.Index(data, []byte(form)); i >= 0 {
					t.Errorf("the %s is readable in %s at %d, as %s", what, where, i, form)
				}
			}
		}
	}
	testkit.Check(t, filepath.WalkDir(c.Dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		data, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		files, size = files+1, size+int64(len(data))
		search(path, append([]byte(filepath.Base(path)+"\n"), data...))
		return nil
	}))
	for i, m := range c.Members {
		search(fmt.Sprintf("the log of member %d", i), []byte(m.Log.String()))
	}
	t.Logf("searched %d files, %d bytes, and the logs of %d members", files, size, len(c.Members))
	if files < 10 {
		t.Errorf("only %d files: the search did not look at the data directories", files)
	}
}
