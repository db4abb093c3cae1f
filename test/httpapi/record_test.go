package httpapi

import (
	"crypto"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"math/big"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestServerResponses(t *testing.T) {
	r := newRecorder(t)
	socket, withSocket := adminSocket(t)
	c := clustertest.Start(t, clustertest.Server, 1, withSocket, clustertest.Listen(clustertest.Gossip))
	socket.name = "local" // in the other modes, the socket has no admins
	callers := []caller{admin(t, c), socket}
	for _, role := range []string{"operator", "auditor", "backup", "ca-operator", "kms", "client", "agent"} {
		permission := "--role=" + role
		if role == "client" {
			permission = "--etcd-rw=/app/"
		}
		c.Admin.Retry("access", "add", role, permission, "--out", role) // an agent needs the member's gossip
		conf, err := testca.LoadTLS(c.Path(role, "ca.pem"), c.Path(role, "cert.pem"), c.Path(role, "key.pem"))
		testkit.Check(t, err)
		r.setCSR("csr", "@"+role, testca.NewKey(t)) // a repeated CSR returns the first certificate
		callers = append(callers, overTCP(role, c.Admin.URL(clustertest.Client), conf, ""))
	}
	r.record(parseStep("GET upgrade"), callers...)
	callers = callers[:len(callers)-1] // the client port refuses an agent during the handshake
	c.Put("color", "blue")
	r.run("ca", callers...)
	r.signExternalCA()
	r.record(parseStep(`POST ca/authorities/corp/accept {"chain":"$chain"}`), callers...)
	r.run("cluster", callers...)
	r.record(parseStep("POST host/remove-key"), socket)
	r.compare("server")
}

func TestPublicPortAndMemberResponses(t *testing.T) {
	r := newRecorder(t)
	c := clustertest.Start(t, clustertest.Server, 1)
	key := testca.NewKey(t)
	r.setCSR("csr", "", key)
	for _, line := range []string{
		`POST ca/authorities {"name":"web","mode":"self-signed"}`,
		`POST ca/authorities/web/grants {"to":"ci","life":"1h","limits":{"names":["*"],"profiles":["client"],"max-life":"1h"}} | save grant token`,
		`POST ca/authorities/web/sign {"profile":"client","csr":"$csr"} | save cert certificate`,
		`POST tokens {} | save join token`,
	} {
		r.record(parseStep(line), admin(t, c))
	}
	public := overTCP("anonymous", c.Admin.URL(clustertest.Public), withoutCertificate(t, c), "")
	r.send(parseStep("GET /v1/renew | save nonce nonce"), public)
	r.signProofs(key)
	r.vars["peerURL"] = c.NewHost("m1").URL(clustertest.Peer)
	r.run("public", public)

	// The client port refuses these callers during the handshake, so one route stands for all.
	conf, member := withoutCertificate(t, c), tls.Certificate{PrivateKey: key}
	testkit.Check(t, json.Unmarshal([]byte(r.vars["peer"]), &member.Certificate))
	conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &member, nil }
	url := c.Admin.URL(clustertest.Client)
	r.record(parseStep("GET encryption/status"), admin(t, c), overTCP("member", url, conf, ""), overTCP("anonymous", url, withoutCertificate(t, c), ""))
	r.compare("public")
}

func TestValueEncryptionResponses(t *testing.T) {
	r := newRecorder(t)
	c := clustertest.New(t, clustertest.Server, 1)
	testkit.Check(t, os.WriteFile(c.Path("encryption.json"), []byte(`{"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration",
 "resources": [{"resources": ["secrets"], "providers": [{"identity": {}}]}]}`), 0o600))
	c.Admin.Start("--encryption-provider-config", c.Path("encryption.json"))
	r.await(parseStep(`GET encryption/status | await "same":1`), admin(t, c))
	c.Put("/registry/secrets/default/color", "blue")
	for _, line := range []string{"GET encryption/status", "POST encryption/audit {}", "POST encryption/rewrite {}", "POST encryption/forget-keys {}"} {
		r.record(parseStep(line), admin(t, c))
	}
	testkit.Check(t, c.Admin.Stop())
	c.Admin.Start()
	r.await(parseStep(`GET encryption/status | await "members":0`), admin(t, c))
	r.record(parseStep("POST encryption/forget {}"), admin(t, c))
	r.compare("encryption")
}

func TestJoinResponse(t *testing.T) {
	r := newRecorder(t)
	target, unused := clustertest.Start(t, clustertest.Server, 1), clustertest.New(t, clustertest.Server, 1)
	unused.Admin.Name = "unused"
	unused.Start()
	r.send(parseStep("POST tokens {} | save join token"), admin(t, target))
	r.record(parseStep(`POST join {"token":"$join"}`), admin(t, unused))
	r.compare("join")
}

func TestStandbyResponses(t *testing.T) {
	r := newRecorder(t)
	c := clustertest.Start(t, clustertest.Server, 1)
	standby := c.NewStandby("standby")
	socket, withSocket := adminSocket(t)
	withSocket(standby)
	standby.DataDir = filepath.Join(testkit.SocketDir(t), "data")
	standby.Start()
	r.runAll("standby-socket", socket)
	r.await(parseStep(`GET /v1/trust/admin | await "standbys"`), overTCP("public", c.Admin.URL(clustertest.Public), withoutCertificate(t, c), ""))
	r.run("standby", overSocket("control", filepath.Join(standby.DataDir, "follow.sock")))
	r.record(parseStep(`POST standbys/forget {"standby":"standby"}`), admin(t, c))
	r.compare("standby")
}

func TestEtcdResponses(t *testing.T) {
	r := newRecorder(t)
	socket, withSocket := adminSocket(t)
	c := clustertest.Start(t, clustertest.Etcd, 1, withSocket)
	c.Put("color", "blue")
	r.runAll("etcd", overTCP("client", c.Admin.URL(clustertest.Client), c.ClientCert.ClientTLS(c.CA), ""), socket)
}

func TestEtcdResponsesWithAuthentication(t *testing.T) {
	r := newRecorder(t)
	c := clustertest.Start(t, clustertest.Etcd, 1, clustertest.Flags("--bcrypt-cost=4", "--auth-token-ttl=3600"))
	c.Put("color", "blue")
	as := func(name, commonName, token string) caller {
		return overTCP(name, c.Admin.URL(clustertest.Client), c.CA.Issue(commonName).ClientTLS(c.CA), token)
	}
	for _, line := range []string{
		`user/add {"name":"root","password":"secret"}`, `user/add {"name":"ann","password":"secret"}`,
		`user/grant {"user":"root","role":"root"}`, `enable {}`,
		`authenticate {"name":"root","password":"secret"} | save root token`, `authenticate {"name":"ann","password":"secret"} | save ann token`,
	} {
		if got := r.send(parseStep("POST /v3/auth/"+line), as("setup", "", "")); got.status != http.StatusOK {
			t.Fatalf("%s: status %d, want 200: %s", line, got.status, got.body)
		}
	}
	r.runAll("etcd-auth", as("root-token", "", r.vars["root"]), as("root-cert", "root", ""),
		as("user-token", "", r.vars["ann"]), as("user-cert", "ann", ""),
		as("root-cert+user-token", "root", r.vars["ann"]), as("root-cert+bad-token", "root", "bad"), as("anonymous", "", ""))
}

func TestConsulResponses(t *testing.T) {
	r := newRecorder(t)
	socket, withSocket := adminSocket(t)
	c := clustertest.Start(t, clustertest.Consul, 1, withSocket)
	agent := c.NewAgent("web1")
	agent.Start()
	r.runAll("consul", overTCP("server", c.Admin.URL(clustertest.ConsulHTTP), nil, ""), socket, overTCP("client-agent", agent.URL(clustertest.ConsulHTTP), nil, ""))
}

func TestConsulResponsesWithACLs(t *testing.T) {
	r := newRecorder(t)
	c := clustertest.New(t, clustertest.Consul, 1)
	c.Token = "5a0f6c1e-7b3d-4c41-93b1-d07c55e2a6f1"
	c.Admin.Config["acl"] = map[string]any{"enabled": true, "default_policy": "deny", "tokens": map[string]string{"initial_management": c.Token, "agent": c.Token}}
	c.Start()
	url := c.Admin.URL(clustertest.ConsulHTTP)
	callers := []caller{overTCP("management", url, nil, c.Token)}
	for _, name := range []string{"operator-read", "operator-write", "acl-read"} {
		resource, access, _ := strings.Cut(name, "-")
		var token struct{ SecretID string }
		testkit.Check(t, c.Admin.Call(clustertest.ConsulHTTP, "PUT /v1/acl/policy", map[string]string{"Name": name, "Rules": fmt.Sprintf("%s = %q", resource, access)}, nil))
		testkit.Check(t, c.Admin.Call(clustertest.ConsulHTTP, "PUT /v1/acl/token", `{"Policies":[{"Name":"`+name+`"}]}`, &token))
		callers = append(callers, overTCP(name, url, nil, token.SecretID))
	}
	r.runAll("consul-acl", append(callers, overTCP("bad-token", url, nil, "bad"), overTCP("anonymous", url, nil, ""))...)
}

// runAll records the scripts of the client port, and compares the result with a golden file.
func (r *recorder) runAll(golden string, callers ...caller) {
	r.run("ca", callers...)
	r.run("cluster", callers...)
	r.compare(golden)
}

// newRecorder makes the test parallel, and sets the variables that no response provides.
func newRecorder(t *testing.T) *recorder {
	t.Parallel()
	//lint:ignore SA1019 admins still use such keys
	recipient, err := age.GenerateX25519Identity()
	testkit.Check(t, err)
	foreign := testca.New(t, "foreign")
	r := &recorder{t: t, table: newTable(), probed: map[string]bool{}, responses: map[string]string{}, vars: map[string]string{
		"recipient": recipient.Recipient().String(), "dir": testkit.TempDir(t),
		"outlet":      "backup-recipient/none",
		"foreignCert": escape(foreign.CertPEM()), "foreignKey": escape(foreign.KeyPEM()),
		"foreignLeaf": base64.StdEncoding.EncodeToString(foreign.Issue("old", func(c *x509.Certificate) { c.SerialNumber = big.NewInt(0x1234) }).Cert.Raw),
	}}
	for _, name := range []string{"code1", "code2"} {
		code, _, err := seal.NewRecoveryCode()
		testkit.Check(t, err)
		r.vars[name] = string(code.Reveal())
	}
	r.setCSR("csr", "", testca.NewKey(t))
	r.setCSR("other", "", testca.NewKey(t))
	return r
}

// escape prepares PEM text for a JSON string.
func escape(text []byte) string { return strings.ReplaceAll(string(text), "\n", `\n`) }

// setCSR sets the variable name to a CSR in PEM, and nameDER to the same CSR in base64. The
// suffix is empty or selects a caller.
func (r *recorder) setCSR(name, suffix string, key crypto.Signer) {
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{Subject: pkix.Name{CommonName: "db"}}, key)
	testkit.Check(r.t, err)
	r.vars[name+suffix] = escape(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der}))
	r.vars[name+"DER"+suffix] = base64.StdEncoding.EncodeToString(der)
}

// decode returns the bytes of a variable that contains PEM or base64.
func (r *recorder) decode(name string) []byte {
	if block, _ := pem.Decode([]byte(strings.ReplaceAll(r.vars[name], `\n`, "\n"))); block != nil {
		return block.Bytes
	}
	data, err := base64.StdEncoding.DecodeString(r.vars[name])
	if err != nil || len(data) == 0 {
		r.t.Fatalf("no response has set $%s (%v):\n%s", name, err, r)
	}
	return data
}

// signExternalCA sets $chain to the answer of an external CA to $corpCSR.
func (r *recorder) signExternalCA() {
	csr, err := x509.ParseCertificateRequest(r.decode("corpCSR"))
	testkit.Check(r.t, err)
	root := testca.New(r.t, "corporate root")
	template := &x509.Certificate{RawSubject: csr.RawSubject, NotBefore: root.Cert.NotBefore, NotAfter: root.Cert.NotAfter}
	testca.AsCA(template)
	der, err := x509.CreateCertificate(rand.Reader, template, root.Cert, csr.PublicKey, root.Key)
	testkit.Check(r.t, err)
	r.vars["chain"] = escape(append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), root.CertPEM()...))
}

// signProofs sets the variables with which the holder of $cert renews it and checks in.
func (r *recorder) signProofs(key crypto.Signer) {
	cert, err := x509.ParseCertificate(r.decode("cert"))
	testkit.Check(r.t, err)
	r.vars["certDER"], r.vars["trusted"] = base64.StdEncoding.EncodeToString(cert.Raw), base64.StdEncoding.EncodeToString(make([]byte, 64))
	for _, name := range []string{"csr", "trusted"} {
		proof, err := certs.SignRenewal(rand.Reader, key, cert, r.decode(name), r.decode("nonce"))
		testkit.Check(r.t, err)
		r.vars[name+"Proof"] = base64.StdEncoding.EncodeToString(proof)
	}
}

func admin(t *testing.T, c *clustertest.Cluster) caller {
	conf, err := c.Admin.TLS()
	testkit.Check(t, err)
	return overTCP("admin", c.Admin.URL(clustertest.Client), conf, "")
}

func withoutCertificate(t *testing.T, c *clustertest.Cluster) *tls.Config {
	return &tls.Config{RootCAs: admin(t, c).transport.TLSClientConfig.RootCAs}
}

// adminSocket returns a local admin, and the setting that makes a host listen for that admin.
func adminSocket(t *testing.T) (caller, func(*clustertest.Host)) {
	path := filepath.Join(testkit.SocketDir(t), "admin.sock")
	return overSocket("socket", path), clustertest.Flags("--admin-socket", path)
}
