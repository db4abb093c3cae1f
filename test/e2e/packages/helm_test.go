package packages

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/history"
)

// TestHelm installs the chart on a kubelet, and runs scenarios under checked writes. Each scenario
// begins and ends with three healthy members. The gate has only the first two.
func TestHelm(t *testing.T) {
	n := newHelmNode(t)
	defer n.explainFailure()
	n.install()
	scenarios := []struct {
		name string
		run  func(helmNode, *helmLoad)
	}{
		{"install", helmNode.checkInstallation},
		{"lose-volume", func(n helmNode, l *helmLoad) { n.replaceVolume(l, 0) }},
		{"upgrade", helmNode.upgrade},
		{"delete-pod", helmNode.deletePod},
		{"delete-all-pods", helmNode.deleteAllPods},
		{"lose-quorum", helmNode.loseQuorum},
		{"scale", helmNode.scale},
		{"unsafe-scale", helmNode.undoUnsafeScaleDown},
		{"reinstall", helmNode.reinstall},
		{"start-empty", helmNode.startEmpty},
		{"restore", helmNode.restore},
		{"service-account", helmNode.useServiceAccount},
		{"certificates", helmNode.giveCertificates},
		{"rejected-apply", helmNode.rejectApply},
		{"discovery", helmNode.resolveService},
		{"prometheus", helmNode.scrape},
		{"enlarge", helmNode.enlarge},
		{"rotate-keys", helmNode.rotateKeys},
		{"from-release", helmNode.upgradeRelease},
		{"from-etcd", helmNode.migrate},
	}
	for _, s := range sample.Pick(scenarios[:2], scenarios) {
		if !t.Run(s.name, func(t *testing.T) {
			n := helmNode{containerHost{t, n.dir}}
			s.run(n, n.startLoad())
		}) {
			return
		}
	}
}

func (n helmNode) install() {
	n.initialize()
	n.follow("install")
	n.settle(3)
}

// initialize writes the directory production and the file code.
func (n helmNode) initialize() {
	values, err := os.ReadFile("testdata/helm-values.yaml")
	testkit.Check(n.t, err)
	var result struct{ Code string }
	out := n.follow("init", "holdfast init", clustertest.Binary(n.t)+" init -o json 2>init.log", "s3://backups/production", "/shared/backups")
	testkit.Check(n.t, json.Unmarshal([]byte(out), &result))
	testkit.Check(n.t, os.WriteFile(filepath.Join(n.dir, "code"), []byte(result.Code), 0o600))
	n.must("cat >>production/values.yaml <<'EOF'\n" + string(values) + "EOF")
}

func (n helmNode) checkInstallation(l *helmLoad) {
	n.match(n.documented("helm.md", "status"), "no problems found")
	n.refuses("kubectl run unrestricted --dry-run=server --image "+currentImage, "violates PodSecurity")
	n.must(inFirstPod + "ctl endpoint health --endpoints https://holdfast:2379,https://holdfast.store.svc.cluster.local:2379")
	n.match("kubectl get pdb holdfast -o jsonpath={.status.disruptionsAllowed}", "^1$")
	n.match("grep -rl 'PRIVATE KEY' /var/lib/kubelet/pods/*/volumes/*empty-dir /var/lib/volumes/disk* || echo none", "^none$")
	n.match("helm get all holdfast >release; grep -rlF -f <(grep -h . code production/secret/*) release /var/log/pods || echo none", "^none$")
	l.finish()
}

// podIDs returns a text that changes when one of the first three pods is replaced.
func (n helmNode) podIDs() string {
	return n.must("kubectl get pods holdfast-{0,1,2} -o jsonpath={..metadata.uid}")
}

func (n helmNode) upgrade(l *helmLoad) {
	before := n.podIDs()
	n.must(helmUpgrade + "--set apply.subjects.added.discover=true")
	n.match(inFirstPod+"access list", `(?m)^added\s`)
	if n.podIDs() != before {
		n.t.Error("a change to apply has replaced pods")
	}
	n.must("name=$(ctr -n k8s.io images ls -q | grep /holdfast:current); ctr -n k8s.io images tag $name ${name%:*}:next")
	n.follow("upgrade", "VERSION", "next --set config.compaction.retention=2h")
	n.match("kubectl get pods -o jsonpath={..spec.containers[0].image}"+memberPods, "^(holdfast:next ?){3}$")
	l.finish()
}

func (n helmNode) deletePod(l *helmLoad) {
	n.must("kubectl cordon node1; kubectl delete pod holdfast-1")
	l.progress(0, 2)
	n.match("kubectl get pdb holdfast -o jsonpath={.status.disruptionsAllowed}", "^0$")
	n.must("kubectl uncordon node1")
	l.finish()
}

func (n helmNode) deleteAllPods(l *helmLoad) {
	n.deletePods("kubectl delete pods" + memberPods)
	l.finish()
}

// deleteVolumes deletes pods with their volumes, and keeps their replacements pending until the
// node is uncordoned. pods is a number or a brace expression of the shell.
func (n helmNode) deleteVolumes(pods string) {
	n.must("kubectl cordon node1")
	n.deletePods(n.documented("helm.md", "lost volume", "holdfast-0", "holdfast-"+pods))
}

// replaceVolume expects exactly one member to be replaced, and finishes the load.
func (n helmNode) replaceVolume(l *helmLoad, pod int) {
	name, before := fmt.Sprint("holdfast-", pod), n.settle(3)
	n.follow("lost volume", "holdfast-0", name)
	for _, m := range n.settle(3).Members {
		if kept := slices.ContainsFunc(before.Members, func(b admintypes.StatusMember) bool { return b.ID == m.ID }); kept == (m.Name == name) {
			n.t.Errorf("after the loss of %s, %s has kept its ID: %t", name, m.Name, kept)
		}
	}
	l.finish()
}

// loseQuorum recovers twice, so that the second loss meets the values of the first recovery.
func (n helmNode) loseQuorum(l *helmLoad) {
	previous := ""
	for range 2 {
		n.deleteVolumes("0")
		l.progress(2) // from now on, the survivor has every acknowledged write
		n.deleteVolumes("1")
		n.must("kubectl uncordon node1")
		generation := n.awaitChoice(`cluster.force.survivor to holdfast-2 and cluster.force.generation to '?(\w+)`, 0, 1)
		if generation == previous {
			n.t.Fatal("the recovery has not ended generation " + previous)
		}
		n.refuses("kubectl exec holdfast-2 -- holdfast ctl get a", "")
		n.follow("force", "SURVIVOR", "holdfast-2", "GENERATION", generation)
		n.settle(3)
		previous = generation
	}
	n.replaceVolume(l, 0)
	n.replaceVolume(n.startLoad(), 2)
}

// awaitChoice waits until each of the pods asks for a recovery value, and returns that value.
func (n helmNode) awaitChoice(pattern string, pods ...int) (value string) {
	n.t.Helper()
	for _, pod := range pods {
		value = n.match(fmt.Sprint("kubectl logs holdfast-", pod), pattern)
		n.match(fmt.Sprint("kubectl get pod holdfast-", pod), " 1/2 ")
	}
	return value
}

// scale grows twice, so that the second growth meets the volumes of the removed members.
func (n helmNode) scale(l *helmLoad) {
	before := n.podIDs()
	for range 2 {
		n.follow("grow")
		n.settle(5)
		n.refuses(helmUpgrade+"--set replicas=3", "would stop the voter holdfast-3")
		n.eventually(func() error { // as in etcd, members count only after five seconds of connection
			out, err := n.run(n.documented("helm.md", "shrink"))
			if err != nil && !strings.Contains(out+err.Error(), "unhealthy cluster") {
				n.t.Fatalf("cannot shrink the cluster: %v\n%s", err, out)
			}
			return err
		})
		n.settle(3)
		n.must(inFirstPod + "member readmit holdfast-3; " + inFirstPod + "member readmit holdfast-4")
	}
	if n.podIDs() != before {
		n.t.Error("scaling has replaced the first three pods")
	}
	l.finish()
}

// undoUnsafeScaleDown applies rendered manifests as Argo CD does, so the chart cannot refuse.
func (n helmNode) undoUnsafeScaleDown(l *helmLoad) {
	n.must(`helm get values holdfast -o yaml | helm template holdfast deploy/helm/holdfast -f - --set replicas=1 |
		kubectl apply --server-side --force-conflicts --field-manager helm -f -`)
	n.match("kubectl get pods -o name"+memberPods, "^pod/holdfast-0$")
	n.match(inFirstPod+"status -o json", "no-quorum|cut-off")
	n.must(helmUpgrade + "--set replicas=3")
	l.finish()
}

func (n helmNode) uninstall() {
	n.must("helm get values holdfast -o yaml >production/values.yaml")
	n.follow("uninstall")
	n.match("kubectl get pods"+memberPods, "No resources found")
}

func (n helmNode) reinstall(l *helmLoad) {
	n.uninstall()
	n.must("helm install holdfast deploy/helm/holdfast -f production/values.yaml")
	l.finish()
}

// awaitBackup returns the current keys when the backups contain them.
func (n helmNode) awaitBackup(l *helmLoad) []history.KV {
	keys := l.readAll(0).KVs
	now := time.Now()
	n.eventually(func() error {
		var s struct{ Progress backuptypes.Progress }
		err := n.query("backup status", &s)
		if err == nil && !s.Progress.Covered.After(now) {
			err = fmt.Errorf("the backups end at %s", s.Progress.Covered)
		}
		return err
	})
	return keys
}

const offeredHistory = `set cluster.restore.history to '([^']+)'`

// loseAllVolumes expects the members to wait, and returns the history that they offer.
func (n helmNode) loseAllVolumes(l *helmLoad) string {
	n.deleteVolumes("{0,1,2}")
	n.must("kubectl uncordon node1")
	id := n.awaitChoice(offeredHistory, 0, 1, 2)
	l.check()
	return id
}

// restoreHistory expects a restore to return the given keys, and starts a new load.
func (n helmNode) restoreHistory(id string, want []history.KV) *helmLoad {
	n.must("kubectl delete secret holdfast-recovery --ignore-not-found")
	n.follow("restore", "HISTORY", id)
	n.settle(3)
	l := n.startLoad()
	for _, kv := range want {
		if !slices.ContainsFunc(l.initial, func(got history.KV) bool { return got.Key == kv.Key && got.Value == kv.Value }) {
			n.t.Fatalf("the restore has lost %s", kv.Key)
		}
	}
	return l
}

// restore loses everything except for the values, the backups and the recovery code.
func (n helmNode) restore(l *helmLoad) {
	keys := n.awaitBackup(l)
	n.uninstall()
	n.must("kubectl delete pvc" + memberPods + "; kubectl delete secret holdfast; rm -r production/secret")
	n.must(clustertest.Binary(n.t) + " init --helm --out new; mv new/secret production")
	n.follow("install")
	id := n.awaitChoice(offeredHistory, 0, 1, 2)
	l.check()
	n.replaceVolume(n.restoreHistory(id, keys), 0)

	// The value and the code are still in place, but the destination has a later history.
	l = n.startLoad()
	keys = n.awaitBackup(l)
	n.restoreHistory(n.loseAllVolumes(l), keys).finish()
}

func (n helmNode) startEmpty(l *helmLoad) {
	n.awaitBackup(l)
	n.must(helmUpgrade + "--set-string cluster.start-empty=" + n.loseAllVolumes(l))
	n.settle(3)
	if l = n.startLoad(); len(l.initial) > 0 {
		n.t.Fatalf("the new cluster has %d keys", len(l.initial))
	}
	n.replaceVolume(l, 0)

	// The value is still in place, but the destination has a later history.
	l = n.startLoad()
	keys := n.awaitBackup(l)
	n.restoreHistory(n.loseAllVolumes(l), keys).finish()
}
