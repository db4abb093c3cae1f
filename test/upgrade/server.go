package upgrade

import (
	"os"
	"path/filepath"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// Server is a member whose data directory, key and user's files are all below one directory, so
// that they can be archived together. Except for a standby, it is the only member of its cluster.
type Server struct {
	*clustertest.Host
	cluster *clustertest.Cluster
	t       testkit.TB
	skew    time.Duration // of the clock of its processes
	socket  bool          // in the modes etcd and consul, Open gives the member an admin socket
}

const cfsslPort clustertest.Port = "cfssl"

// newServer lays out a member with the name and the paths that the golden data has.
func newServer(t testkit.TB, w Way, binary string) *Server {
	c := clustertest.New(t, clustertest.Mode(w.Name), 1)
	c.CA, c.GossipKey = nil, ""
	s := &Server{Host: c.Admin, cluster: c, t: t}
	s.layOut(w, c.Dir, binary)
	return s
}

func (s *Server) layOut(w Way, dir, binary string) {
	testkit.Check(s.t, os.RemoveAll(s.cluster.Path("hosts"))) // it must not get into an archive
	s.Name, s.Binary, s.Dir, s.DataDir = "golden", binary, dir, filepath.Join(dir, "data")
	w.configure(s.Host)
}

func configureServer(h *clustertest.Host) {
	h.Flags = []string{
		"--seal-kek", "file:" + h.Path("key"), "--listen-cfssl", "swarm=" + h.URL(cfsslPort),
		"--encryption-provider-config", h.Path("encryption.yaml"),
	}
	clustertest.Listen(clustertest.ConsulHTTP, clustertest.Gossip)(h)
}

func configureEtcd(h *clustertest.Host) { h.Flags = []string{"--strict-reconfig-check=false"} }

func configureConsul(h *clustertest.Host) {
	h.Flags, h.Config["bootstrap_expect"] = []string{"-config-file", h.Path("agent.json")}, nil
}

// Open starts the member on its data, and logs in if the record has a password.
func (s *Server) Open(w Way, r *Record) error {
	s.t.Helper()
	s.cluster.Token = r.ACLToken
	var flags []string
	if s.socket && w.Name != "server" {
		flags = []string{"--admin-socket", s.Path(socketFile)}
	}
	s.Launch(flags...)
	s.AwaitLog(clustertest.ReadyLine)
	if err := s.loadContext(); err != nil {
		return err
	}
	if w.discovery {
		s.Eventually("the Consul API answers", func() error { return s.Call(clustertest.ConsulHTTP, "GET /v1/agent/checks", nil, nil) })
	}
	if r.Password != "" {
		return s.login(r.Password)
	}
	return nil
}

// loadContext makes requests use the user's current certificates, and the member's clock.
func (s *Server) loadContext() (err error) {
	s.ClientTLS = nil
	if s.ClientTLS, err = s.TLS(); s.ClientTLS != nil {
		s.ClientTLS.Time = func() time.Time { return time.Now().Add(s.skew) }
	}
	return err
}

// login makes later requests authenticate as etcd's user root.
func (s *Server) login(password string) error {
	var answer struct{ Token string }
	s.cluster.Token = ""
	err := s.Call(clustertest.Client, "POST /v3/auth/authenticate", map[string]string{"name": "root", "password": password}, &answer)
	s.cluster.Token = answer.Token
	return err
}

// shutDown stops the current process, and ignores its exit status, which depends on the mode and
// the release. Unlike the method value s.Stop, the step s.shutDown is not bound to one process.
func (s *Server) shutDown() error {
	if s.Running() {
		_ = s.Stop()
	}
	return nil
}
