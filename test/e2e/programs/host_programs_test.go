package programs

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestAPIServerAndDockerFollowClusterChanges: kube-apiserver reads its Secrets, and dockerd tells valid clients from revoked
// ones, without a manual step on their hosts.
func TestAPIServerAndDockerFollowClusterChanges(t *testing.T) {
	t.Parallel()
	requireDocker(t)
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 3))
	plugin := fixture.KMSPlugin(s)
	testkit.Check(t, os.WriteFile(s.Path("encryption.yaml"), fmt.Appendf(nil, `apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
  - resources: [secrets]
    providers:
      - kms: {apiVersion: v2, name: holdfast, endpoint: "unix://%s"}
`, s.Path("kms.sock")), 0o600))
	k := newKubernetes(s, "--encryption-provider-config", s.Path("encryption.yaml"))
	k.create("/api/v1/namespaces/default/secrets", `{"metadata":{"name":"first"},"stringData":{"password":"seed"}}`)
	apiserver := fixture.HostProgram{
		Name: "kube-apiserver", Origin: plugin.Origin,
		Restart: func() { k.server.Program.Kill(); k.server.Start() },
		Works: func() error {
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
	dockerd := fixture.HostProgram{
		Name: "dockerd", Origin: e.Path("engine", "renew.yaml"),
		Restart: func() { e.stopDaemon(); e.stopPlugin(); e.startPlugin(); e.startDaemon() },
		Works: func() error {
			if out, err := e.docker("ann", e.port, "ps").CombinedOutput(); err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			return nil
		},
		Revoke: []string{"cert", "revoke", "docker", "--name", "bob"},
		Refuses: func() bool {
			out, err := e.docker("bob", e.port, "ps").CombinedOutput()
			return err != nil && strings.Contains(string(out), "the certificate is revoked")
		},
	}
	fixture.FollowsCluster(t, s, plugin, apiserver, dockerd)
}
