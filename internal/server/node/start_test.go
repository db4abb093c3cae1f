package node_test

import (
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/server/failover"
)

// TestJoinOrNothing: a member that should join never creates a cluster, even without a usable token.
func TestJoinOrNothing(t *testing.T) {
	t.Parallel()
	empty := filepath.Join(t.TempDir(), "token")
	check(t, os.WriteFile(empty, []byte("\n"), 0o600))
	for name, spoil := range map[string]func(m *testMember){
		"empty file":     func(m *testMember) { m.Config.JoinFile = empty },
		"no file":        func(m *testMember) { m.Config.JoinFile = empty + "-missing" },
		"empty variable": func(m *testMember) { m.Config.MustJoin = true },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := server(t, "one")
			spoil(m)
			m.StartFails("holdfast token create")
			m.StartFails("there is no join token") // again, over what the first start left
			m.Config.JoinFile, m.Config.MustJoin = "", false
			m.Start()
		})
	}
}

// TestFailbackJoinsOrNothing: a host that is restarted before it has joined during a failback
// creates no empty cluster, and can still join.
func TestFailbackJoinsOrNothing(t *testing.T) {
	t.Parallel()
	one, two := server(t, "one"), server(t, "two")
	check(t, failover.MarkJoining(two.Config, two.Env, failover.RemoteCluster{Left: 1}, true))
	two.StartFails("cannot create an empty cluster")
	formCluster(one, two)
}

// TestJoinPortTaken: a new member that could not serve does not join. Its token stays good, and the cluster has no member that never starts.
func TestJoinPortTaken(t *testing.T) {
	t.Parallel()
	one, two := server(t, "one"), server(t, "two")
	one.Start()
	two.Config.Join = one.token()
	for _, urls := range []config.URLs{two.Config.Listen.Peer, two.Config.Listen.Client, two.Config.Listen.Public} {
		l, err := net.Listen("tcp", urls[0].Host)
		check(t, err)
		two.StartFails("another process is using that port")
		check(t, l.Close())
	}
	list, err := one.client().MemberList(timeout(t))
	check(t, err)
	if len(list.Members) != 1 {
		t.Errorf("the cluster has a member that never starts: %v", list.Members)
	}
	two.Start()
}

// TestTokenOfMember: an existing member accepts the old token of its own cluster, which may stay in the unit file; a token of another cluster is an
// error.
func TestTokenOfMember(t *testing.T) {
	t.Parallel()
	one, other := server(t, "one"), server(t, "other")
	one.Start()
	other.Start()
	own, foreign := one.token(), other.token()
	one.Stop()
	file := filepath.Join(t.TempDir(), "token")
	one.Config.JoinFile = file // which is gone
	one.Start()
	one.Stop()
	check(t, os.WriteFile(file, []byte(own), 0o600))
	one.Start()
	one.Stop()
	check(t, os.WriteFile(file, []byte(foreign), 0o600))
	one.StartFails("the join token and the data directory belong to different clusters")
	one.Config.JoinFile, one.Config.Join = "", foreign
	one.StartFails("empty --data-dir")
}

// TestNewHostName: the certificate of a member that is started with another name contains the new name at once, and still the former one.
func TestNewHostName(t *testing.T) {
	t.Parallel()
	m := server(t, "one")
	m.Config.Advertise.Host = "old.example.com"
	m.Start()
	m.Stop()
	first := *m.Config
	m.Config.Advertise.Host, m.Config.Advertise.Client, m.Config.Advertise.Peer = "fd00::7", nil, nil
	m.Start()
	for _, host := range []string{"fd00::7", "old.example.com", "127.0.0.1"} {
		if err := m.shown().VerifyHostname(host); err != nil {
			t.Error(err)
		}
	}
	serial := m.serial()
	m.Stop()
	m.Start()
	if m.serial() != serial {
		t.Error("a certificate that has all names was made anew")
	}
	m.Stop()
	*m.Config = first
	m.Start()
	if m.serial() != serial {
		t.Error("a former name needed a new certificate")
	}
}

// TestAdminWithoutHome: the client context of a server without a home directory is beside the data, and no certificate is issued that could not be
// stored.
func TestAdminWithoutHome(t *testing.T) {
	t.Parallel()
	m := server(t, "one")
	m.Env.UserConfigDir = ""
	m.Start()
	m.AwaitLog("XDG_CONFIG_HOME=" + m.Config.DataDir + ".config holdfast ctl")
	m.Env.UserConfigDir = m.Config.DataDir + ".config"
	put(t, m.client(), "k", "v")

	m = server(t, "two")
	m.Env.UserConfigDir = filepath.Join(filepath.Dir(m.Config.DataDir), "file")
	check(t, os.WriteFile(m.Env.UserConfigDir, nil, 0o600))
	check(t, os.WriteFile(m.Config.DataDir+".config", nil, 0o600))
	m.Start()
	m.AwaitLog("the cluster cannot be administered from this host")
	if n := m.Node.RowsForTest(timeout(t), "issued/"); n != 2 {
		t.Errorf("%d certificates were issued, want the member's own two", n)
	}
}

// TestSecondServerKeepsContext: a second server beside the first does not become the current context; one that replaces the first does.
func TestSecondServerKeepsContext(t *testing.T) {
	t.Parallel()
	one, two := server(t, "one"), server(t, "two")
	two.Env.UserConfigDir = one.Env.UserConfigDir
	current := func() string {
		f, err := contexts.Load(one.Env.UserConfigDir)
		check(t, err)
		c, err := f.Get("")
		check(t, err)
		return c.Endpoints[0]
	}
	one.Start()
	two.Start()
	two.AwaitLog("holdfast context use")
	if got := current(); got != one.Config.Listen.Client[0].String() {
		t.Errorf("the second server took over: %s", got)
	}
	one.Stop()
	check(t, os.RemoveAll(one.Config.DataDir))
	one.Start()
	f, err := contexts.Load(one.Env.UserConfigDir)
	check(t, err)
	if i := slices.IndexFunc(f.Contexts, func(c contexts.Context) bool { return c.Name == f.Current }); len(f.Contexts) != 3 || i != 2 {
		t.Errorf("a cluster in the place of the first is not the current one: %s", strings.TrimSpace(f.Current))
	}
}
