package consulcmd

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
)

const firstGossipKey, nextGossipKey = "X4SYOinf2pTAcAHRhpj7dA==", "bmV4dCBnb3NzaXAga2V5IQ=="

func (h *tlsHost) expectKeyring(flag string, fails bool, pattern string) {
	h.t.Helper()
	var out strings.Builder
	err := consulKeyring([]string{"-http-addr=" + h.ConsulAddress(), "-token=" + h.token, flag}, streams{nil, &out, &out})
	if (err != nil) != fails || !regexp.MustCompile(pattern).MatchString(out.String()+fmt.Sprint(err)) {
		h.t.Fatalf("consul keyring %s on %s: %v, want %s\n%s", flag, h.Config.Name, err, pattern, &out)
	}
}

func (h *tlsHost) awaitReplicatedKeyring() {
	h.t.Helper()
	h.AwaitLog("keyring is now replicated")
}

// TestKeyringExcludesRevokedHost rotates the key of a migrated cluster while a revoked agent runs
// and another agent is off.
func TestKeyringExcludesRevokedHost(t *testing.T) {
	t.Parallel()
	encrypt := fmt.Sprintf("encrypt=%q\n", firstGossipKey)
	s1 := startTLSHost(t, "s1", nil, encrypt+"server=true\nbootstrap=true")
	revoked, off := startTLSHost(t, "revoked", s1, encrypt), startTLSHost(t, "off", s1, encrypt)
	revoked.works()
	off.works()
	s1.expectTLS("migrate", "-yes -to=prefer", "", false, "")
	s1.expectTLS("host revoke", "revoked", "", false, "Revoked")
	off.expectKeyring("-install="+nextGossipKey, true, "still take part: revoked")

	s1.expectTLS("migrate", "-yes", "", false, "reached the stage complete")
	s1.awaitReplicatedKeyring()
	roots := writeTemp(t, "ca.pem", []byte(s1.expectTLS("host roots", "", "", false, "BEGIN CERTIFICATE")))
	newcomer := startTLSHost(t, "newcomer", s1, encrypt+fmt.Sprintf("ca_file=%q\nverify_server_hostname=true\nauto_encrypt { tls=true }", roots))
	newcomer.works()
	off.Leave()
	newcomer.expectKeyring("-use="+nextGossipKey, true, "not in the keyring")
	newcomer.expectKeyring("-install="+nextGossipKey, false, `\.\.\.\nWARNING: node "newcomer": it enrolled after a revocation.*\n<nil>`)
	newcomer.expectKeyring("-remove="+firstGossipKey, true, "primary key")
	newcomer.expectKeyring("-use="+nextGossipKey, false, "")
	newcomer.expectKeyring("-remove="+firstGossipKey, false, "")

	if _, _, err := revoked.request(t.Context(), "PUT", fmt.Sprintf("agent/join/127.0.0.1:%d", s1.Config.Consul.GossipPort), ""); err == nil {
		t.Error("the revoked agent can still join")
	}
	s1.AwaitLog("no installed keys")
	off.Launch()
	off.works()
	off.expectKeyring("-list", false, `:\n  `+nextGossipKey+` \[3/3\]\n<nil>`)
}

// TestServersAuthorizeKeyring uses a client agent that has no acl block.
func TestServersAuthorizeKeyring(t *testing.T) {
	t.Parallel()
	const root = "3f0c9a1e-7b24-4d58-a6e3-0c5d8b2f9e14"
	encrypt := fmt.Sprintf("encrypt=%q\n", firstGossipKey)
	s1 := startTLSHost(t, "s1", nil, encrypt+fmt.Sprintf("server=true\nbootstrap=true\nacl { enabled=true, default_policy=\"deny\", tokens { initial_management=%q } }", root))
	s1.token = root
	c1 := startTLSHost(t, "c1", s1, encrypt)
	c1.works()
	c1.token = ""
	c1.expectKeyring("-list", true, "403.*keyring:read")
	for _, verb := range []string{"install", "use", "remove"} {
		c1.expectKeyring("-"+verb+"="+nextGossipKey, true, "403.*keyring:write")
	}
	c1.token = root
	c1.expectKeyring("-list", false, `:\n  `+firstGossipKey+` \[2/2\]\n<nil>`)
	c1.expectKeyring("-install="+nextGossipKey, false, "")
	s1.expectKeyring("-list", false, nextGossipKey+` \[2/2\]`)
}
