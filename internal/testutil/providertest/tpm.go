package providertest

import (
	"net"
	"os"
	"path/filepath"
)

// TPM is the TPM 2.0 emulator swtpm. It has the additional methods Stop, Pause and Resume. A
// restart resets its PCRs, like a reboot.
type TPM struct {
	process
	path, dir string
}

// StartTPM starts the swtpm that $SWTPM names, or the swtpm on the PATH.
func StartTPM(t TB) *TPM {
	t.Helper()
	p := &TPM{process: process{t: t}, path: program(t, "swtpm", "SWTPM"), dir: shortDir(t)}
	t.Cleanup(p.Stop)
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
	if p.cmd != nil {
		return
	}
	state := filepath.Join(p.dir, "state")
	must(p.t, os.MkdirAll(state, 0o700))
	must(p.t, os.RemoveAll(p.Socket()))
	p.start(func() bool {
		c, err := net.Dial("unix", p.Socket())
		return err == nil && c.Close() == nil
	}, p.path, "socket", "--tpm2", "--tpmstate", "dir="+state,
		"--server", "type=unixio,path="+p.Socket(), "--flags", "not-need-init,startup-clear")
}

// WrongKey replaces the TPM with a different TPM at the same location. WrongKey(false) brings the
// original TPM back. The calls must alternate.
func (p *TPM) WrongKey(on bool) {
	p.t.Helper()
	p.Stop()
	state, original := filepath.Join(p.dir, "state"), filepath.Join(p.dir, "original")
	if on {
		must(p.t, os.Rename(state, original))
	} else {
		must(p.t, os.RemoveAll(state))
		must(p.t, os.Rename(original, state))
	}
	p.Start()
}
