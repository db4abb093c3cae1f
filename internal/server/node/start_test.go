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
	"holdfast.dev/holdfast/internal/server/node"
)

// TestJoinOrNothing: a member that should join never creates a cluster, even without a usable token.
func TestJoinOrNothing(t *testing.T) {
	t.Parallel()
	empty := filepath.Join(t.TempDir(), "token")
	check(t, os.WriteFile(empty, []byte("\n"), 0o600))
	for name, spoil := range map[string]func(m *member){
		"empty file":     func(m *member) { m.config.JoinFile = empty },
		"no file":        func(m *member) { m.config.JoinFile = empty + "-missing" },
		"empty variable": func(m *member) { m.config.MustJoin = true },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := server(t, "one")
			spoil(m)
			m.refuses("holdfast token create")
			m.refuses("there is no join token") // again, over what the first start left
			m.config.JoinFile, m.config.MustJoin = "", false
			m.start()
		})
	}
}

// TestFailbackJoinsOrNothing: a host that is restarted before it has joined during a failback
// creates no empty cluster, and can still join.
func TestFailbackJoinsOrNothing(t *testing.T) {
	t.Parallel()
	one, two := server(t, "one"), server(t, "two")
	check(t, node.MarkJoining(two.config, two.env(), node.RemoteCluster{Left: 1}, true))
	two.refuses("cannot create an empty cluster")
	one.start()
	two.config.Join = one.token()
	two.start()
}

// TestJoinPortTaken: a new member that could not serve does not join. Its token stays good, and the cluster has no member that never starts.
func TestJoinPortTaken(t *testing.T) {
	t.Parallel()
	one, two := server(t, "one"), server(t, "two")
	one.start()
	two.config.Join = one.token()
	for _, urls := range []config.URLs{two.config.Listen.Peer, two.config.Listen.Client, two.config.Listen.Public} {
		l, err := net.Listen("tcp", urls[0].Host)
		check(t, err)
		two.refuses("another process is using that port")
		check(t, l.Close())
	}
	list, err := one.client().MemberList(timeout(t))
	check(t, err)
	if len(list.Members) != 1 {
		t.Errorf("the cluster has a member that never starts: %v", list.Members)
	}
	two.start()
}

// TestTokenOfMember: an existing member accepts the old token of its own cluster, which may stay in the unit file; a token of another cluster is an
// error.
func TestTokenOfMember(t *testing.T) {
	t.Parallel()
	one, other := server(t, "one"), server(t, "other")
	one.start()
	other.start()
	own, foreign := one.token(), other.token()
	one.stop()
	file := filepath.Join(t.TempDir(), "token")
	one.config.JoinFile = file // which is gone
	one.start()
	one.stop()
	check(t, os.WriteFile(file, []byte(own), 0o600))
	one.start()
	one.stop()
	check(t, os.WriteFile(file, []byte(foreign), 0o600))
	one.refuses("the join token and the data directory belong to different clusters")
	one.config.JoinFile, one.config.Join = "", foreign
	one.refuses("empty --data-dir")
}

// TestNewHostName: the certificate of a member that is started with another name contains the new name at once, and still the former one.
func TestNewHostName(t *testing.T) {
	t.Parallel()
	m := server(t, "one")
	m.config.Advertise.Host = "old.example.com"
	m.start()
	m.stop()
	first := *m.config
	m.config.Advertise.Host, m.config.Advertise.Client, m.config.Advertise.Peer = "fd00::7", nil, nil
	m.start()
	for _, host := range []string{"fd00::7", "old.example.com", "127.0.0.1"} {
		if err := m.shown().VerifyHostname(host); err != nil {
			t.Error(err)
		}
	}
	serial := m.serial()
	m.stop()
	m.start()
	if m.serial() != serial {
		t.Error("a certificate that has all names was made anew")
	}
	m.stop()
	*m.config = first
	m.start()
	if m.serial() != serial {
		t.Error("a former name needed a new certificate")
	}
}

// TestAdminWithoutHome: the client context of a server without a home directory is beside the data, and no certificate is issued that could not be
// stored.
func TestAdminWithoutHome(t *testing.T) {
	t.Parallel()
	m := server(t, "one")
	m.user = ""
	m.start()
	m.logs("XDG_CONFIG_HOME=" + m.config.DataDir + ".config holdfast ctl")
	m.user = m.config.DataDir + ".config"
	put(t, m.client(), "k", "v")

	m = server(t, "two")
	m.user = filepath.Join(filepath.Dir(m.config.DataDir), "file")
	check(t, os.WriteFile(m.user, nil, 0o600))
	check(t, os.WriteFile(m.config.DataDir+".config", nil, 0o600))
	m.start()
	m.logs("the cluster cannot be administered from this host")
	if n := m.node.RowsForTest(timeout(t), "issued/"); n != 2 {
		t.Errorf("%d certificates were issued, want the member's own two", n)
	}
}

// TestSecondServerKeepsContext: a second server beside the first does not become the current context; one that replaces the first does.
func TestSecondServerKeepsContext(t *testing.T) {
	t.Parallel()
	one, two := server(t, "one"), server(t, "two")
	two.user = one.user
	current := func() string {
		f, err := contexts.Load(one.user)
		check(t, err)
		c, err := f.Get("")
		check(t, err)
		return c.Endpoints[0]
	}
	one.start()
	two.start()
	two.logs("holdfast context use")
	if got := current(); got != one.config.Listen.Client[0].String() {
		t.Errorf("the second server took over: %s", got)
	}
	one.stop()
	check(t, os.RemoveAll(one.config.DataDir))
	one.start()
	f, err := contexts.Load(one.user)
	check(t, err)
	if i := slices.IndexFunc(f.Contexts, func(c contexts.Context) bool { return c.Name == f.Current }); len(f.Contexts) != 3 || i != 2 {
		t.Errorf("a cluster in the place of the first is not the current one: %s", strings.TrimSpace(f.Current))
	}
}
