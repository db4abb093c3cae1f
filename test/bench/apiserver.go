package main

import (
	"cmp"
	"context"
	cryptorand "crypto/rand"
	"crypto/x509"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func apiServerProgram() string { return cmp.Or(os.Getenv("KUBE_APISERVER"), "kube-apiserver") }

// measureAPIServer starts a kube-apiserver on the store, and writes ConfigMaps through it.
func (b *bench) measureAPIServer(ctx context.Context, c *cluster, w workload) (s sample, err error) {
	ca := testca.New(c.t, "kubernetes")
	server, port := ca.Issue("apiserver"), strconv.Itoa(testkit.FreePort(c.t))
	admin := ca.Issue("admin", func(cert *x509.Certificate) { cert.Subject.Organization = []string{"system:masters"} })
	args := []string{"--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", "--secure-port=" + port,
		"--tls-cert-file=" + server.CertFile(), "--tls-private-key-file=" + server.KeyFile(), "--client-ca-file=" + ca.CertFile(),
		"--authorization-mode=Node,RBAC", "--service-cluster-ip-range=10.96.0.0/24", "--service-account-issuer=https://kubernetes.default.svc",
		"--service-account-key-file=" + server.CertFile(), "--service-account-signing-key-file=" + server.KeyFile(), "--etcd-servers=" + c.Endpoints()[0]}
	if c.CA != nil {
		args = append(args, "--etcd-cafile="+c.CA.CertFile(), "--etcd-certfile="+c.ClientCert.CertFile(), "--etcd-keyfile="+c.ClientCert.KeyFile())
	}
	api := testkit.Spawn(c.t, exec.CommandContext(ctx, apiServerProgram(), args...))
	defer api.Kill()
	web := &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{TLSClientConfig: admin.ClientTLS(ca), MaxIdleConnsPerHost: w.clients}}
	defer web.CloseIdleConnections()
	call := func(method, path string, body []byte) error {
		_, err := httpCall(ctx, web, method, "https://127.0.0.1:"+port+path, body)
		return err
	}
	const namespace = "/api/v1/namespaces/default"
	api.Eventually("the API server is ready", func() error {
		return cmp.Or(call(http.MethodGet, "/readyz", nil), call(http.MethodGet, namespace, nil))
	})
	errs := make([]error, w.clients)
	var clients sync.WaitGroup
	for i := range errs {
		clients.Go(func() {
			value := make([]byte, w.size/2)
			for n := i; n < w.keys && errs[i] == nil; n += w.clients {
				cryptorand.Read(value)
				errs[i] = call(http.MethodPost, namespace+"/configmaps", fmt.Appendf(nil, `{"metadata":{"name":"c%d"},"data":{"value":"%x"}}`, n, value))
			}
		})
	}
	clients.Wait()
	s.MiB, err = c.memory("VmRSS")
	return s, cmp.Or(append(errs, err)...)
}
