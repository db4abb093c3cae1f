//go:build kubernetes

package apiserver

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

const (
	shopPath      = "/api/v1/namespaces/shop"
	shopAppsPath  = "/apis/apps/v1/namespaces/shop"
	shopIngresses = "/apis/networking.k8s.io/v1/namespaces/shop/ingresses"

	nodePortService = `{"metadata":{"name":"web"},"spec":{"type":"NodePort","ports":[{"port":80,"nodePort":30080}]}}`

	// controllerPatience is how long the controllers may take for all objects, at their default rate.
	controllerPatience = 5 * time.Minute
)

func shopDeployments() int { return sample.Pick(20, 200) }

// TestUndoBringsBackWorkingDeployments follows the manual while a real controller manager runs, whose
// garbage collector deletes every object that returns before its owner.
func TestUndoBringsBackWorkingDeployments(t *testing.T) {
	p := newControlledPlane(t)
	p.fillShop()
	p.await("all Deployments are reconciled", p.reconciled)
	original := p.identities()
	before := p.revision()

	p.send(http.MethodDelete, shopPath, "")
	p.await("the namespace is gone", func() error {
		if status, _ := p.try(http.MethodGet, shopPath, ""); status != http.StatusNotFound {
			return fmt.Errorf("got the status %d", status)
		}
		return nil
	})
	t.Log(p.followManual("undo the namespace", before))
	t.Log(p.followManual("undo the objects", before))

	// The stored status looks reconciled, so only a new Pod for each Deployment shows that it is.
	p.await("all Deployments are reconciled again", p.reconciled)
	restored := p.identities()
	for name, uid := range original {
		// Pods are new, and a controller may create a ReplicaSet again before the undo has written it.
		mayBeNew := strings.HasPrefix(name, "pods/") || strings.HasPrefix(name, "replicasets/")
		if !mayBeNew && restored[name] != uid {
			t.Errorf("%s has the UID %q, want the original %q", name, restored[name], uid)
		}
	}

	// Nothing signals that the garbage collector has no more work.
	for range sample.Pick(3, 12) {
		<-time.After(10 * time.Second)
		later := p.identities()
		for name, uid := range restored {
			if later[name] != uid {
				t.Fatalf("%s has been deleted again, want all objects to stay", name)
			}
		}
	}
	check(t, p.reconciled())
}

// TestUndoBringsBackATerminatingNamespace follows the manual while a finalizer delays the deletion. The
// namespace has an object of each type that the manual lists.
func TestUndoBringsBackATerminatingNamespace(t *testing.T) {
	p := newControlledPlane(t)
	p.send(http.MethodPost, "/api/v1/namespaces", `{"metadata":{"name":"shop2"}}`)
	p.send(http.MethodPost, shopPath+"/secrets", `{"metadata":{"name":"db"}}`)
	p.send(http.MethodPost, shopPath+"/configmaps", `{"metadata":{"name":"slow","finalizers":["example.com/wait"]}}`)
	p.createEveryType()
	before := p.revision()

	p.send(http.MethodDelete, "/api/v1/namespaces/shop2", "")
	p.send(http.MethodDelete, shopPath, "")
	p.await("the deletion waits for finalizers", func() error {
		sibling, _ := p.try(http.MethodGet, "/api/v1/namespaces/shop2", "")
		text := p.send(http.MethodGet, shopPath, "")
		if sibling != http.StatusNotFound || !strings.Contains(text, "SomeFinalizersRemain") {
			return fmt.Errorf("got the status %d for shop2, and %s", sibling, text)
		}
		return nil
	})
	p.followManual("undo the namespace", before)
	if out := p.followManual("undo the objects", before); strings.Contains(out, "No key matches") {
		t.Errorf("want an object below each prefix of the manual, got:\n%s", out)
	}

	for _, path := range []string{"", "/secrets/db", "/configmaps/slow"} {
		if text := p.send(http.MethodGet, shopPath+path, ""); strings.Contains(text, "deletionTimestamp") {
			t.Errorf("got %s, want an object that is not being deleted", text)
		}
	}
	if status, _ := p.try(http.MethodGet, "/api/v1/namespaces/shop2", ""); status != http.StatusNotFound {
		t.Errorf("got the status %d for shop2, want it to stay deleted", status)
	}

	t.Run("node ports", func(t *testing.T) {
		_, err := exec.LookPath("kubectl")
		check(t, err)

		want := ""
		if status, _ := p.try(http.MethodPost, "/api/v1/namespaces/default/services", nodePortService); status == http.StatusCreated {
			want = "30080\n" // The API server has not repaired its allocations yet.
		}
		if got := p.followManual("check the node ports", before); got != want {
			t.Errorf("got the duplicate node ports %q, want %q", got, want)
		}
	})
}

// createEveryType creates the objects that neither the caller nor a controller creates.
func (p controlledPlane) createEveryType() {
	const (
		pod      = `"template":{"metadata":{"labels":{"app":"a"}},"spec":{"containers":[{"name":"a","image":"a"}]}}`
		workload = `"spec":{"selector":{"matchLabels":{"app":"a"}},` + pod + `}`
		job      = `"spec":{"template":{"spec":{"restartPolicy":"Never","containers":[{"name":"a","image":"a"}]}}}`
	)
	for _, o := range []struct{ group, resource, fields string }{
		{"api/v1", "limitranges", `"spec":{}`},
		{"api/v1", "resourcequotas", `"spec":{}`},
		{"api/v1", "persistentvolumeclaims", `"spec":{"accessModes":["ReadWriteOnce"],"resources":{"requests":{"storage":"1Gi"}}}`},
		{"apis/apps/v1", "deployments", workload},
		{"apis/apps/v1", "daemonsets", workload},
		{"apis/apps/v1", "statefulsets", workload},
		{"apis/autoscaling/v1", "horizontalpodautoscalers", `"spec":{"maxReplicas":1,"scaleTargetRef":{"apiVersion":"apps/v1","kind":"Deployment","name":"a"}}`},
		{"apis/batch/v1", "jobs", job},
		{"apis/batch/v1", "cronjobs", `"spec":{"schedule":"@yearly","jobTemplate":{` + job + `}}`},
		{"apis/networking.k8s.io/v1", "networkpolicies", `"spec":{}`},
		{"apis/networking.k8s.io/v1", "ingresses", `"spec":{"defaultBackend":{"service":{"name":"web","port":{"number":80}}}}`},
		{"apis/policy/v1", "poddisruptionbudgets", `"spec":{}`},
		{"apis/rbac.authorization.k8s.io/v1", "roles", `"rules":[]`},
		{"apis/rbac.authorization.k8s.io/v1", "rolebindings", `"roleRef":{"kind":"Role","name":"a"}`},
	} {
		p.send(http.MethodPost, "/"+o.group+"/namespaces/shop/"+o.resource, `{"metadata":{"name":"a"},`+o.fields+`}`)
	}
	p.send(http.MethodPost, shopPath+"/services", nodePortService)

	p.await("the controllers have created their objects", func() error {
		if len(p.list(shopAppsPath+"/replicasets")) == 0 || len(p.list(shopAppsPath+"/controllerrevisions")) == 0 {
			return errors.New("a ReplicaSet or a ControllerRevision is missing")
		}
		return nil
	})
}

// controlledPlane is a control plane with a controller manager and the namespace shop.
type controlledPlane struct{ *cluster }

func newControlledPlane(t *testing.T) controlledPlane {
	p := controlledPlane{newPlane(t, clustertest.Server)}
	p.web.Transport.(*http.Transport).DisableKeepAlives = false
	t.Cleanup(p.web.CloseIdleConnections)
	p.Start()
	p.Must("access", "add", "kube-apiserver", "--role", "kube-apiserver", "--out", "kube-apiserver")
	p.storeCA = p.Path("kube-apiserver/ca.pem")
	p.storeCert = p.Path("kube-apiserver/cert.pem")
	p.storeKey = p.Path("kube-apiserver/key.pem")
	p.encryptSecrets(`{secretbox: {keys: [{name: key1, secret: ` + b64(strings.Repeat("k", 32)) + `}]}}`)
	p.startAPI()

	kubeconfig := fmt.Sprintf(`{apiVersion: v1, kind: Config, current-context: c, contexts: [{name: c, context: {cluster: c, user: u}}],
  clusters: [{name: c, cluster: {server: %q, certificate-authority: %q}}], users: [{name: u, user: {client-certificate: %q, client-key: %q}}]}`,
		p.store.URL(apiPort), p.apiCA.CertFile(), p.adminCert.CertFile(), p.adminCert.KeyFile())
	check(t, os.WriteFile(p.Path("kubeconfig"), []byte("---\n"+kubeconfig), 0o600))
	testkit.Spawn(t, exec.Command(program(t, "kube-controller-manager"),
		"--kubeconfig="+p.Path("kubeconfig"), "--leader-elect=false", "--secure-port=0", "--flex-volume-plugin-dir="+p.Path("volume-plugins")))

	p.send(http.MethodPost, "/api/v1/namespaces", `{"metadata":{"name":"shop"}}`)
	p.await("the controllers run", func() error {
		if status, text := p.try(http.MethodGet, shopPath+"/serviceaccounts/default", ""); status != http.StatusOK {
			return fmt.Errorf("got %s", text)
		}
		return nil
	})
	return p
}

// fillShop creates the Deployments, a ConfigMap and a Secret that each owns, a Service and an Ingress.
func (p controlledPlane) fillShop() {
	for i := range shopDeployments() {
		name := fmt.Sprint("web-", i)
		var created shopObject
		check(p.t, json.Unmarshal([]byte(p.send(http.MethodPost, shopAppsPath+"/deployments", fmt.Sprintf(
			`{"metadata":{"name":%q},"spec":{"selector":{"matchLabels":{"app":%[1]q}},
			"template":{"metadata":{"labels":{"app":%[1]q}},"spec":{"containers":[{"name":"web","image":"web"}]}}}}`, name))), &created))

		owned := fmt.Sprintf(`{"metadata":{"name":%q,"ownerReferences":[{"apiVersion":"apps/v1","kind":"Deployment","name":%[1]q,"uid":%q}]}}`,
			name, created.Metadata.UID)
		p.send(http.MethodPost, shopPath+"/configmaps", owned)
		p.send(http.MethodPost, shopPath+"/secrets", owned)
	}
	p.send(http.MethodPost, shopPath+"/services", nodePortService)
	p.send(http.MethodPost, shopIngresses, `{"metadata":{"name":"web"},"spec":{"defaultBackend":{"service":{"name":"web","port":{"number":80}}}}}`)
}

// shopObject has the fields that the tests read from any object.
type shopObject struct {
	Metadata struct {
		Name, UID       string
		Generation      int64
		OwnerReferences []struct{ UID string }
	}
	Status struct{ ObservedGeneration, Replicas, UpdatedReplicas int64 }
}

func (p controlledPlane) list(path string) []shopObject {
	var list struct{ Items []shopObject }
	check(p.t, json.Unmarshal([]byte(p.send(http.MethodGet, path, "")), &list))
	return list.Items
}

// identities returns the UID of each object of the shop, by its type and name.
func (p controlledPlane) identities() map[string]string {
	uids := map[string]string{}
	for _, path := range []string{
		shopAppsPath + "/deployments", shopAppsPath + "/replicasets", shopPath + "/pods",
		shopPath + "/configmaps", shopPath + "/secrets", shopPath + "/services", shopIngresses,
	} {
		for _, o := range p.list(path) {
			if strings.HasPrefix(o.Metadata.Name, "web") {
				uids[filepath.Base(path)+"/"+o.Metadata.Name] = o.Metadata.UID
			}
		}
	}
	return uids
}

// reconciled returns nil if each Deployment has one ReplicaSet with one Pod, and a status that says so.
func (p controlledPlane) reconciled() error {
	owners := map[string]bool{}
	for _, d := range p.list(shopAppsPath + "/deployments") {
		if d.Status.ObservedGeneration == d.Metadata.Generation && d.Status.Replicas == 1 && d.Status.UpdatedReplicas == 1 {
			owners[d.Metadata.UID] = true
		}
	}

	for _, path := range []string{shopAppsPath + "/replicasets", shopPath + "/pods"} {
		objects := p.list(path)
		served := map[string]string{} // the UID of a dependent by that of its owner
		for _, o := range objects {
			if refs := o.Metadata.OwnerReferences; len(refs) == 1 && owners[refs[0].UID] {
				served[refs[0].UID] = o.Metadata.UID
			}
		}
		if len(objects) != shopDeployments() || len(served) != shopDeployments() {
			return fmt.Errorf("%d %s serve %d owners, want %d", len(objects), filepath.Base(path), len(served), shopDeployments())
		}

		clear(owners)
		for _, uid := range served {
			owners[uid] = true
		}
	}
	return nil
}

// followManual runs the commands below a mark of the manual, and confirms their questions.
func (p controlledPlane) followManual(mark, at string) string {
	p.t.Helper()
	const prelude = `set -eo pipefail; holdfast() { "$HOLDFAST" "$@" --yes; }; `
	shell := exec.Command("bash", "-c", prelude+documented(p.t, "undo.md", mark, `"10m ago"`, at))
	admin := p.Admin.Command()
	shell.Dir = admin.Dir
	shell.Env = append(admin.Env, "HOLDFAST="+admin.Path, "KUBECONFIG="+p.Path("kubeconfig"))

	out, err := testkit.Output(shell)
	check(p.t, err)
	return out
}

func (p controlledPlane) revision() string {
	var answer struct{ Header struct{ Revision int64 } }
	check(p.t, json.Unmarshal([]byte(p.Must("ctl", "get", "none", "-w", "json")), &answer))
	return fmt.Sprint(answer.Header.Revision)
}

func (p controlledPlane) await(what string, probe func() error) {
	p.t.Helper()
	if err := testkit.PollSlowly(p.t.Context(), controllerPatience, probe); err != nil {
		p.t.Fatalf("want that %s: %v", what, err)
	}
}

// send makes a request that must succeed, and returns the response.
func (p controlledPlane) send(method, path, body string) string {
	p.t.Helper()
	status, text := p.try(method, path, body)
	if status >= http.StatusMultipleChoices {
		p.t.Fatalf("%s %s: got the status %d: %s", method, path, status, text)
	}
	return text
}

func (p controlledPlane) try(method, path, body string) (status int, text string) {
	p.t.Helper()
	r, err := http.NewRequestWithContext(p.t.Context(), method, p.store.URL(apiPort)+path, strings.NewReader(body))
	check(p.t, err)
	r.Header.Set("Content-Type", "application/json")

	resp, err := p.web.Do(r)
	check(p.t, err)
	defer resp.Body.Close()
	response, err := io.ReadAll(resp.Body)
	check(p.t, err)
	return resp.StatusCode, string(response)
}
