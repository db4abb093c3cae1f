package packages

import (
	"regexp"
	"strings"
)

// composeCluster follows docs/cluster/compose.md.
func (h containerHost) composeCluster() {
	h.must("command -v iptables") // Docker needs it to resolve the names of containers
	const compose = "HOLDFAST_VERSION=current docker-compose -f deploy/compose/cluster/compose.yaml "
	step := func(mark string) string {
		return h.must(h.documented("compose.md", mark, "docker compose ", compose))
	}
	on := func(n string) string { return compose + "exec -T member" + n + " holdfast " }
	h.t.Cleanup(func() {
		if h.t.Failed() {
			h.t.Log(h.run(compose + "logs --tail 40"))
		}
		h.must(compose + "down -v -t 0")
	})
	code := regexp.MustCompile(`shown once:\s+(\S+)`).FindStringSubmatch(step("start"))
	if code == nil || strings.Contains(step("start")+h.must(compose+"logs"), code[1]) {
		h.t.Fatal("want the recovery code in the output of the first start, and nowhere else")
	}
	step("application")
	h.must("chown -R 65532 shop; docker run --rm --network holdfast-cluster_default -v $PWD/shop:/shop " + currentImage +
		" etcdctl --endpoints https://member2:2379 --cacert /shop/ca.pem --cert /shop/cert.pem --key /shop/key.pem put /shop/a kept")
	h.must(compose + "down; " + compose + "up -d --wait")
	step("replace")
	h.await(on("1")+"ctl get /shop/a", "kept")
	h.await(on("1")+"status --check", "tolerates one")

	const probe = "probe http://127.0.0.1:2382/"
	h.must(compose + "stop member2 member3")
	h.refuses(on("1")+"ctl put a lost", "")
	h.must(on("1") + probe + "readyz")
	h.must(compose + "restart member1")
	h.await(on("1")+probe+"livez", "")
	h.refuses(on("1")+probe+"readyz", "503")
	h.must(compose + "up -d --wait")
}
