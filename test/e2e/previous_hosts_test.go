package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// hostKey is a copy of the directory with the admin key that a member has written to its host.
type hostKey string

func currentContext(t *testing.T, h *clustertest.Host) contexts.Context {
	t.Helper()
	file, err := contexts.Load(h.Path("home", ".config"))
	testkit.Check(t, err)
	current, err := file.Get(file.Current)
	testkit.Check(t, err)
	return current
}

func copyHostKey(t *testing.T, h *clustertest.Host) hostKey {
	t.Helper()
	h.Retry("status")
	dir := t.TempDir()
	testkit.Check(t, os.CopyFS(dir, os.DirFS(filepath.Dir(currentContext(t, h).CertFile))))
	testkit.Check(t, os.Chmod(filepath.Join(dir, "key.pem"), 0o600))
	return hostKey(dir)
}

// run sends a command with the key to the member on h.
func (k hostKey) run(h *clustertest.Host, args ...string) error {
	dir := string(k)
	_, err := h.Run(append(args, "--endpoints", h.URL(clustertest.Client), "--cacert", filepath.Join(dir, "ca.pem"),
		"--client-cert", filepath.Join(dir, "cert.pem"), "--client-key", filepath.Join(dir, "key.pem"))...)
	return err
}

// access returns nil if the key, or its renewal, administers the member on h.
func (k hostKey) access(h *clustertest.Host) error {
	err := k.run(h, "credential", "list")
	if err != nil {
		if _, err = h.Run("cert", "renew", string(k)); err == nil {
			err = k.run(h, "credential", "list")
		}
	}
	return err
}

// previousSerials returns the serial numbers that the status on h attributes to previous hosts.
func previousSerials(t *testing.T, h *clustertest.Host) (serials []string) {
	t.Helper()
	var s admintypes.Status
	testkit.Check(t, json.Unmarshal([]byte(h.Retry("status", "-o", "json")), &s))
	for _, a := range s.Advice {
		if a.Reason == problem.PreviousHostAccess.Reason {
			for _, match := range regexp.MustCompile(`(\w+) \(member `).FindAllStringSubmatch(a.What, -1) {
				serials = append(serials, match[1])
			}
		}
	}
	return serials
}

// wantPreviousHosts requires that the status on h names as many certificates as there are keys in
// kept, and that exactly those keys have access.
func wantPreviousHosts(t *testing.T, h *clustertest.Host, kept []hostKey, ended ...hostKey) {
	t.Helper()
	if got := previousSerials(t, h); len(got) != len(kept) {
		t.Fatalf("the status of %s names the certificates %v, want %d", h, got, len(kept))
	}
	for i, k := range kept {
		if err := k.access(h); err != nil {
			t.Errorf("key %d has lost its access to %s: %v", i, h, err)
		}
	}
	for i, k := range ended {
		if k.access(h) == nil {
			t.Errorf("key %d still administers %s", i, h)
		}
	}
}

// backupFile returns the arguments with which `restore` reads a new backup of the member on h.
func backupFile(t *testing.T, h *clustertest.Host, code string) []string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "one.backup")
	h.Must("backup", "create", file)
	return []string{"restore", file, "--code-file", code}
}

func backupCode(t *testing.T, c *clustertest.Cluster) string {
	t.Helper()
	testkit.Check(t, os.WriteFile(c.Path("code"), []byte(c.Must("backup", "recovery", "create")), 0o600))
	return c.Path("code")
}

func restoreOn(t *testing.T, h *clustertest.Host, restore []string, flags ...string) {
	t.Helper()
	testkit.Check(t, os.RemoveAll(h.DataDir))
	h.Must(slices.Concat(restore, flags, []string{"--name", h.Name, "--data-dir", h.DataDir, "--advertise-host", h.IP})...)
	h.Start()
}

func TestPreviousHostsEndAfterRestore(t *testing.T) {
	t.Parallel()
	c := clustertest.Start(t, clustertest.Server, 3)
	m := c.Members[0]
	operator, lost, rejoined := copyHostKey(t, m), copyHostKey(t, c.Members[1]), copyHostKey(t, c.Members[2])
	code := backupCode(t, c)
	restore := backupFile(t, m, code)
	for _, h := range c.Members {
		h.Kill()
	}
	restoreOn(t, m, restore)
	again := c.Members[2]
	testkit.Check(t, os.RemoveAll(again.DataDir))
	again.Flags = []string{"--join", strings.TrimSpace(m.Retry("token", "create"))}
	again.Start()
	m.Retry("member", "remove", again.Name)
	wantPreviousHosts(t, m, []hostKey{operator, lost, rejoined})

	m.Must("cert", "issue", "client", "--name", "app", "--out", c.Path("app")) // the rotation waits for --apply
	testkit.Check(t, operator.run(m, "rotate", "ca"))
	m.Retry("rotate", "ca", "--apply")
	m.Retry("rotate", "ca", "--finish")
	wantPreviousHosts(t, m, []hostKey{operator}, lost, rejoined)
	serial := previousSerials(t, m)[0]
	for range 2 {
		m.Must("cert", "revoke", "admin", serial)
		wantPreviousHosts(t, m, nil, operator)
	}

	second := copyHostKey(t, m)
	restore = backupFile(t, m, code)
	m.Kill()
	restoreOn(t, m, restore)
	wantPreviousHosts(t, m, []hostKey{second}, operator, lost, rejoined)
}

func TestRestoredCopyKeepsProductionsHosts(t *testing.T) {
	t.Parallel()
	c := clustertest.Start(t, clustertest.Server, 1)
	production, copied, drill := c.Members[0], c.NewHost("copy"), c.NewHost("drill")
	key, restore := copyHostKey(t, production), backupFile(t, production, backupCode(t, c))
	restoreOn(t, drill, restore, "--drill")
	wantPreviousHosts(t, drill, nil)
	restoreOn(t, copied, restore)
	copied.Must("cert", "revoke", "admin", previousSerials(t, copied)[0])
	if key.run(copied, "credential", "list") == nil {
		t.Error("the revoked key administers the copy")
	}
	testkit.Check(t, key.run(production, "credential", "list"))
	wantPreviousHosts(t, production, nil)
}

// awaitRecordedStandby waits until the cluster of m has recorded a standby, and b has that record.
func awaitRecordedStandby(t *testing.T, m, b *clustertest.Host) {
	t.Helper()
	testkit.Until(t, "the cluster has recorded the standby", func() bool { return strings.Contains(m.Retry("status", "-o", "json"), `"seen"`) })
	recorded := time.Now()
	testkit.Until(t, "the standby has its record", func() bool {
		var s struct{ Covered time.Time }
		out, _ := b.Run("standby", "status", "--data-dir", b.DataDir, "-o", "json") // the output shows the result
		return json.Unmarshal([]byte(out), &s) == nil && s.Covered.After(recorded)
	})
}

func TestNewRootKeepsPreviousHostsUntilClusterIsGone(t *testing.T) {
	t.Parallel()
	for name, lost := range map[string]bool{"planned": false, "lost": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := clustertest.Start(t, clustertest.Server, 1)
			key, b := copyHostKey(t, c.Members[0]), c.NewStandby("standby")
			b.Flags = []string{"--endpoints", c.Endpoints()[0]}
			b.Start()
			awaitRecordedStandby(t, c.Members[0], b)
			promote := []string{"standby", "promote", "--data-dir", b.DataDir}
			if lost {
				c.Members[0].Kill()
				promote = append(promote, "--lost")
			}
			b.Must(promote...)
			b.AwaitLog(clustertest.ReadyLine)
			b.Retry("rotate", "ca")
			wantPreviousHosts(t, b, []hostKey{key})
			b.Must("rotate", "ca", "--cancel")

			if _, err := b.Run("standby", "forget", "former"); (err == nil) != lost {
				t.Fatalf("forgetting the previous cluster: got %v, want success: %t", err, lost)
			}
			wantPreviousHosts(t, b, []hostKey{key})
			if b.Must("rotate", "ca"); !lost {
				wantPreviousHosts(t, b, []hostKey{key})
				b.Must("cert", "revoke", "admin", previousSerials(t, b)[0])
			}
			wantPreviousHosts(t, b, nil, key)

			named := regexp.MustCompile(`(\w+) \(standby `)
			status := b.Retry("status", "-o", "json")
			standby := named.FindStringSubmatch(status)
			if standby == nil {
				t.Fatalf("the status does not name the certificate with which the standby followed:\n%s", status)
			}
			b.Must("cert", "revoke", "admin", standby[1])
			if status := b.Retry("status", "-o", "json"); named.MatchString(status) {
				t.Errorf("the status names a revoked certificate:\n%s", status)
			}
		})
	}
}

func TestRemovalEndsKeyOfImage(t *testing.T) {
	t.Parallel()
	c := clustertest.Start(t, clustertest.Server, 1)
	m, clone := c.Members[0], c.NewMember()
	image, own := copyHostKey(t, m), currentContext(t, m)
	var files contexts.Credentials
	for name, into := range map[string]*[]byte{own.CAFile: &files.CA, own.CertFile: &files.Cert, own.KeyFile: &files.Key} {
		var err error
		*into, err = os.ReadFile(name)
		testkit.Check(t, err)
	}
	testkit.Check(t, contexts.Save(clone.Path("home", ".config"), own, files))
	before := currentContext(t, clone).CertFile
	c.Start()
	if currentContext(t, clone).CertFile == before {
		t.Fatal("the member has kept the certificate of another host")
	}
	replacement := copyHostKey(t, clone)
	testkit.Check(t, image.access(m))

	m.Retry("member", "remove", clone.Name)
	testkit.Eventually(t, "the keys on the removed host are revoked", func() error {
		for i, k := range []hostKey{image, replacement} {
			if k.run(m, "credential", "list") == nil {
				return fmt.Errorf("key %d is an admin", i)
			}
		}
		return nil
	})
	m.Must("credential", "list")
}

func TestMembersOnOneHostShareKey(t *testing.T) {
	t.Parallel()
	c := clustertest.Start(t, clustertest.Server, 1)
	m, second := c.Members[0], c.NewMember()
	second.Env = []string{"HOME=" + m.Path("home")}
	before := currentContext(t, m).CertFile
	c.Start()
	if got := currentContext(t, m).CertFile; got != before {
		t.Errorf("the context has the certificate %s, want %s", got, before)
	}
}

func TestRotateAllExplainsRenewalOfIssuers(t *testing.T) {
	t.Parallel()
	c := clustertest.Start(t, clustertest.Server, 1)
	m := c.Members[0]
	m.Must("cert", "issue", "admin", "--name", "ann", "--out", c.Path("ann"))
	m.Must("rotate", "ca", "--issuers")
	testkit.Until(t, "the new issuers sign", func() bool { return strings.HasPrefix(m.Retry("rotate", "status"), "applied") })
	if out, err := m.Run("rotate", "--all"); err == nil || !strings.Contains(out, "holdfast rotate ca --finish") {
		t.Fatalf("got %v, want a failure that names the next step:\n%s", err, out)
	}
	testkit.Check(t, hostKey(c.Path("ann")).run(m, "credential", "list"))
	m.Retry("rotate", "ca", "--finish")
	before := m.Retry("ca", "show", "client", "--output", "ca")
	if m.Retry("rotate", "ca"); m.Retry("ca", "show", "client", "--output", "ca") == before {
		t.Error("the commands of the hint have staged no new root")
	}
}
