package upgrade

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// Moment is the content of a cluster at one time.
type Moment struct {
	Name      string     `json:"name"`
	Time      time.Time  `json:"time"`
	Revision  int64      `json:"revision,omitempty"` // of etcd's keys
	Questions []Question `json:"questions"`
}

// The names of the moments, oldest first. Only `holdfast server` has the last two.
const (
	momentManual  = "manual"  // of the manual backup, and of the schedule's full backup
	momentStandby = "standby" // the standby was stopped
	momentLast    = "last"    // the CA was exported and the member was stopped
)

// The files for a recovery, below the directory of a Server.
const (
	codeFile     = "code"
	manualFile   = "manual.backup"
	scheduleDir  = "backups"
	standbyDir   = "standby"
	exportFile   = "self.age"
	agentFile    = "cert-agent.yaml"
	agentDir     = "site"
	agentCopy    = "site.pem"
	agentReloads = "reloads" // gets a line from each reload command
)

// agentLifetime is the lifetime of the certificate in agentDir.
const agentLifetime = 72 * time.Hour

// WriteRecovery creates NAME-recovery.tar.gz and NAME-recovery.json in out, with a manual backup
// and its recovery code. For `holdfast server` it adds a schedule's destination, a standby's
// directory, a CA export and the files of `holdfast cert agent`.
func WriteRecovery(t testkit.TB, binary string, w Way, out string) error {
	return write(t, binary, w, filepath.Join(out, w.Name+"-recovery"), func(g *golden) error {
		g.record.Questions = slices.DeleteFunc(g.record.Questions, func(q Question) bool {
			return !survivesRestore(q)
		})
		all := []func() error{
			func() error { return g.clearAlarm(w) },
			func() error { return g.backUp(w) },
		}
		if w.Name == "server" {
			all = append(all, func() error { return g.fillRecovery(w) })
		}
		err := steps(append(all, g.shutDown)...)
		g.record.Questions = nil // the moments have them
		if w.Name != "server" {
			err = errors.Join(err, os.RemoveAll(g.DataDir))
		}
		return err
	})
}

// survivesRestore reports whether a restored cluster has to give the same answer as its source.
// It has other members, no earlier revisions, and none of an agent's local registrations.
func survivesRestore(q Question) bool {
	if q.Path == "/v3/kv/range" {
		return !strings.Contains(q.Body, `"revision"`)
	}
	return slices.ContainsFunc([]string{
		"/v3/lease/", "/v3/auth/", "/v1/kv/", "/v1/session/", "/v1/catalog/service/db",
		"/v1/health/node/outside", "/holdfast/v1/kms/decrypt", "/holdfast/v1/encryption/stored",
		"/holdfast/v1/ca/authorities/self/", "/holdfast/v1/ca/authorities/inner/", "/holdfast/v1/quotas",
	}, func(prefix string) bool { return strings.HasPrefix(q.Path, prefix) })
}

// backUp creates the recovery code and takes the manual backup.
func (g *golden) backUp(w Way) error {
	to := []string{"--endpoints", g.URL(w.admin)}
	if g.record.Password != "" {
		to = append(to, "--user", "root:"+g.record.Password)
	}
	code, err := g.Run(append([]string{"backup", "recovery", "create"}, to...)...)
	if err != nil {
		return err
	}
	return steps(
		func() error { return os.WriteFile(g.Path(codeFile), []byte(code), 0o600) },
		g.cli(append([]string{"backup", "create", g.Path(manualFile)}, to...)...),
		func() error { return g.moment(w, momentManual) },
	)
}

// fillRecovery continues to write while a schedule and a standby copy the log.
func (g *golden) fillRecovery(w Way) error {
	standby := g.standby()
	covered := func() error { return awaitCovered(g.Host, g.skew) }
	return steps(
		func() error { return os.Mkdir(g.Path(scheduleDir), 0o700) },
		// The state keeps this absolute path. It has to lead into every copy of the directory.
		g.cli("backup", "schedule", "/proc/self/cwd/"+scheduleDir, "--log-every", "1s"),
		covered,
		g.cli("cert", "issue", "admin", "--name", "standby", "--out", standby.Path("identity")),
		standby.prepare,
		standby.follow,
		standby.awaitFollowing,
		func() error { return g.change("first") },
		g.cli("cert", "issue", "self", "--profile", "server", "--name", "late", "--host", "late.example.com", "--out", "late"),
		func() error { return g.moment(w, momentStandby) },
		standby.awaitFollowing,
		standby.shutDown,
		covered,
		g.shutDown, // the chain continues in another term
		func() error { return g.force(w) },
		func() error { return g.change("second") },
		g.cli("cert", "revoke", "self", "--name", "late"),
		g.fillKeys,
		g.fillAgent,
		g.cli("ca", "export", "self", "--out", exportFile),
		func() error { return g.moment(w, momentLast) },
		covered,
	)
}

// force starts the member with a forced recovery, so that the backups contain a jump of the revisions.
func (g *golden) force(w Way) error {
	usual := g.Flags
	defer func() { g.Flags = usual }()

	g.Flags = append(slices.Clone(usual), "--force-new-cluster")
	return g.Open(w, &g.record)
}

// change adds, overwrites and deletes etcd's keys, and adds a Consul KV entry.
func (g *golden) change(name string) error {
	both := map[string]any{"success": []any{
		map[string]any{"request_put": map[string]string{"key": b64("txn/" + name), "value": b64(name)}},
		map[string]any{"request_delete_range": map[string]string{"key": b64("many versions")}},
	}}
	return steps(
		func() error { return g.Call(clustertest.Client, "POST /v3/kv/txn", both, nil) },
		func() error { return g.Call(clustertest.ConsulHTTP, "PUT /v1/kv/app/"+name, name, nil) },
		func() error { return g.put("/registry/secrets/default/"+name, name, 0) },
		func() error { return g.put("key/02", name, 0) },
		func() error { return g.put("many versions", name, 0) },
	)
}

// fillAgent runs `holdfast cert agent` until it has written its copy and run its reload command.
func (g *golden) fillAgent() error {
	config := fmt.Sprintf("certificates:\n- dir: %s\n  copy: {combined: %s}\n  reload-shell: echo >> %s\n",
		g.Path(agentDir), g.Path(agentCopy), g.Path(agentReloads))
	return steps(
		g.cli("ca", "create", "short", "--mode", "self-signed", "--cert-ttl", agentLifetime.String()),
		g.cli("cert", "issue", "short", "--profile", "server", "--name", "site", "--host", "site.example.com", "--out", agentDir),
		func() error { return os.WriteFile(g.Path(agentFile), []byte(config), 0o600) },
		g.runAgent,
	)
}

// runAgent runs `holdfast cert agent` until its reload command has run once.
func (s *Server) runAgent() error {
	agent := s.Spawn("cert", "agent", "--config", s.Path(agentFile))
	agent.AwaitLog(" command=") // logged after a successful reload; the message differs between releases
	return agent.Stop()
}

// moment records the current answers. It returns after the clock has passed the moment's time.
func (g *golden) moment(w Way, name string) error {
	w.hashes = false
	if err := g.answer(w); err != nil {
		return err
	}
	m := Moment{Name: name, Questions: slices.Clone(g.record.Questions)}
	if w.Name != "consul" {
		var err error
		if m.Revision, err = g.revision(); err != nil {
			return err
		}
	}
	m.Time = time.Now().UTC().Truncate(time.Second).Add(time.Second)
	g.record.Moments = append(g.record.Moments, m)
	<-time.After(time.Until(m.Time.Add(time.Second)))
	return nil
}

// revision returns the current revision of etcd's keys.
func (s *Server) revision() (int64, error) {
	var answer struct {
		Header struct {
			Revision int64 `json:"revision,string"`
		}
	}
	err := s.Call(clustertest.Client, "POST /v3/kv/range", map[string]string{"key": "AA=="}, &answer)
	return answer.Header.Revision, err
}

// runJSON runs a command with --output json and decodes what it prints.
func runJSON(h *clustertest.Host, into any, args ...string) error {
	out, err := h.Run(append(args, "--output", "json")...)
	if err != nil {
		return err
	}
	return json.Unmarshal([]byte(out), into)
}

// awaitCovered waits until the schedule has copied everything that was written before the call.
func awaitCovered(h *clustertest.Host, skew time.Duration) error {
	now := time.Now().Add(skew)
	return testkit.PollSlowly(context.Background(), testkit.Patience, func() error {
		var status struct{ Progress struct{ Covered time.Time } }
		if err := runJSON(h, &status, "backup", "status"); err != nil {
			return err
		}
		if !status.Progress.Covered.After(now) {
			return fmt.Errorf("the schedule covers %v, want %v", status.Progress.Covered, now)
		}
		return nil
	})
}

// standby returns the standby in the directory of s, without starting it.
func (s *Server) standby() *Server {
	standby := &Server{Host: s.cluster.NewHost(standbyDir), cluster: s.cluster, t: s.t, skew: s.skew}
	standby.layOut(serverWay(), s.Path(standbyDir), s.Binary)
	standby.Env = s.Env
	return standby
}

// serverWay returns the way of `holdfast server`.
func serverWay() Way { return Ways()[0] }

// follow starts the standby s with the certificate in its directory. Cluster.NewStandby would issue
// a new certificate.
func (s *Server) follow() error {
	s.Process = s.Spawn(slices.Concat([]string{
		"standby", "run", "--endpoints", s.cluster.Admin.URL(clustertest.Client),
		"--cacert", s.Path("identity", "ca.pem"), "--cert", s.Path("identity", "cert.pem"),
		"--key", s.Path("identity", "key.pem"),
	}, s.Args()[1:])...)
	return nil
}

// awaitFollowing waits until the standby s has everything that its cluster wrote before the call.
func (s *Server) awaitFollowing() error {
	now := time.Now().Add(s.skew)
	return testkit.PollSlowly(context.Background(), testkit.Patience, func() error {
		var status struct {
			State, Reason string
			Covered       time.Time
		}
		if err := runJSON(s.Host, &status, "standby", "status", "--data-dir", s.DataDir); err != nil {
			return err
		}
		if status.State != "following" || !status.Covered.After(now) {
			return fmt.Errorf("the standby reports %+v, want it to follow and cover %v", status, now)
		}
		return nil
	})
}
