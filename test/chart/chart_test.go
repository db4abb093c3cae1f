package chart

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

var rewrite = flag.Bool("rewrite", false, "rewrite the chart's copies of other files")

const (
	chart     = "../../deploy/helm/holdfast"
	alerts    = "../../deploy/prometheus/alerts.yaml"
	dashboard = "../../deploy/grafana/holdfast.json"

	backup   = "cluster.backup.to=/backups,cluster.backup.public-key=key,"
	optional = "alerts.enabled=true,alerts.labels.a=b,dashboard.enabled=true,networkPolicy.enabled=true,podMonitor.enabled=true,"
	extras   = "env[0].name=A,envFrom[0].secretRef.name=s3,extraContainers[0].name=kms,extraVolumes[0].name=a,extraVolumeMounts[0].name=a," +
		"podLabels.a=b,podAnnotations.a=b,service.annotations.a=b,nodeSelector.a=b,priorityClassName=a,persistence.storageClass=a," +
		"serviceAccount.create=true,serviceAccount.annotations.a=b,commonLabels.c=d,commonAnnotations.c=d,initContainers[0].name=first,"
)

func read(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(name)
	testkit.Check(t, err)
	return string(text)
}

func helm(t *testing.T, args ...string) (string, error) {
	testkit.Needs(t, "helm")
	cmd := exec.Command("helm", args...)
	cmd.Env = []string{"HOME=" + t.TempDir()}
	out, err := cmd.CombinedOutput()
	return string(out), err
}

type object struct {
	Kind     string
	Metadata struct {
		Name                string
		Labels, Annotations map[string]string
	}
	Data map[string]string
	Spec map[string]any
}

// render returns the objects of a release by KIND/NAME.
func render(t *testing.T, values string) map[string]object {
	t.Helper()
	out, err := helm(t, "template", "holdfast", chart, "--namespace", "store", "--set", values)
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	objects := map[string]object{}
	for text := range strings.SplitSeq(out, "\n---\n") {
		var o object
		testkit.Check(t, yaml.Unmarshal([]byte(text), &o))
		objects[o.Kind+"/"+o.Metadata.Name] = o
	}
	return objects
}

// A chart can read only its own files.
func TestCopiesAreCurrent(t *testing.T) {
	const last = "\n    \"apply\": "
	schema, _, _ := strings.Cut(read(t, chart+"/values.schema.json"), last)
	apply := slices.DeleteFunc(strings.Split(read(t, "../../docs/reference/apply.schema.json"), "\n"), func(line string) bool {
		return line == "" || strings.HasPrefix(line, `  "$`) // $schema and $id belong to a root schema
	})
	for name, want := range map[string]string{
		"/files/alerts.yaml":   read(t, alerts),
		"/files/holdfast.json": read(t, dashboard),
		"/values.schema.json":  schema + last + strings.Join(apply, "\n    ") + "\n  }\n}\n",
	} {
		if *rewrite {
			testkit.Check(t, os.WriteFile(chart+name, []byte(want), 0o644))
		} else if read(t, chart+name) != want {
			t.Errorf("%s is out of date; run make docs", chart+name)
		}
	}
}

func TestLintPasses(t *testing.T) {
	if out, err := helm(t, "lint", "--strict", chart, "--set", backup+optional+extras); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

func TestRenderingIsRepeatableWithoutSecretsOrHooks(t *testing.T) {
	objects := render(t, backup+optional+extras)
	if !reflect.DeepEqual(objects, render(t, backup+optional+extras)) {
		t.Error("two renderings differ")
	}
	for name, o := range objects {
		if o.Kind == "Secret" || o.Metadata.Annotations["helm.sh/hook"] != "" {
			t.Errorf("%s is a Secret or a hook", name)
		}
	}
}

func TestAlertsAndDashboardAreRenderedUnchanged(t *testing.T) {
	objects := render(t, optional)
	var rules map[string]any
	testkit.Check(t, yaml.Unmarshal([]byte(read(t, alerts)), &rules))
	if !reflect.DeepEqual(objects["PrometheusRule/holdfast"].Spec, rules) {
		t.Error("the rules differ from " + alerts)
	}
	if strings.TrimSpace(objects["ConfigMap/holdfast-dashboard"].Data["holdfast.json"]) != strings.TrimSpace(read(t, dashboard)) {
		t.Error("the dashboard differs from " + dashboard)
	}
}

func TestOnlySettingsThatNeedARestartChangeThePods(t *testing.T) {
	pod := func(values string) any { return render(t, values)["StatefulSet/holdfast"].Spec["template"] }
	const live = backup + "replicas=5,cluster.restore.history=a,cluster.start-empty=b,cluster.force.survivor=holdfast-1,cluster.force.generation=c,apply.subjects.a.discover=true"
	before := pod("")
	if !reflect.DeepEqual(before, pod(live)) {
		t.Error("replicas, cluster or apply would restart the pods")
	}
	if reflect.DeepEqual(before, pod("config.log.level=debug")) {
		t.Error("config would not restart the pods")
	}
}

func TestMembersAcceptTheConfiguration(t *testing.T) {
	objects := render(t, "replicas=5,config.limits.quota-bytes=8589934592,config.seal.kek=kms:/run/kms.sock,config.advertise.names={db.example.com},config.datacenter=nyc2,config.domain=sd.example")
	file := filepath.Join(t.TempDir(), "holdfast.yaml")
	testkit.Check(t, os.WriteFile(file, []byte(objects["ConfigMap/holdfast"].Data["holdfast.yaml"]), 0o600))
	c := config.Server()
	testkit.Check(t, c.ReadFile(file))
	_, err := c.Validate()
	testkit.Check(t, err)
	if m := c.Cluster.Members; len(m) != 5 || m[4] != "holdfast-4=holdfast-4.holdfast-members.store.svc.cluster.local" {
		t.Errorf("members = %q, want the five pods", m)
	}
	if n := c.Advertise.Names; !slices.Contains(n, "db.example.com") || !slices.Contains(n, "holdfast.store.svc") {
		t.Errorf("names = %q, want the configured name and the Service", n)
	}
	if want := (config.Site{Datacenter: "nyc2", Domain: "sd.example"}); c.Site() != want {
		t.Errorf("the names are %v, want %v", c.Site(), want)
	}
	if c.Seal.KEK != "kms:/run/kms.sock" || c.Auth.AdminKey != config.AdminKeyNone {
		t.Errorf("kek = %q and admin-key = %q, want the provider and none", c.Seal.KEK, c.Auth.AdminKey)
	}
}

func TestClusterDomainMayEndWithADot(t *testing.T) {
	pod := func(values string) any { return render(t, values)["StatefulSet/holdfast"].Spec["template"] }
	if !reflect.DeepEqual(pod(""), pod("clusterDomain=cluster.local.")) {
		t.Error("the dot changes the checksum, which covers the names in the certificates")
	}
}

func TestPodAnnotationsRepeatNoKey(t *testing.T) {
	render(t, `podAnnotations.kubectl\.kubernetes\.io/default-container=apply`) // fails on a repeated key
}

func TestNetworkPolicyWithoutSourcesAdmitsOnlyMembers(t *testing.T) {
	if rules := render(t, optional+"networkPolicy.from=null")["NetworkPolicy/holdfast"].Spec["ingress"].([]any); len(rules) != 1 {
		t.Errorf("ingress = %v, want only the rule for members", rules)
	}
}

func TestInvalidValuesAreRefused(t *testing.T) {
	for _, c := range []struct{ values, want string }{
		{"replicas=2", "replicas"},
		{"service.headless=true,service.type=NodePort", "requires service.type ClusterIP"},
		{"config.listen.consul={https://0.0.0.0}", "needs a port number"},
		{"serviceAccount.annotations.a=b", "requires serviceAccount.create"},
		{"cluster.restore.at=yesterday", "yesterday"},
		{"replicaCount=3", "replicaCount"},
		{"config.data-dir=/tmp", "data-dir"},
		{"config.datacenter=new.york", "datacenter"},
		{"config.seal.kek=", "kek"},
		{"apply.subjects.a.etcd-wr={/a}", "etcd-wr"},
		{"cluster.backup.to=/backups", "requires cluster.backup.public-key"},
		{"cluster.restore.history=a", "require cluster.backup.to"},
		{backup + "cluster.restore.history=a,cluster.start-empty=a", "the same history"},
		{"cluster.force.survivor=holdfast-0", "both survivor and generation"},
		{"cluster.force.survivor=a,cluster.force.generation=b", "the name of a pod"},
	} {
		if out, err := helm(t, "template", "holdfast", chart, "--set", c.values); err == nil || !strings.Contains(out, c.want) {
			t.Errorf("%s: want an error with %q, got %v:\n%.500s", c.values, c.want, err, out)
		}
	}
}

func toYAML(t *testing.T, v any) string {
	text, err := yaml.Marshal(v)
	testkit.Check(t, err)
	return strings.Join(strings.Fields(string(text)), " ")
}

func TestConventionalValuesTakeEffect(t *testing.T) {
	objects := render(t, optional+extras+"fullnameOverride=db,nameOverride=store,securityContext.readOnlyRootFilesystem=false,"+
		"affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].topologyKey=zone")
	for name, o := range objects {
		if !strings.Contains(name, "/db") || o.Metadata.Labels["c"] != "d" || o.Metadata.Annotations["c"] != "d" || o.Metadata.Labels["app.kubernetes.io/name"] != "store" {
			t.Errorf("%s has the metadata %+v", name, o.Metadata)
		}
	}
	set := objects["StatefulSet/db"].Spec
	pod := toYAML(t, set["template"])
	for _, want := range []string{
		"topologyKey: zone", "topologyKey: kubernetes.io/hostname", "serviceAccountName: db", "initContainers: - name: first",
		"allowPrivilegeEscalation: false", "readOnlyRootFilesystem: false",
	} {
		if !strings.Contains(pod, want) {
			t.Errorf("the pod lacks %q: %s", want, pod)
		}
	}
	if fixed := toYAML(t, []any{set["selector"], set["volumeClaimTemplates"]}); strings.Contains(fixed, "c: d") {
		t.Errorf("a common label has reached the fields that cannot change: %s", fixed)
	}
	if objects["ServiceAccount/db"].Metadata.Annotations["a"] != "b" {
		t.Error("the service account lacks its annotation")
	}
}

func TestPortsFollowListen(t *testing.T) {
	objects := render(t, optional+"config.listen.consul={https://0.0.0.0:8501,https://127.0.0.1:8502},config.listen.dns=[::]:8600,"+
		"config.listen.pki=http://0.0.0.0:8080,config.listen.gossip=0.0.0.0:8301")
	for name, field := range map[string]string{"Service/holdfast": "ports", "Service/holdfast-dns": "ports", "Service/holdfast-members": "ports", "NetworkPolicy/holdfast": "ingress"} {
		got := toYAML(t, objects[name].Spec[field])
		clients, dns := name != "Service/holdfast-dns", name != "Service/holdfast"
		for port, want := range map[string]bool{
			"8501 protocol: TCP": clients, "8600 protocol: TCP": dns, "8600 protocol: UDP": dns, "8080 protocol: TCP": clients, "8502": false,
			"8301 protocol: UDP": clients && dns, "2380": clients && dns,
		} {
			if strings.Contains(got, "port: "+port) != want {
				t.Errorf("%s: want port %s: %t; got %s", name, port, want, got)
			}
		}
	}
}

func TestCacheFollowsMemoryRequest(t *testing.T) {
	for values, want := range map[string]string{
		"replicas=3": "128MiB", "resources.requests.memory=1.5Gi": "768MiB", "resources.requests.memory=2G": "953MiB",
		"resources.requests.memory=1073741824": "512MiB", "config.limits.cache-bytes=1GiB": "1GiB", "resources.limits.memory=256Mi": "64MiB",
	} {
		if got := render(t, values)["ConfigMap/holdfast"].Data["holdfast.yaml"]; !strings.Contains(got, "cache-bytes: "+want+"\n") {
			t.Errorf("%s: want a cache of %s, got\n%s", values, want, got)
		}
	}
}
