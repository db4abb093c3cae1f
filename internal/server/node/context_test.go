package node_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestAdminWithoutHome: the client context of a server without a home directory is beside the data, and no certificate is issued that could not be
// stored.
func TestAdminWithoutHome(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Env.UserConfigDir = ""
	m.Start()
	m.AwaitLog("XDG_CONFIG_HOME=" + m.Config.DataDir + ".config holdfast ctl")
	m.Env.UserConfigDir = m.Config.DataDir + ".config"
	inprocess.Put(t, m.Client(), "k", "v")

	m = inprocess.NewServer(t, "two")
	m.Env.UserConfigDir = filepath.Join(filepath.Dir(m.Config.DataDir), "file")
	testkit.Check(t, os.WriteFile(m.Env.UserConfigDir, nil, 0o600))
	testkit.Check(t, os.WriteFile(m.Config.DataDir+".config", nil, 0o600))
	m.Start()
	m.AwaitLog("the cluster cannot be administered from this host")
	if n := m.CARows(inprocess.Context(t), "issued/"); n != 2 {
		t.Errorf("%d certificates were issued, want the member's own two", n)
	}
}

// TestContextListsNewMemberAtOnce: the context does not wait for the periodic renewal, which a stopped clock prevents.
func TestContextListsNewMemberAtOnce(t *testing.T) {
	t.Parallel()
	one, two := inprocess.NewServer(t, "one"), inprocess.NewServer(t, "two")
	now := time.Now().Add(testkit.Patience) // socket deadlines follow this clock, so it must not fall behind
	one.Env.Now = func() time.Time { return now }
	one.Start()
	one.Node.Renewal.Tick(now) // the first tick always renews
	two.Config.Join = one.JoinToken()
	two.Start()
	testkit.Until(t, "the first host's context lists the second member", func() bool {
		f, err := contexts.Load(one.Env.UserConfigDir)
		return err == nil && slices.Contains(f.Contexts[0].Endpoints, two.Config.Listen.Client[0].String())
	})
}

// TestSecondServerKeepsContext: a second server beside the first does not become the current context; one that replaces the first does.
func TestSecondServerKeepsContext(t *testing.T) {
	t.Parallel()
	one, two := inprocess.NewServer(t, "one"), inprocess.NewServer(t, "two")
	two.Env.UserConfigDir = one.Env.UserConfigDir
	current := func() string {
		f, err := contexts.Load(one.Env.UserConfigDir)
		testkit.Check(t, err)
		c, err := f.Get("")
		testkit.Check(t, err)
		return c.Endpoints[0]
	}
	one.Start()
	two.Start()
	two.AwaitLog("holdfast context use")
	if got := current(); got != one.Config.Listen.Client[0].String() {
		t.Errorf("the second server took over: %s", got)
	}
	one.Stop()
	testkit.Check(t, os.RemoveAll(one.Config.DataDir))
	one.Start()
	f, err := contexts.Load(one.Env.UserConfigDir)
	testkit.Check(t, err)
	if i := slices.IndexFunc(f.Contexts, func(c contexts.Context) bool { return c.Name == f.Current }); len(f.Contexts) != 3 || i != 2 {
		t.Errorf("a cluster in the place of the first is not the current one: %s", strings.TrimSpace(f.Current))
	}
}
