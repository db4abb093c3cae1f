package e2e

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	kms "k8s.io/kms/apis/v2"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// hostProgram is a program on a host that no admin touches after its first start.
type hostProgram struct {
	name    string
	origin  string // the file in which it stores where the cluster is
	works   func() error
	restart func()

	// A program that checks clients has these too.
	revoke  []string // arguments that revoke one of its clients
	refuses func() bool
}

// knows waits until the program has stored a public port of the cluster.
func (p hostProgram) knows(t *testing.T, address string) {
	t.Helper()
	testkit.Until(t, p.name+" stores "+address, func() bool {
		text, err := os.ReadFile(p.origin)
		return err == nil && strings.Contains(string(text), address)
	})
}

// kmsPlugin starts `holdfast kms` at the socket kms.sock. It works if it decrypts its first ciphertext.
func kmsPlugin(s *testCluster) hostProgram {
	s.Must("kms", "enroll", "control-plane", "--out", "kms")
	socket := "unix://" + s.Path("kms.sock")
	args := []string{"kms", "--listen", socket, "--identity", s.Path("kms")}
	plugin := s.NewHost("app").Spawn(args...)
	var first *kms.EncryptResponse
	return hostProgram{
		name: "the KMS plugin", origin: s.Path("kms", "renew.yaml"),
		restart: func() {
			check(s.t, plugin.Stop())
			plugin = s.NewHost("app").Spawn(args...)
		},
		works: func() error {
			conn, err := grpc.NewClient(socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
			check(s.t, err)
			defer conn.Close()
			ctx, cancel := context.WithTimeout(s.t.Context(), 10*time.Second)
			defer cancel()
			client := kms.NewKeyManagementServiceClient(conn)
			if first == nil {
				if first, err = client.Encrypt(ctx, &kms.EncryptRequest{Plaintext: []byte("seed")}); err != nil {
					return err
				}
			}
			got, err := client.Decrypt(ctx, &kms.DecryptRequest{Ciphertext: first.Ciphertext, KeyId: first.KeyId, Annotations: first.Annotations})
			if err == nil && string(got.Plaintext) != "seed" {
				s.t.Fatalf("the plugin decrypts %q, want seed", got.Plaintext)
			}
			return err
		},
	}
}

// webProxy starts `holdfast proxy` in front of a web server.
func webProxy(s *testCluster) hostProgram {
	s.Must("ca", "init", "site", "--mode", "self-signed")
	s.Must("ca", "issue", "site", "--profile", "server", "--name", "site", "--host", "127.0.0.1", "--out", "site")
	behind := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	s.t.Cleanup(behind.Close)
	front := &certHost{s: s, address: fmt.Sprint("127.0.0.1:", testkit.FreePort(s.t))}
	client := func(name string) *tls.Config {
		s.Must("ca", "issue", "site", "--profile", "client", "--name", name, "--out", name)
		return (&certHost{s: s, name: name}).tls()
	}
	stays, leaves := client("stays"), client("leaves")
	args := []string{"proxy", s.Path("site"), "--listen", front.address, "--to", behind.Listener.Addr().String()}
	proxy := s.NewHost("app").Spawn(args...)
	return hostProgram{
		name: "the proxy", origin: s.Path("site", "renew.yaml"),
		works: func() error { return front.ask(stays) },
		restart: func() {
			check(s.t, proxy.Stop())
			proxy = s.NewHost("app").Spawn(args...)
		},
		revoke:  []string{"ca", "revoke", "site", "--name", "leaves"},
		refuses: func() bool { return front.ask(leaves) != nil && front.ask(stays) == nil },
	}
}

// allWork waits until each program works, and again after its restart.
func allWork(t *testing.T, when string, programs []hostProgram) {
	t.Helper()
	for _, p := range programs {
		for _, restarted := range []bool{false, true} {
			if restarted {
				p.restart()
			}
			if err := testkit.Poll(t.Context(), 3*time.Minute, p.works); err != nil {
				t.Fatalf("%s does not work %s (restarted: %t): %v", p.name, when, restarted, err)
			}
		}
	}
}

// replaceMembers adds as many members as the cluster has, and removes the previous ones.
func (s *testCluster) replaceMembers(programs []hostProgram) {
	s.t.Helper()
	n := len(s.Members)
	for range n {
		s.AddMember()
	}
	s.Admin = s.Members[n]
	for _, p := range programs {
		p.knows(s.t, s.Members[n].Address(clustertest.Public))
	}
	for i, previous := range s.Members[:n] {
		at := "--endpoints=" + s.Admin.URL(clustertest.Client)
		testkit.Until(s.t, fmt.Sprintf("member %d is removed", i), func() bool {
			var status struct{ Members []struct{ ID, Name string } }
			out, _ := s.Run("status", at, "--output", "json")
			if json.Unmarshal([]byte(out), &status) != nil {
				return false
			}
			j := slices.IndexFunc(status.Members, func(m struct{ ID, Name string }) bool { return m.Name == fmt.Sprint("m", i) })
			if j >= 0 {
				s.Run("ctl", at, "member", "remove", status.Members[j].ID) // refused until the new members have been connected for a while
			}
			return j < 0
		})
		<-previous.Done()
		s.Forget(previous)
	}
}

// failOver starts a standby, which takes over when the programs know its address.
func failOver(s *testCluster, programs []hostProgram) *clustertest.Host {
	s.t.Helper()
	b := startStandby(s.t, s)
	for _, p := range programs {
		p.knows(s.t, b.Address(clustertest.Public))
	}
	b.Must("follow", "take-over", "--data-dir", b.DataDir)
	b.AwaitLog(clustertest.ReadyLine)
	return b
}

// followsCluster takes programs through the replacement of all members, a rotation of all keys, and
// a failover after which the former cluster keeps answering.
func followsCluster(t *testing.T, s *testCluster, programs ...hostProgram) {
	allWork(t, "at first", programs)
	s.replaceMembers(programs)
	allWork(t, "with new members", programs)

	s.Admin.Retry("rotate", "--all")
	s.Admin.Retry("rotate", "ca", "--apply")
	allWork(t, "with the new root", programs)
	testkit.Until(t, "the KMS plugin has renewed its certificate", func() bool {
		return !strings.Contains(s.Admin.Retry("rotate", "status", "--output", "json"), "control-plane")
	})
	s.Run("rotate", "ca", "--finish") // the leader may have finished already
	testkit.Until(t, "the rotation is over", func() bool {
		return strings.Contains(s.Admin.Retry("rotate", "status", "--output", "json"), `"phase": ""`)
	})
	allWork(t, "after the rotation", programs)

	s.Admin.Must("access", "add", "leaver", "--etcd-rw", "/k/", "--out", s.Admin.Path("leaver"))
	b := failOver(s, programs)
	for _, p := range programs {
		if p.revoke == nil {
			continue
		}
		if p.refuses() {
			t.Errorf("%s refuses a client that is not revoked", p.name)
		}
		b.Must(p.revoke...)
		testkit.Until(t, p.name+" refuses a client that the successor has revoked", p.refuses)
	}
	s.Admin.Refused([]string{"ca", "revoke", "kms", "--name", "control-plane"}, "applies only to this cluster")
	s.Admin.Refused([]string{"access", "remove", "leaver"}, "applies only to this cluster")
	for _, m := range s.Members {
		m.Kill()
	}
	allWork(t, "after the failover", programs)
}

// TestHostProgramsFollowClusterChanges is TestRealHostsFollowClusterChanges with one member, and without other programs.
func TestHostProgramsFollowClusterChanges(t *testing.T) {
	t.Parallel()
	s := withClients(t, clustertest.Start(t, clustertest.Server, 1))
	followsCluster(t, s, kmsPlugin(s), webProxy(s))
}

// TestHostProgramsReturnToPreviousCluster: the successor is lost, and an admin makes the former cluster writable again.
// Programs return to it, and follow its revocations even after the successor has come back.
func TestHostProgramsReturnToPreviousCluster(t *testing.T) {
	t.Parallel()
	s := withClients(t, clustertest.Start(t, clustertest.Server, 1))
	plugin, proxy := kmsPlugin(s), webProxy(s)
	programs := []hostProgram{plugin, proxy}
	allWork(t, "at first", programs)
	b := failOver(s, programs)
	for _, p := range programs {
		p.knows(t, "former:")
	}
	b.Kill()
	s.Must("read-only", "off")
	allWork(t, "after the return", programs)

	b.Launch()
	b.AwaitLog(clustertest.ReadyLine)
	testkit.Until(t, "the successor is read-only", func() bool {
		out, err := b.Run("ctl", "put", "key", "value")
		return err != nil && strings.Contains(out, "read-only")
	})
	s.Must(proxy.revoke...)
	testkit.Until(t, "the proxy refuses a client that the cluster has revoked", proxy.refuses)
}

// TestHostsBehindAreListed: rotate status names the programs that are off when a new root is staged,
// until they run again.
func TestHostsBehindAreListed(t *testing.T) {
	t.Parallel()
	s := withClients(t, clustertest.Start(t, clustertest.Server, 1))
	b := startStandby(t, s)
	s.Must("kms", "enroll", "control-plane", "--out", "kms")
	s.Must("ca", "init", "site", "--mode", "self-signed")
	s.Must("ca", "issue", "site", "--profile", "server", "--name", "front", "--host", "127.0.0.1", "--out", "site")
	ports := []int{testkit.FreePort(t), testkit.FreePort(t)}
	startAll := func() []*testkit.Process {
		return []*testkit.Process{
			s.NewHost("app").Spawn("kms", "--listen", "unix://"+s.Path("kms.sock"), "--identity", s.Path("kms")),
			s.NewHost("app").Spawn("proxy", s.Path("site"), "--listen", fmt.Sprint("127.0.0.1:", ports[0]), "--to", fmt.Sprint("127.0.0.1:", ports[1])),
		}
	}
	behind := func() (subjects []string) {
		var status struct{ Hosts []struct{ Subject string } }
		check(t, json.Unmarshal([]byte(s.Must("rotate", "status", "--output", "json")), &status))
		for _, h := range status.Hosts {
			subjects = append(subjects, h.Subject)
		}
		slices.Sort(subjects)
		return subjects
	}
	for _, p := range append(startAll(), b.Process) {
		p.AwaitLog("reported this host's trusted CAs to the cluster")
		check(t, p.Stop())
	}
	s.Must("rotate", "ca")
	if got, want := behind(), []string{"/CN=control-plane", "/CN=front", "/CN=standby"}; !slices.Equal(got, want) {
		t.Errorf("the outdated hosts are %q, want %q", got, want)
	}
	startAll()
	b.Start()
	testkit.Until(t, "all have caught up", func() bool { return behind() == nil })
}

// TestRealHostsFollowClusterChanges: kube-apiserver reads its Secrets, and dockerd tells valid clients from revoked
// ones, without a manual step on their hosts.
func TestRealHostsFollowClusterChanges(t *testing.T) {
	if os.Getenv("HOLDFAST_HOSTS") == "" {
		t.Skip("make test-hosts")
	}
	dockerTools(t)
	s := withClients(t, clustertest.Start(t, clustertest.Server, 3))
	plugin := kmsPlugin(s)
	check(t, os.WriteFile(s.Path("encryption.yaml"), fmt.Appendf(nil, `apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
  - resources: [secrets]
    providers:
      - kms: {apiVersion: v2, name: holdfast, endpoint: "unix://%s"}
`, s.Path("kms.sock")), 0o600))
	k := newKubernetes(s, "--encryption-provider-config", s.Path("encryption.yaml"))
	k.create("/api/v1/namespaces/default/secrets", `{"metadata":{"name":"first"},"stringData":{"password":"seed"}}`)
	apiserver := hostProgram{
		name: "kube-apiserver", origin: plugin.origin,
		restart: func() { k.server.program.Kill(); k.server.start() },
		works: func() error {
			secret, err := k.call(http.MethodGet, "/api/v1/namespaces/default/secrets/first", "")
			if err == nil && !strings.Contains(secret, "c2VlZA==") {
				t.Fatalf("the Secret is %s", secret)
			}
			_, other := k.call(http.MethodPost, "/api/v1/namespaces/default/secrets", `{"metadata":{"generateName":"later-"}}`)
			return errors.Join(err, other)
		},
	}

	e := newEngine(t, s)
	e.client("docker", "ann")
	e.client("docker", "bob")
	dockerd := hostProgram{
		name: "dockerd", origin: e.Path("engine", "renew.yaml"),
		restart: func() { e.stopDaemon(); e.stopPlugin(); e.startPlugin(); e.startDaemon() },
		works: func() error {
			if out, err := e.docker("ann", e.port, "ps").CombinedOutput(); err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			return nil
		},
		revoke: []string{"ca", "revoke", "docker", "--name", "bob"},
		refuses: func() bool {
			out, err := e.docker("bob", e.port, "ps").CombinedOutput()
			return err != nil && strings.Contains(string(out), "the certificate is revoked")
		},
	}
	followsCluster(t, s, plugin, apiserver, dockerd)
}
