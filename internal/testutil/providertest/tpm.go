package providertest

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TPM is the TPM 2.0 emulator swtpm. It has the additional methods Stop, Pause and Resume. A
// restart resets its PCRs, like a reboot.
type TPM struct {
	external
}

// StartTPM starts the swtpm that $SWTPM names, or the swtpm on the PATH.
func StartTPM(t testkit.TB) *TPM {
	t.Helper()
	p := &TPM{external{t: t, path: program(t, "swtpm", "SWTPM"), dir: testkit.SocketDir(t)}}
	p.Start()
	return p
}

// Socket returns the path of the Unix socket that accepts TPM commands.
func (p *TPM) Socket() string { return filepath.Join(p.dir, "tpm.sock") }

// Location returns the KEK location.
func (p *TPM) Location() string { return "tpm:" + p.Socket() }

// Start starts the TPM, unless it is running.
func (p *TPM) Start() {
	p.t.Helper()
	if p.process.Running() {
		return
	}
	state := filepath.Join(p.dir, "state")
	testkit.Check(p.t, os.MkdirAll(state, 0o700))
	testkit.Check(p.t, os.RemoveAll(p.Socket()))
	p.process = testkit.Spawn(p.t, exec.Command(p.path, "socket", "--tpm2", "--tpmstate", "dir="+state,
		"--server", "type=unixio,path="+p.Socket(), "--flags", "not-need-init,startup-clear"))
	p.process.Eventually("the TPM accepts connections", func() error {
		c, err := net.Dial("unix", p.Socket())
		if err != nil {
			return err
		}
		return c.Close()
	})
}

// WrongKey replaces the TPM with a different TPM at the same location. WrongKey(false) brings the
// original TPM back. The calls must alternate.
func (p *TPM) WrongKey(on bool) {
	p.t.Helper()
	p.Stop()
	state, original := filepath.Join(p.dir, "state"), filepath.Join(p.dir, "original")
	if on {
		testkit.Check(p.t, os.Rename(state, original))
	} else {
		testkit.Check(p.t, os.RemoveAll(state))
		testkit.Check(p.t, os.Rename(original, state))
	}
	p.Start()
}
