package main

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// The files of the hosts in TestPostinst, as PATH=CONTENT.
const (
	reinstalled = "run/holdfast.installed=" // dpkg has installed the package, and not upgraded it
	joinSecret  = "etc/holdfast/join-secret="
	ownPorts    = "etc/holdfast/holdfast.yaml=listen:\n    client:\n        - https://0.0.0.0:3379\n"
	memberData  = "var/lib/holdfast/data/KEYRING="
	etcdRuns    = "proc/net/tcp=   0: 0100007F:094B 00000000:0000 0A 00000000:00000000\n"
	etcdClient  = "proc/net/tcp=   0: 0100007F:A000 0A000001:094B 01 00000000:00000000\n"
	etcdUnit    = "etc/systemd/system/multi-user.target.wants/etcd.service="
	etcdPod     = "etc/kubernetes/manifests/etcd.yaml="
	setupFails  = "usr/lib/holdfast/setup=exit 1"
	memberRuns  = "pid=7"
	unsafeNow   = "check=1" // the exit code of `holdfast upgrade check`
)

// TestPostinst runs the script that follows an installation, with a systemctl that only records how
// it was called.
func TestPostinst(t *testing.T) {
	t.Parallel()
	script, err := os.ReadFile("files/postinst")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name, args string
		files      []string
		did        string // with the service; only a service that is started is enabled
		fails      bool
	}{
		{name: "no configuration", args: "configure", files: []string{reinstalled}},
		{name: "files of init", args: "configure", files: []string{reinstalled, joinSecret}, did: "start"},
		{name: "beside a client of etcd", args: "configure", files: []string{joinSecret, etcdClient}, did: "start"},
		{name: "beside a running etcd", args: "configure", files: []string{joinSecret, etcdRuns}},
		{name: "beside a stopped etcd", args: "configure", files: []string{joinSecret, etcdUnit}},
		{name: "beside a static pod", args: "configure 1.0", files: []string{reinstalled, memberData, etcdPod}},
		{name: "beside etcd on other ports", args: "configure", files: []string{ownPorts, etcdRuns}, did: "start"},
		{name: "installed again after a removal", args: "configure 1.0", files: []string{reinstalled, memberData}, did: "start"},
		{name: "setup fails", args: "configure 1.0", files: []string{reinstalled, joinSecret, setupFails}, fails: true},
		{name: "upgrade", args: "configure 1.0", files: []string{memberData, memberRuns}, did: "try-restart"},
		{name: "upgrade of a stopped member", args: "configure 1.0", files: []string{memberData}},
		{name: "upgrade that fails the check", args: "configure 1.0", files: []string{memberRuns, unsafeNow}},
		{name: "rpm: no configuration", args: "1"},
		{name: "rpm: files of init", args: "1", files: []string{joinSecret}, did: "start"},
		{name: "rpm: beside a running etcd", args: "1", files: []string{joinSecret, etcdRuns}},
		{name: "rpm: upgrade", args: "2", files: []string{memberRuns}, did: "try-restart"},
		{name: "a removal that was called off", args: "abort-remove", files: []string{memberData}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			root := t.TempDir()
			const defaults = "listen:\n    client:\n        - https://0.0.0.0:2379\n"
			host := []string{
				"run/systemd/system/x=", "usr/lib/holdfast/setup=", "pid=0", "check=0", "did=",
				"etc/holdfast/holdfast.yaml=" + defaults, "usr/lib/holdfast/holdfast.yaml=" + defaults,
				`usr/bin/holdfast=case "$1 $2 $3" in server*) cat "$3" ;; "upgrade check --service") exit $(cat check) ;; *) exit 2 ;; esac`,
			}
			for _, file := range append(host, c.files...) {
				name, text, _ := strings.Cut(file, "=")
				path := filepath.Join(root, name)
				if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
					t.Fatal(err)
				}
			}

			// While a member waits for its quorum, it runs and is not active.
			const systemctl = "systemctl() { case $1 in show) echo MainPID=$(cat pid) ;; is-active) return 3 ;; *start) echo $1 >>did ;; esac; }\n"
			inRoot := strings.NewReplacer("/usr/lib/holdfast/setup", "sh usr/lib/holdfast/setup", "/usr/bin/holdfast", "sh usr/bin/holdfast",
				" /run/", " run/", " /etc/", " etc/", " /var/", " var/", " /proc/", " proc/", " /usr/lib/holdfast/holdfast.yaml", " usr/lib/holdfast/holdfast.yaml",
				"timeout 90 deb-systemd-invoke", "systemctl", "timeout 90 ", "")
			cmd := exec.Command("sh", append([]string{"-c", systemctl + inRoot.Replace(string(script)), "postinst"}, strings.Fields(c.args)...)...)
			cmd.Dir = root
			if out, err := cmd.CombinedOutput(); (err != nil) != c.fails {
				t.Errorf("%v\n%s", err, out)
			}

			did, err := os.ReadFile(filepath.Join(root, "did"))
			if got := strings.TrimSpace(string(did)); err != nil || got != c.did {
				t.Errorf("it did %q (%v), want %q", got, err, c.did)
			}
			if _, err := os.Lstat(filepath.Join(root, "etc/systemd/system/multi-user.target.wants/holdfast.service")); (err == nil) != (c.did == "start") {
				t.Errorf("enabled: %v", err)
			}
			// What has failed is done again, as an installation too.
			if _, err := os.Stat(filepath.Join(root, "run/holdfast.installed")); (err == nil) != c.fails {
				t.Errorf("the mark of an installation: %v", err)
			}
		})
	}
}
