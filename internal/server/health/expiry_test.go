package health_test

import (
	"crypto/rand"
	"encoding/pem"
	"slices"
	"strings"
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

// TestStatusNamesEndingCertificates: who looks at the status reads which certificate nobody has renewed, until somebody does.
func TestStatusNamesEndingCertificates(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Env.Now = func() time.Time { return time.Now().Add(-7 * 24 * time.Hour) }
	m.Start()
	c, p := m.CAs(), certs.DefaultPolicy()
	p.Life = certs.Duration(8 * 24 * time.Hour)
	inprocess.Call(t, c, api.CreateCA, admintypes.CreateBody{Name: "web", Mode: pkitypes.ModeSelfSigned, Policy: &p})
	csr, key := inprocess.SigningRequest(t, "a.example", "a.example")
	first := inprocess.Call(t, c, api.Sign.At("web"), admintypes.SignBody{Profile: "server", CSR: csr})
	needs := func() (list []admintypes.StatusNeed) {
		s := inprocess.Call(t, m, api.Status, api.None{})
		return slices.DeleteFunc(s.Needs, func(n admintypes.StatusNeed) bool { return n.Reason != "issued-certificate-ends" })
	}
	if got := needs(); len(got) != 0 {
		t.Errorf("on the first day: %+v", got)
	}
	m.Stop()
	m.Env.Now = time.Now
	m.Start()
	if got := needs(); len(got) != 1 || !strings.Contains(got[0].What, "a.example") || !strings.Contains(got[0].Remedy, first.Serial) {
		t.Fatalf("on the last day: %+v", got)
	}
	chain, err := certs.ParseCertificates([]byte(first.Certificate))
	testkit.Check(t, err)
	block, _ := pem.Decode([]byte(csr))
	_, err = adminclient.NewRenewer(authn.Env{Now: time.Now, Rand: rand.Reader}, *first.Renew).Renew(t.Context(), chain[0], key, block.Bytes)
	testkit.Check(t, err)
	testkit.Until(t, "nobody is needed", func() bool { return len(needs()) == 0 })
}
