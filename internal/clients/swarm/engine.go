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

// The errors of an engine.
var (
	ErrNoEngine   = fault.New(fault.Unavailable, "Docker Engine does not answer")
	ErrNotManager = fault.New(fault.Conflict, "this engine is not a manager of a swarm")
	ErrRefused    = fault.New(fault.Conflict, "Docker refuses that")
)

// Socket is where an engine listens if nobody says otherwise.
const Socket = "unix:///run/docker.sock"

const (
	maxAnswer = 64 << 20
	patience  = 30 * time.Second // a manager connects to each external CA before it answers
	readiness = 10 * time.Second // for so long a change is tried again that the external CA is not ready for
)

// Parts of Docker's refusals of a change.
const (
	Unreachable    = "reachable external CA" // no URL answers with a certificate of the root
	NotCrossSigned = "cross-signed"          // the external CA has not certified the next root
)

// Manager is an engine that manages a swarm.
type Manager struct {
	http  *http.Client
	retry time.Duration // readiness
}

// Swarm is what a manager says about its swarm.
type Swarm struct {
	ID       string
	Root     *x509.Certificate
	RootPEM  string
	Rotating bool              // the nodes are getting certificates of another root
	Next     *x509.Certificate // the root that was last asked for; nil: one that the swarm makes itself
	URLs     []string          // of external CAs
	Nodes    []Node

	version uint64
	spec    map[string]json.RawMessage
	ca      map[string]json.RawMessage // within spec
}

// Node is one engine of a swarm.
type Node struct {
	ID, Host string
	State    string // ready, down …
	Issuer   string // ca.KeyDigest of the CA that has issued its certificate
}

// externalCA is Docker's form.
type externalCA struct {
	Protocol string
	URL      string
	Options  map[string]string `json:",omitempty"`
	CACert   string
}

// NewManager returns the engine behind a socket, such as unix:///run/docker.sock.
func NewManager(socket string) (*Manager, error) {
	path, ok := strings.CutPrefix(socket, "unix://")
	if !ok || !strings.HasPrefix(path, "/") {
		return nil, fault.New(fault.Invalid, "this is not the socket of an engine").WithHint("%q: expected unix:///PATH. For an engine on another host: ssh -L /tmp/manager.sock:/run/docker.sock HOST, and unix:///tmp/manager.sock here", socket)
	}
	return &Manager{retry: readiness, http: &http.Client{Timeout: patience, Transport: &http.Transport{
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
		return ErrNoEngine.WithHint("%v. This runs on a manager, as root; --docker names another socket", err)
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
		return fmt.Errorf("the answer of Docker Engine to %s: %w", path, err)
	}
	return nil
}

// Look asks the manager about its swarm.
func (m *Manager) Look(ctx context.Context) (*Swarm, error) {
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
		return nil, ErrNotManager.WithHint("it is in no swarm. A new one gets an authority as its CA by: holdfast swarm bootstrap")
	case !info.Swarm.ControlAvailable:
		return nil, ErrNotManager.WithHint("it is %s; run this on a manager (docker node ls, there)", info.Swarm.LocalNodeState)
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
		return nil, fmt.Errorf("the answer of Docker Engine: %w", err)
	}
	return s, m.nodes(ctx, s)
}

// read parses the certificates and the settings of the CA.
func (s *Swarm) read() error {
	roots, err := certs.ParseCertificates([]byte(s.RootPEM))
	if err != nil {
		return fmt.Errorf("the root of the swarm: %w", err)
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
			return fmt.Errorf("the next root of the swarm: %w", err)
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

// UseAuthority has a swarm get all its certificates at URLs of an external CA, with the root in PEM. It is over once Look says so.
func (m *Manager) UseAuthority(ctx context.Context, s *Swarm, root string, urls []string) error {
	return m.change(ctx, s, external(root, urls), root, false)
}

// UseOwn has a swarm make a CA of its own.
func (m *Manager) UseOwn(ctx context.Context, s *Swarm) error {
	// Without its certificate Docker takes an external CA for one of the new root, and would go on asking it.
	return m.change(ctx, s, external(s.RootPEM, s.URLs), "", true)
}

// ForgetURLs removes the external CAs of a swarm that has a CA of its own.
func (m *Manager) ForgetURLs(ctx context.Context, s *Swarm) error {
	return m.change(ctx, s, nil, "", false)
}

func external(root string, urls []string) (list []externalCA) {
	for _, u := range urls {
		list = append(list, externalCA{Protocol: "cfssl", URL: u, CACert: root})
	}
	return list
}

// change writes the settings of the CA.
func (m *Manager) change(ctx context.Context, s *Swarm, external []externalCA, root string, force bool) error {
	if force {
		var count uint64
		if raw := s.ca["ForceRotate"]; len(raw) > 0 {
			if err := json.Unmarshal(raw, &count); err != nil {
				return fmt.Errorf("the answer of Docker Engine: %w", err)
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

// update sends the settings. Docker tries the external CA once, but a member's endpoint follows the cluster only after a moment: it opens
// for a new authority, gets a certificate of a replaced one, and lets in the managers of a swarm that moves. A refused update changes nothing.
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

// RefusedAs reports whether err is a refusal of Docker that has these words.
func RefusedAs(err error, words string) bool {
	return errors.Is(err, ErrRefused) && strings.Contains(fault.From(err).Hint, words)
}
