package clustertest

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// kubernetesModule is the module whose go.mod has the version of Kubernetes.
const kubernetesModule = "test/compat/apiserver"

// KubernetesProgram returns kube-apiserver, kube-controller-manager or kubeadm. It builds the program
// unless a variable such as KUBE_APISERVER has its path. It ignores PATH, because packages of
// Kubernetes are often several releases old.
func KubernetesProgram(t testkit.TB, name string) string {
	t.Helper()
	if path := os.Getenv(strings.ToUpper(strings.ReplaceAll(name, "-", "_"))); path != "" {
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
