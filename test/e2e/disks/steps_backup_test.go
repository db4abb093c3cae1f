package disks

import (
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestKilledRestoreInPlaceResumes kills a start that imports a restored snapshot at its steps. The next
// start serves the snapshot, and the previous data is kept.
func TestKilledRestoreInPlaceResumes(t *testing.T) {
	t.Parallel()
	c, k := fixture.WithClients(t, clustertest.Start(t, clustertest.Etcd, 1)), newKiller(t)
	fixture.Fill(t, c.Dial(), 200)
	want, revision := fixture.Dump(t, c.Dial())
	file := c.Path("etcd.db")
	c.MustCtl("snapshot", "save", file)
	steps := sampleSteps(t, sample.Pick(25, 5))
	for n, rounds := steps.first, 1; ; n, rounds = n+steps.stride, rounds+1 {
		c.PutAt(0, "later")
		testkit.Check(t, c.Members[0].Stop())
		c.PlaceSnapshot(0, file)
		k.at(t, n)
		p := k.launch(t, c.Members[0])
		finished := fixture.LogsWithin(p, clustertest.ReadyLine, time.Minute)
		p.Kill()
		c.Members[0].Start()
		aside, _ := filepath.Glob(filepath.Join(c.Members[0].DataDir, "replaced-*", "CURRENT"))
		retired, _ := filepath.Glob(filepath.Join(c.Members[0].DataDir, "member.imported-*"))
		if err := checkImported(t, c, want, revision); err != nil || len(aside) != rounds || len(retired) != rounds {
			t.Fatalf("killed at step %d: %v; %d directories set aside and %d renamed in %d rounds\n%s", n, err, len(aside), len(retired), rounds, p.Log.Tail())
		}
		if finished {
			requireKills(t, rounds-1)
			t.Logf("killed before %d steps", rounds-1)
			return
		}
	}
}

// backedUp is a secured member with some data and a recovery code for its backups.
func backedUp(t *testing.T) (s *fixture.TestCluster, code string) {
	t.Helper()
	s = fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1))
	fixture.Fill(t, s.Dial(0), 3000)
	code = s.Path("code")
	testkit.Check(t, os.WriteFile(code, []byte(s.Must("backup", "recovery", "create")), 0o600))
	return s, code
}

// TestKilledRestoreCanBeRepeated kills `holdfast restore` at its steps.
func TestKilledRestoreCanBeRepeated(t *testing.T) {
	t.Parallel()
	s, code := backedUp(t)
	want := s.Must("ctl", "get", "--prefix", "/registry/")
	s.Must("backup", "create", s.Path("all.backup"))
	testkit.Check(t, s.Members[0].Stop())
	f := &filling{
		name: "A restore", host: s.Admin,
		fill: func(dir string) []string {
			return []string{"restore", s.Path("all.backup"), "--name", "m0", "--code-file", code, "--data-dir", dir, "--advertise-host", "127.0.0.1"}
		},
		want: func(t *testing.T) error {
			if got := s.Must("ctl", "get", "--prefix", "/registry/"); got != want {
				return fmt.Errorf("it has %d bytes of keys and values, not %d", len(got), len(want))
			}
			return nil
		},
	}
	f.killEach(t, sample.Pick(32, 16))
}

// TestKilledBackupLeavesNoPartialFile kills `holdfast backup create` at its steps, and cuts the connection over which it gets the data: what has the name of a backup
// is whole.
func TestKilledBackupLeavesNoPartialFile(t *testing.T) {
	t.Parallel()
	s, code := backedUp(t)
	k := newKiller(t)
	place := s.Path("backups")
	testkit.Check(t, os.Mkdir(place, 0o700))
	whole := func(when string) int {
		t.Helper()
		files, err := filepath.Glob(filepath.Join(place, "*.backup"))
		testkit.Check(t, err)
		for _, file := range files {
			if out, err := s.Run("backup", "verify", file, "--code-file", code); err != nil {
				t.Errorf("%s: %v\n%s", when, err, out)
			}
			testkit.Check(t, os.Remove(file))
		}
		return len(files)
	}
	kills := 0
	for n := 1; ; n++ {
		killed := k.command(t, n, s.Admin, "backup", "create", place)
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
		out, err := s.Run("backup", "create", place, "--endpoints", cutAfter(t, s.Members[0].Port(clustertest.Client), bytes))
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
	testkit.Check(t, err)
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
			go io.Copy(server, client)
			go func() {
				io.CopyN(client, server, bytes)
				client.Close()
				server.Close()
			}()
		}
	}()
	return "https://" + l.Addr().String()
}

// TestKilledScheduleResumesBackups kills the member at its steps while it begins to back itself up: after its next start backups go on, and what is there
// can be restored.
func TestKilledScheduleResumesBackups(t *testing.T) {
	t.Parallel()
	s, code := backedUp(t)
	k := newKiller(t)
	testkit.Check(t, s.Members[0].Stop())
	run := func() *testkit.Process {
		k.launch(t, s.Admin).AwaitLog(clustertest.ReadyLine)
		return s.Admin.Process
	}
	p, steps := run(), []string{}
	selected := sampleSteps(t, sample.Pick(8, 3))
	for n := selected.first; n < 24; n += selected.stride { // then the first backup is there
		place := s.Path(fmt.Sprint("backups", n))
		k.at(t, n)
		s.Run("backup", "schedule", place, "--log-every", "1s") // it may be killed before it answers
		select {
		case <-p.Done():
		case <-time.After(time.Minute):
			t.Fatalf("the member has not reached step %d", n)
		}
		_, killed, _ := strings.Cut(p.Log.String(), "laboratory: killed before ")
		p = run()
		s.Must("backup", "schedule", place, "--log-every", "1s")
		s.Must("ctl", "put", "last", fmt.Sprint(n))
		written := time.Now().UTC()
		testkit.Until(t, "the backups cover the write", func() bool { return fixture.BackupsCover(s.Must("backup", "status"), written) })
		if out, err := s.Run("backup", "verify", place, "--code-file", code); err != nil {
			t.Errorf("killed before %s: %v\n%s", killed, err, out)
		}
		s.Must("restore", place, "--code-file", code, "--data-dir", s.Path("restored"), "--advertise-host", "127.0.0.1")
		testkit.Check(t, os.RemoveAll(s.Path("restored")))
		steps = append(steps, strings.TrimSpace(strings.ReplaceAll(killed, s.Dir, "")))
	}
	t.Logf("killed before %s", strings.Join(steps, ", "))
}
