// Package keyprovider implements the key encryption keys (KEKs) that stay in an external service or
// device: a Kubernetes KMS v2 plugin, the transit engine of Vault or OpenBao, and a TPM 2.0.
//
// A provider encrypts a fresh random key, and that key encrypts the caller's secret locally. The
// secret is therefore authenticated and bound to its associated data with every provider. The
// format is specified in docs/formats/key-providers.md.
//
// Because seal.ErrWrongKEK ends a starting member, it is returned only if the provider demonstrably
// works. Every other failure of the provider is seal.ErrUnavailable. The package does not retry
// after an outage, and does not cache keys.
package keyprovider

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/security/seal"
)

// Provider is a KEK in an external service or device. Its methods are safe for concurrent use.
type Provider interface {
	seal.Provider
	fmt.Stringer
	// Dependencies asks the provider what it needs in order to start.
	Dependencies(ctx context.Context) (Dependencies, error)
}

// Dependencies describes what a provider needs in order to start, as far as the provider reveals it.
type Dependencies struct {
	Clusters []uint64 // IDs of the Holdfast clusters that hold its key, directly or indirectly
	Host     string   // DNS name or address of a network service
	// Stores lists the APIs, "etcd" or "consul", through which it stores its data or might do so.
	Stores []string
}

// Is reports whether kind, the first part of a KEK location, names a provider.
func Is(kind string) bool { return slices.Contains([]string{"kms", "transit", "tpm"}, kind) }

// Open parses the location kind:at and returns its provider. Open performs no I/O, and a Provider
// holds no connection between calls, except to finish a slow renewal of a Vault token.
func Open(kind, at string) (Provider, error) {
	var p *provider
	var err error
	switch kind {
	case "kms":
		p, err = parseKMS(at)
	case "transit":
		p, err = parseTransit(at)
	case "tpm":
		p, err = parseTPM(at)
	default:
		return nil, invalid("use kms:SOCKET, transit:URL or tpm:DEVICE", "unknown key provider")
	}
	if err != nil {
		return nil, fmt.Errorf("invalid %s location: %w", kind, err)
	}
	return p, nil
}

// A backend speaks the protocol of one kind of provider. A blob contains everything that the
// provider needs in order to decrypt a key.
type backend interface {
	encrypt(ctx context.Context, key []byte) (blob []byte, err error)
	// decrypt returns a refusal if it cannot tell a wrong key from an outage.
	decrypt(ctx context.Context, blob []byte) (key []byte, err error)
	current(ctx context.Context, blob []byte) (bool, error)
	dependencies(ctx context.Context) (Dependencies, error)
}

// provider implements Provider for every backend.
type provider struct {
	backend backend
	kind    byte // seal.WrapKMS, seal.WrapTransit or seal.WrapTPM
	id      string
	name    string
	timeout time.Duration
}

// ID identifies the key by its location, without the options that only affect access to the key.
func (p *provider) ID() string { return p.id }

// String describes the provider.
func (p *provider) String() string { return printable(p.name) }

// Wrap encrypts plaintext and binds it to aad.
func (p *provider) Wrap(ctx context.Context, plaintext, aad []byte) ([]byte, error) {
	key := seal.RandomKey()
	blob, err := call(ctx, p, func(ctx context.Context) ([]byte, error) { return p.backend.encrypt(ctx, key) })
	if err != nil {
		return nil, err
	}
	defer clear(key)
	wrapped, err := encodeEnvelope(p.kind, blob, key, plaintext, aad)
	if err == nil && len(wrapped) > seal.MaxProviderWrapped {
		return nil, unavailable("use a provider that returns less data with each ciphertext",
			"%s: the wrapped key has %d bytes, but a key slot holds at most %d", p, len(wrapped), seal.MaxProviderWrapped)
	}
	return wrapped, err
}

// Unwrap reverses Wrap.
func (p *provider) Unwrap(ctx context.Context, wrapped, aad []byte) ([]byte, error) {
	e, err := parseEnvelope(p.kind, wrapped)
	if err != nil {
		return nil, err
	}
	key, err := call(ctx, p, func(ctx context.Context) ([]byte, error) { return p.recoverKey(ctx, e) })
	if err != nil {
		return nil, err
	}
	defer clear(key)
	return e.open(key, aad)
}

// recoverKey has the provider decrypt the key of e. A refusal counts as a wrong key only if the
// provider then passes a test and refuses again, because it may have recovered in the meantime.
func (p *provider) recoverKey(ctx context.Context, e envelope) ([]byte, error) {
	attempt := func() ([]byte, error) {
		key, err := p.backend.decrypt(ctx, e.blob)
		if err == nil && !e.commitsTo(key) {
			return nil, refusal{hint: "configure the provider with the key that it used for this slot", text: "it decrypted the slot to a different key"}
		}
		return key, err
	}
	key, err := attempt()
	if !errors.As(err, new(refusal)) {
		return key, err
	}
	if probeErr := p.probe(ctx); probeErr != nil {
		return nil, fmt.Errorf("%v; a test with a new key also failed: %w", err, probeErr)
	}
	key, err = attempt()
	if r, ok := errors.AsType[refusal](err); ok {
		return nil, wrongKey(r.hint, "it works, but %s", r.text)
	}
	return key, err
}

// probe checks that the provider can encrypt and decrypt a new key.
func (p *provider) probe(ctx context.Context) error {
	const hint = "check the provider's log, and its permission to both encrypt and decrypt"
	key := seal.RandomKey()
	blob, err := p.backend.encrypt(ctx, key)
	if err != nil {
		return err
	}
	got, err := p.backend.decrypt(ctx, blob)
	switch {
	case errors.Is(err, seal.ErrUnavailable):
		return err
	case err != nil:
		return unavailable(hint, "%v", err)
	case !bytes.Equal(got, key):
		return unavailable(hint, "decryption did not return what was encrypted")
	}
	return nil
}

// Current reports whether wrapped was produced by the version of the key that Wrap uses now.
func (p *provider) Current(ctx context.Context, wrapped []byte) (bool, error) {
	e, err := parseEnvelope(p.kind, wrapped)
	if err != nil {
		return false, err
	}
	return call(ctx, p, func(ctx context.Context) (bool, error) { return p.backend.current(ctx, e.blob) })
}

// Dependencies asks the provider what it needs in order to start.
func (p *provider) Dependencies(ctx context.Context) (Dependencies, error) {
	return call(ctx, p, p.backend.dependencies)
}

// call runs f with the provider's timeout. It returns on time even if f is blocked in a system
// call, such as a write to a TPM, so f must not use memory that belongs to the caller.
func call[T any](parent context.Context, p *provider, f func(context.Context) (T, error)) (T, error) {
	var zero T
	if err := parent.Err(); errors.Is(err, context.Canceled) {
		return zero, err
	}
	began := time.Now()
	ctx, cancel := context.WithTimeout(parent, p.timeout)
	defer cancel()
	type result struct {
		value T
		err   error
	}
	done := make(chan result, 1)
	go func() {
		value, err := f(ctx)
		done <- result{value, err}
	}()
	select {
	case r := <-done:
		if r.err == nil {
			return r.value, nil
		}
		// A server can notice the deadline before the context's timer fires.
		if deadline, _ := ctx.Deadline(); ctx.Err() == nil && time.Now().Before(deadline) {
			return zero, fmt.Errorf("%s: %w", p, r.err)
		}
	case <-ctx.Done():
	}
	if err := parent.Err(); errors.Is(err, context.Canceled) {
		return zero, err
	}
	return zero, unavailable("check the provider's health and load, or increase the option timeout in the key location",
		"%s: no response within %v", p, min(p.timeout, time.Since(began).Round(time.Millisecond)))
}
