package faults

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// initialized is a cluster whose members run with the files of `holdfast init`.
type initialized struct {
	*clustertest.Cluster
	t          *testing.T
	code, yaml string
}

func startInitialized(t *testing.T) *initialized {
	t.Parallel()
	c := &initialized{Cluster: clustertest.New(t, clustertest.Server, 3, clustertest.Flags("--config", "files/holdfast.yaml")), t: t}
	args := []string{"init", "--out", "files", "--backup-to", c.Path("backups"), "-o", "json"}
	for _, m := range c.Members {
		args = append(args, "--hosts", m.Name+"="+m.Address(clustertest.Public))
	}
	var result struct{ Code string }
	testkit.Check(t, json.Unmarshal([]byte(c.Must(args...)), &result))
	text, err := os.ReadFile(c.Path("files", "holdfast.yaml"))
	testkit.Check(t, err)
	c.code, c.yaml = result.Code, string(text)
	for _, m := range c.Members {
		m.Launch()
	}
	c.Admin.AwaitLog("the backup destination cannot be checked")
	testkit.Check(t, os.MkdirAll(c.Path("backups", ".holdfast-mounted"), 0o700))
	c.expect("")
	return c
}

func (c *initialized) write(name, text string) {
	testkit.Check(c.t, atomicfile.Write(c.Path("files", name), []byte(text), 0o600))
}

// set replaces the line that the test has added to the cluster section.
func (c *initialized) set(line string) { c.write("holdfast.yaml", c.yaml+"  "+line+"\n") }

// expect waits for the cluster, and checks its data.
func (c *initialized) expect(color string) {
	c.t.Helper()
	for _, m := range c.Members {
		m.AwaitReady()
	}
	if got := strings.TrimSpace(c.Admin.Retry("ctl", "get", "color", "--print-value-only")); got != color {
		c.t.Fatalf("color = %q, want %q", got, color)
	}
	c.Admin.Retry("status", "--check")
}

// put writes a value, waits until the backups contain it, and returns its revision.
func (c *initialized) put(color string) string {
	var put struct {
		Header struct {
			Cluster  uint64 `json:"cluster_id"`
			Revision int64
		}
	}
	testkit.Check(c.t, json.Unmarshal([]byte(c.Admin.Retry("ctl", "put", "color", color, "-w", "json")), &put))
	revision := fmt.Sprint(put.Header.Revision)
	c.write("offline", c.code)
	c.Admin.Retry("backup", "verify", c.Path("backups"), "--code-file", "files/offline", "--cluster", fmt.Sprintf("%016x", put.Header.Cluster), "--min-revision", revision)
	return revision
}

// loseAll restarts all members without their disks, and returns the history that they name.
func (c *initialized) loseAll() string {
	c.t.Helper()
	for _, m := range c.Members {
		if m.Kill(); m.Log.Contains(c.code) {
			c.t.Errorf("%s has logged the recovery code", m)
		}
		testkit.Check(c.t, errors.Join(os.RemoveAll(m.DataDir), os.RemoveAll(m.Path("home", ".config"))))
	}
	for _, m := range c.Members {
		m.Launch()
	}
	const choice = "set cluster.restore.history to '"
	for _, m := range c.Members {
		m.AwaitLog("set cluster.start-empty to '")
	}
	_, rest, _ := strings.Cut(c.Admin.Log.String(), choice)
	history, _, _ := strings.Cut(rest, "'")
	return history
}

func TestInitClusterWaitsForChoiceAfterLosingAllDisks(t *testing.T) {
	c := startInitialized(t)
	c.Must("backup", "schedule", "--keep", "90d", "--log-every", "1s")
	c.put("blue")
	if status := c.Must("status"); strings.Contains(status, "recovery create") {
		t.Errorf("the status recommends another recovery code:\n%s", status)
	}
	first := c.loseAll()
	c.set("restore: {history: " + first + ", code-file: code}")
	c.Admin.AwaitLog("cannot read the backup recovery code")
	c.write("code", c.code+"\r\n")
	c.expect("blue")
	if status := c.Admin.Retry("backup", "status"); !strings.Contains(status, "90d") {
		t.Errorf("the restore has changed the retention period:\n%s", status)
	}
	c.put("green")

	// The value stays in place, first while one disk is lost, and then while all are.
	c.Admin.Kill()
	testkit.Check(t, os.RemoveAll(c.Admin.DataDir))
	c.Admin.Launch()
	c.expect("green")
	second := c.loseAll()
	c.set("start-empty: " + second)
	c.expect("")
	c.put("red")
	c.Must("backup", "schedule", c.Path("elsewhere"))
	c.Admin.Refused([]string{"status", "--check"}, "which is not cluster.backup.to")
	if third := c.loseAll(); first >= second || second >= third {
		t.Errorf("the histories %s, %s and %s do not ascend", first, second, third)
	}
}

func TestInitClusterIsRestoredAfterRotation(t *testing.T) {
	c := startInitialized(t)
	c.put("blue")
	c.write("code", c.code)
	c.Admin.Refused([]string{"rotate", "join-secret", "--out", "secret"}, "holdfast rotate backup")
	c.Must("rotate", "backup", "--yes", "--code-out", "next")
	next, err := os.ReadFile(c.Path("next"))
	testkit.Check(t, err)
	c.code = strings.TrimSpace(string(next))
	c.put("green")
	c.set("restore: {history: " + c.loseAll() + ", code-file: code}")
	c.Admin.AwaitLog("store the newest recovery code")
	c.write("code", c.code)
	c.expect("green")

	// The waiting members also join a member that was restored to a point in time.
	revision := c.put("red")
	c.put("mistake")
	history, m := c.loseAll(), c.Members[1]
	m.Kill()
	c.write("own.yaml", c.yaml+fmt.Sprintf("advertise: {peer: %q}\n", m.URL(clustertest.Peer)))
	m.Must("restore", c.Path("backups"), "--history", history, "--at", revision, "--code-file", "files/code", "--config", "files/own.yaml", "--name", m.Name, "--data-dir", m.DataDir)
	m.Launch()
	c.expect("red")
	c.put("white")
}

func TestInitClusterKeepsRevocationsWhenRestoredBeforeRotation(t *testing.T) {
	c := startInitialized(t)
	c.Must("backup", "schedule", "--log-every", "1s")
	c.Must("access", "add", "bob", "--etcd-ro", "/")
	c.put("blue")
	at, first := time.Now().UTC().Format(time.RFC3339Nano), c.code
	c.put("green")
	c.Must("rotate", "backup", "--yes", "--code-out", "next")
	next, err := os.ReadFile(c.Path("next"))
	testkit.Check(t, err)
	c.code = strings.TrimSpace(string(next))
	c.Must("access", "remove", "bob")
	c.put("red")
	c.write("code", first)
	restore := []string{"restore", c.Path("backups"), "--at", at, "--code-file", "files/code", "--data-dir"}
	c.Admin.Refused(append(restore, "manual"), "would undo their revocations")
	c.Admin.Refused(append(restore, "manual", "--skip-later-revocations"), "KMS keys")
	c.Must(append(restore, "manual", "--stop-at-gap")...)
	c.Must(append(restore, "drill", "--drill")...)
	c.set(fmt.Sprintf("restore: {history: %q, at: %q, code-file: code}", c.loseAll(), at))
	c.Admin.AwaitLog("the restore would undo their revocations")
	c.write("code", first+"\n"+c.code+"\n")
	c.expect("blue")
	c.Admin.Refused([]string{"access", "show", "bob"}, "bob")
}
