package node_test

import (
	"crypto/rand"
	"encoding/pem"
	"fmt"
	"net/http"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// rotate replaces the cluster's authority and waits until nothing of the former one is accepted.
func (m *testMember) rotate(generation int) {
	m.t.Helper()
	if code, data := m.adminAnswer(http.MethodPost, "ca/rotation", `{"step":"stage"}`); code != http.StatusOK {
		m.t.Fatalf("%d: %s", code, data)
	}
	testkit.Eventually(m.t, "the rotation has finished", func() error {
		var r pkitypes.Rotation
		m.admin(http.MethodGet, "ca/rotation", "", &r)
		if r.Phase != pkitypes.Idle || r.Generation != generation {
			return fmt.Errorf("got %+v, want generation %d", r, generation)
		}
		return nil
	})
}

// TestRotation replaces root and issuers twice while one of three members is off, which then finds back. It went off in the middle of a renewal.
func TestRotation(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	one, two, three := server(t, "one"), server(t, "two"), server(t, "three")
	one.Start()
	put(t, one.client(), "k", "v")
	two.Config.Join = one.token()
	two.Start()
	three.Config.Join = one.token()
	three.Start()
	wantKey(t, three.client(), "k", "v")
	check(t, three.Node.LoseKeyForTest(t.Context()))
	three.Stop()
	former, token := one.clientTLS(), one.token()
	c := one.authorities()
	c.must(http.MethodPost, "", admintypes.CreateBody{Name: "web", Mode: pkitypes.ModeSelfSigned}, nil)
	csr, key := signingRequest(t, "a.example", "a.example")
	var held admintypes.SignAnswer
	c.must(http.MethodPost, "/web/sign", admintypes.SignBody{Profile: "server", CSR: csr}, &held)

	one.rotate(1)
	two.rotate(2)
	put(t, two.client(), "k", "after")

	// A host that has slept through it renews its certificate.
	chain, err := certs.ParseCertificates([]byte(held.Certificate))
	check(t, err)
	block, _ := pem.Decode([]byte(csr))
	next, err := adminclient.NewRenewer(authn.Env{Now: time.Now, Rand: rand.Reader}, *held.Renew).Renew(t.Context(), chain[0], key, block.Bytes)
	if err != nil || next.Renew.Roots[0] == held.Renew.Roots[0] {
		t.Errorf("a certificate from before the change of the root is not renewed: %v", err)
	}

	web := &http.Client{Transport: &http.Transport{TLSClientConfig: former, DisableKeepAlives: true}, Timeout: testkit.Patience}
	if resp, err := web.Get(one.Config.Listen.Client[0].String() + "/health"); err == nil {
		resp.Body.Close()
		t.Error("a certificate of the former authority is accepted, or the member shows one")
	}

	three.Start() // with the token from before
	wantKey(t, three.client(), "k", "after")
	one.Stop()
	put(t, three.client(), "k", "without one")
	one.Start()
	wantKey(t, one.client(), "k", "without one")

	four := server(t, "four")
	four.Config.Join = token // of two roots ago
	four.Start()
	wantKey(t, four.client(), "k", "without one")
}
