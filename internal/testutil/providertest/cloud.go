package providertest

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"path/filepath"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	kmsv2 "k8s.io/kms/apis/v2"
	"k8s.io/kms/pkg/service"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// KeyState is the condition of a key in a Cloud.
type KeyState int

// States of a key.
const (
	Enabled     KeyState = iota
	Disabled             // requests are refused
	Unreachable          // requests fail as in an outage
	DecryptOnly
)

// Cloud is an account at a cloud key management service. As at AWS, the ciphertext selects the key
// that decrypts it. Every key name exists, and the zero value is ready to use.
type Cloud struct {
	mu      sync.Mutex
	states  map[string]KeyState
	secrets map[string]cloudSecret // by ciphertext
	only    string
	failed  bool
}

type cloudSecret struct {
	key       string
	plaintext []byte
}

// Set changes the state of a key.
func (c *Cloud) Set(key string, state KeyState) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.states == nil {
		c.states = map[string]KeyState{}
	}
	c.states[key] = state
}

// Only enables one key and disables all others. Only("") restores their states.
func (c *Cloud) Only(key string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.only = key
}

func (c *Cloud) refusal(key string, decrypting bool) error {
	state := c.states[key]
	if key != "" && (key == c.only || c.only == "" && (state == Enabled || state == DecryptOnly && decrypting)) {
		return nil
	}
	if c.failed = true; state == Unreachable {
		return status.Error(codes.Unavailable, "the service is unreachable")
	}
	return errors.New(key + " is disabled")
}

func (c *Cloud) encrypt(key string, plaintext []byte) ([]byte, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.refusal(key, false); err != nil {
		return nil, err
	}
	if c.secrets == nil {
		c.secrets = map[string]cloudSecret{}
	}
	ciphertext := rand.Text()
	c.secrets[ciphertext] = cloudSecret{key, bytes.Clone(plaintext)}
	return []byte(ciphertext), nil
}

func (c *Cloud) decrypt(ciphertext []byte) ([]byte, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.secrets[string(ciphertext)]
	return s.plaintext, c.refusal(s.key, true)
}

// ServeHTTP serves the actions Encrypt and Decrypt of AWS KMS. It ignores the caller's signature.
func (c *Cloud) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var q struct {
		KeyID                     string
		Plaintext, CiphertextBlob []byte
	}
	response, err := map[string]any{}, json.NewDecoder(r.Body).Decode(&q)
	if err == nil && r.Header.Get("X-Amz-Target") == "TrentService.Encrypt" {
		response["CiphertextBlob"], err = c.encrypt(q.KeyID, q.Plaintext)
	} else if err == nil {
		response["Plaintext"], err = c.decrypt(q.CiphertextBlob)
	}
	if w.Header().Set("Content-Type", "application/x-amz-json-1.1"); err != nil {
		w.WriteHeader(http.StatusBadRequest)
		response = map[string]any{"__type": "DisabledException", "message": err.Error()}
	}
	_ = json.NewEncoder(w).Encode(response) // the client reports a lost response
}

// Plugin starts a KMS v2 plugin for a key, and returns its location. After any failed request, all
// plugins of the account report that they are unhealthy.
func (c *Cloud) Plugin(t testkit.TB, key string) string {
	t.Helper()
	socket := filepath.Join(testkit.SocketDir(t), key+".sock")
	l, err := net.Listen("unix", socket)
	testkit.Check(t, err)
	server := grpc.NewServer()
	kmsv2.RegisterKeyManagementServiceServer(server, service.NewGRPCService(socket, time.Minute, cloudPlugin{c, key}))
	go func() { _ = server.Serve(l) }() // Serve returns when the plugin is stopped.
	t.Cleanup(server.Stop)
	return "kms:" + socket
}

// cloudPlugin implements service.Service.
type cloudPlugin struct {
	*Cloud
	key string
}

func (p cloudPlugin) Status(context.Context) (*service.StatusResponse, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := &service.StatusResponse{Version: "v2", Healthz: "ok", KeyID: p.key}
	if p.failed {
		s.Healthz = "err"
	}
	return s, nil
}

func (p cloudPlugin) Encrypt(_ context.Context, _ string, data []byte) (*service.EncryptResponse, error) {
	ciphertext, err := p.encrypt(p.key, data)
	return &service.EncryptResponse{Ciphertext: ciphertext, KeyID: p.key}, err
}

func (p cloudPlugin) Decrypt(_ context.Context, _ string, r *service.DecryptRequest) ([]byte, error) {
	return p.decrypt(r.Ciphertext)
}
