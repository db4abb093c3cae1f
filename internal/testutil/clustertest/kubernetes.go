package clustertest

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"

	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// kubernetesModule is the module whose go.mod has the version of Kubernetes.
const kubernetesModule = "test/compat/apiserver"

// KubernetesProgram returns kube-apiserver, kube-controller-manager or kubeadm. A variable such as
// KUBE_APISERVER may have its path. Otherwise the program comes from PATH, except at the full size:
// packages are often several releases old, so the search builds the newest release.
func KubernetesProgram(t testkit.TB, name string) string {
	t.Helper()
	if path := os.Getenv(strings.ToUpper(strings.ReplaceAll(name, "-", "_"))); path != "" {
		return absolute(t, path)
	}

	if !sample.Full() {
		path, err := exec.LookPath(name)
		if err != nil {
			t.Fatalf("%v; install conda-forge's kubernetes, or set %s=1 to build it", err, sample.FullVariable)
		}
		return absolute(t, path)
	}

	module, err := os.ReadFile(filepath.Join(Root(t), kubernetesModule, "go.mod"))
	testkit.Check(t, err)
	found := regexp.MustCompile(`k8s\.io/kubernetes (v1\.(\d+)\S*)`).FindStringSubmatch(string(module))
	if found == nil {
		t.Fatalf("%s does not require k8s.io/kubernetes", kubernetesModule)
	}

	// Without these variables, the program considers itself a development build.
	const set = " -X k8s.io/component-base/version."
	flags := "-ldflags=-s -w" + set + "gitVersion=" + found[1] + set + "gitMajor=1" + set + "gitMinor=" + found[2]
	return Build(t, name, kubernetesModule, flags, "k8s.io/kubernetes/cmd/"+name)
}
