package testkit

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestPortInUseForUDPIsNotFree(t *testing.T) {
	port := FreePort(t)
	conn, err := net.ListenPacket("udp", fmt.Sprint("127.0.0.2:", port))
	Check(t, err)
	defer conn.Close()
	if isFree(port) {
		t.Errorf("port %d counts as free, but it is bound for UDP", port)
	}
}

func TestSocketFitsDespiteLongTMPDIR(t *testing.T) {
	long := filepath.Join(t.TempDir(), strings.Repeat("x", 100))
	Check(t, os.Mkdir(long, 0o700))
	t.Setenv("TMPDIR", long)
	l, err := net.Listen("unix", filepath.Join(SocketDir(t), "kms.sock"))
	Check(t, err)
	l.Close()
}

// watchDescendants passes a pipe to cmd. The result fails t unless cmd and its descendants exit.
func watchDescendants(t *testing.T, cmd *exec.Cmd) (awaitExit func()) {
	r, w, err := os.Pipe()
	Check(t, err)
	cmd.ExtraFiles = []*os.File{w}
	return func() {
		t.Helper()
		defer r.Close()
		Check(t, errors.Join(w.Close(), r.SetDeadline(time.Now().Add(Patience))))
		if _, err := io.ReadAll(r); err != nil {
			t.Errorf("a descendant of %s is still running: %v", cmd, err)
		}
	}
}

func TestCleanupKillsGrandchildren(t *testing.T) {
	var s Scope
	cmd := exec.Command("sh", "-c", "sleep 600 & echo ready; wait")
	awaitExit := watchDescendants(t, cmd)
	Spawn(&s, cmd).AwaitLog("ready")
	Check(t, s.Close())
	awaitExit()
}

func TestChildrenDieWithTheTestBinary(t *testing.T) {
	const variable = "HOLDFAST_TEST_KILLED"
	if os.Getenv(variable) != "" {
		Spawn(t, exec.Command("sleep", "600"))
		_, err := Output(exec.Command("sh", "-c", "kill -KILL $PPID; exec sleep 600"))
		t.Fatalf("the test binary survived SIGKILL: %v", err)
	}
	cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), variable+"=1")
	awaitExit := watchDescendants(t, cmd)
	if err := Spawn(t, cmd).Wait(); fmt.Sprint(err) != "signal: killed" {
		t.Errorf("got %v, want signal: killed", err)
	}
	awaitExit()
}
