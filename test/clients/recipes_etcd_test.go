package clients

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"strings"

	"github.com/miekg/dns"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// tryKubeAPIServer creates an object, and reads it from the API server's watch cache.
func tryKubeAPIServer(tr *trial) func(string) {
	ca := testca.New(tr.t, "kubernetes")
	server := ca.Issue("server")
	tr.tls = ca.Issue("admin").ClientTLS(ca)
	tr.run("kube-apiserver", append(strings.Fields(tr.blocks[0]),
		"--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.96.0.0/24",
		"--tls-cert-file="+server.CertFile(), "--tls-private-key-file="+server.KeyFile(), "--client-ca-file="+ca.CertFile(),
		"--service-account-issuer=test", "--service-account-key-file="+server.CertFile(), "--service-account-signing-key-file="+server.KeyFile())...)
	const api = "https://127.0.0.1:6443"
	return func(round string) {
		tr.expect("ok", "GET "+api+"/readyz", "")
		tr.expect(round, "POST "+api+"/api/v1/namespaces/default/configmaps", `{"metadata": {"generateName": "`+round+`"}}`, "Content-Type", "application/json")
		tr.expect(round, "GET "+api+"/api/v1/configmaps?resourceVersion=0", "")
	}
}

// tryPatroni switches the roles of a primary and its replica.
func tryPatroni(tr *trial) func(string) {
	tr.giveToNobody(tr.credentials)
	start := func(name, role string) *database {
		d := startPatroni(tr.site, name, tr.blocks[0])
		tr.daemons = append(tr.daemons, &daemon{Process: d.Process})
		tr.expect("running", "GET "+d.api+"/"+role, "")
		return d
	}
	primary := start("pg1", "primary")
	replica := start("pg2", "replica")
	return func(string) {
		tr.eventually(replica.name+" is the primary", func() error {
			_, refusal := tr.fetch("POST "+primary.api+"/switchover", fmt.Sprintf(`{"leader": %q, "candidate": %q}`, primary.name, replica.name))
			if _, err := tr.fetch("GET "+replica.api+"/primary", ""); err != nil {
				return errors.Join(refusal, err)
			}
			return nil
		})
		primary, replica = replica, primary
		tr.expect("running", "GET "+replica.api+"/replica", "")
		if got := tr.Get("/service/demo/leader"); got != primary.name {
			tr.t.Fatalf("the leader key names %q, want %q", got, primary.name)
		}
	}
}

// tryCoreDNS resolves a new record.
func tryCoreDNS(tr *trial) func(string) {
	tr.run("coredns", "-conf", tr.write("Corefile", "example.com:1053 {\nbind 127.0.0.1\nerrors\n"+tr.blocks[0]+"}\n"))
	return func(round string) {
		tr.Put("/skydns/com/example/"+round, `{"host": "192.0.2.7"}`)
		tr.eventually("CoreDNS resolves the record", func() error {
			answer, err := dns.Exchange(new(dns.Msg).SetQuestion(round+".example.com.", dns.TypeA), "127.0.0.1:1053")
			if err != nil {
				return err
			}
			return contains(answer.String(), "192.0.2.7")
		})
	}
}

// tryRabbitMQ lets a new node join the first node, which must also keep its registration alive.
// Erlang caches certificate files for two minutes, whereas the test revokes a certificate at once.
func tryRabbitMQ(tr *trial) func(string) {
	config := tr.write("rabbitmq.conf", tr.blocks[0]+"listeners.tcp = none\ndistribution.listener.interface = 127.0.0.1\n")
	plugins := tr.write("enabled_plugins", "[rabbitmq_peer_discovery_etcd].\n")
	start := func(name string) *daemon {
		port := testkit.FreePort(tr.t)
		node := tr.serve(func() *exec.Cmd {
			cmd := tr.command("rabbitmq-server")
			cmd.Env = append(cmd.Env, "RABBITMQ_NODENAME="+name+"@localhost", fmt.Sprint("RABBITMQ_DIST_PORT=", port), "ERL_EPMD_ADDRESS=127.0.0.1",
				"RABBITMQ_CONFIG_FILE="+config, "RABBITMQ_ENABLED_PLUGINS_FILE="+plugins, "RABBITMQ_MNESIA_BASE="+tr.Path(name),
				"RABBITMQ_LOG_BASE="+tr.Path(name), "RABBITMQ_LOGS=-", "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=+S 1 +sbwt none -ssl bypass_pem_cache true", "LANG=C.UTF-8")
			return cmd
		})
		node.AwaitLog("Server startup complete")
		return node
	}
	first := start("first")
	return func(round string) {
		tr.awaitKeepAlive("/rabbitmq/discovery/rabbitmq/clusters/demo/nodes/first@localhost")
		start(round)
		first.AwaitLog("rabbit on node " + round + "@localhost up")
	}
}

// awaitKeepAlive waits until the lease of a key is renewed.
func (tr *trial) awaitKeepAlive(key string) {
	previous := math.MaxInt
	tr.eventually("the lease of "+key+" is renewed", func() error {
		var found struct{ KVs []struct{ Lease string } }
		if err := tr.agent.Call(clustertest.Client, "POST /v3/kv/range", object{"key": []byte(key)}, &found); err != nil {
			return err
		}
		if len(found.KVs) == 0 {
			return errors.New("the key does not exist")
		}
		var lease struct {
			TTL int `json:",string"`
		}
		if err := tr.agent.Call(clustertest.Client, "POST /v3/lease/timetolive", object{"ID": json.Number(found.KVs[0].Lease)}, &lease); err != nil {
			return err
		}
		if lease.TTL <= previous {
			previous = lease.TTL
			return fmt.Errorf("%d seconds remain", lease.TTL)
		}
		return nil
	})
}

// trySeaweedFS writes, reads and lists a file, whose metadata must be in the cluster.
func trySeaweedFS(tr *trial) func(string) {
	tr.write("filer.toml", tr.blocks[0]) // weed reads it from the working directory
	check(tr.t, os.Mkdir(tr.Path("volumes"), 0o700))
	args := []string{
		"server", "-filer", "-ip=127.0.0.1", "-dir=" + tr.Path("volumes"), "-master.peers=none", "-master.telemetry=false",
		"-master.volumeSizeLimitMB=8", "-volume.minFreeSpace=1MiB", "-filer.localSocket=filer.sock",
	}
	for _, part := range []string{"master", "volume", "filer"} { // each has a socket in /tmp that is named after its port
		port := testkit.FreePort(tr.t)
		args = append(args, fmt.Sprintf("-%s.port.grpc=%d", part, port))
		tr.t.Cleanup(func() { _ = os.Remove(fmt.Sprintf("/tmp/seaweedfs-%s-grpc-%d.sock", part, port)) }) // other releases create none
	}
	tr.run("weed", args...)
	return func(round string) {
		const directory = "http://127.0.0.1:8888/files/"
		tr.expect(round, "PUT "+directory+round, "content of "+round)
		tr.expect("content of "+round, "GET "+directory+round, "")
		tr.expect("/files/"+round, "GET "+directory, "", "Accept", "application/json")
		if key := "seaweedfs./files\x00" + round; tr.Get(key) == "" {
			tr.t.Fatalf("the key %q is missing, want the file's metadata", key)
		}
	}
}

// tryEtcdctl defragments the running members.
func tryEtcdctl(tr *trial) func(string) {
	return func(string) {
		out, err := testkit.Output(tr.command("sh", "-ec", tr.blocks[0]))
		if len(tr.Running()) == len(tr.Members) { // otherwise, etcdctl rightly reports the dead member
			check(tr.t, err)
		}
		for _, m := range tr.Running() {
			check(tr.t, contains(out, "Finished defragmenting etcd member["+m.URL(clustertest.Client)+"]"))
		}
	}
}
