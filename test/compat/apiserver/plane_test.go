//go:build kubernetes

package apiserver

import (
	"crypto/x509"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"k8s.io/client-go/rest"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

const apiPort clustertest.Port = "kube-apiserver"

// cluster is a control plane on this host: one store and one API server.
type cluster struct {
	*clustertest.Cluster
	t                            *testing.T
	store                        *clustertest.Host
	apiCA, apiCert, adminCert    *testca.Pair
	storeCA, storeCert, storeKey string       // the files with which the API server connects to the store
	web                          *http.Client // of an admin of Kubernetes
}

// newPlane lays out a control plane, and starts nothing.
func newPlane(t *testing.T, mode clustertest.Mode) *cluster {
	t.Helper()
	c := &cluster{Cluster: clustertest.New(t, mode, 1), t: t, apiCA: testca.New(t, "kubernetes")}
	c.store, c.apiCert = c.Members[0], c.apiCA.Issue("apiserver")
	c.adminCert = c.apiCA.Issue("admin", func(cert *x509.Certificate) { cert.Subject.Organization = []string{"system:masters"} })
	c.web = &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{TLSClientConfig: c.adminCert.ClientTLS(c.apiCA), DisableKeepAlives: true}}
	return c
}

// newCluster lays out a control plane whose store has the flags that kubeadm gives to etcd.
func newCluster(t *testing.T) *cluster {
	t.Helper()
	c := newPlane(t, clustertest.Etcd)
	c.store.Flags = []string{"--snapshot-count=10000", "--feature-gates=InitialCorruptCheck=true", "--watch-progress-notify-interval=5s"}
	c.storeCA, c.storeCert, c.storeKey = c.CA.CertFile(), c.ClientCert.CertFile(), c.ClientCert.KeyFile()
	c.encryptSecrets(`{secretbox: {keys: [{name: key1, secret: ` + b64(strings.Repeat("k", 32)) + `}]}}, {identity: {}}`)
	return c
}

// encryptSecrets writes the API server's EncryptionConfiguration.
func (c *cluster) encryptSecrets(providers string) {
	check(c.t, os.WriteFile(c.Path("encryption.yaml"), []byte(`apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
  - resources: [secrets]
    providers: [`+providers+`]
`), 0o600))
}

// stores returns the stores to test. The full size adds etcd, for a comparison.
func stores() []string { return sample.Pick([]string{"Holdfast"}, []string{"Holdfast", "etcd"}) }

// startStore starts one of the stores on a data directory below Dir.
func (c *cluster) startStore(name, data string, flags ...string) *testkit.Process {
	c.t.Helper()
	c.store.Binary, c.store.DataDir = program(c.t, strings.ToLower(name)), c.Path(data)
	c.store.Start(flags...)
	return c.store.Process
}

// launchAPI starts the API server without waiting.
func (c *cluster) launchAPI(flags ...string) *testkit.Process {
	c.t.Helper()
	cert, key := c.apiCert.CertFile(), c.apiCert.KeyFile()
	return testkit.Spawn(c.t, exec.Command(program(c.t, "kube-apiserver"), append([]string{
		"--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", // a reconciler rejects this address
		"--secure-port=" + strconv.Itoa(c.store.Port(apiPort)),
		"--tls-cert-file=" + cert, "--tls-private-key-file=" + key, "--client-ca-file=" + c.apiCA.CertFile(),
		"--etcd-servers=" + c.store.URL(clustertest.Client), "--etcd-cafile=" + c.storeCA, "--etcd-certfile=" + c.storeCert, "--etcd-keyfile=" + c.storeKey,
		"--encryption-provider-config=" + c.Path("encryption.yaml"), "--authorization-mode=Node,RBAC", "--service-cluster-ip-range=10.96.0.0/12",
		"--service-account-issuer=https://kubernetes.default.svc", "--service-account-key-file=" + cert, "--service-account-signing-key-file=" + key,
	}, flags...)...))
}

// startAPI starts the API server and waits until it is ready.
func (c *cluster) startAPI(flags ...string) *testkit.Process {
	c.t.Helper()
	p := c.launchAPI(flags...)
	p.Eventually("the API server is ready", func() error { return answers(c.web, c.store.URL(apiPort)+"/readyz") })
	return p
}

// config returns the configuration of an admin's client of the API server.
func (c *cluster) config() *rest.Config {
	return &rest.Config{
		Host: c.store.URL(apiPort), QPS: -1,
		TLSClientConfig: rest.TLSClientConfig{CAFile: c.apiCA.CertFile(), CertFile: c.adminCert.CertFile(), KeyFile: c.adminCert.KeyFile()},
	}
}

// storeConfig returns the configuration of a client of the store.
func (c *cluster) storeConfig() clientv3.Config {
	return clientv3.Config{Endpoints: c.Endpoints(), TLS: c.ClientCert.ClientTLS(c.CA), DialTimeout: time.Minute, Logger: zap.NewNop()}
}
