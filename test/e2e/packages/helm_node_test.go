package packages

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// helmNode is a Kubernetes node on which kubectl and helm use the namespace "store", which enforces
// the restricted profile. The claim "shared" is the directory sharedVolume of the host.
type helmNode struct{ containerHost }

const (
	sharedVolume = "lib/volumes/shared"
	inFirstPod   = "kubectl exec holdfast-0 -- holdfast "
	helmUpgrade  = "helm upgrade holdfast deploy/helm/holdfast --reuse-values "
	memberPods   = " -l app.kubernetes.io/name=holdfast "
)

func newHelmNode(t *testing.T) helmNode {
	d := currentPackages(t, runtime.GOARCH)
	n := helmNode{newContainerHost(t, d, "helm", "kubectl", "kube-apiserver", "coredns", "prometheus")}
	// Helm accepts an archive under any name, so the documented commands install the packaged chart.
	n.must(fmt.Sprintf("rm -r deploy/helm/holdfast; cp %q deploy/helm/holdfast", d.chart(t)))
	script, err := filepath.Abs("testdata/control-plane")
	testkit.Check(t, err)
	p := testkit.Spawn(t, n.command(t.Context(), fmt.Sprintf("exec %q %q", script, clustertest.Binary(t))))
	for _, stage := range []string{"the certificates are written", "the API server is ready", "the node is ready"} {
		p.AwaitLog(stage)
	}
	n.must(`kubectl create namespace store
		kubectl label namespace store pod-security.kubernetes.io/enforce=restricted
		kubectl config set-context --current --namespace store
		install -d -o 65532 ` + sharedVolume + `/backups ` + sharedVolume + `/backups/.holdfast-mounted
		echo '{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "shared"},
			"spec": {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}}' | kubectl create -f -`)
	return n
}

// explainFailure logs the state of all pods if the test has failed.
func (n helmNode) explainFailure() {
	if n.t.Failed() {
		out, _ := n.run(`set +e; kubectl get pods,pvc; kubectl events | tail -n 20; tail -n 40 /var/log/pods/*/*/*.log`)
		n.t.Log(out)
	}
}

// follow runs a block of commands from the chart's page.
func (n helmNode) follow(mark string, replace ...string) string {
	n.t.Helper()
	return n.must(n.documented("helm.md", mark, replace...))
}

// deletePods runs a script that ends in `kubectl delete`, and waits until the members' pods that it
// has deleted are gone. kubectl's own wait can last forever if a StatefulSet replaces several of
// the pods (kubernetes/kubernetes#135562).
func (n helmNode) deletePods(script string) {
	n.t.Helper()
	n.must(strings.TrimSpace(script) + " --wait=false")
	n.match("kubectl get pods -o jsonpath={..deletionTimestamp}"+memberPods, "^$")
}

// eventually is like testkit.Eventually, but allows for the replacement of several pods.
func (n helmNode) eventually(probe func() error) {
	n.t.Helper()
	testkit.Check(n.t, testkit.PollSlowly(n.t.Context(), 5*time.Minute, probe))
}

// match repeats a script until its output matches a pattern, and returns the last submatch.
func (n helmNode) match(script, pattern string) (found string) {
	n.t.Helper()
	n.eventually(func() error {
		out, err := n.run(script)
		if m := regexp.MustCompile(pattern).FindStringSubmatch(out); m != nil {
			found = m[len(m)-1]
			return nil
		}
		return fmt.Errorf("%s (%v) did not print %q:\n%s", script, err, pattern, out)
	})
	return found
}

func (n helmNode) query(command string, result any) error {
	out, err := n.run(inFirstPod + command + " -o json")
	if err != nil {
		return err
	}
	return json.Unmarshal([]byte(out), result)
}

// settle waits until the cluster has the given number of ready members and reports no problem.
func (n helmNode) settle(size int) (s admintypes.Status) {
	n.t.Helper()
	n.match("kubectl get pods --no-headers"+memberPods, fmt.Sprintf(`^(\S+ +2/2 +Running .*\n?){%d}$`, size))
	n.eventually(func() error {
		s = admintypes.Status{}
		err := n.query("status", &s)
		if err == nil && (!s.Healthy() || len(s.Members) != size || s.Quorum.Answer != size) {
			err = fmt.Errorf("want %d voters and no problem, got %+v and %+v", size, s.Quorum, s.Needs)
		}
		return err
	})
	// A restart by the kubelet would hide a crash or a failed liveness probe.
	if out := n.must("kubectl get pods -o jsonpath={..restartCount}" + memberPods); strings.Trim(out, "0 ") != "" {
		n.t.Fatalf("containers were restarted: %s", out)
	}
	return s
}

// dial connects from the node's network namespace, and resolves names with the node's DNS server.
func (n helmNode) dial(ctx context.Context, address string) (net.Conn, error) {
	return n.dialName(ctx, "tcp", address)
}

func (n helmNode) dialName(ctx context.Context, network, address string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	resolver := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return n.dialIP(ctx, network, "10.88.0.1:53")
	}}
	ips, err := resolver.LookupIP(ctx, "ip4", host+".")
	if err != nil {
		return nil, err
	}
	return n.dialIP(ctx, network, net.JoinHostPort(ips[0].String(), port))
}

func (n helmNode) dialIP(ctx context.Context, network, address string) (conn net.Conn, err error) {
	namespace, err := os.Open(filepath.Join(n.dir, "net"))
	if err != nil {
		return nil, err
	}
	defer namespace.Close()
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	own, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return nil, err
	}
	defer own.Close()
	if err := unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET); err != nil {
		return nil, err
	}
	conn, err = (&net.Dialer{Timeout: 2 * time.Second}).DialContext(ctx, network, address)
	return conn, errors.Join(err, unix.Setns(int(own.Fd()), unix.CLONE_NEWNET))
}
