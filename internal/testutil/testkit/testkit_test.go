package testkit

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"testing/synctest"
)

func TestEventuallyReportsTheLastError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s Scope
		err := s.Try(func() { Eventually(&s, "it rains", func() error { return errors.New("it is dry") }) })
		if want := "waiting until it rains: timed out after 2m0s: it is dry"; fmt.Sprint(err) != want || !s.Failed() {
			t.Errorf("got %v, want a failure with %q", err, want)
		}
	})
}

func TestWaitingEndsWhenTheProcessExits(t *testing.T) {
	var s Scope
	defer s.Close()
	err := s.Try(func() { Spawn(&s, exec.Command("sh", "-c", "exit 3")).AwaitLog("ready") })
	if text := fmt.Sprint(err); !strings.Contains(text, "exit status 3") || strings.Contains(text, "timed out") {
		t.Errorf("got %v, want the exit status without a timeout", err)
	}
}

func TestCloseLeavesNothingBehind(t *testing.T) {
	var s Scope
	dir, p := TempDir(&s), Spawn(&s, exec.Command("sh", "-c", "echo ready; exec sleep 600"))
	p.AwaitLog("ready")
	Check(t, s.Close())
	if _, err := os.Stat(dir); err == nil || p.Running() {
		t.Errorf("after Close, Stat returns %v and the process is %s; want both gone", err, p)
	}
}

// A member writes to its backup destination until it is stopped, and tests often create that
// directory after they have started the member.
func TestDirectoriesOutliveServersThatStartedEarlier(t *testing.T) {
	for name, newDir := range map[string]func(*testing.T) string{
		"testing": (*testing.T).TempDir,
		"testkit": func(t *testing.T) string { return TempDir(t) },
	} {
		var destination string
		t.Run(name, func(t *testing.T) {
			SocketDir(t) // the member's own directory
			t.Cleanup(func() {
				if _, err := os.Stat(destination); err != nil {
					t.Errorf("want the directory to exist until the member has stopped: %v", err)
				}
			})
			destination = newDir(t)
		})
		if _, err := os.Stat(destination); err == nil {
			t.Errorf("%s: the directory exists after its test, want it removed", name)
		}
	}
}

func TestTailShowsTheCauseOfACrash(t *testing.T) {
	var l Log
	fmt.Fprint(&l, strings.Repeat("line\n", 100), "panic: cause\n", strings.Repeat("frame\n", 100))
	if tail := l.Tail(); !strings.Contains(tail, "line\npanic: cause\nframe") {
		t.Errorf("the tail omits the panic:\n%s", tail)
	}
}
