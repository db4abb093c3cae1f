package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/providertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// testProvider is a key provider with the faults that it can have. Each fault is switched on and off.
type testProvider struct {
	location          string
	down, slow, wrong func(on bool)
	// rotate gives the provider a new key, and returns a function that disables the previous key. It
	// is nil for a TPM.
	rotate func() (disable func())
}

func toggle(begin, end func()) func(bool) {
	return func(on bool) {
		if on {
			begin()
		} else {
			end()
		}
	}
}

func kmsProvider(t *testing.T) testProvider {
	p := providertest.StartKMS(t)
	return testProvider{
		location: p.Location(), down: toggle(p.Stop, p.Start), wrong: p.WrongKey,
		slow: toggle(func() { p.Slow(time.Hour) }, func() { p.Slow(0) }),
		rotate: func() func() {
			previous := p.KeyID()
			p.Rotate()
			return func() { p.Disable(previous, true) }
		},
	}
}

func transitProvider(t *testing.T) testProvider {
	p, version := providertest.StartVault(t), 1
	return testProvider{
		location: p.Location(), down: toggle(p.Stop, p.Start), slow: toggle(p.Pause, p.Resume), wrong: p.WrongKey,
		rotate: func() func() {
			p.Rotate()
			version++
			return func() { p.MinDecryptionVersion(version) }
		},
	}
}

func tpmProvider(t *testing.T) testProvider {
	p := providertest.StartTPM(t)
	return testProvider{location: p.Location(), down: toggle(p.Stop, p.Start), slow: toggle(p.Pause, p.Resume), wrong: p.WrongKey}
}

// holdfastProvider is another cluster behind `holdfast kms`. The plugin stays up while that cluster
// is down or slow.
func holdfastProvider(t *testing.T) testProvider {
	keeper, other, socket := withClients(t, clustertest.Start(t, clustertest.Server, 1)), withClients(t, clustertest.Start(t, clustertest.Server, 1)), socketPath(t)
	plugin := keeper.servePlugin(socket)
	signal := func(s syscall.Signal) func() {
		return func() { keeper.Members[0].Signal(s) }
	}
	switchTo := func(s *testCluster) func() {
		return func() {
			check(t, plugin.Stop())
			plugin = s.servePlugin(socket)
		}
	}
	return testProvider{
		location: "kms:" + socket,
		down: toggle(func() { keeper.Members[0].Kill() }, func() {
			keeper.Start()
		}),
		slow:  toggle(signal(syscall.SIGSTOP), signal(syscall.SIGCONT)),
		wrong: toggle(switchTo(other), switchTo(keeper)),
		rotate: func() func() {
			var previous struct{ KeyID string }
			check(t, json.Unmarshal([]byte(keeper.Must("kms", "status", "-o", "json")), &previous))
			keeper.Must("kms", "rotate")
			return func() { keeper.Must("kms", "disable", previous.KeyID) }
		},
	}
}

// socketPath returns a path that is short enough for a Unix socket.
func socketPath(t *testing.T) string { return filepath.Join(testkit.TempDir(t), "socket") }

// servePlugin runs `holdfast kms` for the cluster.
func (s *testCluster) servePlugin(socket string) *testkit.Process {
	s.t.Helper()
	identity := s.Path("plugin")
	if _, err := os.Stat(identity); err != nil {
		s.Must("kms", "enroll", "plugin", "--out", identity)
	}
	p := s.NewHost("app").Spawn("kms", "--listen", "unix://"+socket, "--identity", identity)
	testkit.Eventually(s.t, "the plugin listens", func() error {
		_, err := os.Stat(socket)
		return err
	})
	return p
}

// TestKeysProvidersFailWithoutDataLoss moves three members under load to each provider. It then tries a copy of a
// host, and gives the provider each kind of outage.
func TestKeysProvidersFailWithoutDataLoss(t *testing.T) {
	longKeysTest(t)
	for name, begin := range map[string]func(*testing.T) testProvider{
		"kms": kmsProvider, "holdfast": holdfastProvider, "tpm": tpmProvider,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			survivesOutages(t, begin(t))
		})
	}
}

func TestVaultOutagesLoseNoData(t *testing.T) {
	if os.Getenv("HOLDFAST_VAULT") == "" {
		t.Skip("make test-vault")
	}
	survivesOutages(t, transitProvider(t))
}

func survivesOutages(t *testing.T, p testProvider) {
	// Cluster.Start needs an admin's key, which must not be among the files of these hosts.
	s := withClients(t, clustertest.New(t, clustertest.Server, 3, clustertest.Flags("--admin-key", "none")))
	s.Admin.Start()
	for _, m := range s.Members[1:] {
		m.Start("--join", strings.TrimSpace(s.Must("token", "create")))
	}
	admin, _ := s.issue("admin", "harness")
	for _, m := range s.Members {
		m.ClientTLS = admin
	}
	s.Settle()
	c := &provided{newLoaded(s), p}
	c.move()
	c.copyHost()
	c.outage("down", c.down, problem.KeyProviderUnavailable.Reason)
	c.outage("slow", c.slow, problem.KeyProviderUnavailable.Reason)
	c.outage("wrong key", c.wrong, problem.KEKSourceMismatch.Reason)
	if c.rotate != nil {
		c.rotateThere()
	}
	c.restartAll()
	c.nothingLost(c.all()...)
}

// provided is a cluster whose KEKs are in a provider. The provider and the credentials for it are
// outside the directories of the hosts.
type provided struct {
	*loaded
	testProvider
}

const waitingLine = "waiting for the key provider"

func (c *provided) move() {
	for i := range c.Members {
		stolen, args := c.steal(i), []string{"seal", "rotate", "--to", c.location, c.at(i)}
		if strings.HasPrefix(c.location, "tpm:") {
			c.Admin.Refused(args, "recovery code")
		}
		code := c.Path(fmt.Sprint("code", i))
		replaceFile(c.t, code, []byte(c.Must("seal", "recovery", "create", c.at(i))))
		args = append(args, "--recovery-file", code)
		c.Must(args...)
		stolen.opensNoFile()
		stolen.opensNoKeyring(c.keyFile(i))
	}
}

// findSecret returns the mark of a private key, a join token, a KEK or the clients' data, or "".
func findSecret(data []byte) string {
	for _, mark := range []string{"PRIVATE KEY", "AGE-SECRET-KEY", "HF1-", "holdfast-kek-1:", loadPrefix} {
		// Ciphertext can contain a short mark by chance.
		if (len(mark) > 8 || !bytes.HasPrefix(data, []byte(sealedMagic))) && bytes.Contains(data, []byte(mark)) {
			return mark
		}
	}
	return ""
}

// copyHost copies all files of the host that has bootstrapped the cluster, and tries to open them.
func (c *provided) copyHost() {
	t := c.t
	c.lead(1)
	keyFile := c.keyFile(0)
	c.Members[0].Kill()
	thief := c.NewHost("thief")
	run(t, "cp", "-a", c.Members[0].DataDir, c.Members[0].Path("home"), thief.Dir)
	c.relaunch(0)
	c.awaitServing(0)
	keyFile = thief.Dir + strings.TrimPrefix(keyFile, c.Members[0].Dir)
	scrub := func(keyFile string) []string {
		return []string{"debug", "scrub", "--data-dir", thief.DataDir, "--seal-kek", "file:" + keyFile}
	}

	var plain []string
	check(t, filepath.WalkDir(thief.Dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		data := contentsOf(t, path)
		if !bytes.HasPrefix(data, []byte(sealedMagic)) && bytes.Count(data, []byte{0}) < len(data) {
			plain = append(plain, strings.TrimPrefix(path, thief.Dir))
		}
		switch secret := findSecret(data); {
		case strings.HasPrefix(path, keyFile+".previous-"):
			thief.Refused(scrub(path), "no given key opens the keyring")
		case secret != "":
			t.Errorf("the copy of the host has %q in %s", secret, path)
		}
		return nil
	}))
	t.Logf("the files of the host that are not encrypted: %q", plain)
	roots, err := filepath.Glob(thief.Path("home", ".config", "holdfast", "contexts", "*", "*", "ca.pem"))
	check(t, err)
	for _, root := range roots { // The copied context names the socket of the real host, so it is left out.
		c.NewHost("stranger").Refused([]string{"ctl", "get", "--prefix", loadPrefix, c.at(1), "--cacert", root, "--command-timeout=2s"})
	}

	c.down(true)
	thief.Refused(scrub(keyFile), "KEYRING", "hint")
	c.down(false)
	c.wrong(true)
	thief.Refused(scrub(keyFile), "KEYRING")
	c.wrong(false)
	thief.Retry(scrub(keyFile)...) // The copy is complete: with the provider, it opens.
}

// problems returns the reasons of the problems that `holdfast status` reports about keys.
func (c *provided) problems(i int) (reasons []string, text string) {
	var status struct {
		Needs []struct{ Reason, What, Remedy string }
	}
	check(c.t, json.Unmarshal([]byte(c.Must("status", c.at(i), "-o", "json")), &status))
	for _, need := range status.Needs {
		if strings.HasPrefix(need.Reason, "ke") {
			reasons, text = append(reasons, need.Reason), text+need.What+" => "+need.Remedy+"\n"
		}
	}
	return reasons, text
}

func (c *provided) awaitNoProblem() {
	c.t.Helper()
	testkit.Eventually(c.t, "the problem ends", func() error {
		for i := range c.Members {
			c.mustKeysOf(i) // The member tests its source now.
		}
		if _, text := c.problems(0); text != "" {
			return fmt.Errorf("status reports %s", text)
		}
		return nil
	})
}

// outage checks that running members report a fault and continue to serve, and that a starting
// member waits for an unavailable provider but exits on a wrong key.
func (c *provided) outage(name string, fault func(bool), reason string) {
	t := c.t
	c.awaitNoProblem()
	c.lead(0)
	keyring := filepath.Join(c.Members[2].DataDir, "KEYRING")
	before := contentsOf(t, keyring)
	fault(true)
	check(t, testkit.PollSlowly(t.Context(), 3*time.Minute, func() error {
		reasons, text := c.problems(0)
		if !slices.Contains(reasons, reason) {
			return fmt.Errorf("%s: status reports %q, want %s: %s", name, reasons, reason, text)
		}
		t.Logf("%s, while running:\n%s", name, text)
		return nil
	}))
	c.Admin.Refused([]string{"status", "--check", c.at(0)})
	c.Admin.Refused([]string{"seal", "verify", c.at(0)})
	c.awaitWrites(c.all()...)

	p := c.relaunch(2)
	if reason == problem.KeyProviderUnavailable.Reason {
		p.AwaitLog(waitingLine)
	} else {
		select {
		case <-p.Done():
		case <-time.After(time.Minute):
			t.Fatalf("%s: the starting member does not exit:\n%s", name, p.Log.Tail())
		}
		if p.Wait() == nil || !p.Log.Contains("hint") {
			t.Errorf("%s: the member exits with %v and no hint", name, p.Wait())
		}
	}
	t.Logf("%s, at startup:\n%s", name, p.Log.Tail())
	c.awaitWrites(0, 1)
	if p.Log.Contains(clustertest.ReadyLine) || !bytes.Equal(before, contentsOf(t, keyring)) {
		t.Fatalf("%s: the member has started, or has changed its KEYRING", name)
	}
	fault(false)
	if reason != problem.KeyProviderUnavailable.Reason {
		c.relaunch(2)
	}
	c.awaitServing(2)
	c.awaitNoProblem()
	c.nothingLost(2)
}

// rotateThere rotates the provider's key while two members run and one is stopped. Each member has
// to move its slot to the new key, so that the previous key can be disabled.
func (c *provided) rotateThere() {
	c.lead(0)
	c.Members[2].Kill()
	var before [][]byte
	for i := range c.Members {
		before = append(before, contentsOf(c.t, filepath.Join(c.Members[i].DataDir, "KEYRING")))
	}
	disable := c.rotate()
	c.relaunch(2)
	c.awaitServing(2)
	for i := range c.Members {
		testkit.Eventually(c.t, fmt.Sprint("member ", i, " uses the provider's new key"), func() error {
			if bytes.Equal(before[i], contentsOf(c.t, filepath.Join(c.Members[i].DataDir, "KEYRING"))) {
				return fmt.Errorf("its KEYRING has not changed:\n%s", c.Members[i].Log.Tail())
			}
			return nil
		})
	}
	disable()
	c.awaitNoProblem()
}

// TestKeysOwnProviderIsRefused checks that a cluster cannot keep its KEKs in itself, directly or through
// another cluster. It could never start again after all its members had stopped.
func TestKeysOwnProviderIsRefused(t *testing.T) {
	longKeysTest(t)
	first, second := newLoaded(withClients(t, clustertest.Start(t, clustertest.Server, 1))), newLoaded(withClients(t, clustertest.Start(t, clustertest.Server, 1)))
	ofFirst, ofSecond := socketPath(t), socketPath(t)
	first.servePlugin(ofFirst)
	second.servePlugin(ofSecond)
	refused := func(socket string) {
		t.Helper()
		keyring, keyFile := filepath.Join(first.Members[0].DataDir, "KEYRING"), first.keyFile(0)
		before := slices.Concat(contentsOf(t, keyring), contentsOf(t, keyFile))
		first.Admin.Refused([]string{"seal", "rotate", "--to", "kms:" + socket}, "this cluster")
		first.Admin.Refused([]string{"seal", "slots", "add", "kms:" + socket}, "this cluster")
		if !bytes.Equal(before, slices.Concat(contentsOf(t, keyring), contentsOf(t, keyFile))) {
			t.Error("a refused command has changed the keys")
		}
	}
	refused(ofFirst)
	second.Must("seal", "rotate", "--to", "kms:"+ofFirst)
	refused(ofSecond)
	first.restartAll()
	second.restartAll()
	first.nothingLost(0)
	second.nothingLost(0)
}
