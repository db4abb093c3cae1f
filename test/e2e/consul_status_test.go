package e2e

import (
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestStatusOnEveryListenerOfAConsulServer(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, clustertest.Consul, 1)
	h, ca, port := c.Members[0], testca.New(t, "ca"), testkit.FreePort(t)
	socket, cert, key := "unix://"+filepath.Join(testkit.SocketDir(t), "http.sock"), h.Path("cert.pem"), h.Path("key.pem")
	ca.Issue("web").Write(cert, key)
	c.Token = "management"
	h.Config["acl"] = map[string]any{"enabled": true, "default_policy": "deny", "tokens": map[string]string{"initial_management": c.Token}}
	h.Config["addresses"] = map[string]string{"http": h.IP + " " + socket}
	h.Config["tls"] = map[string]any{"https": map[string]any{"cert_file": cert, "key_file": key, "verify_incoming": false}}
	h.Flags = []string{"-https-port", fmt.Sprint(port)}
	c.Start()

	token := h.Path("token")
	testkit.Check(t, os.WriteFile(token, []byte(c.Token), 0o600))
	for _, endpoint := range []string{h.URL(clustertest.ConsulHTTP), fmt.Sprintf("https://%s:%d", h.IP, port), socket} {
		h.Env = []string{"HOLDFAST_ENDPOINTS=" + endpoint, "HOLDFAST_CACERT=" + ca.CertFile(), "CONSUL_HTTP_TOKEN="}
		h.Refused([]string{"status", "--check"}, "operator:read")
		h.Refused([]string{"member", "list"}, "operator:read")
		h.Env = append(h.Env, "CONSUL_HTTP_TOKEN_FILE="+token)
		h.Must("status", "--check")
		if out := h.Must("member", "list"); !strings.Contains(out, "leader") {
			t.Errorf("%s lists no leader:\n%s", endpoint, out)
		}
	}

	ca.Issue("web", func(c *x509.Certificate) {
		c.NotBefore, c.NotAfter = time.Now().AddDate(-1, 0, 0), time.Now().Add(time.Hour)
	}).Write(cert, key)
	testkit.Until(t, "the check reports the expiring HTTPS certificate", func() bool {
		out, err := h.Run("status", "--check")
		return err != nil && strings.Contains(out+err.Error(), "expires on")
	})
}
