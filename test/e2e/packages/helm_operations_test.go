package packages

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// operations returns a block of commands from docs/cluster/helm-operations.md.
func (n helmNode) operations(mark string, replace ...string) string {
	n.t.Helper()
	return "set -o pipefail\n" + n.documented("helm-operations.md", mark, replace...)
}

func (n helmNode) write(name, text string) {
	testkit.Check(n.t, os.WriteFile(filepath.Join(n.dir, name), []byte(text), 0o600))
}

// asHolder returns a command that the node runs with the files of `access add` in dir.
func (n helmNode) asHolder(dir, command string) string {
	return fmt.Sprintf("cd %s; . ./env; %s %s", dir, clustertest.Binary(n.t), command)
}

func (n helmNode) giveCertificates(l *helmLoad) {
	n.must(n.operations("laptop", "/shop/", "/load/"))
	n.match(n.asHolder("alice", "ctl get --prefix /load/ --keys-only"), "/load/")
	n.refuses(n.asHolder("alice", "ctl put /load/a b"), "permission denied")
	l.finish() // the history does not record the pod's write
	n.must(n.operations("secret"))
	n.write("web.yaml", `--- # kubectl would read a leading brace as JSON
{apiVersion: v1, kind: Pod, metadata: {name: web}, spec: {restartPolicy: OnFailure,
  securityContext: {runAsNonRoot: true, runAsUser: 65532, seccompProfile: {type: RuntimeDefault}},
  volumes: [{name: tls, secret: {secretName: web-tls}}],
  containers: [{name: web, image: "`+currentImage+`", volumeMounts: [{name: tls, mountPath: /tls}],
    securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}},
    args: [ctl, "--endpoints=https://holdfast:2379", --cacert=/tls/ca.pem, --cert=/tls/cert.pem, --key=/tls/key.pem, put, /web/color, blue]}]}}`)
	n.must("kubectl create -f web.yaml")
	n.match("kubectl logs web", "^OK$")
	n.must("kubectl delete pod web")
	n.match("grep -rl 'PRIVATE KEY' /var/lib/kubelet/pods/*/volumes/*empty-dir /run/containerd/*/sandboxes/*/shm || echo none", "^none$")
}

// rejectApply removes a subject beside a misspelled entry.
func (n helmNode) rejectApply(l *helmLoad) {
	n.must(helmUpgrade + "--set apply.subjects.bob.etcd-ro={/load/}")
	n.match(inFirstPod+"access list", `(?m)^bob\s`)
	n.must("mkdir bob; " + inFirstPod + "access add bob --out - | tar xC bob")
	read := n.asHolder("bob", "ctl get /load/")
	n.write("remove.yaml", "apply: {subjects: {bob: {absent: true, etcd-ro: null}, carol: {roles: [operater]}}}")
	n.must(helmUpgrade + "-f remove.yaml")
	n.match(inFirstPod+"status --check", "(?s)does not match.*operater.*exit code 1")
	n.must(read)
	n.match("kubectl get pods --no-headers"+memberPods, `^(\S+ +2/2 +Running .*\n?){3}$`)
	n.must(helmUpgrade + "--set apply.subjects.carol.roles={operator}")
	l.finish()
	n.refuses(read, "")
}

// resolveService registers services, resolves them and takes a lock, through the ports that the Services list.
func (n helmNode) resolveService(l *helmLoad) {
	n.write("listen.yaml", n.documented("helm-operations.md", "listen"))
	n.must(helmUpgrade + "-f listen.yaml --set apply.cas.web.mode=self-signed; kubectl rollout status statefulset/holdfast")
	l.finish()
	address := func(port string) string {
		service := "holdfast"
		if strings.HasPrefix(port, "dns") {
			service += "-dns"
		}
		return service + ".store.svc.cluster.local:" + n.must(fmt.Sprintf(`kubectl get service %s -o jsonpath='{.spec.ports[?(@.name=="%s")].port}'`, service, port))
	}
	n.must("mkdir registrar; " + inFirstPod + "cert issue admin --name registrar --out - | tar xC registrar")
	n.match(`cd registrar; curl -sS --cacert ca.pem --cert cert.pem --key key.pem -X PUT https://`+address("consul")+`/v1/catalog/register \
		-d '{"Node": "outside", "Address": "192.0.2.7", "Service": {"Service": "shop", "Port": 80}}'`, "^true$")
	n.match("curl -sSf http://"+address("pki")+"/crl/web.crl | openssl crl -inform der -noout -nextupdate", "^nextUpdate")
	awaitAddresses := func(network, port, want string) {
		resolver := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) { return n.dialName(ctx, network, port) }}
		n.eventually(func() error {
			ips, err := resolver.LookupIP(n.t.Context(), "ip4", "shop.service.consul.")
			if slices.SortFunc(ips, func(a, b net.IP) int { return bytes.Compare(a, b) }); err != nil || fmt.Sprint(ips) != want {
				return fmt.Errorf("over %s, the service has the addresses %v, want %s: %v", network, ips, want, err)
			}
			return nil
		})
	}
	awaitAddresses("udp", address("dns-udp"), "[192.0.2.7]")
	awaitAddresses("tcp", address("dns"), "[192.0.2.7]")

	// A registration and a session belong to the pod that has received them.
	put := func(pod int, path string) string {
		ip := n.must(fmt.Sprintf("kubectl get pod holdfast-%d -o jsonpath={.status.podIP}", pod))
		return fmt.Sprintf("cd registrar; curl -sS --cacert ca.pem --cert cert.pem --key key.pem --connect-to ::%s: -X PUT 'https://%s/v1/%s'", ip, address("consul"), path)
	}
	takeLock := func(pod int) {
		session := n.match(put(pod, "session/create"), `"ID": ?"([^"]+)"`)
		n.match(put(pod, "kv/lock?acquire="+session), "^true$")
	}
	takeLock(1)
	n.must(put(1, "agent/service/register") + ` -f -d '{"Name": "shop", "Address": "192.0.2.8"}'`)
	awaitAddresses("udp", address("dns-udp"), "[192.0.2.7 192.0.2.8]")
	n.must("kubectl cordon node1; kubectl delete pod holdfast-1")
	awaitAddresses("udp", address("dns-udp"), "[192.0.2.7]")
	takeLock(0)
	n.must("kubectl uncordon node1")
	n.settle(3)
}

// scrape gives a real Prometheus the settings of the PodMonitor, as the Prometheus Operator would.
func (n helmNode) scrape(l *helmLoad) {
	for _, kind := range []string{"PodMonitor", "PrometheusRule"} {
		n.write("crd.yaml", fmt.Sprintf(`--- # not JSON
{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: %[2]ss.monitoring.coreos.com},
  spec: {group: monitoring.coreos.com, scope: Namespaced, names: {kind: %[1]s, plural: %[2]ss},
    versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}`, kind, strings.ToLower(kind)))
		n.must("kubectl create -f crd.yaml; kubectl wait -f crd.yaml --for condition=Established")
	}
	n.must(n.operations("monitor"))
	type key struct{ Name, Key string }
	var e struct {
		Port, Scheme string
		TLSConfig    struct {
			ServerName string
			CA, Cert   struct{ Secret key }
			KeySecret  key
		}
	}
	testkit.Check(n.t, json.Unmarshal([]byte(n.must("kubectl get podmonitor holdfast -o jsonpath={.spec.podMetricsEndpoints[0]}")), &e))
	file := func(k key) string {
		n.must(fmt.Sprintf(`kubectl get secret %s -o go-template='{{index .data "%s" | base64decode}}' >prometheus-%[2]s`, k.Name, k.Key))
		return "prometheus-" + k.Key
	}
	targets := n.must(`kubectl get pods` + memberPods + `-o jsonpath='{range .items[*]}"{.status.podIP}:{..ports[?(@.name=="` + e.Port + `")].containerPort}",{end}'`)
	n.write("prometheus.yaml", fmt.Sprintf(`scrape_configs: [{job_name: holdfast, scrape_interval: 1s, scheme: %s, static_configs: [{targets: [%s]}],
  tls_config: {server_name: %s, ca_file: %s, cert_file: %s, key_file: %s}}]`,
		e.Scheme, targets, e.TLSConfig.ServerName, file(e.TLSConfig.CA.Secret), file(e.TLSConfig.Cert.Secret), file(e.TLSConfig.KeySecret)))
	testkit.Spawn(n.t, n.command(n.t.Context(), "exec prometheus --config.file prometheus.yaml --storage.tsdb.path prometheus --web.listen-address 127.0.0.1:9090"))
	n.match(`curl -sS 127.0.0.1:9090/api/v1/query --data-urlencode 'query=count(holdfast_needs{reason="apply-failed"})'`, `,"3"\]`)
	l.finish()
}

// enlarge replaces one volume, because the node's local volumes cannot be expanded.
func (n helmNode) enlarge(l *helmLoad) {
	before := n.podIDs()
	n.must(n.operations("enlarge", "20Gi", "2Gi"))
	if n.settle(3); n.podIDs() != before {
		n.t.Error("the new StatefulSet has replaced pods")
	}
	n.replaceVolume(l, 1)
	n.match("kubectl get pvc data-holdfast-1 -o jsonpath={.spec.resources.requests.storage}", "^2Gi$")
}

// rotateKeys rotates every key, and then recovers with only what the admin has seen.
func (n helmNode) rotateKeys(l *helmLoad) {
	for _, command := range []string{"rotate --all --code-out code", "rotate backup --code-out /tmp/code", "rotate join-secret --out /dev/shm/secret", "rotate kek --new-key kek --all-members"} {
		n.refuses(inFirstPod+command, "would be lost with this container")
	}
	before := n.must("kubectl get secret holdfast -o jsonpath={.data.*}")
	active := n.match(inFirstPod+"backup recovery show", `(?m)^code +(\S+)`)
	n.must(inFirstPod + "rotate backup --code-out - >/dev/full || true")
	if got := n.match(inFirstPod+"backup recovery show", `(?m)^code +(\S+)`); got != active {
		n.t.Fatalf("after kubectl has lost a code, the active code is %q, want %q", got, active)
	}
	n.must(n.operations("rotate"))
	n.must(n.operations("patch"))
	n.settle(3)
	if after := strings.Fields(n.must("kubectl get secret holdfast -o jsonpath={.data.*}")); len(after) != 2 || strings.Contains(before, after[0]) || strings.Contains(before, after[1]) {
		n.t.Fatalf("the Secret has %d keys, want two new keys", len(after))
	}
	n.must(`kubectl patch secret holdfast -p '{"data": {"kek": null}}'`)
	n.match(inFirstPod+"status -o json", "kek-source-mismatch")
	n.must("kubectl patch secret holdfast --patch-file kek.json")
	n.settle(3)
	n.deletePods("kubectl delete pods" + memberPods)
	l.finish()

	l = n.startLoad()
	l.stop()
	keys := n.awaitBackup(l)
	at := time.Now().UTC().Format(time.RFC3339Nano)
	n.must(inFirstPod + "ctl put /load/later value")
	wrong := time.Now().UTC().Format(time.RFC3339Nano)
	n.awaitBackup(l)
	n.must("mv new-code code; " + inFirstPod + "rotate backup --yes >>code") // the restore needs both codes
	n.match(inFirstPod+"status -o json", "backup-code-pending")
	n.must("tail -n 1 code | kubectl exec -i holdfast-0 -- holdfast rotate backup --confirm -")
	n.awaitBackup(l)
	var list backuptypes.Listing
	testkit.Check(n.t, n.query("backup list", &list))
	histories := list.Clusters[len(list.Clusters)-1].Histories
	restoreAt := func(moment string) {
		n.must("kubectl delete secret holdfast-recovery --ignore-not-found")
		n.must(n.operations("restore at", "HISTORY", fmt.Sprint(histories[len(histories)-1].ID), "TIME", moment))
		n.settle(3)
	}
	restoreAt(wrong)
	n.match(inFirstPod+"ctl get /load/later", "value")
	l = n.startLoad()
	l.stop()
	n.awaitBackup(l) // the destination now has a later cluster
	restoreAt(at)
	if l = n.startLoad(); len(l.initial) != len(keys) || !slices.Equal(l.initial, keys) {
		n.t.Fatalf("the restore has returned %d keys, want the %d keys of that time", len(l.initial), len(keys))
	}
	n.replaceVolume(l, 0) // with both values still in place
}
