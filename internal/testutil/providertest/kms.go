package providertest

import (
	"bytes"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	"google.golang.org/grpc"
	kmsv2 "k8s.io/kms/apis/v2"
	"k8s.io/kms/pkg/service"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// KMS is a Kubernetes KMS v2 plugin that keeps its keys in memory. It decrypts only if it receives
// the key ID and the annotations that it returned from Encrypt.
type KMS struct {
	t      testkit.TB
	socket string
	server *grpc.Server // nil while stopped

	mu          sync.Mutex
	keys, other *kmsKeys // WrongKey swaps them
	wrong       bool
	delay       time.Duration
	annotations map[string][]byte
}

type kmsKeys struct {
	current  string
	byID     map[string]kmsKey
	disabled map[string]bool
}

type kmsKey struct {
	cipher.AEAD
	annotations map[string][]byte
}

// StartKMS starts a plugin with one key.
func StartKMS(t testkit.TB) *KMS {
	t.Helper()
	k := &KMS{t: t, socket: filepath.Join(testkit.SocketDir(t), "kms.sock")}
	k.annotations = map[string][]byte{"plugin.example.com": {0, 1, 0xff}}
	for range 2 {
		k.other, k.keys = k.keys, &kmsKeys{byID: map[string]kmsKey{}, disabled: map[string]bool{}}
		k.Rotate()
	}
	t.Cleanup(k.Stop)
	k.Start()
	return k
}

// Socket returns the path of the plugin's Unix socket.
func (k *KMS) Socket() string { return k.socket }

// Location returns the KEK location.
func (k *KMS) Location() string { return "kms:" + k.socket }

// Start starts the plugin, unless it is running.
func (k *KMS) Start() {
	k.t.Helper()
	if k.server != nil {
		return
	}
	l, err := net.Listen("unix", k.socket)
	testkit.Check(k.t, err)
	l.(*net.UnixListener).SetUnlinkOnClose(false) // a late Close must not remove the socket of the next Start
	server := grpc.NewServer()
	kmsv2.RegisterKeyManagementServiceServer(server, service.NewGRPCService(k.socket, time.Minute, kmsService{k}))
	k.server = server
	go func() { _ = server.Serve(l) }() // Serve returns when the plugin is stopped.
}

// Stop stops the plugin and removes its socket. It does nothing if the plugin is stopped.
func (k *KMS) Stop() {
	if k.server != nil {
		k.server.Stop()
		k.server = nil
		testkit.Check(k.t, os.RemoveAll(k.socket))
	}
}

// Slow delays every subsequent response by d. Slow(0) removes the delay.
func (k *KMS) Slow(d time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.delay = d
}

// WrongKey makes the plugin use an unrelated set of keys. WrongKey(false) restores the original.
func (k *KMS) WrongKey(on bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if on != k.wrong {
		k.keys, k.other, k.wrong = k.other, k.keys, on
	}
}

// KeyID returns the ID of the current key.
func (k *KMS) KeyID() string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.keys.current
}

// Rotate creates a new current key. Previous keys continue to decrypt.
func (k *KMS) Rotate() {
	k.mu.Lock()
	defer k.mu.Unlock()
	key := make([]byte, 32)
	_, _ = rand.Read(key) // never fails
	block, err := aes.NewCipher(key)
	testkit.Check(k.t, err)
	aead, err := cipher.NewGCMWithRandomNonce(block)
	testkit.Check(k.t, err)
	k.keys.current = fmt.Sprintf("key-%d-%s", len(k.keys.byID)+1, rand.Text()[:8])
	k.keys.byID[k.keys.current] = kmsKey{aead, maps.Clone(k.annotations)}
}

// Disable sets whether the plugin refuses to decrypt with the given key.
func (k *KMS) Disable(keyID string, disabled bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.keys.disabled[keyID] = disabled
}

// Annotate rotates the key, and adds an annotation to all subsequent Encrypt responses.
func (k *KMS) Annotate(name, value string) {
	k.mu.Lock()
	k.annotations[name] = []byte(value)
	k.mu.Unlock()
	k.Rotate()
}

// kmsService implements service.Service.
type kmsService struct{ *KMS }

func (s kmsService) pause(ctx context.Context) {
	s.mu.Lock()
	delay := s.delay
	s.mu.Unlock()
	select {
	case <-time.After(delay):
	case <-ctx.Done():
	}
}

func (s kmsService) Status(ctx context.Context) (*service.StatusResponse, error) {
	s.pause(ctx)
	return &service.StatusResponse{Version: "v2", Healthz: "ok", KeyID: s.KeyID()}, ctx.Err()
}

func (s kmsService) Encrypt(ctx context.Context, _ string, data []byte) (*service.EncryptResponse, error) {
	s.pause(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	key := s.keys.byID[s.keys.current]
	return &service.EncryptResponse{Ciphertext: key.Seal(nil, nil, data, nil), KeyID: s.keys.current, Annotations: key.annotations}, ctx.Err()
}

func (s kmsService) Decrypt(ctx context.Context, _ string, r *service.DecryptRequest) ([]byte, error) {
	if s.pause(ctx); ctx.Err() != nil { // the server can notice a deadline before the client does
		return nil, ctx.Err()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	key, ok := s.keys.byID[r.KeyID]
	switch {
	case !ok:
		return nil, errors.New("unknown key")
	case s.keys.disabled[r.KeyID]:
		return nil, errors.New("the key is disabled")
	case !maps.EqualFunc(key.annotations, r.Annotations, bytes.Equal):
		return nil, errors.New("the annotations differ")
	}
	return key.Open(nil, nil, r.Ciphertext, nil)
}
