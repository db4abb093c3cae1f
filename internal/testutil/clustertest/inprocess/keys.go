package inprocess

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/memberkeys"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// EncryptWith writes a configuration for secrets, aesgcm keys in order and then identity.
func (m *Member) EncryptWith(names ...string) {
	m.T.Helper()
	var providers []string
	for _, name := range names {
		secret := base64.StdEncoding.EncodeToString(bytes.Repeat([]byte(name[len(name)-1:]), 32))
		providers = append(providers, fmt.Sprintf(`{"aesgcm":{"keys":[{"name":%q,"secret":%q}]}}`, name, secret))
	}
	file := filepath.Join(m.T.TempDir(), "encryption.json")
	testkit.Check(m.T, os.WriteFile(file, fmt.Appendf(nil, `{"kind":"EncryptionConfiguration","apiVersion":"apiserver.config.k8s.io/v1","resources":[{"resources":["secrets"],"providers":[%s,{"identity":{}}]}]}`,
		strings.Join(providers, ",")), 0o600))
	m.Config.Seal.EncryptionConfig = file
}

// StoredAs returns the value of a key without decrypting it.
func (m *Member) StoredAs(key string) string {
	m.T.Helper()
	s := Call(m.T, m, api.StoredValue, admintypes.StoredRequest{Key: []byte(key)})
	return string(s.Value)
}

// RotateGossipKey replaces the gossip key, and waits until that number of agents have it.
func (m *Member) RotateGossipKey(agents int) {
	m.T.Helper()
	var step api.GossipStep
	testkit.Eventually(m.T, "the agents have the new gossip key", func() error {
		answer, err := api.RotateGossipKey.Call(m.T.Context(), m, step)
		if err == nil { // gossip begins a moment after the member
			if step.Finish = true; answer.Agents == agents {
				return nil
			}
		}
		return fmt.Errorf("got error %v and %+v, want %d agents", err, answer, agents)
	})
}

// ReplaceSecret replaces the cluster secret and waits until the former one opens nothing.
func (m *Member) ReplaceSecret() {
	m.T.Helper()
	former := m.Secrets()
	var s admintypes.SecretRotation
	if code, text := m.AdminAnswer(http.MethodPost, "cluster-secret", "{}"); code != http.StatusOK {
		m.T.Fatalf("%d %s\n%s", code, text, m.Log)
	}
	testkit.Until(m.T, "everything is sealed anew", func() bool {
		s, _ = api.SecretRotation.Call(m.T.Context(), m, api.None{})
		return s.Done
	})

	sealed, opened, err := m.CountSealed(m.T.Context(), former)
	if err != nil || opened != 0 || sealed < 6 {
		m.T.Errorf("the former secret opens %d of %d: %v", opened, sealed, err)
	}
	if sealed, opened, err := m.CountSealed(m.T.Context(), m.Secrets()); err != nil || opened != sealed {
		m.T.Errorf("%d of %d can be opened: %v", opened, sealed, err)
	}
}

// Secrets returns the cluster secrets that this member has.
func (m *Member) Secrets() []byte { return m.Node.Renewal.Certificates.Secret.Keys() }

// CountSealed counts the sealed secrets of the state, and those that keys open.
func (m *Member) CountSealed(ctx context.Context, keys []byte) (sealed, opened int, err error) {
	boxes, err := seal.NewBoxes(keys)
	if err != nil {
		return 0, 0, err
	}
	p := &probe{keys: boxes}
	_, err = m.Node.Authority.SharedSecrets.Reseal(ctx, p, memberkeys.SealedRows())
	return p.sealed, p.opened, err
}

// probe changes nothing.
type probe struct {
	keys           *seal.Boxes
	sealed, opened int
}

// Reseal implements the interface that SharedSecrets.Reseal calls.
func (p *probe) Reseal(purpose, place string, sealed []byte) ([]byte, bool, error) {
	p.sealed++
	if _, err := p.keys.Open(purpose, place, sealed); err == nil {
		p.opened++
	}
	return sealed, false, nil
}
