package node_test

import (
	"io"
	"net/http"
	"testing"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestPlainObjects: the port for signed objects serves these in plain text, nothing else, and is no weakening.
func TestPlainObjects(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Config.Raft.StrictReconfig = true // or the status would list an insecure setting
	base := "http://" + inprocess.Address(t)
	m.Config.Listen.PKI = config.MustURLs(base)
	m.Start()
	c := m.CAs()
	inprocess.Call(t, c, api.CreateCA, admintypes.CreateBody{Name: "web", Mode: pkitypes.ModeSelfSigned, OCSPURLs: []string{base + "/ocsp"}})
	c.Refused(http.StatusBadRequest, "", admintypes.CreateBody{Name: "x", Mode: pkitypes.ModeSelfSigned, OCSPURLs: []string{"ldap://x"}}, "OCSP URL")
	plain := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: testkit.Patience}
	for path, want := range map[string]int{
		"/crl/web.crl": 200, "/ca/web.crt": 200, "/crl/root.crl": 200, "/crl/none.crl": 404, "/ocsp": 200, "/v1/root": 404, "/v1/renew": 404, "/v1/join": 404, "/livez": 404, "/holdfast/v1/status": 404, "/metrics": 404, "/v3/kv/range": 404,
	} {
		resp, err := plain.Get(base + path)
		testkit.Check(t, err)
		body, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		testkit.Check(t, err)
		if resp.StatusCode != want || len(body) == 0 {
			t.Errorf("%s: %d %q, want %d", path, resp.StatusCode, body, want)
		}
	}
	if s := inprocess.Call(t, m, api.Status, api.None{}); len(s.Weakenings) != 0 {
		t.Errorf("got the insecure settings %v, want none", s.Weakenings)
	}
}
