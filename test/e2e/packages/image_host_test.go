package packages

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

const (
	currentImage = "holdfast:current"
	earlierImage = "holdfast:earlier" // puts its key into the image's anonymous volume
)

// containerHost is a host with containerd and dockerd; see testdata/container-host.
type containerHost struct {
	t   *testing.T
	dir string
}

// newContainerHost starts a host whose runtimes have the image of d as currentImage.
func newContainerHost(t *testing.T, d dist, programs ...string) containerHost {
	fixture.RequireRoot(t)
	fixture.Require(t, append(programs, "containerd", "ctr", "runc", "dockerd", "docker", "kubelet", "kubeadm")...)

	h := containerHost{t, testkit.TempDir(t)}
	testkit.Check(t, os.CopyFS(filepath.Join(h.dir, "deploy"), os.DirFS("../../../deploy")))
	if out, err := exec.Command("go", "build", "-o", h.dir, "./testdata/pause").CombinedOutput(); err != nil {
		t.Fatalf("building pause: %v\n%s", err, out)
	}
	host := exec.Command("testdata/container-host", h.dir)
	host.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM} // lets the script clean up
	p := testkit.Spawn(t, host)
	t.Cleanup(func() { p.Stop() })
	p.AwaitLog("API listen on")
	h.load(currentImage, d.image(t))
	h.must(`tar -c pause | docker import -c 'ENTRYPOINT ["/pause"]' - localhost/pause:1
		docker save localhost/pause:1 | ctr -n k8s.io images import -`)
	return h
}

// load imports an archive into both runtimes.
func (h containerHost) load(image, archive string) {
	h.must(fmt.Sprintf(`name=$(docker load -qi %q | sed -n 's/^Loaded image: //p'); docker tag $name %s
		ctr -n k8s.io images import %[1]q; ctr -n k8s.io images tag docker.io/library/{$name,%[2]s}`, archive, image))
}

func (h containerHost) subtest(name string, test func(containerHost)) {
	h.t.Run(name, func(t *testing.T) { test(containerHost{t, h.dir}) })
}

func (h containerHost) command(ctx context.Context, script string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, filepath.Join(h.dir, "enter"), "bash", "-ec", script)
	cmd.Env = append(os.Environ(), "HOME="+h.dir, "KUBECONFIG=", "NO_PROXY=*", "DOCKER_HOST=unix:///run/docker.sock", "DOCKER_CONTEXT=", "CONTAINERD_ADDRESS=/run/containerd/containerd.sock")
	cmd.WaitDelay = time.Second
	return cmd
}

// run runs a shell script on the host, and returns all of its output.
func (h containerHost) run(script string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	out, err := h.command(ctx, script).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", script, err, string(out))
	}
	return strings.TrimSpace(string(out)), err
}

func (h containerHost) must(script string) string {
	h.t.Helper()
	out, err := h.run(script)
	testkit.Check(h.t, err)
	return out
}

// await repeats a script until it succeeds and prints want.
func (h containerHost) await(script, want string) (out string) {
	h.t.Helper()
	testkit.Eventually(h.t, "waiting for "+want, func() (err error) {
		if out, err = h.run(script); err == nil && !strings.Contains(out, want) {
			err = fmt.Errorf("%s printed:\n%s", script, out)
		}
		return err
	})
	return out
}

func (h containerHost) refuses(script, want string) {
	h.t.Helper()
	if out, err := h.run(script); err == nil || !strings.Contains(out, want) {
		h.t.Fatalf("%s: want a failure with %q, got %v:\n%s", script, want, err, out)
	}
}

// documented returns the code block that follows a comment on a page of docs/cluster.
func (h containerHost) documented(page, mark string, replace ...string) string {
	h.t.Helper()
	return strings.NewReplacer(replace...).Replace(fixture.CodeBlock(h.t, filepath.Join("cluster", page), mark))
}

// containerSpec describes a container on the host's network, with one persistent directory at /data.
type containerSpec struct {
	image, args string
	durableKey  bool // add what the refusal of a first start recommends
}

// containerRuntime has the scripts that manage one container.
type containerRuntime struct {
	start             func(containerSpec) string
	exec, log, remove string
	advice            string // a part of the hint that durableKey follows
}

// engineRuntime returns the scripts for Docker or a program with the same command line.
func engineRuntime(program string) containerRuntime {
	const advice = "-v holdfast-keys:/var/lib/holdfast/.config"
	return containerRuntime{
		start: func(s containerSpec) string {
			if s.durableKey {
				s.image = advice + " " + s.image
			}
			return program + " run -d --name member --network host -v /var/lib/data:/data " + s.image + " " + s.args
		},
		exec: program + " exec member ", log: program + " logs member", advice: advice,
		remove: program + " stop member; " + program + " rm -v member",
	}
}

// podRuntime returns the scripts for a static pod whose container has the given name.
func podRuntime(name string) containerRuntime {
	const advice = "--seal-kek=env:SEAL_KEK"
	containers := `ctr -n k8s.io containers ls -q 'labels."io.kubernetes.container.name"==` + name + `'`
	return containerRuntime{
		start: func(s containerSpec) string {
			if s.durableKey {
				s.args += " " + advice
			}
			// A static pod cannot refer to a Secret, so the variable has a literal value.
			return fmt.Sprintf(`cat >pod.yaml <<EOF
apiVersion: v1
kind: Pod
metadata: {name: %s, labels: {start: "$(date +%%s%%N)"}}
spec:
  hostNetwork: true
  securityContext: {fsGroup: 65532}
  volumes: [{name: data, hostPath: {path: /var/lib/data}}]
  containers:
    - name: %[1]s
      image: %s
      imagePullPolicy: Never
      args: ["%s"]
      env: [{name: SEAL_KEK, value: "$(printf test | sha256sum | cut -c-64)"}]
      volumeMounts: [{name: data, mountPath: /data}]
EOF
mv pod.yaml /etc/kubernetes/manifests/%[1]s.yaml`, name, s.image, strings.Join(strings.Fields(s.args), `", "`))
		},
		exec: "ctr -n k8s.io tasks exec --exec-id $RANDOM $(" + containers + ") ", advice: advice,
		log: "cat /var/log/pods/*/" + name + "/*.log",
		// The kubelet deletes a stopped container and its volumes only at its next garbage collection.
		remove: "rm -f /etc/kubernetes/manifests/" + name + `.yaml
			while [ -n "$(ctr -n k8s.io tasks ls -q)" ]; do sleep 0.5; done
			for id in $(` + containers + `); do ctr -n k8s.io containers rm $id || true; done
			rm -rf /var/log/pods/*`,
	}
}
