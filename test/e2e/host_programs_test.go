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
	within(t, p.name+" stores "+address, func() bool {
		text, err := os.ReadFile(p.origin)
		return err == nil && strings.Contains(string(text), address)
	})
}

// kmsPlugin starts `holdfast kms` at the socket kms.sock. It works if it decrypts its first ciphertext.
func kmsPlugin(s *secured) hostProgram {
	s.must("kms", "enroll", "control-plane", "--out", "kms")
	socket := "unix://" + s.path("kms.sock")
	args := []string{"kms", "--listen", socket, "--identity", s.path("kms")}
	plugin := spawn(s.t, nil, args...)
	var first *kms.EncryptResponse
	return hostProgram{
		name: "the KMS plugin", origin: s.path("kms", "renew.yaml"),
		restart: func() {
			check(s.t, plugin.stop())
			plugin = spawn(s.t, nil, args...)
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
				s.t.Fatalf("the plugin decrypts %q", got.Plaintext)
			}
			return err
		},
	}
}

// webProxy starts `holdfast proxy` in front of a web server.
func webProxy(s *secured) hostProgram {
	s.must("ca", "init", "site", "--mode", "self-signed")
	s.must("ca", "issue", "site", "--profile", "server", "--name", "site", "--host", "127.0.0.1", "--out", "site")
	behind := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	s.t.Cleanup(behind.Close)
	front := &certHost{s: s, address: fmt.Sprint("127.0.0.1:", freePorts(s.t, 1)[0])}
	client := func(name string) *tls.Config {
		s.must("ca", "issue", "site", "--profile", "client", "--name", name, "--out", name)
		return (&certHost{s: s, name: name}).tls()
	}
	stays, leaves := client("stays"), client("leaves")
	args := []string{"proxy", s.path("site"), "--listen", front.address, "--to", behind.Listener.Addr().String()}
	proxy := spawn(s.t, nil, args...)
	return hostProgram{
		name: "the proxy", origin: s.path("site", "renew.yaml"),
		works: func() error { return front.ask(stays) },
		restart: func() {
			check(s.t, proxy.stop())
			proxy = spawn(s.t, nil, args...)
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
			for end := time.Now().Add(3 * time.Minute); ; <-time.After(200 * time.Millisecond) {
				err := p.works()
				if err == nil {
					break
				}
				if time.Now().After(end) {
					t.Fatalf("%s does not work %s (restarted: %t): %v", p.name, when, restarted, err)
				}
			}
		}
	}
}

// replaceMembers adds as many members as the cluster has, and removes the previous ones.
func (s *secured) replaceMembers(programs []hostProgram) {
	s.t.Helper()
	n := len(s.members)
	s.grow(n)
	s.operator = n
	for _, p := range programs {
		p.knows(s.t, fmt.Sprint("127.0.0.1:", s.public[n]))
	}
	for i, previous := range s.members[:n] {
		at := "--endpoints=" + s.endpoint(n)
		within(s.t, fmt.Sprintf("member %d is removed", i), func() bool {
			var status struct{ Members []struct{ ID, Name string } }
			out, _ := s.run("status", at, "--output", "json")
			if json.Unmarshal([]byte(out), &status) != nil {
				return false
			}
			j := slices.IndexFunc(status.Members, func(m struct{ ID, Name string }) bool { return m.Name == fmt.Sprint("m", i) })
			if j >= 0 {
				s.run("ctl", at, "member", "remove", status.Members[j].ID) // refused until the new members have been connected for a while
			}
			return j < 0
		})
		<-previous.done
	}
}

// failOver starts a standby, which takes over when the programs know its address.
func failOver(s *secured, programs []hostProgram) *standby {
	s.t.Helper()
	b := newStandby(s.t, s)
	for _, p := range programs {
		p.knows(s.t, strings.TrimPrefix(b.args[len(b.args)-1], "https://"))
	}
	if out, err := b.run("follow", "take-over", "--data-dir", b.dir); err != nil || !b.log.wait(readyLine, time.Minute) {
		s.t.Fatalf("take-over: %v\n%s\n%s", err, out, tail(b.log.String()))
	}
	return b
}

// followsCluster takes programs through the replacement of all members, a rotation of all keys, and
// a failover after which the former cluster keeps answering.
func followsCluster(t *testing.T, s *secured, programs ...hostProgram) {
	allWork(t, "at first", programs)
	s.replaceMembers(programs)
	allWork(t, "with new members", programs)

	s.eventually("rotate", "--all")
	s.eventually("rotate", "ca", "--apply")
	allWork(t, "with the new root", programs)
	within(t, "the KMS plugin has renewed its certificate", func() bool {
		return !strings.Contains(s.eventually("rotate", "status", "--output", "json"), "control-plane")
	})
	s.run("rotate", "ca", "--finish") // the leader may have finished already
	within(t, "the rotation is over", func() bool {
		return strings.Contains(s.eventually("rotate", "status", "--output", "json"), `"phase": ""`)
	})
	allWork(t, "after the rotation", programs)

	b := failOver(s, programs)
	for _, p := range programs {
		if p.revoke == nil {
			continue
		}
		if p.refuses() {
			t.Errorf("%s refuses a client that is not revoked", p.name)
		}
		if out, err := b.run(p.revoke...); err != nil {
			t.Fatalf("%v: %v\n%s", p.revoke, err, out)
		}
		within(t, p.name+" refuses a client that the successor has revoked", p.refuses)
	}
	s.refused([]string{"ca", "revoke", "kms", "--name", "control-plane"}, "applies only to this cluster")
	for _, m := range s.members[s.operator:] {
		m.kill()
	}
	allWork(t, "after the failover", programs)
}

// TestHostProgramsFollow is TestRealHostsFollow with one member, and without other programs.
func TestHostProgramsFollow(t *testing.T) {
	t.Parallel()
	s := newSecured(t, 1)
	followsCluster(t, s, kmsPlugin(s), webProxy(s))
}

// TestHostProgramsReturn: the successor is lost, and an admin makes the former cluster writable again.
// Programs return to it, and follow its revocations even after the successor has come back.
func TestHostProgramsReturn(t *testing.T) {
	t.Parallel()
	s := newSecured(t, 1)
	plugin, proxy := kmsPlugin(s), webProxy(s)
	programs := []hostProgram{plugin, proxy}
	allWork(t, "at first", programs)
	b := failOver(s, programs)
	for _, p := range programs {
		p.knows(t, "former:")
	}
	b.kill()
	s.must("read-only", "off")
	allWork(t, "after the return", programs)

	b.process = start(t, s.env(9), b.args...)
	within(t, "the successor is read-only", func() bool {
		out, err := b.run("ctl", "put", "key", "value")
		return err != nil && strings.Contains(out, "read-only")
	})
	s.must(proxy.revoke...)
	within(t, "the proxy refuses a client that the cluster has revoked", proxy.refuses)
}

// TestHostsBehindAreListed: rotate status names the programs that are off when a new root is staged,
// until they run again.
func TestHostsBehindAreListed(t *testing.T) {
	t.Parallel()
	s := newSecured(t, 1)
	b := newStandby(t, s)
	s.must("kms", "enroll", "control-plane", "--out", "kms")
	s.must("ca", "init", "site", "--mode", "self-signed")
	s.must("ca", "issue", "site", "--profile", "server", "--name", "front", "--host", "127.0.0.1", "--out", "site")
	ports := freePorts(t, 2)
	startAll := func() []*process {
		return []*process{
			spawn(t, nil, "kms", "--listen", "unix://"+s.path("kms.sock"), "--identity", s.path("kms")),
			spawn(t, nil, "proxy", s.path("site"), "--listen", fmt.Sprint("127.0.0.1:", ports[0]), "--to", fmt.Sprint("127.0.0.1:", ports[1])),
		}
	}
	behind := func() (subjects []string) {
		var status struct{ Hosts []struct{ Subject string } }
		check(t, json.Unmarshal([]byte(s.must("rotate", "status", "--output", "json")), &status))
		for _, h := range status.Hosts {
			subjects = append(subjects, h.Subject)
		}
		slices.Sort(subjects)
		return subjects
	}
	for _, p := range append(startAll(), b.process) {
		if !p.log.wait("reported this host's trusted CAs to the cluster", time.Minute) {
			t.Fatalf("%v does not check in:\n%s", p.cmd.Args, tail(p.log.String()))
		}
		check(t, p.stop())
	}
	s.must("rotate", "ca")
	if got, want := behind(), []string{"/CN=control-plane", "/CN=front", "/CN=standby"}; !slices.Equal(got, want) {
		t.Errorf("behind are %q, want %q", got, want)
	}
	startAll()
	b.start(t)
	within(t, "all have caught up", func() bool { return behind() == nil })
}

// TestRealHostsFollow: kube-apiserver reads its Secrets, and dockerd tells valid clients from revoked
// ones, without a manual step on their hosts.
func TestRealHostsFollow(t *testing.T) {
	if os.Getenv("HOLDFAST_HOSTS") == "" {
		t.Skip("make test-hosts")
	}
	dockerTools(t)
	s := newSecured(t, 3)
	plugin := kmsPlugin(s)
	check(t, os.WriteFile(s.path("encryption.yaml"), fmt.Appendf(nil, `apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
  - resources: [secrets]
    providers:
      - kms: {apiVersion: v2, name: holdfast, endpoint: "unix://%s"}
`, s.path("kms.sock")), 0o600))
	k := newKubernetes(s, "--encryption-provider-config", s.path("encryption.yaml"))
	k.create("/api/v1/namespaces/default/secrets", `{"metadata":{"name":"first"},"stringData":{"password":"seed"}}`)
	apiserver := hostProgram{
		name: "kube-apiserver", origin: plugin.origin,
		restart: func() { k.server.program.kill(); k.server.start() },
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
		name: "dockerd", origin: e.path("engine", "renew.yaml"),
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
