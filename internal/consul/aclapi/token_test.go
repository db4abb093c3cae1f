package aclapi

import (
	"bytes"
	"testing"

	"holdfast.dev/holdfast/internal/store/access"
)

// TestTokenHashOmitsTheSecret checks that acl:read does not allow an offline search for a secret.
// The initial management token need not be random.
func TestTokenHashOmitsTheSecret(t *testing.T) {
	t.Parallel()
	c := &call{view: access.Empty()}
	hash := func(secret, description string) []byte {
		return c.tokenOf(&access.Token{AccessorID: unknownID, SecretID: secret, Description: description}).Hash
	}
	if !bytes.Equal(hash("a", ""), hash("b", "")) {
		t.Error("the hash depends on the secret")
	}
	if bytes.Equal(hash("a", ""), hash("a", "changed")) {
		t.Error("the hash does not depend on the description")
	}
}
