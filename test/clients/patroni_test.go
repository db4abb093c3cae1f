package clients

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"go.yaml.in/yaml/v4"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// nobody is the user and group of the programs that must not run as root, such as PostgreSQL.
const nobody = 65534

// unprivileged returns the user of such a program, or nil if the test does not run as root.
func unprivileged() *syscall.Credential {
	if os.Getuid() != 0 {
		return nil
	}
	return &syscall.Credential{Uid: nobody, Gid: nobody}
}

// giveToNobody makes the unprivileged user the owner of a directory and its files.
func (s *site) giveToNobody(dir string) {
	if unprivileged() != nil {
		check(s.t, outcome(testkit.Spawn(s.t, s.command("chown", "-R", fmt.Sprint(nobody, ":", nobody), dir))))
	}
}

// database is a Patroni member with its PostgreSQL server.
type database struct {
	*testkit.Process
	name string
	port int
	api  string // the URL of Patroni's REST API
}

// startPatroni starts a member. The settings are YAML, and name the scope and the store.
func startPatroni(s *site, name, settings string) *database {
	installed, _ := filepath.Glob("/usr/lib/postgresql/*/bin") // the pattern is valid
	if len(installed) == 0 {
		s.t.Fatal("PostgreSQL is not installed; run `apt-get install postgresql`")
	}
	bin, home, port := installed[0], s.Path(name), testkit.FreePort(s.t)
	check(s.t, os.Mkdir(home, 0o700))
	s.giveToNobody(home)
	api, listen := fmt.Sprint("127.0.0.1:", testkit.FreePort(s.t)), fmt.Sprint("127.0.0.1:", port)
	config, err := yaml.Marshal(object{
		"name": name, "restapi": object{"listen": api, "connect_address": api}, "watchdog": object{"mode": "off"},
		"bootstrap": object{
			"dcs":    object{"ttl": 60, "loop_wait": 1, "retry_timeout": 20},
			"initdb": []any{"no-sync", object{"auth": "trust"}},
		},
		"postgresql": object{
			"listen": listen, "connect_address": listen, "bin_dir": bin, "data_dir": home + "/data", "pgpass": home + "/pgpass",
			"authentication": object{"superuser": object{"username": "postgres"}, "replication": object{"username": "replicator"}},
			"parameters":     object{"unix_socket_directories": home, "fsync": "off", "shared_buffers": "8MB"},
			"basebackup":     []any{"no-sync", object{"checkpoint": "fast"}},
		},
	})
	check(s.t, err)
	// PostgreSQL outlives a Patroni process that was killed.
	s.t.Cleanup(func() {
		stop := s.command(bin+"/pg_ctl", "stop", "-m", "immediate", "-D", home+"/data")
		stop.SysProcAttr.Credential = unprivileged()
		_ = stop.Run() // PostgreSQL may not be running
	})
	cmd := s.command("patroni", s.write(name+".yml", settings+string(config)))
	cmd.SysProcAttr.Credential = unprivileged()
	return &database{testkit.Spawn(s.t, cmd), name, port, "http://" + api}
}

// awaitRole waits until a member has a role, and until the catalog lists it as healthy in that role.
func (d *database) awaitRole(s *site, role string) (err error) {
	testkit.Until(s.t, d.name+" is a running "+role, func() bool {
		if log := d.Log.String(); !d.Running() || strings.Contains(log, "Permission denied") {
			err = errors.New(log)
		}
		// Patroni 4 has renamed the role.
		member := strings.Replace(s.value("service/demo/members/"+d.name), `"role":"master"`, `"role":"primary"`, 1)
		return err != nil || strings.Contains(member, `"state":"running"`) && strings.Contains(member, `"role":"`+role+`"`)
	})
	if err != nil {
		return err
	}
	// Patroni registers its service before it updates its key.
	var services object
	if s.must("GET /v1/agent/services", nil, &services); services["demo/"+d.name] == nil {
		return fmt.Errorf("%s is running, but its service is not registered", d.name)
	}
	testkit.Until(s.t, "the catalog lists "+d.name, func() bool { return slices.Equal(s.instances("demo?passing&tag="+role), []int{d.port}) })
	return nil
}

// failOverPatroni starts a primary and a replica, and stops the primary. The replica must take over.
func failOverPatroni(s *site, token string) error {
	settings := fmt.Sprintf("scope: demo\nconsul: {host: %q, token: %q, register_service: true, service_check_interval: 1s}\n",
		s.agent.Address(clustertest.ConsulHTTP), token)
	first := startPatroni(s, "pg1", settings)
	if err := first.awaitRole(s, "primary"); err != nil {
		return err
	}
	second := startPatroni(s, "pg2", settings)
	if err := second.awaitRole(s, "replica"); err != nil {
		return err
	}
	first.Signal(syscall.SIGTERM)
	if err := errors.Join(outcome(first.Process), second.awaitRole(s, "primary")); err != nil {
		return err
	}
	if leader := s.value("service/demo/leader"); leader != second.name {
		return fmt.Errorf("the leader key names %q after the failover, want %q", leader, second.name)
	}
	return nil
}
