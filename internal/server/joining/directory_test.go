package joining_test

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestReplaceDeadDisk empties the disk of a member and starts it again with a token: it is a member anew, without a person who removes the
// one that it was. The cluster has three voters afterwards, nothing acknowledged is lost, and the certificates of the old one are revoked.
func TestReplaceDeadDisk(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	members := []*inprocess.Member{inprocess.NewServer(t, "m0"), inprocess.NewServer(t, "m1"), inprocess.NewServer(t, "m2")}
	for _, m := range members {
		m.Config.Raft.StrictReconfig = true
	}
	inprocess.FormCluster(members...)
	one, last := members[0], members[2]
	inprocess.Put(t, last.Client(), "k", "v")
	before := one.MemberNamed(last.Config.Name)
	held := one.CARows(inprocess.Context(t), fmt.Sprintf("of/%016x/", before.ID))
	last.Stop()
	inprocess.Put(t, one.Client(), "k", "v2")
	testkit.Until(t, "the status shows the lost connection", func() bool { // it is up to a tick old
		return !slices.ContainsFunc(one.Node.Replica.Status().Peers, func(p replica.PeerStatus) bool { return p.ID == before.ID && !p.ActiveSince.IsZero() })
	})
	testkit.Check(t, os.RemoveAll(last.Config.DataDir))
	last.Config.Join = one.JoinToken()
	last.Start()
	inprocess.WantKey(t, last.Client(), "k", "v2")
	after := one.MemberNamed(last.Config.Name)
	if after.ID == before.ID || after.IsLearner || !slices.Equal(after.PeerURLs, before.PeerURLs) {
		t.Errorf("it was %v and is %v", before, after)
	}
	list, err := one.Client().MemberList(inprocess.Context(t))
	testkit.Check(t, err)
	if len(list.Members) != 3 {
		t.Errorf("members: %v", list.Members)
	}
	if held == 0 {
		t.Error("the lost member had no certificates")
	}
	testkit.Until(t, "the lost member's certificates are revoked", func() bool {
		return one.CARows(inprocess.Context(t), fmt.Sprintf("of/%016x/", before.ID)) == 0
	})
	members[1].Stop() // the new one counts
	inprocess.Put(t, one.Client(), "k", "v3")
	inprocess.WantKey(t, last.Client(), "k", "v3")
}

// TestReinstalledMember starts a member of a static cluster on an empty disk, with its former options. It stops with a hint, and following
// the hint brings it back.
func TestReinstalledMember(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	members := inprocess.NewEtcd(t, 3)
	inprocess.Start(members...)
	cl := inprocess.Dial(t, members[0])
	inprocess.Put(t, cl, "k", "v")
	last := members[2]
	last.Stop()
	testkit.Check(t, errors.Join(os.RemoveAll(last.Config.DataDir), os.Remove(last.Config.DataDir+".kek")))
	last.Launch()
	err := last.Wait()
	if text := inprocess.ErrorText(err); !errors.Is(err, replica.ErrOtherDirectory) || !strings.Contains(text, "`etcdctl member remove ") || strings.Contains(text, "goroutine") {
		t.Fatalf("the member exited with %s, want ErrOtherDirectory and a hint to remove it", text)
	}

	list, err := cl.MemberList(inprocess.Context(t))
	testkit.Check(t, err)
	i := slices.IndexFunc(list.Members, func(m *etcdserverpb.Member) bool { return m.Name == last.Config.Name })
	testkit.Until(t, "the cluster no longer counts the member as connected", func() bool {
		_, err = cl.MemberRemove(inprocess.Context(t), list.Members[i].ID)
		return !errors.Is(err, rpctypes.ErrUnhealthy)
	})
	testkit.Check(t, err)
	testkit.Until(t, "the members have been connected long enough to add one", func() bool {
		_, err = cl.MemberAdd(inprocess.Context(t), last.Config.Advertise.Peer.Strings())
		return !errors.Is(err, rpctypes.ErrUnhealthy)
	})
	testkit.Check(t, err)
	testkit.Check(t, os.RemoveAll(last.Config.DataDir))
	last.Config.Bootstrap.State = "existing"
	last.Start()
	inprocess.WantKey(t, inprocess.Dial(t, last), "k", "v")
}

// TestCopyOfSoleMember starts a copy of the only member's directory at another address: only the running member can refuse it.
func TestCopyOfSoleMember(t *testing.T) {
	t.Parallel()
	for _, pair := range [][2]*inprocess.Member{{inprocess.NewServer(t, "one"), inprocess.NewServer(t, "one")}, {inprocess.NewEtcd(t, 1)[0], inprocess.NewEtcd(t, 1)[0]}} {
		one, second := pair[0], pair[1]
		one.Config.Seal.KEK = "file:" + one.Config.DataDir + ".key"
		second.Config.Seal.KEK = one.Config.Seal.KEK
		one.Start()
		one.Stop()
		testkit.Check(t, os.CopyFS(second.Config.DataDir, os.DirFS(one.Config.DataDir)))
		one.Start()
		second.StartFails("another process is already running as this member")
		one.Stop()
		second.Start() // the first one is gone: this is the member, moved
	}
}

// TestReinstalledMemberWithCertificates is taken in anew with the options that it had, because its peer certificate proves who it is. It is
// killed on the way, and goes on.
func TestReinstalledMemberWithCertificates(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	for _, state := range []string{"new", "existing"} {
		t.Run(state, func(t *testing.T) {
			t.Parallel()
			ca := testca.New(t, "peers")
			peer := ca.Issue("peer")
			files := config.TLSFiles{CertFile: peer.CertFile(), KeyFile: peer.KeyFile(), ClientCertAuth: true, TrustedCAFile: ca.CertFile()}
			members := inprocess.NewEtcd(t, 3, func(_ int, c *config.Config) {
				c.TLS.Peer = files
				c.Listen.Peer = config.MustURLs("https://" + c.Listen.Peer[0].Host)
			})
			inprocess.Start(members...)
			one, last := members[0], members[2]
			cl := inprocess.Dial(t, one)
			inprocess.Put(t, cl, "k", "v")
			before := one.MemberNamed(last.Config.Name)
			last.Stop()
			testkit.Check(t, errors.Join(os.RemoveAll(last.Config.DataDir), os.Remove(last.Config.DataDir+".kek")))
			last.Config.Bootstrap.State = state
			last.Launch() // returns when it has been taken in
			last.Stop()
			last.Start()
			inprocess.WantKey(t, inprocess.Dial(t, last), "k", "v")
			after := one.MemberNamed(last.Config.Name)
			if after.ID == before.ID || after.IsLearner || !slices.Equal(after.PeerURLs, before.PeerURLs) {
				t.Errorf("it was %v and is %v", before, after)
			}
			members[1].Stop()
			inprocess.Put(t, cl, "k", "v2")
			inprocess.WantKey(t, inprocess.Dial(t, last), "k", "v2")
		})
	}
}
