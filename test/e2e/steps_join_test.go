package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// TestKilledJoin has a running member join another cluster by `holdfast join`, and kills it at its steps. Started again, it is either what it
// was, and joins by the same token, or a member of the other cluster.
func TestKilledJoin(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("minutes; `make test-steps` runs it")
	}
	killInLanes(t, 20, func(t *testing.T) func(int) string {
		s := newSecured(t, 1)
		s.must("ctl", "put", "k", "v")
		j := &joining{t: t, secured: s, client: s.dial(t), kill: newKiller(t), ports: freePorts(t, 3)}
		return j.join
	})
}

// joining is a cluster that a member joins again and again.
type joining struct {
	t       *testing.T
	secured *secured
	client  *clientv3.Client
	kill    killer
	ports   []int // of the member that joins
}

// join has a new member join, which is killed before its nth step. before is what that was; empty: it has joined sooner.
func (j *joining) join(n int) (before string) {
	t, s := j.t, j.secured
	t.Helper()
	binary, err := laboratory()
	check(t, err)
	home := s.path(fmt.Sprint("joiner", n))
	env := []string{"HOME=" + home}
	url := func(i int) string { return fmt.Sprintf("https://127.0.0.1:%d", j.ports[i]) }
	args := []string{
		"server", "--name", "joiner", "--data-dir", filepath.Join(home, "data"), "--advertise-host", "127.0.0.1",
		"--listen-client", url(0), "--listen-public", url(1), "--listen-peer", url(2),
	}
	own := func(args ...string) (string, error) {
		out, err := command(t, env, args...).CombinedOutput()
		return string(out), err
	}
	token := strings.TrimSpace(s.must("token", "create"))
	p := startBinary(t, binary, append(env, j.kill.env()), args...)
	j.kill.at(t, n)
	joins := spawn(t, env, "join", token)
	select {
	case <-joins.done:
	case <-p.done:
		joins.kill()
	}
	if strings.Contains(joins.log.String(), "this host is a member of cluster") { // all steps are done; the process may still be killed at a later one
		return ""
	}
	select {
	case <-p.done:
	case <-time.After(time.Minute):
	}
	_, before, ok := strings.Cut(p.log.String(), "laboratory: killed before ")
	if !ok {
		t.Fatalf("before step %d: %s\n%s", n, joins.log.String(), tail(p.log.String()))
	}
	before = strings.TrimSpace(strings.ReplaceAll(before, s.dir, ""))
	p = start(t, env, args...)
	if out, err := own("ctl", "get", "k"); err != nil || out == "" {
		before += ", and was what it had been"
		if out, err := own("join", token); err != nil {
			t.Fatalf("killed before step %d, %s, it does not join again: %v\n%s", n, before, err, out)
		}
	}
	if out, err := own("ctl", "get", "k"); err != nil || out != "k\nv\n" {
		t.Errorf("killed before step %d it has %q %v", n, out, err)
	}
	j.leave()
	select {
	case <-p.done:
	case <-time.After(30 * time.Second):
		t.Fatalf("the removed member goes on:\n%s", tail(p.log.String()))
	}
	check(t, os.RemoveAll(home))
	return before
}

// leave removes the member that has joined, which the cluster refuses until that has been there for some seconds.
func (j *joining) leave() {
	j.t.Helper()
	var id uint64
	until(j.t, "the member that has joined is to leave", func() error {
		ctx, cancel := context.WithTimeout(j.t.Context(), 5*time.Second)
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
