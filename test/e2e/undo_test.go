package e2e

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// nextSecond returns a time that an undo can tell apart from all earlier and all later writes.
func nextSecond(c *clustertest.Cluster) string {
	at := time.Now().Truncate(time.Second).Add(time.Second)
	c.Members[0].Eventually("the next second has begun", func() error {
		if time.Since(at) < time.Millisecond {
			return fmt.Errorf("it is not yet %v", at)
		}
		return nil
	})
	return at.UTC().Format(time.RFC3339)
}

// undoCommand returns the arguments of an undo that reaches the first member of a cluster in any mode.
func undoCommand(c *clustertest.Cluster, flags ...string) []string {
	switch m := c.Members[0]; c.Mode {
	case clustertest.Consul:
		flags = append(flags, "--endpoints", m.URL(clustertest.ConsulHTTP))
	case clustertest.Etcd:
		flags = append(flags, "--endpoints", m.URL(clustertest.Client), "--cacert", c.CA.CertFile(), "--cert", c.ClientCert.CertFile(), "--key", c.ClientCert.KeyFile())
	}
	return slices.Clip(append([]string{"undo"}, flags...))
}

func deleteKey(t *testing.T, c *clustertest.Cluster, key string) {
	t.Helper()
	if c.Mode == clustertest.Consul {
		testkit.Check(t, c.Members[0].Call(clustertest.ConsulHTTP, "DELETE /v1/kv/"+key, nil, nil))
		return
	}
	testkit.Check(t, c.Members[0].Call(clustertest.Client, "POST /v3/kv/deleterange", map[string][]byte{"key": []byte(key)}, nil))
}

func wantKeys(t *testing.T, c *clustertest.Cluster, want map[string]string) {
	t.Helper()
	for key, value := range want {
		if got := c.Get(key); got != value {
			t.Errorf("%s = %q, want %q", key, got, value)
		}
	}
}

func wantPhrases(t *testing.T, out string, phrases ...string) {
	t.Helper()
	for _, phrase := range phrases {
		if !strings.Contains(out, phrase) {
			t.Errorf("want %q in the output:\n%s", phrase, out)
		}
	}
}

func TestUndoFromHistory(t *testing.T) {
	t.Parallel()
	for _, mode := range []clustertest.Mode{clustertest.Server, clustertest.Etcd, clustertest.Consul} {
		t.Run(string(mode), func(t *testing.T) {
			t.Parallel()
			c := clustertest.Start(t, mode, 1)
			c.Settle()
			for _, key := range []string{"shop/deleted", "shop/changed", "other"} {
				c.Put(key, "earlier")
			}
			undo := undoCommand(c, "--prefix", "shop/", "--prefix", "shop/d", "--at", nextSecond(c))
			deleteKey(t, c, "shop/deleted")
			deleteKey(t, c, "other")
			c.Put("shop/changed", "later")
			c.Put("shop/created", "later")
			c.Members[0].Kill()
			c.Start()

			c.Admin.Refused(undo, "from the history", "1 key deleted", "1 key changed", "1 key created", "nothing was changed")
			wantKeys(t, c, map[string]string{"shop/deleted": ""})
			c.Must(append(undo, "--yes")...)
			wantKeys(t, c, map[string]string{"shop/deleted": "earlier", "shop/changed": "later", "shop/created": "later"})

			// The printed command does what was shown, and spares a later write.
			undo = append(undo, "--revert-changed", "--delete-created")
			preview, _ := c.Run(undo...)
			_, finish, _ := strings.Cut(preview, "\n  holdfast ")
			finish, _, _ = strings.Cut(finish, "\n")
			c.Put("shop/newer", "later")
			wantPhrases(t, c.Must(strings.Fields(finish)...), "1 key written after revision")
			wantKeys(t, c, map[string]string{"shop/changed": "earlier", "shop/created": "", "shop/newer": "later", "other": ""})
			wantPhrases(t, c.Must(strings.Fields(finish)...), "nothing to write")

			c.Admin.Refused(undoCommand(c, "--prefix", "shop/", "--at", "2d ago"), "there is no backup schedule")
			c.Admin.Refused(undoCommand(c, "--prefix", "shop/", "--at", "2200-01-01T00:00:00Z"), "in the future")
			c.Admin.Refused(undoCommand(c, "--at", "1"), "--prefix is missing")
		})
	}
}

func TestUndoKeepsConsulFlagsAndSkipsLocks(t *testing.T) {
	t.Parallel()
	c := clustertest.Start(t, clustertest.Consul, 1)
	c.Settle()
	call := func(request string, in, out any) error {
		return c.Members[0].Call(clustertest.ConsulHTTP, request, in, out)
	}
	var session struct{ ID string }
	c.Members[0].Eventually("a session is created", func() error { return call("PUT /v1/session/create", nil, &session) })
	testkit.Check(t, call("PUT /v1/kv/shop/lock?acquire="+session.ID, "holder", nil))
	testkit.Check(t, call("PUT /v1/kv/shop/settings?flags=18446744073709551615", "blue", nil))
	at := nextSecond(c)
	deleteKey(t, c, "shop/?recurse")
	wantPhrases(t, c.Must(undoCommand(c, "--prefix", "shop/", "--at", at, "--yes")...), "1 key with a lease or a session")
	var entries []struct{ Flags uint64 }
	if testkit.Check(t, call("GET /v1/kv/shop/?recurse", nil, &entries)); len(entries) != 1 || entries[0].Flags != 1<<64-1 {
		t.Errorf("got the entries %v, want only the settings, with their flags", entries)
	}
}

func TestUndoFromBackupsAfterTheEncryptionKeyWasRemoved(t *testing.T) {
	t.Parallel()
	const key, secret = "/registry/secrets/shop/password", "turquoise"
	c := clustertest.New(t, clustertest.Server, 1)
	m := c.Members[0]
	m.Flags = append(m.Flags, "--encryption-provider-config", c.Path("encryption.yaml"))
	startWithKey := func(name string) {
		testkit.Check(t, os.WriteFile(c.Path("encryption.yaml"), fmt.Appendf(nil, `apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources: [{resources: [secrets], providers: [{aesgcm: {keys: [{name: %s, secret: %s}]}}]}]`,
			name, base64.StdEncoding.EncodeToString([]byte(strings.Repeat(name, 32)))), 0o600))
		c.Start()
		c.Settle()
	}
	awaitBackups := func() {
		at := nextSecond(c)
		c.Put("later", at)
		m.Retry("backup", "verify", c.Path("backups"), "--code-file", c.Path("code"), "--at", at)
	}
	startWithKey("a")
	testkit.Check(t, os.WriteFile(c.Path("code"), []byte(c.Must("backup", "recovery", "create")), 0o600))
	testkit.Check(t, os.Mkdir(c.Path("backups"), 0o700))
	testkit.Check(t, os.Mkdir(c.Path("tmp"), 0o700))
	c.Must("backup", "schedule", c.Path("backups"), "--log-every", "1s")
	m.Retry("backup", "verify", c.Path("backups"), "--code-file", c.Path("code"))
	c.Put(key, secret)
	undo := []string{"undo", "--prefix", "/registry/", "--at", nextSecond(c), "--yes"}
	deleteKey(t, c, key)
	awaitBackups()
	testkit.Check(t, m.Stop())
	startWithKey("b")

	fromBackups := func() {
		t.Helper()
		c.Admin.Refused(undo, "the recovery code is missing")
		c.Admin.Refused(append(undo[:len(undo)-1:len(undo)-1], "--code-file", c.Path("code")), "nothing was changed", " --history ")
		cmd := c.Admin.Command(append(undo, "--code-file", c.Path("code"))...)
		cmd.Env = append(cmd.Env, "TMPDIR="+c.Path("tmp"))
		out, err := testkit.Output(cmd)
		testkit.Check(t, err)
		wantPhrases(t, out, "from the backups", "Brought back 1 key")
		wantKeys(t, c, map[string]string{key: secret})
		if left, _ := filepath.Glob(c.Path("tmp", "*")); len(left) > 0 {
			t.Errorf("the command has left %v behind, want no temporary files", left)
		}
		deleteKey(t, c, key)
	}
	fromBackups() // the history has the value, but the cluster cannot decrypt it
	var status struct{ Header struct{ Revision int64 } }
	testkit.Check(t, json.Unmarshal([]byte(c.Must("ctl", "get", "later", "-w", "json")), &status))
	c.Must("ctl", "compact", fmt.Sprint(status.Header.Revision))
	fromBackups()

	c.Admin.Refused([]string{"undo", "--prefix", "/", "--at", "2d ago", "--code-file", c.Path("code")}, "the oldest backup was taken at")
	other := clustertest.Start(t, clustertest.Server, 1)
	other.Admin.Refused([]string{"undo", "--prefix", "/", "--at", "2d ago", "--from", c.Path("backups")}, "backups of these clusters")
	other.Admin.Refused([]string{"undo", "--prefix", "shop/", "--at", "1"}, "No key matches --prefix shop/", "--keyspace consul-kv")
}

func TestUndoWritesOnlyWhatIsSelected(t *testing.T) {
	t.Parallel()
	c := clustertest.Start(t, clustertest.Server, 1)
	c.Settle()
	keys := []string{"shop", "shop/a", "shop2"}
	for _, key := range keys {
		c.Put(key, "earlier")
	}
	undo := undoCommand(c, "--at", nextSecond(c), "--yes")
	for _, key := range keys {
		deleteKey(t, c, key)
	}

	c.Admin.Refused(append(undo, "--prefix", "shop"), `also matches the name "shop2"`, "--exact-key shop")
	wantPhrases(t, c.Must(append(undo, "--all-keys", "--dry-run")...), "3 keys deleted", "--all-keys --yes")
	wantKeys(t, c, map[string]string{"shop": "", "shop/a": "", "shop2": ""})

	var report struct{ Unmatched []string }
	out := c.Must(append(undo, "--prefix", "shops/", "--exact-key", "shop", "--exact-key", "sho", "-o", "json")...)
	testkit.Check(t, json.Unmarshal([]byte(out), &report))
	if want := []string{"shops/", "sho"}; !slices.Equal(report.Unmatched, want) {
		t.Errorf("got the unmatched selectors %q, want %q", report.Unmatched, want)
	}
	wantKeys(t, c, map[string]string{"shop": "earlier", "shop/a": "", "shop2": ""})

	c.Must(append(undo, "--prefix", "shop", "--partial-names")...)
	wantKeys(t, c, map[string]string{"shop/a": "earlier", "shop2": "earlier"})
}

// deleteBriefValue gives a key the values "old" and "new", and deletes it. It returns a time at which the
// key was "new", for which the history has no time mark unless the machine is very slow.
func deleteBriefValue(t *testing.T, c *clustertest.Cluster, key string) string {
	c.Put(key, "old")
	nextSecond(c)
	c.Put(key, "new")
	at := time.Now()
	testkit.Until(t, "the millisecond has ended", func() bool { return time.Since(at) > time.Millisecond })
	deleteKey(t, c, key)
	return at.Format(time.RFC3339Nano)
}

func TestUndoWritesTheValueOfThatTimeOrFails(t *testing.T) {
	t.Parallel()
	for _, mode := range []clustertest.Mode{clustertest.Server, clustertest.Consul} {
		t.Run(string(mode), func(t *testing.T) {
			t.Parallel()
			c := clustertest.Start(t, mode, 1)
			c.Settle()
			at := deleteBriefValue(t, c, "shop/price")

			out, err := c.Run(undoCommand(c, "--prefix", "shop/", "--at", at, "--yes")...)
			if err == nil {
				wantKeys(t, c, map[string]string{"shop/price": "new"})
				return
			}
			wantPhrases(t, out, "cannot tell their state", "select a state from the history")
			wantKeys(t, c, map[string]string{"shop/price": ""})
		})
	}
}

func TestUndoReadsTheBackupsForATimeBetweenMarks(t *testing.T) {
	t.Parallel()
	c := clustertest.Start(t, clustertest.Server, 1)
	c.Settle()
	testkit.Check(t, os.WriteFile(c.Path("code"), []byte(c.Must("backup", "recovery", "create")), 0o600))
	testkit.Check(t, os.Mkdir(c.Path("backups"), 0o700))
	c.Must("backup", "schedule", c.Path("backups"), "--log-every", "1s")
	verify := []string{"backup", "verify", c.Path("backups"), "--code-file", c.Path("code")}
	c.Members[0].Retry(verify...)
	at := deleteBriefValue(t, c, "shop/price")
	c.Members[0].Retry(append(verify, "--at", at)...)

	c.Must("undo", "--prefix", "other/", "--prefix", "shop/", "--at", at, "--yes", "--code-file", c.Path("code"))
	wantKeys(t, c, map[string]string{"shop/price": "new"})
}
