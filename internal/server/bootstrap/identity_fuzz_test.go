package bootstrap

import (
	"crypto/rand"
	"encoding/json"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// FuzzIdentity decodes any stored identity of a member, and any answer to a joining member. If it is accepted, it has a chain and a key for each
// side.
func FuzzIdentity(f *testing.F) {
	src := certs.Source{Now: time.Unix(2e9, 0), Rand: rand.Reader}
	seed, err := authority.NewBootstrap(src, 7)
	if err != nil {
		f.Fatal(err)
	}
	whole := identFile{Root: seed.Root.Raw, Issuers: map[string][]byte{}}
	for _, i := range seed.Issuers {
		whole.Issuers[authority.Roles()[i.Role]] = i.Certificate.Raw
		if i.Role != policy.RoleMember {
			continue
		}
		key, err := certs.EncodeKey(i.Signer)
		if err != nil {
			f.Fatal(err)
		}
		whole.Peer, whole.PeerKey, whole.Serve, whole.ServeKey = [][]byte{i.Certificate.Raw}, key, [][]byte{i.Certificate.Raw}, key
	}
	text, err := json.Marshal(whole)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(text)
	f.Add([]byte(`{"root":"AA=="}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Bounded(t, len(data), func() {
			var file identFile
			if json.Unmarshal(data, &file) == nil {
				if id, err := file.open(); err == nil && (id.Signs.Root == nil || len(id.Peer.Chain) == 0 || len(id.Serve.Chain) == 0 || id.Peer.Key == nil || len(id.Signs.Issuers) != len(authority.Roles())) {
					t.Errorf("half an identity is taken: %+v", id)
				}
				if chain, err := parseAll(file.Peer); err == nil && len(chain) != len(file.Peer) {
					t.Errorf("%d of %d certificates", len(chain), len(file.Peer))
				}
			}
		})
	})
}
