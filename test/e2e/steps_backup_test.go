package e2e

import (
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// backedUp is a secured member with some data and a recovery code for its backups.
func backedUp(t *testing.T) (s *secured, code string) {
	t.Helper()
	s = newSecured(t, 1)
	fill(t, s.dial(t), 3000)
	code = s.path("code")
	check(t, os.WriteFile(code, []byte(s.must("backup", "recovery", "create")), 0o600))
	return s, code
}

// TestKilledRestore kills `holdfast restore` at its steps.
func TestKilledRestore(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("minutes; `make test-steps` runs it")
	}
	s, code := backedUp(t)
	want := s.must("ctl", "get", "--prefix", "/registry/")
	s.must("backup", s.path("all.backup"))
	check(t, s.members[0].stop())
	peer := freePorts(t, 1)[0]
	f := &filling{
		env: s.env(0),
		fill: func(dir string) []string {
			return []string{"restore", s.path("all.backup"), "--code-file", code, "--data-dir", dir, "--advertise-host", "127.0.0.1"}
		},
		run: func(dir string) []string {
			return []string{
				"server", "--data-dir", dir, "--advertise-host", "127.0.0.1", "--listen-client", s.endpoint(0),
				"--listen-peer", fmt.Sprintf("https://127.0.0.1:%d", peer), "--listen-public", fmt.Sprintf("https://127.0.0.1:%d", s.public[0]),
			}
		},
		want: func(t *testing.T) error {
			if got := s.must("ctl", "get", "--prefix", "/registry/"); got != want {
				return fmt.Errorf("it has %d bytes of keys and values, not %d", len(got), len(want))
			}
			return nil
		},
	}
	f.killEach(t, 16)
}

// TestKilledBackup kills `holdfast backup` at its steps, and cuts the connection over which it gets the data: what has the name of a backup
// is whole.
func TestKilledBackup(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("a minute; `make test-steps` runs it")
	}
	s, code := backedUp(t)
	k := newKiller(t)
	place := s.path("backups")
	check(t, os.Mkdir(place, 0o700))
	whole := func(when string) int {
		t.Helper()
		files, err := filepath.Glob(filepath.Join(place, "*.backup"))
		check(t, err)
		for _, file := range files {
			if out, err := s.run("backup", "verify", file, "--code-file", code); err != nil {
				t.Errorf("%s: %v\n%s", when, err, out)
			}
			check(t, os.Remove(file))
		}
		return len(files)
	}
	kills := 0
	for n := 1; ; n++ {
		killed := k.command(t, n, s.dir, s.env(0), "backup", place)
		if there := whole("killed before " + killed); killed == "" {
			if there != 1 {
				t.Errorf("a backup that was not killed has made %d files", there)
			}
			break
		}
		kills++
	}
	cuts, done := 0, false
	for bytes := int64(1000); !done; bytes += bytes / 2 {
		out, err := s.run("backup", place, "--endpoints", cutAfter(t, s.client[0], bytes))
		there := whole(fmt.Sprintf("cut off after %d bytes", bytes))
		if done = err == nil; done && there != 1 || !done && (there != 0 || !strings.Contains(out, "error: ")) {
			t.Errorf("cut off after %d bytes there are %d backups: %v\n%s", bytes, there, err, out)
		}
		cuts++
	}
	t.Logf("killed %d times, cut off %d times", kills, cuts-1)
}

// cutAfter passes connections on to a port, and ends each when the server has sent so many bytes. It returns its URL.
func cutAfter(t *testing.T, port int, bytes int64) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			server, err := net.Dial("tcp", fmt.Sprintf("127.0.0.1:%d", port))
			if err != nil {
				client.Close()
				return
			}
			go io.Copy(server, client) //nolint:errcheck // it ends with the connection
			go func() {
				io.CopyN(client, server, bytes) //nolint:errcheck // an error ends it too
				client.Close()
				server.Close()
			}()
		}
	}()
	return "https://" + l.Addr().String()
}

// TestKilledSchedule kills the member at its steps while it begins to back itself up: after its next start backups go on, and what is there
// can be restored.
func TestKilledSchedule(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("minutes; `make test-steps` runs it")
	}
	s, code := backedUp(t)
	binary, err := laboratory()
	check(t, err)
	k := newKiller(t)
	check(t, s.members[0].stop())
	args := s.members[0].cmd.Args[1:]
	run := func() *process { return startBinary(t, binary, append(s.env(0), k.env()), args...) }
	p, steps := run(), []string{}
	for n := 1; n < 24; n += stride(t, 3) { // then the first backup is there
		place := s.path(fmt.Sprint("backups", n))
		k.at(t, n)
		s.run("backup", "schedule", place, "--log-every", "1s") //nolint:errcheck // it may be killed before it answers
		select {
		case <-p.done:
		case <-time.After(time.Minute):
			t.Fatalf("it does not come to step %d", n)
		}
		_, killed, _ := strings.Cut(p.log.String(), "laboratory: killed before ")
		p = run()
		s.must("backup", "schedule", place, "--log-every", "1s")
		s.must("ctl", "put", "last", fmt.Sprint(n))
		for written := time.Now().UTC(); !covers(s.must("backup", "status"), written); {
			<-time.After(100 * time.Millisecond)
		}
		if out, err := s.run("backup", "verify", place, "--code-file", code); err != nil {
			t.Errorf("killed before %s: %v\n%s", killed, err, out)
		}
		s.must("restore", place, "--code-file", code, "--data-dir", s.path("restored"), "--advertise-host", "127.0.0.1")
		check(t, os.RemoveAll(s.path("restored")))
		steps = append(steps, strings.TrimSpace(strings.ReplaceAll(killed, s.dir, "")))
	}
	t.Logf("killed before %s", strings.Join(steps, ", "))
}
