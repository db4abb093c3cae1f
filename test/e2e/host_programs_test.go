package e2e

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// webProxy starts `holdfast proxy` in front of a web server.
func webProxy(s *fixture.TestCluster) fixture.HostProgram {
	s.Must("ca", "create", "site", "--mode", "self-signed")
	s.Must("cert", "issue", "site", "--profile", "server", "--name", "site", "--host", "127.0.0.1", "--out", "site")
	behind := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	s.T.Cleanup(behind.Close)
	front := &fixture.CertHost{S: s, Address: fmt.Sprint("127.0.0.1:", testkit.FreePort(s.T))}
	client := func(name string) *tls.Config {
		s.Must("cert", "issue", "site", "--profile", "client", "--name", name, "--out", name)
		return (&fixture.CertHost{S: s, Name: name}).TLS()
	}
	stays, leaves := client("stays"), client("leaves")
	args := []string{"proxy", s.Path("site"), "--listen", front.Address, "--to", behind.Listener.Addr().String()}
	proxy := s.NewHost("app").Spawn(args...)
	return fixture.HostProgram{
		Name: "the proxy", Origin: s.Path("site", "renew.yaml"),
		Works: func() error { return front.Ask(stays) },
		Restart: func() {
			testkit.Check(s.T, proxy.Stop())
			proxy = s.NewHost("app").Spawn(args...)
		},
		Revoke:  []string{"cert", "revoke", "site", "--name", "leaves"},
		Refuses: func() bool { return front.Ask(leaves) != nil && front.Ask(stays) == nil },
	}
}

// TestHostProgramsFollowClusterChanges is TestAPIServerAndDockerFollowClusterChanges with one member, and without other programs.
func TestHostProgramsFollowClusterChanges(t *testing.T) {
	t.Parallel()
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1))
	fixture.FollowsCluster(t, s, fixture.KMSPlugin(s), webProxy(s))
}

// TestHostProgramsReturnToPreviousCluster: the successor is lost, and an admin makes the former cluster writable again.
// Programs return to it, and follow its revocations even after the successor has come back.
func TestHostProgramsReturnToPreviousCluster(t *testing.T) {
	t.Parallel()
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1))
	plugin, proxy := fixture.KMSPlugin(s), webProxy(s)
	programs := []fixture.HostProgram{plugin, proxy}
	fixture.AllWork(t, "at first", programs)
	b := fixture.FailOver(s, programs)
	for _, p := range programs {
		p.Knows(t, "former:")
	}
	b.Kill()
	s.Must("read-only", "off")
	fixture.AllWork(t, "after the return", programs)

	b.Launch()
	b.AwaitLog(clustertest.ReadyLine)
	testkit.Until(t, "the successor is read-only", func() bool {
		out, err := b.Run("ctl", "put", "key", "value")
		return err != nil && strings.Contains(out, "read-only")
	})
	s.Must(proxy.Revoke...)
	testkit.Until(t, "the proxy refuses a client that the cluster has revoked", proxy.Refuses)
}

// TestHostsBehindAreListed: rotate status names the programs that are off when a new root is staged,
// until they run again.
func TestHostsBehindAreListed(t *testing.T) {
	t.Parallel()
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1))
	b := fixture.StartStandby(t, s)
	s.Must("kms", "enroll", "control-plane", "--out", "kms")
	s.Must("ca", "create", "site", "--mode", "self-signed")
	s.Must("cert", "issue", "site", "--profile", "server", "--name", "front", "--host", "127.0.0.1", "--out", "site")
	ports := []int{testkit.FreePort(t), testkit.FreePort(t)}
	startAll := func() []*testkit.Process {
		return []*testkit.Process{
			s.NewHost("app").Spawn("kms", "--listen", "unix://"+s.Path("kms.sock"), "--identity", s.Path("kms")),
			s.NewHost("app").Spawn("proxy", s.Path("site"), "--listen", fmt.Sprint("127.0.0.1:", ports[0]), "--to", fmt.Sprint("127.0.0.1:", ports[1])),
		}
	}
	behind := func() (subjects []string) {
		var status struct{ Hosts []struct{ Subject string } }
		testkit.Check(t, json.Unmarshal([]byte(s.Must("rotate", "status", "--output", "json")), &status))
		for _, h := range status.Hosts {
			subjects = append(subjects, h.Subject)
		}
		slices.Sort(subjects)
		return subjects
	}
	for _, p := range append(startAll(), b.Process) {
		p.AwaitLog("reported this host's trusted CAs to the cluster")
		testkit.Check(t, p.Stop())
	}
	s.Must("rotate", "ca")
	if got, want := behind(), []string{"/CN=control-plane", "/CN=front", "/CN=standby"}; !slices.Equal(got, want) {
		t.Errorf("the outdated hosts are %q, want %q", got, want)
	}
	startAll()
	b.Start()
	testkit.Until(t, "all have caught up", func() bool { return behind() == nil })
}
