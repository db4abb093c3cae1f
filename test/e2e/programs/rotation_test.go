package programs

import (
	"context"
	"crypto/x509"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestRotationOfRootsKeepsProgramsServing follows docs/security/key-rotation.md with real programs under load, while a member and three hosts are down. It replaces the
// cluster's root, the services root and the authority of the hosts. Certificates live for 90 days, so none is renewed because of its age.
func TestRotationOfRootsKeepsProgramsServing(t *testing.T) {
	requireDocker(t)
	fixture.Require(t, "nginx")
	apiserver := kubeAPIServer(t)
	etcd := clustertest.EtcdProgram(t, "etcd")
	t.Setenv("HOLDFAST_ETCD_PROGRAMS", filepath.Dir(etcd)) // the namespaces have no network for a build
	if !clustertest.InNamespaces(t) {
		return
	}
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 3))
	s.Must("ca", "create", "hosts")
	etcds, client := etcdHosts(s, etcd), newCertHost(s, "client", 0, "client")
	f := &fleet{s: s, client: client, servers: append(etcds, apiserverHost(s, 0, apiserver, etcds), apiserverHost(s, 1, apiserver, etcds), dockerHost(s, 0), nginxHost(s, 0))}
	down := []*fixture.CertHost{newCertHost(s, "client", 1, "client"), dockerHost(s, 1), nginxHost(s, 1)}
	all, former := slices.Concat(f.servers, down), client.TLS()
	client.Boot()
	for _, h := range etcds { // none answers alone
		h.Boot()
	}
	for _, h := range all {
		if h.Agent == nil {
			h.Boot()
		}
		h.Await(former)
	}
	for _, h := range down {
		h.Agent.Kill()
		h.Stop()
	}
	s.Members[2].Kill()
	testkit.Until(t, "the member counts as silent", func() bool {
		out, _ := s.Run("status", "--output", "json")
		return strings.Contains(out, "member-silent")
	})

	ctx, stop := context.WithCancel(t.Context())
	var load sync.WaitGroup
	defer load.Wait()
	defer stop()
	for _, h := range f.servers {
		load.Go(func() { h.Load(ctx, client) })
	}
	begun := time.Now()
	f.rotate(down)

	s.Members[2].Start()
	for _, h := range down {
		h.Boot()
	}
	former.RootCAs = client.TLS().RootCAs
	for _, h := range all {
		h.Await(down[0].TLS())
		if h.Program != nil && h.Ask(former) == nil {
			t.Errorf("%s still accepts a certificate of the former authority", h.Name)
		}
	}
	testkit.Until(t, "the member that was down serves", func() bool {
		_, err := s.Run("ca", "list", "--endpoints", s.Members[2].URL(clustertest.Client))
		return err == nil
	})
	stop()
	load.Wait()
	var good, cut, failed int64
	for _, h := range f.servers {
		good, cut, failed = good+h.Good.Load(), cut+h.Cut.Load(), failed+h.Failed.Load()
		t.Logf("%-16s %5d answered, %d cut by restarts of dockerd and etcd, %d failed", h.Name, h.Good.Load(), h.Cut.Load(), h.Failed.Load())
		if h.Good.Load() == 0 {
			t.Errorf("%s had no load", h.Name)
		}
	}
	record.Figure(t, "ca-rotation", "%s requests succeeded. %d failed while etcd or dockerd restarted, and %d at other times.", fixture.Thousands(int(good)), cut, failed)
	took, cpu := time.Since(begun), time.Duration(0)
	for _, m := range s.Members {
		m.Kill()
		cpu += m.Cmd.ProcessState.UserTime() + m.Cmd.ProcessState.SystemTime()
	}
	busy, err := os.ReadFile("/proc/loadavg")
	testkit.Check(t, err)
	t.Logf("%.0f s, %.1f s of CPU in the members; load of the machine: %s", took.Seconds(), cpu.Seconds(), busy)
}

// fleet is the hosts that are up.
type fleet struct {
	s       *fixture.TestCluster
	client  *fixture.CertHost
	servers []*fixture.CertHost
}

func (f *fleet) rotate(down []*fixture.CertHost) {
	s, t := f.s, f.s.T
	t.Log("\n" + s.Must("rotate", "--all"))
	awaitRotated(s, "root")
	f.follow("etcd", "kube-apiserver", "dockerd")

	s.Must("rotate", "ca", "hosts", "--apply")
	f.refresh()
	testkit.Until(t, "only the hosts that are down have not renewed", func() bool {
		out := s.Must("rotate", "status", "hosts", "--holders")
		return strings.Count(out, "hosts.0") == len(down) && !slices.ContainsFunc(down, func(h *fixture.CertHost) bool { return !strings.Contains(out, h.Name) })
	})
	f.follow("dockerd")
	strict := f.client.TLS() // as somebody who trusts the new services root, and nothing else
	strict.RootCAs = x509.NewCertPool()
	strict.RootCAs.AppendCertsFromPEM([]byte(s.Must("ca", "show", "services", "--output", "chain")))
	for _, h := range f.servers {
		h.Await(strict)
	}

	s.Must("rotate", "ca", "hosts", "--finish")
	f.follow("etcd", "kube-apiserver", "dockerd")
	awaitRotated(s, "services")
}

// refresh has the agents look now instead of within five minutes, as `systemctl reload holdfast-cert-agent` does.
func (f *fleet) refresh() {
	bundle := f.s.Must("ca", "show", "hosts", "--output", "ca")
	for _, h := range append([]*fixture.CertHost{f.client}, f.servers...) {
		if !h.Trusts(bundle) {
			h.Agent.Signal(syscall.SIGHUP)
			testkit.Until(f.s.T, h.Name+" has the present ca.pem", func() bool { return h.Trusts(bundle) })
		}
	}
}

// follow restarts programs with the present files, one host at a time.
func (f *fleet) follow(kinds ...string) {
	f.refresh()
	for _, h := range f.servers {
		if slices.Contains(kinds, h.Kind) {
			h.Restart(f.client)
		}
	}
}

// awaitRotated waits until a replacement is over. Meanwhile the certificate of the command may be refused.
func awaitRotated(s *fixture.TestCluster, name string) {
	s.T.Helper()
	testkit.Until(s.T, name+" is replaced", func() bool {
		out, err := s.Run("rotate", "status", name)
		return err == nil && strings.Contains(out, "is not being replaced")
	})
}
