// Package keyprovider implements the key encryption keys (KEKs) that stay in an external service or
// device.
package keyprovider

import (
	"context"
	"errors"
	"slices"

	"holdfast.dev/holdfast/internal/security/seal"
)

// Provider is a KEK in an external service or device.
type Provider interface {
	seal.Provider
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
// holds no connection between calls.
func Open(kind, at string) (Provider, error) {
	return nil, errors.ErrUnsupported
}
