package main

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// world is a kind of server and the certificates that its callers have.
type world struct {
	name  string
	certs []string // that may connect; "" is none
	plain bool
	// withSubjects is set if the cases create subjects for the certificates.
	withSubjects bool
	flavour
	anyCert string         // one that may log in
	wrong   map[string]int // wrong passwords in a row, of each name: several are slowed down
}

// certificate returns who the holder of a certificate is.
func (w *world) certificate(cert string) caller {
	switch {
	case !w.secured || cert == "":
		return caller{cert: cert}
	case cert == "admin" || cert == "kms":
		return caller{cert: cert, role: cert}
	}
	return caller{cert: cert, role: "client"}
}

func worlds(etcd bool) []world {
	ws := []world{
		{name: "plain", certs: []string{""}, plain: true},
		{name: "names", certs: []string{"alice", "ghost", "root", "bob"}, anyCert: "ghost", flavour: flavour{names: true}},
		{name: "jwt", certs: []string{""}, plain: true, flavour: flavour{jwt: true}},
		{name: "secured", certs: []string{"admin", "alice", "bob", "root", "ghost", "kms"}, anyCert: "ghost", flavour: flavour{secured: true, names: true}},
	}
	ws = append(ws, world{name: "subjects", certs: []string{"admin", "alice", "bob", "ghost"}, anyCert: "admin", withSubjects: true, flavour: flavour{secured: true, names: true}})
	ws = append(ws, world{name: "passwords", certs: []string{"", "", "admin", "alice"}, flavour: flavour{secured: true, names: true}})
	if etcd {
		ws = ws[:3]
		for i := range ws {
			ws[i].etcd = true
		}
	}
	for i := range ws {
		ws[i].wrong = map[string]int{}
	}
	return ws
}

// foreignRoot is a certificate with the common name root from an unrelated CA.
const foreignRoot = "root of a foreign CA"

// server is the only member of a cluster, with the certificates of its callers.
type server struct {
	*clustertest.Host
	scope testkit.Scope
	world world
	pool  *x509.CertPool
	pairs map[string]tls.Certificate

	admin    *http.Client // see administer
	reissued int          // the number of certificates that were issued again
}

// inMemory moves a host's data off the disk if possible, because cases wait for each write.
func inMemory(t testkit.TB, h *clustertest.Host) {
	if dir, err := os.MkdirTemp("/dev/shm", "holdfast-oracle-"); err == nil {
		t.Cleanup(func() { testkit.Check(t, os.RemoveAll(dir)) })
		h.DataDir = filepath.Join(dir, "data")
	}
}

// start starts an empty server for a world. The caller closes the server's scope.
func start(w world, binary string, configure ...func(*clustertest.Host)) (*server, error) {
	s := &server{world: w, pairs: map[string]tls.Certificate{}}
	t, mode, run := &s.scope, clustertest.Etcd, s.startEtcd
	if w.secured {
		mode, run = clustertest.Server, s.startSecured
	}
	err := t.Try(func() {
		c := clustertest.New(t, mode, 1, configure...)
		s.Host = c.Members[0]
		s.Binary = binary
		inMemory(t, s.Host)
		s.pairs[foreignRoot] = testca.New(t, "foreign").Issue("root").TLS()
		run(c)
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", w.name, err), t.Close())
	}
	return s, nil
}

func (s *server) startSecured(c *clustertest.Cluster) {
	clustertest.Listen(clustertest.ConsulHTTP, clustertest.DNS, clustertest.Metrics)(s.Host)
	if slices.Contains(s.world.certs, "") {
		s.Flags = append(s.Flags, "--password-clients")
	}
	c.Start()
	conf, err := s.TLS()
	testkit.Check(&s.scope, err)
	s.pool = conf.RootCAs
	for _, name := range s.world.certs {
		if name != "" {
			testkit.Check(&s.scope, s.issue(name, s.world.certificate(name).role, "--name", name))
		}
	}
}

func (s *server) startEtcd(c *clustertest.Cluster) {
	s.Flags = append(s.Flags, "--bcrypt-cost", "4", "--max-txn-ops", "128", "--log-level", "error")
	if s.world.jwt {
		signer := c.CA.Issue("jwt")
		public, err := x509.MarshalPKIXPublicKey(signer.Key.Public())
		testkit.Check(&s.scope, err)
		testkit.Check(&s.scope, os.WriteFile(s.Path("jwt.pub"), pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: public}), 0o644))
		s.Flags = append(s.Flags, "--auth-token", fmt.Sprintf("jwt,pub-key=%s,priv-key=%s,sign-method=ES256,ttl=3h", s.Path("jwt.pub"), signer.KeyFile()))
	}
	if s.world.plain {
		c.CA = nil
	} else {
		s.pool = c.CA.Pool()
		for _, name := range s.world.certs {
			s.pairs[name] = c.CA.Issue(name).TLS()
		}
	}
	c.Start()
}

// issue runs `holdfast cert issue`, and stores the certificate in pairs under the name file.
func (s *server) issue(file string, args ...string) error {
	_, err := s.Run(slices.Concat([]string{"cert", "issue"}, args, []string{"--out", s.Path(file)})...)
	if err == nil {
		s.pairs[file], err = tls.LoadX509KeyPair(s.Path(file, "cert.pem"), s.Path(file, "key.pem"))
	}
	return err
}

// tls returns what the holder of a certificate connects with.
func (s *server) tls(cert string) *tls.Config {
	conf := &tls.Config{RootCAs: s.pool, MinVersion: tls.VersionTLS12, ServerName: "127.0.0.1"}
	if p, ok := s.pairs[cert]; ok {
		conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &p, nil }
	}
	return conf
}

// endpoint returns the client port.
func (s *server) endpoint() *endpoint {
	if s.world.plain {
		return newEndpoint(s.Address(clustertest.Client), nil)
	}
	return newEndpoint(s.Address(clustertest.Client), s.tls)
}
