package swarm

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/certs"
)

// Errors returned by Manager.
var (
	ErrNoEngine   = fault.New(fault.Unavailable, "Docker Engine is not responding")
	ErrNotManager = fault.New(fault.Conflict, "this engine is not a swarm manager")
	ErrRefused    = fault.New(fault.Conflict, "Docker rejected the request")
)

// Socket is the default address of Docker Engine.
const Socket = "unix:///run/docker.sock"

const (
	maxAnswer      = 64 << 20
	requestTimeout = 30 * time.Second // a manager connects to each external CA before it responds
	caReadyTimeout = 10 * time.Second // how long to retry an update while the external CA is not ready
)

// Substrings of the errors that Docker returns when it rejects an update.
const (
	Unreachable    = "reachable external CA" // no URL serves a certificate that chains to the root
	NotCrossSigned = "cross-signed"          // the external CA has not cross-signed the next root
)

// Manager is a client for a Docker Engine that is a swarm manager.
type Manager struct {
	http  *http.Client
	retry time.Duration // defaults to caReadyTimeout
}

// Swarm is the state of a swarm as reported by a manager.
type Swarm struct {
	ID       string
	Root     *x509.Certificate
	RootPEM  string
	Rotating bool              // whether a root rotation is in progress
	Next     *x509.Certificate // most recently requested root; nil if the swarm generates its own
	URLs     []string          // URLs of the external CAs
	Nodes    []Node

	version uint64
	spec    map[string]json.RawMessage
	ca      map[string]json.RawMessage // CA section of spec
}

// Node is a node in a swarm.
type Node struct {
	ID, Host string
	State    string // for example, "ready" or "down"
	Issuer   string // certs.KeyDigest of the CA that issued the node's certificate
}

// externalCA is the Docker API representation of an external CA.
type externalCA struct {
	Protocol string
	URL      string
	Options  map[string]string `json:",omitempty"`
	CACert   string
}

// NewManager returns a client for the engine at a socket address such as unix:///run/docker.sock.
func NewManager(socket string) (*Manager, error) {
	path, ok := strings.CutPrefix(socket, "unix://")
	if !ok || !strings.HasPrefix(path, "/") {
		return nil, fault.New(fault.Invalid, "invalid Docker socket address").WithHint("%q: expected unix:///PATH. For a remote engine, run ssh -L /tmp/manager.sock:/run/docker.sock HOST and use unix:///tmp/manager.sock", socket)
	}
	return &Manager{retry: caReadyTimeout, http: &http.Client{Timeout: requestTimeout, Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", path)
		},
	}}}, nil
}

// call sends one request. into may be nil.
func (m *Manager) call(ctx context.Context, method, path string, body, into any) error {
	var sent io.Reader
	if body != nil {
		data, err := json.Marshal(body)
		if err != nil {
			return err
		}
		sent = bytes.NewReader(data)
	}
	r, err := http.NewRequestWithContext(ctx, method, "http://docker"+path, sent)
	if err != nil {
		return err
	}
	r.Header.Set("Content-Type", "application/json")
	resp, err := m.http.Do(r)
	if err != nil {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		return ErrNoEngine.WithHint("%v. Run this command as root on a swarm manager, or specify another socket with --docker", err)
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
	if err != nil {
		return ErrNoEngine.WithHint("%v", err)
	}
	if resp.StatusCode != http.StatusOK {
		var problem struct{ Message string }
		if json.Unmarshal(data, &problem) != nil || problem.Message == "" {
			problem.Message = resp.Status
		}
		return ErrRefused.WithHint("%s", problem.Message)
	}
	if into == nil {
		return nil
	}
	if err := json.Unmarshal(data, into); err != nil {
		return fmt.Errorf("invalid response from Docker Engine to %s: %w", path, err)
	}
	return nil
}

// Inspect returns the current state of the manager's swarm.
func (m *Manager) Inspect(ctx context.Context) (*Swarm, error) {
	var info struct {
		Swarm struct {
			LocalNodeState   string
			ControlAvailable bool
		}
	}
	if err := m.call(ctx, http.MethodGet, "/info", nil, &info); err != nil {
		return nil, err
	}
	switch {
	case info.Swarm.LocalNodeState == "inactive":
		return nil, ErrNotManager.WithHint("the engine is not part of a swarm. To create a swarm that uses a Holdfast CA, run: holdfast swarm bootstrap")
	case !info.Swarm.ControlAvailable:
		return nil, ErrNotManager.WithHint("the node's state is %s; run this command on a manager (docker node ls works only on managers)", info.Swarm.LocalNodeState)
	}
	var answer struct {
		ID                     string
		Version                struct{ Index uint64 }
		Spec                   map[string]json.RawMessage
		TLSInfo                struct{ TrustRoot string }
		RootRotationInProgress bool
	}
	if err := m.call(ctx, http.MethodGet, "/swarm", nil, &answer); err != nil {
		return nil, err
	}
	s := &Swarm{ID: answer.ID, RootPEM: answer.TLSInfo.TrustRoot, Rotating: answer.RootRotationInProgress, version: answer.Version.Index, spec: answer.Spec}
	if err := s.read(); err != nil {
		return nil, fmt.Errorf("invalid response from Docker Engine: %w", err)
	}
	return s, m.nodes(ctx, s)
}

// read parses the swarm's root certificates and CA settings.
func (s *Swarm) read() error {
	roots, err := certs.ParseCertificates([]byte(s.RootPEM))
	if err != nil {
		return fmt.Errorf("cannot parse the swarm's root certificate: %w", err)
	}
	s.Root = roots[0]
	s.ca = map[string]json.RawMessage{}
	if raw := s.spec["CAConfig"]; len(raw) > 0 {
		if err := json.Unmarshal(raw, &s.ca); err != nil {
			return err
		}
	}
	var external []externalCA
	next := ""
	for name, into := range map[string]any{"ExternalCAs": &external, "SigningCACert": &next} {
		if raw := s.ca[name]; len(raw) > 0 {
			if err := json.Unmarshal(raw, into); err != nil {
				return err
			}
		}
	}
	for _, e := range external {
		s.URLs = append(s.URLs, e.URL)
	}
	if next != "" {
		certificates, err := certs.ParseCertificates([]byte(next))
		if err != nil {
			return fmt.Errorf("cannot parse the swarm's next root certificate: %w", err)
		}
		s.Next = certificates[0]
	}
	return nil
}

func (m *Manager) nodes(ctx context.Context, s *Swarm) error {
	var answer []struct {
		ID          string
		Description struct {
			Hostname string
			TLSInfo  struct{ CertIssuerPublicKey []byte }
		}
		Status struct{ State string }
	}
	if err := m.call(ctx, http.MethodGet, "/nodes", nil, &answer); err != nil {
		return err
	}
	for _, n := range answer {
		issuer := certs.KeyDigest(&x509.Certificate{RawSubjectPublicKeyInfo: n.Description.TLSInfo.CertIssuerPublicKey})
		s.Nodes = append(s.Nodes, Node{ID: n.ID, Host: n.Description.Hostname, State: n.Status.State, Issuer: issuer})
	}
	return nil
}

// UseAuthority configures a swarm to obtain all certificates from the external CA at urls. root is
// the CA's PEM-encoded root certificate. The rotation is asynchronous; call Inspect to check
// whether it has finished.
func (m *Manager) UseAuthority(ctx context.Context, s *Swarm, root string, urls []string) error {
	return m.change(ctx, s, external(root, urls), root, false)
}

// UseOwn configures a swarm to generate and use its own CA.
func (m *Manager) UseOwn(ctx context.Context, s *Swarm) error {
	// Docker assumes that an external CA without a certificate belongs to the new root, and would
	// continue to send requests to the external CA.
	return m.change(ctx, s, external(s.RootPEM, s.URLs), "", true)
}

// RemoveExternalCAs removes the external CAs from a swarm that uses its own CA.
func (m *Manager) RemoveExternalCAs(ctx context.Context, s *Swarm) error {
	return m.change(ctx, s, nil, "", false)
}

func external(root string, urls []string) (list []externalCA) {
	for _, u := range urls {
		list = append(list, externalCA{Protocol: "cfssl", URL: u, CACert: root})
	}
	return list
}

// change updates the swarm's CA settings.
func (m *Manager) change(ctx context.Context, s *Swarm, external []externalCA, root string, force bool) error {
	if force {
		var count uint64
		if raw := s.ca["ForceRotate"]; len(raw) > 0 {
			if err := json.Unmarshal(raw, &count); err != nil {
				return fmt.Errorf("invalid response from Docker Engine: %w", err)
			}
		}
		s.ca["ForceRotate"] = fmt.Appendf(nil, "%d", count+1)
	}
	for name, value := range map[string]any{"ExternalCAs": external, "SigningCACert": root, "SigningCAKey": ""} {
		raw, err := json.Marshal(value)
		if err != nil {
			return err
		}
		s.ca[name] = raw
	}
	raw, err := json.Marshal(s.ca)
	if err != nil {
		return err
	}
	s.spec["CAConfig"] = raw
	return m.update(ctx, s)
}

// update sends the settings, and retries while the external CA is not ready. Docker probes the
// external CA only once. A member's endpoint may need time to start serving a new CA, load a
// certificate after a rotation, or admit the managers of a migrating swarm. Retrying is safe
// because a rejected update changes nothing.
func (m *Manager) update(ctx context.Context, s *Swarm) error {
	backoff := wait.Backoff{First: 100 * time.Millisecond, Limit: time.Second}
	for end, failures := time.Now().Add(m.retry), 0; ; failures++ {
		err := m.call(ctx, http.MethodPost, fmt.Sprintf("/swarm/update?version=%d", s.version), s.spec, nil)
		if !time.Now().Before(end) || !RefusedAs(err, Unreachable) && !RefusedAs(err, NotCrossSigned) {
			return err
		}
		if !wait.For(ctx, backoff.Delay(failures)) {
			return ctx.Err()
		}
	}
}

// RefusedAs reports whether err is a rejection from Docker whose message contains words.
func RefusedAs(err error, words string) bool {
	return errors.Is(err, ErrRefused) && strings.Contains(fault.From(err).Hint, words)
}
