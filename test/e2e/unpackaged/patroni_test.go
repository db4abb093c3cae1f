package unpackaged

import (
	"crypto/x509"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// startPatroni starts Patroni and PostgreSQL as a client of the cluster.
func startPatroni(m *fixture.Migration) *testkit.Process {
	t := m.T
	installed, _ := filepath.Glob("/usr/lib/postgresql/*/bin") // the pattern is valid
	out, err := exec.Command("patroni", "--version").Output()
	version := make([]int, 3)
	_, _ = fmt.Sscanf(string(out), "patroni %d.%d.%d", &version[0], &version[1], &version[2]) // checked below
	if len(installed) == 0 || slices.Compare(version, []int{4, 0, 6}) < 0 {
		t.Fatalf("this test requires PostgreSQL and Patroni 4.0.6 or later: %s %v", out, err)
	}
	user := "app"
	if slices.Compare(version, []int{4, 1, 1}) < 0 {
		// These releases list the members without logging in, which Holdfast and current etcd refuse.
		m.MustCtl("auth", "disable")
		user = ""
	}
	home, err := os.MkdirTemp("", "holdfast-patroni-") // unlike t.TempDir, reachable for another user
	testkit.Check(t, err)
	owner := &syscall.Credential{Uid: uint32(os.Getuid()), Gid: uint32(os.Getgid()), NoSetGroups: true}
	if owner.Uid == 0 { // PostgreSQL refuses to run as root
		owner = &syscall.Credential{Uid: 65534, Gid: 65534}
	}
	testkit.Check(t, os.Chown(home, int(owner.Uid), int(owner.Gid)))
	asOwner := func(program string, args ...string) *exec.Cmd {
		cmd := exec.Command(program, args...)
		cmd.Dir, cmd.SysProcAttr = home, &syscall.SysProcAttr{Credential: owner, Pdeathsig: syscall.SIGTERM}
		cmd.WaitDelay = time.Second // PostgreSQL inherits the output pipe
		return cmd
	}
	t.Cleanup(func() { // PostgreSQL outlives a Patroni process that was killed
		_ = asOwner(installed[0]+"/pg_ctl", "stop", "-m", "immediate", "-D", "data").Run()
		testkit.Check(t, os.RemoveAll(home))
	})
	share := func(name, file string) string {
		data, err := os.ReadFile(file)
		testkit.Check(t, err)
		file = filepath.Join(home, name)
		testkit.Check(t, os.WriteFile(file, data, 0o644))
		return file
	}
	type object = map[string]any
	ports := []int{testkit.FreePort(t), testkit.FreePort(t)}
	api, listen := fmt.Sprint("127.0.0.1:", ports[0]), fmt.Sprint("127.0.0.1:", ports[1])
	id := m.CA.Issue("patroni", func(c *x509.Certificate) { c.Subject.CommonName, c.Subject.Organization = "", []string{"patroni"} }) // etcd's gateway rejects a common name
	config, err := json.Marshal(object{
		"namespace": "/app/", "scope": "demo", "name": "pg", "restapi": object{"listen": api, "connect_address": api}, "watchdog": object{"mode": "off"},
		"etcd3": object{
			"hosts": strings.ReplaceAll(strings.Join(m.Endpoints(), ","), "https://", ""), "protocol": "https", "username": user, "password": "secret",
			"cacert": share("ca.pem", m.CA.CertFile()), "cert": share("cert.pem", id.CertFile()), "key": share("key.pem", id.KeyFile()),
		},
		"bootstrap": object{"dcs": object{"ttl": 130, "loop_wait": 1, "retry_timeout": 60}, "initdb": []any{"no-sync", object{"auth": "trust"}}},
		"postgresql": object{
			"listen": listen, "connect_address": listen, "bin_dir": installed[0], "data_dir": home + "/data", "pgpass": home + "/pgpass",
			"authentication": object{"superuser": object{"username": "postgres"}, "replication": object{"username": "replicator"}},
			"parameters":     object{"unix_socket_directories": home, "fsync": "off", "shared_buffers": "8MB"},
		},
	})
	testkit.Check(t, err)
	testkit.Check(t, os.WriteFile(filepath.Join(home, "patroni.yml"), config, 0o644))
	return testkit.Spawn(t, asOwner("patroni", "patroni.yml"))
}

// TestMigrationUnderPatroniKeepsThePrimary replaces the binary and rolls back while Patroni runs a primary.
func TestMigrationUnderPatroniKeepsThePrimary(t *testing.T) {
	fixture.ForEachRelease(t, func(t *testing.T, p fixture.EtcdPrograms) {
		m := fixture.NewMigration(t, p)
		patroni := startPatroni(m)
		t.Cleanup(func() {
			if t.Failed() {
				t.Log(patroni.Log.String())
			}
		})
		keepsLeading := func(store string) {
			t.Helper()
			from := len(patroni.Log.String())
			testkit.Until(t, "Patroni renews its lock in "+store, func() bool {
				log := patroni.Log.String()
				if strings.Contains(strings.ToLower(log), "demot") {
					t.Fatalf("Patroni has demoted PostgreSQL under %s", store)
				}
				return strings.Count(log[from:], "INFO: no action. I am (pg), the leader with the lock") >= 5
			})
		}
		if !fixture.LogsWithin(patroni, "the leader with the lock", 5*time.Minute) { // includes initdb
			t.Fatal("Patroni has not started a primary")
		}
		m.Halt(0, 1, 2)
		m.RunWithKubeadmArgs(0, 1, 2)
		keepsLeading("Holdfast")
		m.ReturnToEtcd()
		keepsLeading("the restored etcd")
	})
}
