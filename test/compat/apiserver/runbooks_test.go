//go:build kubernetes

package apiserver

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// TestRunbooks types the commands of docs/cluster/etcd-runbooks.md, which are those of Kubernetes' own documentation, on nodes that a
// real kubeadm has set up. At the full size, it runs on etcd too, to show that the procedures are etcd's.
func TestRunbooks(t *testing.T) {
	if os.Getuid() != 0 {
		t.Fatal("kubeadm needs root")
	}
	for _, store := range stores() {
		store := strings.ToLower(store)
		t.Run(store+"/one", func(t *testing.T) { oneMember(newSite(t, store)) })
		t.Run(store+"/three", func(t *testing.T) { threeMembers(newSite(t, store)) })
	}
}

func oneMember(s *site) {
	n := s.addNode()
	n.kubeadm(nil, "etcd local")
	startStores(n)
	n.startAPI()
	n.write("first")

	s.t.Log("kubeadm's copy before an upgrade")
	copied := n.objects()
	stopAPI(s.t, n.api)
	const backup = "/etc/kubernetes/tmp/kubeadm-backup-etcd-DATE-TIME"
	n.shell("mkdir -p " + backup + "; cp -r /var/lib/etcd " + backup)
	n.shell(n.runbook("credentials") + "etcdctl del --prefix /registry/secrets/default/")
	stopStore(s.t, n.store)
	n.shell("cp -r " + backup + " /var/lib/etcd") // kubeadm's automatic rollback, which only adds a subdirectory
	startStores(n)
	stopStore(s.t, n.store)
	n.shell(n.runbook("roll back"))
	startStores(n)
	n.has(copied)

	s.t.Log("member/ moved into the existing directory")
	saved := n.backUpAndStop("second")
	n.shell(n.runbook("restore each member", "MEMBERS", n.peer()) + n.runbook("move member"))
	startStores(n)
	n.has(saved)
	n.bumped(saved)

	s.t.Log("a new directory")
	saved = n.backUpAndStop("third")
	n.shell(n.runbook("restore one member"))
	n.useVolume("/var/lib/etcd-restored")
	startStores(n)
	n.has(saved)

	s.t.Log("a restart keeps the writes after the restore")
	n.write("fourth")
	written := n.objects()
	stopStore(s.t, n.store)
	startStores(n)
	stopAPI(s.t, n.api)
	n.has(written)
}

func threeMembers(s *site) {
	a := s.addNode()
	a.kubeadm(nil, "etcd local")
	startStores(a)
	b, c := s.join(), s.join()
	a.startAPI()

	s.t.Log("member/ moved into the existing directories, twice")
	for i, from := range []*node{a, b} {
		saved := from.backUpAndStop(fmt.Sprint("moved", i))
		for _, n := range s.nodes {
			n.shell("[ -e snapshot.db ] || cp " + from.path("snapshot.db") + " .\n" + n.runbook("restore each member", "MEMBERS", peers(s.nodes...)) + n.runbook("move member"))
		}
		startStores(c, b, a)
		next := s.nodes[i+1]
		next.has(saved)
		next.bumped(saved)
		agree(a, b, c)
	}

	s.t.Log("new directories")
	saved := c.backUpAndStop("new")
	for _, n := range s.nodes {
		n.shell("[ -e snapshot.db ] || cp " + c.path("snapshot.db") + " .\n" + n.runbook("restore each member", "MEMBERS", peers(s.nodes...)))
		n.shell("mv /var/lib/etcd /var/lib/etcd.before; mv /var/lib/etcd-restored /var/lib/etcd")
	}
	startStores(a, b, c)
	c.has(saved)
	agree(a, b, c)

	s.t.Log("a failed member is replaced by a new node")
	d := s.addNode()
	d.kubeadm(nil, "etcd local")
	c.replace(a, d, b, c)
	c.write("replaced")
	agree(b, c, d)

	s.t.Log("a failed member is replaced on its own node")
	c.replace(b, b, c, d)
	c.write("reused")
	agree(b, c, d)
	written := c.objects()
	stopAPI(s.t, c.api)
	b.has(written)
}

func (n *node) runbook(mark string, change ...string) string {
	n.t.Helper()
	return documented(n.t, "etcd-runbooks.md", mark, change...)
}

// join adds a member as kubeadm join does: as a learner, with a manifest that lists only the members up to itself.
func (s *site) join() *node {
	n, first := s.addNode(), s.nodes[0]
	credentials := first.runbook("credentials")
	added := first.succeeds(first.store, credentials+"etcdctl member add "+n.name+" --learner --peer-urls=https://"+n.address+":2380")
	n.kubeadm([]string{"initial-cluster=" + peers(s.nodes...), "initial-cluster-state=existing"}, "etcd local")
	n.store = n.startPod("etcd.yaml")
	first.succeeds(n.store, credentials+"etcdctl member promote "+strings.Fields(added)[1])
	n.storeReady()
	return n
}

// replace kills the member of failed and adds one on fresh, with commands typed on n. others are the remaining members.
func (n *node) replace(failed, fresh *node, others ...*node) {
	n.t.Helper()
	credentials := n.runbook("credentials")
	id := regexp.MustCompile(`(\w+), started, ` + failed.name).FindStringSubmatch(n.shell(credentials + "etcdctl member list"))
	if id == nil {
		n.t.Fatalf("%s is not a member", failed.name)
	}
	check(n.t, failed.store.Cmd.Process.Kill())
	<-failed.store.Done()
	n.succeeds(n.store, credentials+"etcdctl put elected yes")
	// Each command is refused until the members have been connected for some seconds.
	for command := range strings.Lines(n.runbook("replace", "ID", id[1], "NODE", fresh.name, "ADDRESS", fresh.address)) {
		n.succeeds(n.store, credentials+command)
	}
	if fresh == failed {
		fresh.shell(n.runbook("reuse the node"))
	}
	fresh.store = fresh.startPod("etcd.yaml", "ETCD_NAME="+fresh.name, "ETCD_INITIAL_CLUSTER="+peers(append(others, fresh)...), "ETCD_INITIAL_CLUSTER_STATE=existing")
	fresh.storeReady()
}

// backUpAndStop writes objects, takes a snapshot, writes more, and stops the control plane. It returns the objects in the snapshot.
func (n *node) backUpAndStop(name string) objects {
	n.t.Helper()
	for _, other := range n.nodes {
		other.shell("rm -f snapshot.db")
	}
	n.write(name)
	saved := n.objects()
	if table := n.shell(n.runbook("credentials") + n.runbook("snapshot")); !strings.Contains(table, "TOTAL KEYS") {
		n.t.Errorf("the status of the snapshot:\n%s", table)
	}
	var status struct{ Revision int64 }
	check(n.t, json.Unmarshal([]byte(n.shell("etcdutl snapshot status snapshot.db -w json")), &status))
	if status.Revision < saved.revision {
		n.t.Errorf("the snapshot has revision %d, the objects before it %d", status.Revision, saved.revision)
	}
	n.write(name + "-lost")
	n.shell(curl + "-f -X DELETE " + namespace + "secrets/" + name)
	stopAPI(n.t, n.api)
	for _, other := range n.nodes {
		stopStore(n.t, other.store)
	}
	return saved
}

// useVolume points the manifest's volume for the data to another directory of the node.
func (n *node) useVolume(dir string) {
	n.shell("sed -i 's#path: /var/lib/etcd$#path: " + dir + "#' /etc/kubernetes/manifests/etcd.yaml; grep -q " + dir + " /etc/kubernetes/manifests/etcd.yaml")
}

const namespace = "https://ADDRESS:6443/api/v1/namespaces/default/"

// write creates a ConfigMap and a Secret, and changes a ConfigMap that all calls share.
func (n *node) write(name string) {
	n.t.Helper()
	for _, resource := range []string{"configmaps", "secrets"} {
		n.shell(fmt.Sprintf(`%s -f %s -d '{"metadata":{"name":%q},"data":{"text":"dGV4dA=="}}'`, curl, namespace+resource, name))
	}
	n.shell(fmt.Sprintf(`%s -f -X PATCH '%sconfigmaps/shared?fieldManager=test' -d '{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"shared"},"data":{"text":%q}}'`,
		strings.Replace(curl, "application/json", "application/apply-patch+yaml", 1), namespace, name))
}

// objects are the ConfigMaps and Secrets of the default namespace, each as JSON with its UID and resource version.
type objects struct {
	byName   map[string]string
	revision int64
}

func (n *node) objects() objects {
	n.t.Helper()
	all := objects{byName: map[string]string{}}
	for _, resource := range []string{"configmaps", "secrets"} {
		var list struct {
			Metadata struct{ ResourceVersion string }
			Items    []json.RawMessage
		}
		check(n.t, json.Unmarshal([]byte(n.shell(curl+"-f "+namespace+resource)), &list))
		for _, item := range list.Items {
			var o struct{ Metadata struct{ Name string } }
			check(n.t, json.Unmarshal(item, &o))
			all.byName[resource+"/"+o.Metadata.Name] = string(item)
		}
		var err error
		all.revision, err = strconv.ParseInt(list.Metadata.ResourceVersion, 10, 64)
		check(n.t, err)
	}
	return all
}

// has starts the API server of n, which must serve exactly the objects of want.
func (n *node) has(want objects) {
	n.t.Helper()
	n.startAPI()
	if got := n.objects(); len(want.byName) < 3 || !maps.Equal(got.byName, want.byName) {
		n.t.Fatalf("%s serves\n%v\nwant\n%v", n.name, got.byName, want.byName)
	}
}

// bumped checks the effects of --bump-revision and --mark-compacted.
func (n *node) bumped(saved objects) {
	n.t.Helper()
	if now := n.objects().revision; now < saved.revision+1e9 {
		n.t.Errorf("revision %d after the restore of revision %d", now, saved.revision)
	}
	old := fmt.Sprintf("%s '%sconfigmaps?resourceVersionMatch=Exact&resourceVersion=%d'", curl, namespace, saved.revision)
	if answer := n.shell(old); !strings.Contains(answer, `"Expired"`) {
		n.t.Errorf("a list at a revision before the restore: %s", answer)
	}
}

// agree checks that nodes are all the members of one cluster, that all vote, and that they have the same keys.
func agree(nodes ...*node) {
	t, credentials := nodes[0].t, nodes[0].runbook("credentials")
	t.Helper()
	var written struct{ Header struct{ Revision int64 } }
	check(t, json.Unmarshal([]byte(nodes[0].succeeds(nodes[0].store, credentials+"etcdctl put agree yes -w json")), &written))
	seen := map[string]bool{}
	for _, n := range nodes {
		members := n.succeeds(n.store, credentials+"etcdctl member list")
		if strings.Count(members, ", started, ") != len(nodes) || strings.Count(members, ", false\n") != len(nodes) {
			t.Fatalf("%s has the members\n%s", n.name, members)
		}
		seen[members+n.succeeds(n.store, fmt.Sprintf("%setcdctl get --prefix / --rev %d >keys; sha256sum keys", credentials, written.Header.Revision))] = true
	}
	if len(seen) != 1 {
		t.Fatalf("the members differ: %v", seen)
	}
}
