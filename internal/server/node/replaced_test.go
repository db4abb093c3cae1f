package node_test

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestMemberExitsWithoutItsDirectory(t *testing.T) {
	t.Parallel()
	for _, m := range []*inprocess.Member{inprocess.NewEtcd(t, 1)[0], inprocess.NewConsul(t, "one")} {
		m.Start()
		testkit.Check(t, os.Rename(m.Config.DataDir, m.Config.DataDir+".moved"))
		if err := m.Wait(); !errors.Is(err, datadir.ErrReplaced) {
			t.Errorf("%s: got %v, want ErrReplaced", m.Config.Mode, err)
		}
	}
}

func TestWaitingMemberExitsWithoutItsDirectory(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	secret, err := certs.NewJoinSecret(rand.Reader)
	testkit.Check(t, err)
	c := &m.Config.Cluster
	c.Members = []string{"one=" + m.Config.Listen.Public[0].Host, "two=" + inprocess.Address(t)}
	c.SecretFile = filepath.Join(m.Dir, "join-secret")
	testkit.Check(t, os.WriteFile(c.SecretFile, []byte(secret.Text()), 0o600))
	move := sync.OnceFunc(func() { testkit.Check(t, os.Rename(m.Config.DataDir, m.Config.DataDir+".moved")) })
	m.Env.Waiting = func(string) { move() }
	if err := m.TryLaunch(); !errors.Is(err, datadir.ErrReplaced) {
		t.Errorf("got %v, want ErrReplaced", err)
	}
}
