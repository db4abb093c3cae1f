package upgrade

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
)

// Way is one of the commands that start a member, with all data that such a member can have.
type Way struct {
	Name      string
	configure func(*clustertest.Host)
	fill      func(g *golden) error

	prepare func(s *Server) error // if not nil, it runs before the first start

	admin     clustertest.Port // the port of its admin API
	discovery bool             // it speaks Consul
	hashes    bool             // its user may ask for checksums of every space
}

// Password is that of etcd's users in the golden data.
const password = "golden-password"

// managementToken is the initial management token of Consul agents with ACLs.
const managementToken = "0b9e3c54-7d1a-4f26-a8c3-61e5d2f40b97"

// goldenKey is the gossip key of Consul agents, and the key of the encryption configuration.
const goldenKey = "golden key of 32 bytes, no more."

// sealCodeFile has the recovery code of the keyring, from format 3 on.
const sealCodeFile = "seal-code"

// Ways returns all of them.
func Ways() []Way {
	return []Way{
		{Name: "server", configure: configureServer, fill: fillServer, admin: clustertest.Client, discovery: true, hashes: true},
		{Name: "etcd", configure: configureEtcd, fill: fillEtcd, admin: clustertest.Client},
		{Name: "consul", configure: configureConsul, fill: fillConsul, admin: clustertest.ConsulHTTP, discovery: true},
	}
}

func writeJSON(name string, v any) error {
	data, err := json.MarshalIndent(v, "", "\t")
	if err != nil {
		return err
	}
	return os.WriteFile(name, append(data, '\n'), 0o600)
}

func b64(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }

// largeValue returns a value that begins with name and is just large enough for a blob file.
func largeValue(name string) string {
	return strings.Repeat(name+" ", storage.MaxInlineValue/(len(name)+1)+1)
}

// blobFiles returns the blob files in the member's data directory.
func blobFiles(h *clustertest.Host) ([]string, error) {
	var found []string
	err := fs.WalkDir(os.DirFS(h.DataDir), ".", func(name string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(name, ".blob") {
			found = append(found, name)
		}
		return err
	})
	return found, err
}

// steps runs functions one after the other until one fails.
func steps(all ...func() error) error {
	for _, f := range all {
		if err := f(); err != nil {
			return err
		}
	}
	return nil
}

func (g *golden) put(key, value string, lease int64) error {
	return g.Call(clustertest.Client, "POST /v3/kv/put", map[string]any{"key": b64(key), "value": b64(value), "lease": lease}, nil)
}

// fillStore writes what an etcd client can write, and ends with authentication on.
func (g *golden) fillStore() error {
	v3 := func(path string, body any) func() error {
		return func() error { return g.Call(clustertest.Client, "POST /v3/"+path, body, nil) }
	}
	for i := range 30 {
		if err := steps(
			func() error {
				return g.put(fmt.Sprintf("key/%02d", i), strings.Repeat(fmt.Sprint("value ", i, " "), 1+i), 0)
			},
			func() error { return g.put("many versions", fmt.Sprint("version ", i+1), 0) },
		); err != nil {
			return err
		}
	}
	return steps(
		v3("kv/deleterange", map[string]string{"key": b64("key/10"), "range_end": b64("key/13")}),
		v3("kv/compaction", map[string]any{"revision": 40, "physical": true}),
		func() error { return g.put("many versions", "after the compaction", 0) },
		func() error { return g.put("key/10", "made anew", 0) },
		v3("lease/grant", map[string]any{"ID": 1001, "TTL": 315_360_000}),
		v3("lease/grant", map[string]any{"ID": 1002, "TTL": 315_360_000}),
		func() error { return g.put("leased/a", "x", 1001) },
		func() error { return g.put("leased/b", "y", 1001) },
		g.putFirstLarge,
		func() error { return g.put("large/replaced", largeValue("second"), 1002) },
		func() error { return g.put("large/deleted", largeValue("deleted"), 0) },
		v3("kv/deleterange", map[string]string{"key": b64("large/deleted")}),
		func() error {
			return g.fillQuota(clustertest.Client, "etcd", "key/", func() error { return g.put("key/late", "x", 0) })
		},
		v3("auth/user/add", map[string]string{"name": "root", "password": password}),
		v3("auth/user/add", map[string]string{"name": "alice", "password": password + " of alice"}),
		v3("auth/user/add", map[string]any{"name": "certificate", "options": map[string]bool{"no_password": true}}),
		v3("auth/role/add", map[string]string{"name": "root"}),
		v3("auth/role/add", map[string]string{"name": "reader"}),
		v3("auth/role/grant", map[string]any{"name": "reader", "perm": map[string]any{"permType": "READ", "key": b64("key/"), "range_end": b64("key0")}}),
		v3("auth/role/grant", map[string]any{"name": "reader", "perm": map[string]any{"permType": "READWRITE", "key": b64("own")}}),
		v3("auth/user/grant", map[string]string{"user": "root", "role": "root"}),
		v3("auth/user/grant", map[string]string{"user": "alice", "role": "reader"}),
		v3("auth/enable", struct{}{}),
	)
}

// fillQuota sets a quota on a prefix, and calls write in the next second, which leaves a time mark.
// It asks for the quota, and for the revision before that write. It also leaves the hold of an undo.
func (g *golden) fillQuota(port clustertest.Port, keyspace, prefix string, write func() error) error {
	quota := map[string]any{"keyspace": keyspace, "prefix": prefix, "limitBytes": 64 << 20}
	if err := g.Call(port, "POST /holdfast/v1/quotas", quota, nil); err != nil {
		return err
	}
	hold := map[string]any{"keyspace": keyspace, "prefix": b64(prefix), "id": "golden", "revision": 1 << 20}
	if err := g.Call(port, "POST /holdfast/v1/undo/hold", hold, nil); err != nil {
		return err
	}

	before := time.Now().UTC().Truncate(time.Second).Add(time.Second)
	g.ask(port, http.MethodGet, "/holdfast/v1/quotas", nil)
	g.ask(port, http.MethodPost, "/holdfast/v1/undo/locate", map[string]any{"keyspace": keyspace, "prefix": b64(prefix), "time": before})
	<-time.After(time.Until(before.Add(time.Second)))
	return write()
}

// putFirstLarge writes a large value that is replaced later, and notes its revision.
func (g *golden) putFirstLarge() error {
	var put struct{ Header struct{ Revision string } }
	err := g.Call(clustertest.Client, "POST /v3/kv/put", map[string]string{"key": b64("large/replaced"), "value": b64(largeValue("first"))}, &put)
	g.firstLarge = put.Header.Revision
	return err
}

// askStore asks for everything that fillStore wrote.
func (g *golden) askStore() {
	v3 := func(path string, body any) { g.ask(clustertest.Client, http.MethodPost, "/v3/"+path, body) }
	all := map[string]any{"key": "AA==", "range_end": "AA=="}
	v3("kv/range", all)
	for _, revision := range []int{40, 55, 61} {
		v3("kv/range", map[string]any{"key": "AA==", "range_end": "AA==", "revision": revision, "keys_only": revision != 55})
	}
	v3("kv/range", map[string]any{"key": "AA==", "revision": 39}) // compacted
	v3("kv/range", map[string]any{"key": b64("large/replaced"), "revision": g.firstLarge})
	v3("lease/leases", struct{}{})
	for _, id := range []int{1001, 1002} {
		v3("lease/timetolive", map[string]any{"ID": id, "keys": true})
	}
	for _, path := range []string{"auth/status", "auth/user/list", "auth/role/list", "cluster/member/list"} {
		v3(path, struct{}{})
	}
	for _, name := range []string{"root", "alice", "certificate"} {
		v3("auth/user/get", map[string]string{"name": name})
	}
	v3("auth/role/get", map[string]string{"role": "reader"})
	v3("auth/authenticate", map[string]string{"name": "alice", "password": password + " of alice"})
	v3("auth/authenticate", map[string]string{"name": "alice", "password": "wrong"})
	v3("maintenance/alarm", map[string]string{"action": "GET"})
	v3("maintenance/hashkv", map[string]int{"revision": 61})
}

// flush writes the state to tables and blob files. Otherwise, the data would be only in the log.
func (g *golden) flush() error {
	return g.Call(clustertest.Client, "POST /v3/maintenance/defragment", struct{}{}, nil)
}

// raiseAlarm raises NOSPACE for a member that does not exist, so that no member clears it. It is the last step, because writes fail afterwards.
func (g *golden) raiseAlarm() error {
	return g.Call(clustertest.Client, "POST /v3/maintenance/alarm", map[string]string{"action": "ACTIVATE", "memberID": "42", "alarm": "NOSPACE"}, nil)
}

// clearAlarm undoes raiseAlarm.
func (s *Server) clearAlarm(w Way) error {
	if w.Name == "consul" {
		return nil
	}
	alarm := map[string]string{"action": "DEACTIVATE", "memberID": "42", "alarm": "NOSPACE"}
	return s.Call(clustertest.Client, "POST /v3/maintenance/alarm", alarm, nil)
}

// cli returns a step that runs a command.
func (s *Server) cli(args ...string) func() error {
	return func() error {
		_, err := s.Run(args...)
		return err
	}
}

// oneMemberMore adds a learner that never starts, and removes it if gone.
func (g *golden) oneMemberMore(url string, gone bool) error {
	var added struct{ Member struct{ ID string } }
	err := g.Call(clustertest.Client, "POST /v3/cluster/member/add", map[string]any{"peerURLs": []string{url}, "isLearner": true}, &added)
	if err != nil || !gone {
		return err
	}
	return g.Call(clustertest.Client, "POST /v3/cluster/member/remove", map[string]string{"ID": added.Member.ID}, nil)
}

func fillEtcd(g *golden) error {
	if err := steps(
		func() error { return g.oneMemberMore("http://127.0.0.1:1", true) },
		func() error { return g.oneMemberMore("http://127.0.0.1:2", false) },
		g.fillStore,
		func() error { return g.login(password) },
		g.flush,
		g.raiseAlarm,
	); err != nil {
		return err
	}
	g.record.Password = password
	g.askStore()
	return nil
}

// fillCatalog writes pairs, nodes, services, checks and sessions, and what the agent itself keeps.
func (g *golden) fillCatalog() error {
	put := func(path string, body any) func() error {
		return func() error { return g.Call(clustertest.ConsulHTTP, "PUT "+path, body, nil) }
	}
	var session struct{ ID string }
	if err := steps(
		put("/v1/catalog/register", map[string]any{
			"Node": "outside", "Address": "192.0.2.1", "NodeMeta": map[string]string{"rack": "7"},
			"Service": map[string]any{"ID": "db-1", "Service": "db", "Port": 5432, "Tags": []string{"primary"}, "Meta": map[string]string{"version": "18"}},
			"Checks":  []any{map[string]any{"CheckID": "disk", "Name": "Disk", "Status": "passing"}, map[string]any{"CheckID": "db", "Name": "Query", "Status": "warning", "Output": "slow", "ServiceID": "db-1"}},
		}),
		func() error {
			return g.Call(clustertest.ConsulHTTP, "PUT /v1/session/create", map[string]any{"Name": "holder", "Node": "outside", "Checks": []string{}, "LockDelay": "0s"}, &session)
		},
		put("/v1/kv/app/plain?flags=42", "value"),
		put("/v1/kv/app/deep/er", strings.Repeat("long ", 100)),
		put("/v1/kv/app/large?flags=7", largeValue("pair")),
		put("/v1/kv/app/gone", "x"),
		func() error { return g.Call(clustertest.ConsulHTTP, "DELETE /v1/kv/app/gone", nil, nil) },
		func() error {
			return g.Call(clustertest.ConsulHTTP, "PUT /v1/kv/app/lock?acquire="+session.ID, "held", nil)
		},
		put("/v1/agent/service/register", map[string]any{
			"ID": "web-1", "Name": "web", "Port": 8080, "Tags": []string{"v1", "blue"}, "Meta": map[string]string{"owner": "golden"},
			"Checks": []any{map[string]any{"CheckID": "beat", "Name": "Heartbeat", "TTL": "48h"}},
		}),
		put("/v1/agent/check/register", map[string]any{"ID": "host", "Name": "Host", "TTL": "48h", "Status": "passing"}),
		put("/v1/agent/check/pass/beat?note=all+well", nil),
		put("/v1/agent/service/maintenance/web-1?enable=true&reason=golden", nil),
	); err != nil {
		return err
	}
	for _, path := range []string{
		"/v1/kv/?recurse", "/v1/kv/app/?keys", "/v1/catalog/nodes", "/v1/catalog/services", "/v1/catalog/service/web", "/v1/catalog/service/db", "/v1/health/node/outside",
		"/v1/health/service/web", "/v1/session/list", "/v1/agent/services", "/v1/agent/checks",
	} {
		g.ask(clustertest.ConsulHTTP, http.MethodGet, path, nil)
	}
	return nil
}

// fillConsul adds each kind of ACL object to the catalog.
func fillConsul(g *golden) error {
	put := func(path string, body map[string]any) func() error {
		return func() error { return g.Call(clustertest.ConsulHTTP, "PUT /v1/acl/"+path, body, nil) }
	}
	const accessor = "5f0c1d7e-3b2a-4c69-9e48-a7d6b1c20f35"
	readers := []any{map[string]string{"Name": "readers"}}
	if err := steps(
		g.fillCatalog,
		put("policy", map[string]any{"Name": "readers", "Rules": `key_prefix "app/" { policy = "read" }`, "Datacenters": []string{"dc1"}}),
		put("role", map[string]any{"Name": "readers", "Policies": readers, "ServiceIdentities": []any{map[string]string{"ServiceName": "web"}}}),
		put("token", map[string]any{"AccessorID": accessor, "Description": "golden", "Policies": readers, "Roles": readers}),
		func() error {
			return g.fillQuota(clustertest.ConsulHTTP, "consul-kv", "app/", func() error {
				return g.Call(clustertest.ConsulHTTP, "PUT /v1/kv/app/late", "x", nil)
			})
		},
	); err != nil {
		return err
	}
	for _, path := range []string{"policies", "policy/name/readers", "roles", "token/" + accessor} {
		g.ask(clustertest.ConsulHTTP, http.MethodGet, "/v1/acl/"+path, nil)
	}
	return nil
}

// socketFile is the admin socket of a member in the modes etcd and consul.
const socketFile = "admin.sock"

// onKeyring adds the flags that select the member's keyring to a command line.
func (s *Server) onKeyring(w Way, stopped bool, args ...string) []string {
	switch {
	case stopped && w.Name == "server":
		return append(args, "--data-dir", s.DataDir, "--seal-kek", "file:"+s.Path("key"))
	case stopped:
		return append(args, "--data-dir", s.DataDir)
	case w.Name == "server":
		return args
	}
	return append(args, "--endpoints", "unix://"+s.Path(socketFile))
}

// rotateKeys creates a recovery code for the keyring of the stopped member. It then starts the
// member, and replaces the KEK and the data keys. That re-encrypts the audit log.
func (g *golden) rotateKeys(w Way) error {
	code, err := g.Run(g.onKeyring(w, true, "seal", "recovery", "create")...)
	if err != nil {
		return err
	}
	return steps(
		func() error { return os.WriteFile(g.Path(sealCodeFile), []byte(code), 0o400) },
		func() error { return g.Open(w, &g.record) },
		g.cli(g.onKeyring(w, false, "rotate", "kek")...),
	)
}

func fillServer(g *golden) error {
	cli := g.cli
	if err := steps(
		g.fillCatalog,
		func() error { return g.put("/registry/secrets/default/one", "encrypted as the configuration says", 0) },
		func() error { return g.put("/registry/secrets/default/two", "and another", 0) },
		func() error { return g.oneMemberMore("https://127.0.0.1:1", true) },
		cli("ca", "create", "self", "--mode", "self-signed", "--subject", "/C=DE/O=Example/CN=Self", "--crl-url", "http://crl.example.com/self.crl", "--crl-ttl", "30d"),
		cli("ca", "create", "inner", "--key", "p384", "--profiles", "server,client"),
		cli("ca", "create", "outer", "--mode", "external", "--csr-out", "outer.csr"),
		cli("ca", "create", "swarm", "--mode", "self-signed", "--profiles", "swarm-node,server"),
		cli("cert", "issue", "self", "--profile", "server", "--name", "good", "--host", "good.example.com", "--out", "good"),
		cli("cert", "issue", "self", "--profile", "server", "--name", "bad", "--host", "bad.example.com", "--out", "bad"),
		cli("cert", "issue", "inner", "--profile", "client", "--name", "inside", "--out", "inside"),
		cli("cert", "issue", "admin", "--name", "left", "--out", "left"),
		cli("cert", "revoke", "self", "--name", "bad", "--reason", "keyCompromise"),
		cli("cert", "revoke", "admin", "--name", "left"),
		cli("ca", "crl", "self", "--out", "self.crl"),
		cli("token", "create", "--ttl", "720h"),
		cli("kms", "enroll", "control-plane", "--out", "kms"),
		cli("access", "add", "web", "--etcd-rw", "/web/", "--consul-kv-ro", "app/", "--service", "web", "--consul-token", "--out", "web"),
		cli("access", "add", "monitoring", "--role", "operator", "--out", "monitoring"),
		cli("access", "add", "compactor", "--role", "maintainer", "--out", "compactor"),
		cli("access", "add", "removed", "--etcd-ro", "/", "--out", "removed"),
		cli("consul", "enroll", "agent1", "-out", "agent1"),
		cli("access", "remove", "removed"),
		g.fillKeys,
		g.fillStore,
		g.flush,
		g.raiseAlarm,
	); err != nil {
		return err
	}
	g.askStore()
	for _, path := range []string{"status", "ca/authorities", "ca/authorities/self/certs", "ca/authorities/inner/certs", "ca/authorities/admin/certs", "kms/status", "encryption/status", "access", "credentials?kind=consul-token"} {
		g.ask(clustertest.Client, http.MethodGet, "/holdfast/v1/"+path, nil)
	}
	g.ask(clustertest.Client, http.MethodPost, "/holdfast/v1/encryption/stored", map[string]string{"key": b64("/registry/secrets/default/one")})
	return nil
}

// fillKeys has a value encrypted with a key of the cluster, before another one becomes the present key.
func (g *golden) fillKeys() error {
	var sealed struct{ KeyID, Ciphertext string }
	if err := g.Call(clustertest.Client, "POST /holdfast/v1/kms/encrypt", map[string]string{"plaintext": b64("a seed")}, &sealed); err != nil {
		return err
	}
	g.ask(clustertest.Client, http.MethodPost, "/holdfast/v1/kms/decrypt", map[string]string{"keyID": sealed.KeyID, "ciphertext": sealed.Ciphertext})
	return g.Call(clustertest.Client, "POST /holdfast/v1/kms/rotate", struct{}{}, nil)
}

// prepare writes what the user of each way in has before the first start.
func (s *Server) prepare() error {
	key := b64(goldenKey)
	encryption := "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n- resources: [secrets]\n  providers:\n  - aesgcm:\n      keys:\n" +
		"      - {name: key1, secret: " + key + "}\n  - identity: {}\n"
	return steps(
		func() error { return os.MkdirAll(s.Path("home"), 0o700) },
		func() error { return os.WriteFile(s.Path("encryption.yaml"), []byte(encryption), 0o600) },
		func() error {
			return writeJSON(s.Path("agent.json"), map[string]any{
				"node_name": "golden", "server": true, "bootstrap": true, "bind_addr": "127.0.0.1", "client_addr": "127.0.0.1", "encrypt": key,
				"node_meta": map[string]string{"kind": "golden"},
				"acl": map[string]any{
					"enabled": true, "default_policy": "deny",
					"tokens": map[string]string{"initial_management": managementToken, "agent": managementToken},
				},
			})
		},
	)
}
