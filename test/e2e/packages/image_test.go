package packages

import (
	"regexp"
	"runtime"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

const (
	noKeyLocation = "there is no durable location for the key encryption key (KEK)"
	emptyData     = "rm -rf /var/lib/data; install -d -o 65532 -m 700 /var/lib/data"
	consulFlags   = " -data-dir /data -node a -bind 127.0.0.1"
)

// imageMode is a way to run the image. After write, read prints "kept".
type imageMode struct{ name, args, write, read string }

func imageModes() []imageMode {
	return []imageMode{
		{"server", "server --data-dir /data --name a", "holdfast ctl put a kept", "holdfast ctl get a"},
		{"etcd", "/usr/local/bin/etcd --data-dir /data", "etcdctl put a kept", "etcdctl get a"},
		{"consul-server", "consul agent -server -bootstrap" + consulFlags, "consul kv put a kept", "consul kv get a"},
		{"consul-client", "consul agent" + consulFlags, "consul maint -enable -reason kept", "consul maint"},
	}
}

// TestImageKeepsDataWhenContainersAreReplaced runs the image under Docker and a kubelet. At full size,
// it also builds the image of preview 3, whose containers need their key rescued.
func TestImageKeepsDataWhenContainersAreReplaced(t *testing.T) {
	h := newContainerHost(t, currentPackages(t, runtime.GOARCH), "docker-compose", "curl")
	if sample.Full() {
		h.load(earlierImage, releasedPackages(t, "5cc28946").image(t))
	}
	h.subtest("docker", func(h containerHost) {
		h.replaceEachMode(engineRuntime("docker"), imageModes())
		if sample.Full() {
			h.subtest("existing-member", containerHost.existingMemberReportsItsKey)
		}
		h.subtest("other-commands", containerHost.otherCommandsKeepTheirKey)
		h.subtest("consul-entry-point", containerHost.consulEntryPoint)
		h.subtest("compose", containerHost.composeHealthAndRestore)
		h.subtest("compose-cluster", containerHost.composeCluster)
	})
	h.subtest("kubelet", func(h containerHost) {
		testkit.Spawn(h.t, h.command(h.t.Context(), "exec kubelet --config kubelet.yaml --node-ip 10.88.0.1"))
		h.replaceEachMode(podRuntime("member"), sample.Pick(imageModes()[:1], imageModes()))
		h.subtest("kubeadm", containerHost.kubeadmRestore)
	})
}

// prepare empties the data directory, and removes the container at the end of the test.
func (h containerHost) prepare(r containerRuntime) {
	h.must(emptyData)
	h.t.Cleanup(func() {
		if log, _ := h.run(r.log); h.t.Failed() {
			h.t.Log(log)
		}
		h.run(r.remove) // the container may not exist
	})
}

func (h containerHost) replaceEachMode(r containerRuntime, modes []imageMode) {
	for _, m := range modes {
		h.subtest("new-"+m.name, func(h containerHost) {
			h.prepare(r)
			spec := containerSpec{image: currentImage, args: m.args}
			h.must(r.start(spec))
			h.await(r.log, noKeyLocation)
			h.await(r.log, r.advice)
			h.must(r.remove + "\ntest ! -e /var/lib/data/KEYRING")

			spec.durableKey = true
			h.must(r.start(spec))
			h.await(r.exec+m.write, "")
			h.must(r.remove + "\n" + r.start(spec))
			h.await(r.exec+m.read, "kept")
			if log := h.must(r.log); strings.Contains(log, "kek-ephemeral") {
				h.t.Error("a durable key is reported as a problem")
			}
		})
		if !sample.Full() {
			continue
		}
		h.subtest("rescue-"+m.name, func(h containerHost) {
			h.prepare(r)
			h.must(r.start(containerSpec{image: earlierImage, args: m.args}))
			h.await(r.exec+m.write, "")
			h.rescue(r, m, "rescue: preview")
		})
	}
}

// rescue follows the upgrade notes, and replaces the running container. copyStep marks the command
// with which the running release copies its key.
func (h containerHost) rescue(r containerRuntime, m imageMode, copyStep string) {
	key := regexp.MustCompile(`/var/lib/holdfast/\S+\.kek`).FindString(h.must(r.log))
	step := func(mark string) string {
		return h.documented("../reference/upgrades.md", mark, "kubectl exec POD -- ", r.exec, "DATA", "/data", "KEY", key)
	}
	h.refuses(step("rescue: prepare"), "/stop-here")
	h.refuses(step("rescue: check"), "")
	h.must(step(copyStep))
	if m.name != "consul-client" { // a client has no Raft log
		h.must(step("rescue: check"))
	}
	h.await(r.exec+m.read, "kept")
	h.must(r.remove + "\n" + r.start(containerSpec{image: currentImage, args: m.args + " --seal-kek=file:/data/sealing.kek"}))
	h.await(r.exec+m.read, "kept")
}

// existingMemberReportsItsKey upgrades as Compose does, which keeps anonymous volumes.
func (h containerHost) existingMemberReportsItsKey() {
	r, m := engineRuntime("docker"), imageModes()[1]
	h.prepare(r)
	h.must(r.start(containerSpec{image: earlierImage, args: m.args}))
	h.await(r.exec+m.write, "")
	h.must("docker stop member; docker rename member previous")

	h.refuses("docker run --rm -v /var/lib/data:/data "+currentImage+" "+m.args, "do not prune volumes")
	h.must(r.start(containerSpec{image: "--volumes-from previous " + currentImage, args: m.args}) + "; docker rm previous")
	h.await(r.exec+m.read, "kept")
	h.refuses(r.exec+"holdfast status --check -o json --endpoints http://127.0.0.1:2379", "kek-ephemeral")
	h.refuses(r.exec+"holdfast upgrade check --endpoints http://127.0.0.1:2379", "anonymous volume")
	h.rescue(r, m, "rescue: copy")
	h.await(r.exec+"holdfast status --check --endpoints http://127.0.0.1:2379", "no problems")
}

// otherCommandsKeepTheirKey covers the remaining commands that create a data directory.
func (h containerHost) otherCommandsKeepTheirKey() {
	r := engineRuntime("docker")
	h.prepare(r)
	h.t.Cleanup(func() { h.must("docker rm -fv source") })
	h.must("install -d -o 65532 /var/lib/files; docker run -d --name source -v /var/lib/files:/files " + currentImage)
	h.await("docker exec source holdfast ctl put a kept", "OK")
	h.await("docker logs source", "the data directory is in an anonymous volume")
	h.must(`docker exec source holdfast backup recovery create >/var/lib/files/code
		docker exec source holdfast backup create /files/backup
		docker exec source holdfast ctl snapshot save /files/snapshot.db
		docker exec source holdfast cert issue admin --name standby --out /files/standby`)
	standby := "standby run --cacert /files/standby/ca.pem --client-cert /files/standby/cert.pem --client-key /files/standby/key.pem --data-dir /data --endpoints https://" +
		h.must("docker inspect -f '{{.NetworkSettings.Networks.bridge.IPAddress}}' source") + ":2379"
	const once, image = "docker run --rm --network host -v /var/lib/data:/data ", " -v /var/lib/files:/files " + currentImage + " "

	h.refuses(once+image+"etcd --data-dir /data --seal-kek file:/var/lib/holdfast/a.kek", "anonymous volume")
	h.refuses(once+"--user 0"+image+"etcd --data-dir /data --seal-kek file:/a.kek", "root file system")
	h.refuses(once+"--tmpfs /keys"+image+"etcd --data-dir /data --seal-kek file:/keys/a.kek", noKeyLocation)
	for args, m := range map[string]imageMode{
		"restore /files/backup --code-file /files/code --data-dir /data --name a": imageModes()[0],
		"import etcd /files/snapshot.db --data-dir /data":                         imageModes()[1],
	} {
		h.must(emptyData + "; docker volume rm -f holdfast-keys")
		h.refuses(once+image+args, r.advice)
		h.must(once + r.advice + image + args)
		h.must(r.start(containerSpec{currentImage, m.args, true}))
		h.await(r.exec+m.read, "kept")
		h.must(r.remove)
	}
	h.must(emptyData + "; docker volume rm -f holdfast-keys")
	h.refuses(once+image+standby, r.advice)
	for range 2 {
		h.must(r.start(containerSpec{image, standby, true}))
		h.await(r.exec+"holdfast standby status --check --data-dir /data", "")
		h.must(r.remove)
	}
}

func (h containerHost) consulEntryPoint() {
	r := engineRuntime("docker")
	h.prepare(r)
	const run = "docker run -d --name member "
	h.must(run + "--read-only " + currentImage + " agent -dev")
	h.await(r.exec+"consul kv put a b", "Success")
	h.must(r.remove)

	h.must(`mkdir /var/lib/config; echo 'node_name = "from-file"' >/var/lib/config/a.hcl; ` + run +
		`-p 8500:8500 -v /var/lib/config:/consul/config -e CONSUL_BIND_INTERFACE=eth0 -e CONSUL_LOCAL_CONFIG='{"datacenter": "from-variable"}' ` +
		currentImage + " agent -dev -client=0.0.0.0")
	for _, want := range []string{"from-file", "from-variable", `"172.17.0.`} {
		h.await("curl -fsS --noproxy '*' http://127.0.0.1:8500/v1/catalog/nodes", want)
	}
	h.must(r.remove)

	const server = " -v consul:/consul/data " + currentImage + " agent -server -bootstrap -node a -bind 127.0.0.1"
	h.refuses("docker run --rm"+server+" -client 0.0.0.0", "-insecure-allow-plaintext")
	h.refuses("docker run --rm"+server, r.advice)
	h.must(run + r.advice + server)
	h.await(r.exec+"consul kv put a kept", "Success")
	h.must(r.remove + "\n" + run + r.advice + server)
	h.await(r.exec+"consul kv get a", "kept")
}

// composeHealthAndRestore runs deploy/compose as three projects, which publish their ports on
// separate addresses of the host.
func (h containerHost) composeHealthAndRestore() {
	compose := func(n string) string {
		return "HOLDFAST_VERSION=current ADVERTISE_HOST=10.88.1." + n + " MEMBER_NAME=m" + n + " docker-compose -f m" + n + "/compose.yaml "
	}
	const holdfast = "exec -T holdfast holdfast "
	for _, n := range []string{"1", "2", "3"} {
		h.must("mkdir m" + n + "; ip address add 10.88.1." + n + ` dev node0; sed 's/- "23/- "10.88.1.` + n + `:23/' deploy/compose/compose.yaml >m` + n + "/compose.yaml")
		h.t.Cleanup(func() { h.must(compose(n) + "down -v -t 0") })
		join := ""
		if n != "1" {
			join = "HOLDFAST_JOIN=$(" + compose("1") + holdfast + "token create) "
		}
		h.must(join + compose(n) + "up -d --wait")
	}
	h.must(compose("1") + holdfast + "ctl put a kept")
	h.must(compose("1") + "down; " + compose("1") + "up -d --wait")
	h.must(compose("1") + holdfast + "backup recovery create >code; " + compose("1") + holdfast + "backup create holdfast.backup")
	h.must("mkdir backup; mv code backup; " + compose("1") + "cp holdfast:/var/lib/holdfast/holdfast.backup backup; chown -R 65532 backup")

	health := "exec -T holdfast " + strings.TrimPrefix(h.must(`docker inspect -f '{{join .Config.Healthcheck.Test " "}}' m1-holdfast-1`), "CMD ")
	h.must(compose("3") + "stop")
	h.await(compose("1")+health, "is healthy")
	h.await(compose("2")+health, "is healthy")
	h.must(compose("1") + holdfast + "ctl put a later; " + compose("2") + "stop")
	h.refuses(compose("1")+health, "unhealthy")

	h.must(h.documented("containers.md", "restore with Compose", "docker compose ", compose("1"), "ADDRESS", "10.88.1.1", ".env", "m1/.env"))
	h.await(compose("1")+holdfast+"ctl get a", "kept")
	h.await(compose("1")+health, "is healthy")
}

// kubeadmRestore runs kubeadm's pod on a directory of the user etcd, and restores a snapshot with
// the image's programs.
func (h containerHost) kubeadmRestore() {
	r := podRuntime("etcd")
	h.prepare(r)
	h.must(`ctr -n k8s.io images tag docker.io/library/` + currentImage + ` localhost/etcd:current
		cp deploy/kubernetes/patches/etcd.yaml /etc/kubernetes/patches
		sed -e 's/imageTag: .*/imageTag: current/' -e "/^kind: ClusterConfiguration/a kubernetesVersion: $(kubeadm version -o short | cut -d- -f1)" \
			-e '/^kind: InitConfiguration/a localAPIEndpoint: {advertiseAddress: 10.88.0.1}' deploy/kubernetes/kubeadm.yaml >kubeadm.yaml
		install -d -o 998 -g 998 -m 700 /var/lib/etcd
		for phase in 'certs etcd-'{ca,server,peer} 'etcd local'; do kubeadm init phase $phase --config kubeadm.yaml; done
		cp /etc/kubernetes/manifests/etcd.yaml .`)
	runbook := func(mark string) string {
		return h.documented("etcd-runbooks.md", mark, "VERSION", "current", "NODE", "node1", "ADDRESS", "10.88.0.1", "MEMBERS", "node1=https://10.88.0.1:2380")
	}
	shell := "PATH=" + h.must("{"+runbook("programs")+"} >/dev/null; echo $PATH") + runbook("credentials")
	h.await(shell+"command -v etcdutl", "/mnt/")
	const start = "chown -R 998:998 /var/lib/etcd; cp etcd.yaml /etc/kubernetes/manifests/.new; mv /etc/kubernetes/manifests/{.new,etcd.yaml}"
	h.await(shell+"etcdctl put a kept", "OK")
	h.must(shell + runbook("snapshot") + "etcdctl put a later")
	h.must(r.remove + "\n" + start)
	h.await(shell+"etcdctl get a", "later")

	h.must(r.remove + "\n" + shell + runbook("restore each member") + runbook("move member") + start)
	h.await(shell+"etcdctl get a", "kept")
	h.await(shell+"etcdctl get a -w json", `"revision":100000000`)
	h.await("docker run --rm --user 0 -v $PWD/snapshot.db:/snapshot.db "+currentImage+" etcdutl snapshot status /snapshot.db -w json", `"totalKey":1`)
}
