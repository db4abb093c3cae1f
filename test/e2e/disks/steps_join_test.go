package disks

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestKilledJoinCanBeRepeated has a running member join another cluster by `holdfast join`, and kills it at its steps. Started again, it is either what it
// was, and joins by the same token, or a member of the other cluster.
func TestKilledJoinCanBeRepeated(t *testing.T) {
	t.Parallel()
	steps := killInLanes(t, sample.Pick(100, 20), func(t *testing.T) func(int) string {
		s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1))
		s.Must("ctl", "put", "k", "v")
		j := &joining{TestCluster: s, client: s.Dial(0), kill: newKiller(t)}
		return j.join
	})
	t.Cleanup(func() { record.Figure(t, "interrupted-operation", "A join recovered from %d crashes.", steps.kills) })
}

// joining is a cluster that a member joins again and again.
type joining struct {
	*fixture.TestCluster
	client *clientv3.Client
	kill   killer
}

// join has a new member join, which is killed before its nth step. before is what that was; empty: it has joined sooner.
func (j *joining) join(n int) (before string) {
	t, s := j.T, j.TestCluster
	t.Helper()
	host := s.NewHost(fmt.Sprint("joiner", n))
	host.Name = "joiner"
	token := strings.TrimSpace(s.Must("token", "create"))
	p := j.kill.launch(t, host)
	host.AwaitReady()
	j.kill.at(t, n)
	joins := host.Spawn("join", token)
	select {
	case <-joins.Done():
	case <-p.Done():
		joins.Kill()
	}
	if joins.Log.Contains("this host is a member of cluster") { // all steps are done; the process may still be killed at a later one
		return ""
	}
	select {
	case <-p.Done():
	case <-time.After(time.Minute):
	}
	_, before, ok := strings.Cut(p.Log.String(), "laboratory: killed before ")
	if !ok {
		t.Fatalf("before step %d: %s\n%s", n, joins.Log.String(), p.Log.Tail())
	}
	before = strings.TrimSpace(strings.ReplaceAll(before, s.Dir, ""))
	host.Start()
	p = host.Process
	if out, err := host.Run("ctl", "get", "k"); err != nil || out == "" {
		before += ", and was what it had been"
		if out, err := host.Run("join", token); err != nil {
			t.Fatalf("killed before step %d, %s, it does not join again: %v\n%s", n, before, err, out)
		}
	}
	if out, err := host.Run("ctl", "get", "k"); err != nil || out != "k\nv\n" {
		t.Errorf("killed before step %d the member returns %q (%v), want k=v", n, out, err)
	}
	j.leave()
	select {
	case <-p.Done():
	case <-time.After(30 * time.Second):
		t.Fatalf("the removed member is still running:\n%s", p.Log.Tail())
	}
	testkit.Check(t, os.RemoveAll(host.Dir))
	return before
}

// leave removes the member that has joined, which the cluster refuses until that has been there for some seconds.
func (j *joining) leave() {
	j.T.Helper()
	var id uint64
	testkit.Eventually(j.T, "the member that has joined is removed", func() error {
		ctx, cancel := context.WithTimeout(j.T.Context(), 5*time.Second)
		defer cancel()
		list, err := j.client.MemberList(ctx)
		if err != nil {
			return err
		}
		for _, m := range list.Members {
			if m.Name == "joiner" {
				id = m.ID
			}
		}
		if id == 0 {
			return errors.New("the list does not have it")
		}
		if _, err = j.client.MemberRemove(ctx, id); errors.Is(err, rpctypes.ErrMemberNotFound) {
			return nil // an earlier attempt has removed it
		}
		return err
	})
}
