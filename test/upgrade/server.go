package upgrade

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// Server is one process of a holdfast binary and what its user has around it.
type Server struct {
	Binary string
	Dir    string   // holds data, the key and the user's home
	Env    []string // beside PATH and HOME
	Skew   time.Duration
	ports  map[string]int
	web    *http.Client
	scheme string
	token  string // of etcd's user root
	acl    string // the Consul ACL token for all requests
	socket bool   // in the modes etcd and consul, Open gives the member an admin socket

	cmd  *exec.Cmd
	done chan struct{}
	log  output
}

// output collects what a process says.
type output struct {
	mu sync.Mutex
	b  bytes.Buffer
}

// Write implements io.Writer.
func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.b.Write(p)
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.b.String()
}

// tail returns the end of what was said.
func (o *output) tail() string {
	text := o.String()
	return text[max(0, len(text)-4000):]
}

// port returns a port for a purpose, the same for the whole life of s.
func (s *Server) port(purpose string) int {
	if s.ports == nil {
		s.ports = map[string]int{}
	}
	if s.ports[purpose] == 0 {
		port, _, err := testkit.ClaimPort() // until the process exits
		if err != nil {
			panic(err)
		}
		s.ports[purpose] = port
	}
	return s.ports[purpose]
}

func (s *Server) path(name ...string) string {
	return filepath.Join(append([]string{s.Dir}, name...)...)
}

func (s *Server) command(args ...string) *exec.Cmd {
	cmd := exec.Command(s.Binary, args...)
	cmd.Dir = s.Dir
	cmd.Env = append([]string{"PATH=" + os.Getenv("PATH"), "HOME=" + s.path("home"), "TMPDIR=" + os.TempDir()}, s.Env...)
	if s.acl != "" {
		cmd.Env = append(cmd.Env, "CONSUL_HTTP_TOKEN="+s.acl)
	}
	return cmd
}

// run runs a command of the binary to its end and returns its output.
func (s *Server) run(args ...string) (string, error) {
	cmd := s.command(args...)
	var errs bytes.Buffer
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		return string(out), fmt.Errorf("holdfast %s: %w\n%s%s", strings.Join(args, " "), err, out, errs.Bytes())
	}
	return string(out), nil
}

// Start starts the server and waits until it serves.
func (s *Server) Start(args []string) error {
	if err := s.spawn(args); err != nil {
		return err
	}
	return s.ready()
}

func (s *Server) ready() error { return s.awaitLog("ready to serve client requests") }

// awaitLog waits until the process has logged text.
func (s *Server) awaitLog(text string) error {
	return s.await(fmt.Sprintf("it logs %q", text), func() error {
		if !strings.Contains(s.log.String(), text) {
			return errors.New("the log has no such line")
		}
		return nil
	})
}

func (s *Server) spawn(args []string) error {
	s.cmd, s.done = s.command(args...), make(chan struct{})
	s.log = output{}
	s.cmd.Stdout, s.cmd.Stderr = &s.log, &s.log
	if err := s.cmd.Start(); err != nil {
		return err
	}
	go func(cmd *exec.Cmd, done chan struct{}) {
		cmd.Wait() //nolint:errcheck // whoever waits for it looks at the log
		close(done)
	}(s.cmd, s.done)
	return nil
}

// patience is how long a server is given for what it does by itself.
const patience = time.Minute

// await asks again until f finds nothing wrong, for a while at most.
func (s *Server) await(what string, f func() error) error { return s.within(patience, what, f) }

func (s *Server) within(most time.Duration, what string, f func() error) error {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	limit := time.After(most)
	for {
		err := f()
		if err == nil {
			return nil
		}
		select {
		case <-s.done:
			return fmt.Errorf("the server has ended before %s:\n%s", what, s.log.tail())
		case <-limit:
			return fmt.Errorf("waiting until %s: %w\n%s", what, err, s.log.tail())
		case <-tick.C:
		}
	}
}

// Stop ends the server as an init system does.
func (s *Server) Stop() error { return s.end(syscall.SIGTERM) }

// Kill ends it at once.
func (s *Server) Kill() error { return s.end(syscall.SIGKILL) }

func (s *Server) end(signal os.Signal) error {
	if s.cmd == nil {
		return nil
	}
	if s.web != nil {
		s.web.CloseIdleConnections()
	}
	s.cmd.Process.Signal(signal) //nolint:errcheck // it may have ended
	select {
	case <-s.done:
	case <-time.After(patience):
		s.cmd.Process.Kill() //nolint:errcheck // it may have ended
		<-s.done
		return fmt.Errorf("the server did not end:\n%s", s.log.tail())
	}
	s.cmd = nil
	return nil
}

// connect takes the certificates of the user's client context, if there is one; without one everything is in the clear.
func (s *Server) connect() error {
	s.scheme, s.token = "http", ""
	file, err := contexts.Load(s.path("home", ".config"))
	if err != nil {
		return err
	}
	transport := &http.Transport{}
	if c, err := file.Get(""); err == nil {
		pair, err := tls.LoadX509KeyPair(c.CertFile, c.KeyFile)
		if err != nil {
			return err
		}
		root, err := os.ReadFile(c.CAFile)
		if err != nil {
			return err
		}
		pool := x509.NewCertPool()
		pool.AppendCertsFromPEM(root)
		s.scheme = "https"
		transport.TLSClientConfig = &tls.Config{
			Certificates: []tls.Certificate{pair}, RootCAs: pool, MinVersion: tls.VersionTLS13,
			Time: func() time.Time { return time.Now().Add(s.Skew) },
		}
	} else if !errors.Is(err, contexts.ErrNone) {
		return err
	}
	s.web = &http.Client{Transport: transport, Timeout: 20 * time.Second}
	return nil
}

// Ask sends a request to one of the server's ports and returns status and answer.
func (s *Server) Ask(port, method, path, body string) (int, []byte, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, method, fmt.Sprintf("%s://127.0.0.1:%d%s", s.scheme, s.port(port), path), strings.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	if s.token != "" && port == "client" {
		r.Header.Set("Authorization", s.token)
	}
	if s.acl != "" {
		r.Header.Set("X-Consul-Token", s.acl)
	}
	resp, err := s.web.Do(r)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	return resp.StatusCode, data, err
}

// must sends a request that has to be answered with 200, and decodes the answer into into, if that is not nil.
func (s *Server) must(port, method, path string, body, into any) error {
	text, ok := body.(string)
	if !ok && body != nil {
		data, err := json.Marshal(body)
		if err != nil {
			return err
		}
		text = string(data)
	}
	status, answer, err := s.Ask(port, method, path, text)
	if err != nil {
		return err
	}
	if status != http.StatusOK {
		return fmt.Errorf("%s %s: %d %s", method, path, status, answer)
	}
	if into == nil {
		return nil
	}
	return json.Unmarshal(answer, into)
}

// login has what follows asked as etcd's user root.
func (s *Server) login(password string) error {
	var answer struct{ Token string }
	s.token = ""
	err := s.must("client", http.MethodPost, "/v3/auth/authenticate", map[string]string{"name": "root", "password": password}, &answer)
	s.token = answer.Token
	return err
}
