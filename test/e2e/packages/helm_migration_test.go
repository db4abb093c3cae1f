package packages

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// startOver deletes the release with its data and backups, and writes the files of a new one.
func (n helmNode) startOver(l *helmLoad) {
	l.stop()
	n.must("helm uninstall holdfast --wait; kubectl delete pvc" + memberPods + "; kubectl delete secret holdfast; rm -r production " + sharedVolume + "/backups/*")
	n.initialize()
}

// upgradeRelease upgrades the chart and the image of 755b44de under writes.
func (n helmNode) upgradeRelease(l *helmLoad) {
	n.startOver(l)
	earlier := releasedPackages(n.t, "755b44de")
	n.load(earlierImage, earlier.image(n.t))
	n.follow("install", "deploy/helm/holdfast", fmt.Sprintf("%q --set image.tag=earlier", earlier.chart(n.t)))
	n.settle(3)
	l = n.startLoad()
	const identities = "kubectl get statefulset,service,pvc -o jsonpath='{..metadata.uid} {..selector}'" + memberPods
	before := n.must(identities)
	n.follow("upgrade", "VERSION", "current")
	if after := n.must(identities); after != before {
		n.t.Errorf("the upgrade has changed the objects or selectors from %s to %s", before, after)
	}
	n.refuses(helmUpgrade+"--set fullnameOverride=other", "cannot change after the installation")
	n.await(inFirstPod+"upgrade finish", "is active")
	l.finish()
}

// passwordClient connects to a Service without a certificate. roots is nil for plaintext.
func (n helmNode) passwordClient(service, user string, roots *x509.CertPool) (c *clientv3.Client) {
	conf := clientv3.Config{
		Endpoints: []string{service + ".store.svc.cluster.local:2379"}, Username: user, Password: user + "-password", Logger: zap.NewNop(), DialTimeout: 5 * time.Second,
		DialOptions: []grpc.DialOption{grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) { return n.dial(ctx, address) })},
	}
	if roots != nil {
		conf.TLS = &tls.Config{RootCAs: roots}
	}
	n.eventually(func() (err error) {
		c, err = clientv3.New(conf)
		return err
	})
	n.t.Cleanup(func() { c.Close() })
	return c
}

// startEtcd runs three members of etcd 3.5 with the users root and app, and returns root's client.
func (n helmNode) startEtcd() *clientv3.Client {
	manifest, err := os.ReadFile("testdata/etcd-statefulset.yaml")
	testkit.Check(n.t, err)
	n.write("etcd.yaml", string(manifest))
	dir := filepath.Dir(fixture.EtcdServer(n.t, "3.5.37"))
	n.must(`tar -c -C ` + strconv.Quote(dir) + ` etcd | docker import -c 'ENTRYPOINT ["/etcd"]' - localhost/etcd:3.5
		docker save localhost/etcd:3.5 | ctr -n k8s.io images import -
		kubectl create -f etcd.yaml; kubectl rollout status statefulset/etcd`)
	root, ctx := n.passwordClient("etcd", "root", nil), n.t.Context()
	ok := func(_ any, err error) { testkit.Check(n.t, err) }
	for _, name := range []string{"root", "app"} {
		ok(root.UserAdd(ctx, name, name+"-password"))
		ok(root.RoleAdd(ctx, name))
		ok(root.UserGrantRole(ctx, name, name))
	}
	ok(root.RoleGrantPermission(ctx, "app", "/app/", "/app0", clientv3.PermissionType(clientv3.PermReadWrite)))
	ok(root.AuthEnable(ctx))
	return n.passwordClient("etcd", "root", nil)
}

// migrate follows docs/cluster/helm-migration.md with a client that has only a password.
func (n helmNode) migrate(l *helmLoad) {
	n.startOver(l)
	root, ctx := n.startEtcd(), n.t.Context()
	app := n.passwordClient("etcd", "app", nil)
	lease, err := app.Grant(ctx, 3600)
	testkit.Check(n.t, err)
	written := map[string]int64{} // the revision of each acknowledged write
	write := func(c *clientv3.Client) (revision int64) {
		for range 200 {
			key := fmt.Sprint("/app/", len(written))
			put, err := c.Put(ctx, key, key, clientv3.WithLease(lease.ID))
			testkit.Check(n.t, err)
			written[key], revision = put.Header.Revision, put.Header.Revision
		}
		return revision
	}
	last := write(app)

	n.write("passwords.yaml", n.documented("helm-migration.md", "values"))
	n.must("cat passwords.yaml | sed 's/^   //' >>production/values.yaml; sed 's|image: .*|image: " + currentImage + "|' deploy/kubernetes/import-etcd.yaml >import-etcd.yaml")
	n.must(n.documented("helm-migration.md", "import", "1h", "2m"))
	n.must(n.documented("helm-migration.md", "install"))
	n.settle(3)

	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(n.must("cat ca.pem")))
	app = n.passwordClient("holdfast", "app", roots)
	if got := write(app); got != last+200 {
		n.t.Errorf("the revision is %d after 200 more writes, want %d", got, last+200)
	}
	all, err := app.Get(ctx, "/app/", clientv3.WithPrefix())
	if testkit.Check(n.t, err); len(all.Kvs) != len(written) {
		n.t.Errorf("the store has %d keys, want %d", len(all.Kvs), len(written))
	}
	for _, kv := range all.Kvs {
		if kv.ModRevision != written[string(kv.Key)] || kv.Lease != int64(lease.ID) || string(kv.Value) != string(kv.Key) {
			n.t.Fatalf("got %v, want revision %d and lease %d", kv, written[string(kv.Key)], lease.ID)
		}
	}
	if _, err := app.Put(ctx, "/other", ""); !errors.Is(err, rpctypes.ErrPermissionDenied) {
		n.t.Errorf("a write outside the user's prefix returns %v", err)
	}
	if source, err := root.Get(ctx, "/app/"); err != nil || source.Header.Revision != last {
		n.t.Errorf("etcd returns %v and %v, want the unchanged revision %d", source, err, last)
	}
	if out := n.must(inFirstPod + "status"); !strings.Contains(out, "auth.password-clients") {
		n.t.Errorf("status does not list the insecure setting:\n%s", out)
	}
}
