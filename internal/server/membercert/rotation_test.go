package membercert_test

import (
	"crypto/rand"
	"encoding/pem"
	"net/http"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestRotation replaces root and issuers twice while one of three members is off, which then finds back. It went off in the middle of a renewal.
func TestRotation(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	one, two, three := inprocess.NewServer(t, "one"), inprocess.NewServer(t, "two"), inprocess.NewServer(t, "three")
	one.Start()
	inprocess.Put(t, one.Client(), "k", "v")
	two.Config.Join = one.JoinToken()
	two.Start()
	three.Config.Join = one.JoinToken()
	three.Start()
	inprocess.WantKey(t, three.Client(), "k", "v")
	testkit.Check(t, three.Node.Renewal.LoseKeyForTest(t.Context()))
	three.Stop()
	former, token := one.ClientTLS(), one.JoinToken()
	c := one.CAs()
	inprocess.Call(t, c, api.CreateCA, admintypes.CreateBody{Name: "web", Mode: pkitypes.ModeSelfSigned})
	csr, key := inprocess.SigningRequest(t, "a.example", "a.example")
	held := inprocess.Call(t, c, api.Sign.At("web"), admintypes.SignBody{Profile: "server", CSR: csr})

	one.RotateCA(1)
	two.RotateCA(2)
	inprocess.Put(t, two.Client(), "k", "after")

	// A host that has slept through it renews its certificate.
	chain, err := certs.ParseCertificates([]byte(held.Certificate))
	testkit.Check(t, err)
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
	inprocess.WantKey(t, three.Client(), "k", "after")
	one.Stop()
	inprocess.Put(t, three.Client(), "k", "without one")
	one.Start()
	inprocess.WantKey(t, one.Client(), "k", "without one")

	four := inprocess.NewServer(t, "four")
	four.Config.Join = token // of two roots ago
	four.Start()
	inprocess.WantKey(t, four.Client(), "k", "without one")
}
