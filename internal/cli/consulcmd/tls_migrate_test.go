package consulcmd

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/consul/agenttls"
	"holdfast.dev/holdfast/internal/consul/consulapi"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// tlsHost is an agent that always starts with the same configuration.
type tlsHost struct {
	*inprocess.Member
	t     *testing.T
	token string
}

// startTLSHost starts an agent that joins first, which may be nil.
func startTLSHost(t *testing.T, name string, first *tlsHost, config string) *tlsHost {
	t.Helper()
	h := &tlsHost{Member: inprocess.NewConsulHCL(t, name, config), t: t}
	if first != nil {
		h.HCL += fmt.Sprintf("retry_join=[%q]\n", first.Config.Consul.Gossip)
		h.token = first.token
	}
	h.Launch()
	return h
}

func (h *tlsHost) request(ctx context.Context, method, path, body string) (answer, index string, err error) {
	r, err := http.NewRequestWithContext(ctx, method, "http://"+h.ConsulAddress()+"/v1/"+path, strings.NewReader(body))
	if err != nil {
		return "", "", err
	}
	if h.token != "" {
		r.Header.Set("X-Consul-Token", h.token)
	}
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		return "", "", err
	}
	defer response.Body.Close()
	data, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s %s on %s: %s: %s", method, path, h.Config.Name, response.Status, data)
	}
	return string(data), response.Header.Get("X-Consul-Index"), err
}

// until repeats a request until its response matches pattern, and returns the last submatch.
func (h *tlsHost) until(method, path, body, pattern string) string {
	h.t.Helper()
	var found []string
	re := regexp.MustCompile(pattern)
	testkit.Until(h.t, fmt.Sprintf("%s %s on %s matches %s", method, path, h.Config.Name, pattern), func() bool {
		answer, _, err := h.request(h.t.Context(), method, path, body)
		found = re.FindStringSubmatch(answer)
		return err == nil && found != nil
	})

	return found[len(found)-1]
}

// works waits until a write through the agent succeeds and the catalog has its node.
func (h *tlsHost) works() {
	h.t.Helper()
	h.until("PUT", "kv/works", h.Config.Name, "true")
	h.until("GET", "health/node/"+h.Config.Name, "", `"Status":\s*"passing"`)
}

// tls runs `consul tls` against the agent.
func (h *tlsHost) tls(command, flags, input string) (string, error) {
	var out strings.Builder
	args := append(strings.Fields(command), "-http-addr="+h.ConsulAddress(), "-token="+h.token)
	err := consulTLS(append(args, strings.Fields(flags)...), streams{strings.NewReader(input), &out, &out})
	return out.String(), err
}

func (h *tlsHost) expectTLS(command, flags, input string, fails bool, pattern string) string {
	h.t.Helper()
	out, err := h.tls(command, flags, input)
	if (err != nil) != fails || !regexp.MustCompile(pattern).MatchString(out+fmt.Sprint(err)) {
		h.t.Fatalf("consul tls %s %s: %v, want %s\n%s", command, flags, err, pattern, out)
	}
	return out
}

// activeRoot returns the PEM text of the active entry of connect/ca/roots.
func (h *tlsHost) activeRoot() string {
	h.t.Helper()
	return strings.ReplaceAll(h.until("GET", "connect/ca/roots", "", `"RootCert":"([^"]+)"[^}]*"Active":true`), `\n`, "\n")
}

func writeTemp(t *testing.T, name string, data []byte) string {
	t.Helper()
	name = filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(name, data, 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

// loadMarker is in every value that the load writes.
const loadMarker = "a value that must not be readable on the network"

// applyLoad sends writes, consistent reads, session renewals and blocking queries to every agent.
// Each failed request fails the test.
func applyLoad(t *testing.T, hosts []*tlsHost, pause time.Duration) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var workers sync.WaitGroup
	var sent atomic.Int64
	repeat := func(step func(n int) error) {
		workers.Go(func() {
			for n := 0; wait.For(ctx, pause); n++ {
				if err := step(n); err != nil && ctx.Err() == nil {
					t.Errorf("a request failed: %v", err)
					return
				}
				sent.Add(1)
			}
		})
	}
	for _, h := range hosts {
		session := h.until("PUT", "session/create", `{"TTL":"60s"}`, `"ID":\s*"([^"]+)"`)
		index := h.until("GET", "kv/works", "", `"ModifyIndex":\s*(\d+)`)
		repeat(func(n int) error {
			value := fmt.Sprint(loadMarker, n)
			if _, _, err := h.request(ctx, "PUT", "kv/load/"+h.Config.Name, value); err != nil {
				return err
			}
			got, _, err := h.request(ctx, "GET", "kv/load/"+h.Config.Name+"?raw&consistent", "")
			if err == nil && got != value {
				err = fmt.Errorf("%s read %q after writing %q", h.Config.Name, got, value)
			}
			return err
		})
		repeat(func(int) error { // fails if gossip has declared the node dead
			_, _, err := h.request(ctx, "PUT", "session/renew/"+session, "")
			return err
		})
		repeat(func(int) error {
			_, _, err := h.request(ctx, "GET", "kv/works?wait=10m&index="+index, "")
			return errors.Join(err, errors.New("a blocking query returned although nothing changed"))
		})
	}
	stop = sync.OnceFunc(func() {
		cancel()
		workers.Wait()
		t.Logf("the load completed %d writes with reads, and session renewals", sent.Load())
	})
	t.Cleanup(stop)
	return stop
}

// TestMigrateUnderLoad moves three servers and two client agents to TLS and back. With
// HOLDFAST_CAPTURE set, it raises the load and also inspects the packets.
func TestMigrateUnderLoad(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	const server = "server=true\nbootstrap_expect=3"
	s1 := startTLSHost(t, "s1", nil, server)
	hosts := []*tlsHost{s1, startTLSHost(t, "s2", s1, server), startTLSHost(t, "s3", s1, server), startTLSHost(t, "c1", s1, ""), startTLSHost(t, "c2", s1, "")}
	each := func(f func(*tlsHost)) {
		for _, h := range hosts {
			f(h)
		}
	}
	inprocess.Settle(hosts[:3]...)
	each((*tlsHost).works)
	capturing, pause := os.Getenv("HOLDFAST_CAPTURE") != "", 50*time.Millisecond
	if capturing {
		pause = time.Millisecond
	}
	stop := applyLoad(t, hosts, pause)
	if capturing {
		if seen := capturePackets(t, hosts, nil); seen.markers == 0 || min(seen.plain[0], seen.plain[1], seen.plain[2]) == 0 {
			t.Fatalf("the control found no plaintext: %+v", seen)
		}
	}

	hosts[3].expectTLS("migrate", "-yes", "", true, "not a voting server")
	s1.expectTLS("migrate", "", "y\n", true, "no terminal")
	s1.expectTLS("migrate status", "", "", false, `Stage: off`)

	// An admin has begun on a terminal, and has left before the question.
	s1.until("PUT", strings.TrimPrefix(consulapi.AgentTLSPath, "/v1/"), `{"Verb":"move","To":"enroll"}`, "enroll")
	s1.expectTLS("migrate", "", "y\n", true, "only as trustworthy(?s:.*)the keys were not approved")
	s1.expectTLS("migrate status", "", "", false, `Stage: enroll(?s:.*)waits for approval`)
	t.Log(s1.expectTLS("migrate", "-yes -to=prefer", "", false, "5 live agents have reached the stage prefer"))
	hosts[3].until("GET", "agent/self", "", "the migration is at the stage prefer")
	t.Log(hosts[1].expectTLS("migrate", "", "", false, "5 live agents have reached the stage complete"))
	if capturing {
		key := s1.until("GET", "operator/keyring", "", `"Keys":\s*{\s*"([^"]+)":\s*5`)
		if seen := capturePackets(t, hosts, &key); seen.markers > 0 || seen.plain != [3]int{} {
			t.Errorf("the capture contains plaintext: %+v", seen)
		}
	}
	stop()

	each((*tlsHost).Stop)
	each((*tlsHost).Launch)
	each(func(h *tlsHost) {
		self := h.until("GET", "agent/self", "", `(?s).*`)
		if !strings.Contains(self, `"EncryptedRPC":true`) || !strings.Contains(self, `"EncryptedGossip":true`) || strings.Contains(self, "peer side") || strings.Contains(self, "tls migrate") {
			t.Errorf("%s after a restart: %s", h.Config.Name, self)
		}
	})
	inprocess.Settle(hosts[:3]...)
	each((*tlsHost).works)

	applyLoad(t, hosts, pause)
	s1.expectTLS("migrate back", "-timeout=1s", "", true, "did not reach")
	each(func(h *tlsHost) {
		h.until("GET", "agent/self", "", `"EncryptedRPC":true`)
		if err := os.WriteFile(filepath.Join(h.Config.DataDir, agenttls.UnlockFile), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	})
	s1.expectTLS("migrate back", "", "", false, "5 live agents have reached the stage off")
	each(func(h *tlsHost) { h.until("GET", "agent/self", "", `"EncryptedGossip":false,\s*"EncryptedRPC":false`) })
}

// TestJoinAfterMigration adds a client agent and a server to a cluster that requires TLS.
func TestJoinAfterMigration(t *testing.T) {
	t.Parallel()
	s1 := startTLSHost(t, "s1", nil, "server=true\nbootstrap=true\nautopilot { server_stabilization_time=\"0s\" }")
	s1.works()
	s1.expectTLS("migrate", "-yes", "", false, "reached the stage complete(?s:.*)keyring -list")
	roots := writeTemp(t, "ca.pem", []byte(s1.expectTLS("host roots", "", "", false, "BEGIN CERTIFICATE")))
	config := fmt.Sprintf("encrypt=%q\ntls { defaults { ca_file=%q, verify_server_hostname=true } }\nauto_encrypt { tls=true }\n", s1.until("GET", "operator/keyring", "", `"Keys":\s*{\s*"([^"]+)"`), roots)
	c1, s2 := startTLSHost(t, "c1", s1, config), startTLSHost(t, "s2", s1, config+"server=true")
	c1.works()
	key := s1.until("GET", "operator/tls", "", `"Pending":{"Key":"(\w+)","From":"[^"]+","Server":true`)
	if peers, _, err := s1.request(t.Context(), "GET", "operator/raft/configuration", ""); err != nil || strings.Contains(peers, fmt.Sprintf(`:%d"`, s2.Config.Consul.RPCPort)) || !s2.Log.Contains(key) {
		t.Fatalf("before the approval: %s, %v", peers, err)
	}
	s1.expectTLS("host approve", "s2 "+strings.Repeat("0", 32), "", true, "no such key")
	s1.expectTLS("host approve", "s2 "+key, "", false, "Approved")
	inprocess.Settle(s1, s2)
	s2.works()
	if all := s1.expectTLS("host roots", "", "", false, ""); s1.activeRoot() != all || s2.activeRoot() != all {
		t.Error("the active root lacks the CA of a server")
	}
	s1.expectTLS("host revoke", "s2", "", true, "break quorum")
}

// TestAutoEncrypt enrolls a client agent with a server that has certificate files and ACLs.
func TestAutoEncrypt(t *testing.T) {
	t.Parallel()
	own := testca.New(t, "server", func(c *x509.Certificate) { c.DNSNames, c.KeyUsage = []string{"server.dc1.consul"}, 0 })
	const root = "0b6f7c1e-53a4-4f0b-9a52-6d1c0e7f3a11"
	cert := own.CertFile()
	common := fmt.Sprintf("encrypt=\"X4SYOinf2pTAcAHRhpj7dA==\"\nca_file=%q\nverify_outgoing=true\nverify_server_hostname=true\n", cert)
	s1 := startTLSHost(t, "s1", nil, common+fmt.Sprintf("server=true\nbootstrap=true\nverify_incoming=true\ncert_file=%q\nkey_file=%q\nauto_encrypt { allow_tls=true }\n"+
		"acl { enabled=true, default_policy=\"deny\", tokens { initial_management=%q } }", cert, own.KeyFile(), root))
	s1.expectTLS("host list", "", "", true, "403")
	s1.expectTLS("host revoke", "s1", "", true, "403")
	s1.token = root
	s1.works()
	s1.expectTLS("migrate", "-yes", "", true, "already use TLS")
	tokenOf := func(name string) string {
		return s1.until("PUT", "acl/token", fmt.Sprintf(`{"NodeIdentities":[{"NodeName":%q,"Datacenter":"dc1"}]}`, name), `"SecretID":\s*"([^"]+)"`)
	}
	https, right := testkit.FreePort(t), tokenOf("c1")
	client := common + fmt.Sprintf("ports { https=%d }\nauto_encrypt { tls=true, dns_san=[\"web.example.com\"] }\nacl { enabled=true, tokens { agent=%q } }", https, tokenOf("another"))
	c1 := startTLSHost(t, "c1", s1, client)
	c1.AwaitLog("node:write")
	c1.Stop()
	c1.HCL = regexp.MustCompile(`agent="[^"]+"`).ReplaceAllString(c1.HCL, fmt.Sprintf("agent=%q", right))
	c1.Launch()
	c1.works()

	roots := writeTemp(t, "roots.pem", []byte(s1.activeRoot()))
	web := &consulClient{Address: fmt.Sprintf("https://127.0.0.1:%d", https), CAFile: roots, ServerName: "web.example.com", Token: root}
	if _, err := web.call("GET", "/v1/kv/works", nil, nil); err != nil {
		t.Errorf("HTTPS with the issued certificate: %v", err)
	}
	var status agenttls.Status
	if err := json.Unmarshal([]byte(s1.expectTLS("host list", "-format=json", "", false, "")), &status); err != nil || status.Hosts[0].ApprovedBy != "token" {
		t.Errorf("the list: %+v, %v", status, err)
	}

	deleteToken := func(accessor string) string {
		var out strings.Builder
		if err := aclTokens.remove([]string{"-http-addr=" + c1.ConsulAddress(), "-token=" + root, "-accessor-id=" + accessor}, streams{nil, &out, &out}); err != nil {
			t.Fatal(err)
		}
		return out.String()
	}
	previous, current := status.Hosts[0].Token, ""
	c1.until("PUT", "agent/token/agent", fmt.Sprintf(`{"Token":%q}`, tokenOf("c1")), "")
	testkit.Until(t, "the agent presents its new token", func() bool {
		current = s1.until("GET", "operator/tls", "", `"Token":"([^"]+)"`)
		return current != previous
	})

	if out := deleteToken(previous); strings.Contains(out, "WARNING") {
		t.Errorf("deleting a replaced token: %s", out)
	}
	if out := deleteToken(current); !strings.Contains(out, "host revoke -accessor-id "+current+"\nAgents (1): c1") {
		t.Errorf("deleting the agent's token: %s", out)
	}
	c1.works()
	s1.expectTLS("host revoke", "-accessor-id "+current, "", false, "Revoked the node c1")
	pending := s1.until("GET", "operator/tls", "", `"Revoked":true,"Pending":{"Key":"(\w+)"`)
	// The server closes the agent's connection shortly after the revocation is committed.
	testkit.Until(t, "the revoked agent cannot write", func() bool {
		brief, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		_, _, err := c1.request(brief, "PUT", "kv/works", "revoked")
		return err != nil
	})

	s1.awaitReplicatedKeyring()
	for _, step := range []string{"-install=" + nextGossipKey, "-use=" + nextGossipKey, "-remove=" + firstGossipKey} {
		s1.expectKeyring(step, false, "")
	}
	s1.expectTLS("host approve", "c1 "+pending, "", false, "Approved")
	c1.works()
	c1.until("GET", "operator/keyring", "", `"PrimaryKeys":{"`+nextGossipKey+`":2}`)
	if logs := s1.History.String() + c1.History.String(); strings.Contains(logs, right) {
		t.Error("a log contains the agent's token")
	}
}

// TestMigrateWithACLs checks the permission of the command, and that a token vouches for a client.
func TestMigrateWithACLs(t *testing.T) {
	t.Parallel()
	const root = "7d1e4c52-0a9b-4e36-8f21-5b3c9d0e6a47"
	s1 := startTLSHost(t, "s1", nil, fmt.Sprintf("server=true\nbootstrap=true\nacl { enabled=true, default_policy=\"deny\", tokens { initial_management=%q } }", root))
	s1.token = root
	s1.works()
	tokenFor := func(name, rules string) string {
		s1.until("PUT", "acl/policy", fmt.Sprintf(`{"Name":%q,"Rules":%q}`, name, rules), name)
		return s1.until("PUT", "acl/token", fmt.Sprintf(`{"Policies":[{"Name":%q}]}`, name), `"SecretID":\s*"([^"]+)"`)
	}
	c1 := startTLSHost(t, "c1", s1, fmt.Sprintf("acl { enabled=true, tokens { agent=%q } }", tokenFor("node", `node "c1" { policy = "write" }`)))
	c1.works()
	reader, writer := tokenFor("reader", `operator = "read"`), tokenFor("writer", `operator = "write"`)
	s1.token = reader
	s1.expectTLS("migrate", "-yes", "", true, "operator:write")
	s1.expectTLS("migrate status", "", "", false, "Stage: off")
	s1.token = writer
	s1.expectTLS("migrate", "-yes", "", false, "c1 .*has a token with node:write(?s:.*)2 live agents have reached the stage complete")
	c1.works()
}

func TestRevocationAdmitsPlaintext(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		status agenttls.Status
		want   bool
	}{{agenttls.Status{Stage: agenttls.Prefer}, true}, {agenttls.Status{Stage: agenttls.Complete}, false}, {agenttls.Status{Files: true}, false}} {
		if text := revokedText(c.status); strings.Contains(text, "plaintext") != c.want {
			t.Errorf("%+v: %s", c.status, text)
		}
	}
}

func TestBehindHint(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ status, problem, want string }{
		{"failed", agenttls.PinnedProblem, "start the agents that are down"},
		{"alive", agenttls.PinnedProblem, "without auto_encrypt.tls"},
		{"alive", "it requires TLS until the file tls-allow-plaintext is created", "touch DATA_DIR/tls-allow-plaintext"},
		{"alive", "create the file tls-reset", "touch DATA_DIR/tls-reset"},
		{"alive", "it has not submitted a key", "upgraded"},
		{"alive", "it was revoked", "listed for c1"},
	} {
		h := agenttls.HostStatus{Node: "c1", Status: c.status, Problem: c.problem, Behind: true}
		hint := behindHint(agenttls.Status{Hosts: []agenttls.HostStatus{h, h, {Node: "excused", Status: "left"}}})
		if strings.Count(hint, c.want) != 1 || strings.Count(hint, ";") != 1 {
			t.Errorf("%s, %s: %s", c.status, c.problem, hint)
		}
	}
}
