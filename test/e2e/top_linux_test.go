package e2e

import (
	"crypto/tls"
	"io"
	"net/http"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestConnectionLeakerIsRefusedFirstAndNamedOnlyToOperators(t *testing.T) {
	const limit = 1024
	c := clustertest.Start(t, clustertest.Server, 1)
	m := c.Members[0]
	confs := map[string]*tls.Config{}
	for name, permission := range map[string]string{"leaker": "--etcd-rw=/a/", "shop": "--etcd-rw=/shop/", "oncall": "--role=operator"} {
		c.Must("access", "add", name, permission, "--out", c.Path(name))
		conf, err := testca.LoadTLS(c.Path(name, "ca.pem"), c.Path(name, "cert.pem"), c.Path(name, "key.pem"))
		testkit.Check(t, err)
		confs[name] = conf
	}
	// get sends a request on a new connection, which stays open until the end of the test.
	get := func(name, path string) (string, error) {
		client := &http.Client{Transport: &http.Transport{TLSClientConfig: confs[name]}}
		t.Cleanup(client.CloseIdleConnections)
		r, err := client.Get(m.URL(clustertest.Client) + path)
		if err != nil {
			return "", err
		}
		defer r.Body.Close()
		body, err := io.ReadAll(r.Body)
		return string(body), err
	}
	testkit.Check(t, unix.Prlimit(m.Pid(), unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: limit, Max: limit}, nil))
	for range limit {
		if _, err := get("leaker", "/version"); err != nil {
			break
		}
	}
	for name, named := range map[string]bool{"shop": false, "oncall": true} {
		status, err := get(name, "/holdfast/v1/status")
		if err != nil || !strings.Contains(status, "holdfast top --sort connections") || strings.Contains(status, "leaker") != named {
			t.Errorf("%s got %s (%v), want the problem open-files, and named=%t", name, status, err, named)
		}
	}
	if got := topCaller(t, c, "--sort", "connections"); got.Name != "leaker" {
		t.Errorf("got %+v, want the subject leaker", got)
	}
}
