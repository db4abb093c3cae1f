package packages

import (
	"os"
	"path/filepath"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// useServiceAccount follows docs/cluster/pods.md with short-lived certificates.
func (n helmNode) useServiceAccount(l *helmLoad) {
	const (
		ctl      = "kubectl -n shop exec shop -c application -- holdfast ctl "
		agentLog = "kubectl -n shop logs -c certificate "
	)
	n.must(`kubectl create namespace shop
		kubectl label namespace shop pod-security.kubernetes.io/enforce=restricted
		sed 's|image: .*|image: ` + currentImage + `|' deploy/kubernetes/client-pod.yaml >client-pod.yaml`)
	testkit.Check(n.t, os.WriteFile(filepath.Join(n.dir, "shop.yaml"), []byte(n.documented("pods.md", "values", "24h", "30s")), 0o600))
	for _, step := range []string{"issuer", "grant", "origin"} {
		n.must(n.documented("pods.md", step))
	}
	l.finish() // the history does not record the application's writes
	n.must(n.documented("pods.md", "start"))
	n.refuses(ctl+"put /load/a b", "permission denied")
	n.match("kubectl -n shop get secrets", "No resources found")
	n.match("stat -f -c %T /var/lib/kubelet/pods/*/volumes/*empty-dir/tls/key.pem", "^tmpfs$")

	// Another account in the same namespace asks for the same name.
	n.must(`sed 's/ame: shop/ame: other/' client-pod.yaml | kubectl create -f -`)
	n.match(agentLog+"other", "no grant trusts .*serviceaccount:shop:other")
	n.match("kubectl -n shop get pod other", "Init:0/1")
	n.must("kubectl -n shop delete pod other")

	// The application's watch outlives its first certificate.
	n.match(agentLog+"shop", "(?s)msg=renewed.*msg=renewed")
	n.match(ctl+"put /shop/color green; kubectl -n shop logs shop -c application", "green")
	n.match("kubectl -n shop get pod shop -o jsonpath={..restartCount}", "^0 0$")

	// The running pod follows a rotation, and a new pod starts with the previous ConfigMap.
	for _, step := range []string{"", " --apply", " --finish"} {
		n.eventually(func() error {
			_, err := n.run(inFirstPod + "rotate ca" + step)
			return err
		})
	}
	n.match(ctl+"get /shop/color", "green")
	n.must("kubectl -n shop delete pod shop")
	n.must(n.documented("pods.md", "start"))

	l = n.startLoad()
	n.must(helmUpgrade + "--set apply.grants.shop.absent=true")
	n.match(agentLog+"shop", "no grant trusts .*serviceaccount:shop:shop")
	n.match("openssl x509 -noout -checkend 0 -in /var/lib/kubelet/pods/*/volumes/*empty-dir/tls/cert.pem", "will expire")
	n.match(ctl+"get /shop/color", "context deadline exceeded") // the client may not receive the TLS alert
	n.must("kubectl delete -f client-pod.yaml")
	l.finish()
}
