package disks

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// stepSample selects the steps before which a program is killed.
type stepSample struct{ first, stride int }

// sampleSteps selects every stride-th step, and the seed selects the first. To examine a failure,
// HOLDFAST_STEP selects a single step.
func sampleSteps(t *testing.T, stride int) stepSample {
	t.Helper()
	text := os.Getenv("HOLDFAST_STEP")
	if text == "" {
		return stepSample{first: 1 + fixture.Random(t).IntN(stride), stride: stride}
	}

	n, err := strconv.Atoi(text)
	if err != nil || n < 1 {
		t.Fatalf("HOLDFAST_STEP is %q, want a number above 0", text)
	}
	return stepSample{first: n, stride: neverReached}
}

// neverReached is more steps than any program has.
const neverReached = 1_000_000

// requireKills fails a test whose sample began after the last step.
func requireKills(t *testing.T, kills int) {
	t.Helper()
	if kills == 0 && !t.Failed() {
		t.Error("the program ended before the first selected step, want at least one kill")
	}
}

// killer is the file that tells a laboratory build at which step to kill itself. Each change to a
// file is a step.
type killer string

func newKiller(t *testing.T) killer { return killer(filepath.Join(t.TempDir(), "kill")) }

// attach makes h use the laboratory build, which reads k, until detach is called.
func (k killer) attach(t *testing.T, h *clustertest.Host) (detach func()) {
	binary, env := h.Binary, h.Env
	h.Binary, h.Env = clustertest.LabBinary(t), append(slices.Clip(env), "HOLDFAST_LAB_KILL="+string(k))
	return func() { h.Binary, h.Env = binary, env }
}

// launch starts the server of h under k. Commands and later starts are not affected.
func (k killer) launch(t *testing.T, h *clustertest.Host) *testkit.Process {
	t.Helper()
	defer k.attach(t, h)()
	h.Launch()
	return h.Process
}

// at has the process end before the nth step from now on.
func (k killer) at(t *testing.T, n int) {
	t.Helper()
	k.write(t, strconv.Itoa(n))
}

// atBusy is like at for a member under load, whose appends to its logs are not counted as steps.
func (k killer) atBusy(t *testing.T, n int) {
	t.Helper()
	k.write(t, fmt.Sprint(n, " busy"))
}

func (k killer) write(t *testing.T, text string) {
	t.Helper()
	testkit.Check(t, os.WriteFile(string(k)+".new", []byte(text), 0o600))
	testkit.Check(t, os.Rename(string(k)+".new", string(k)))
}

// command runs a command that ends before its nth step. killed is what it was going to do; empty: it has fewer steps, and has succeeded.
func (k killer) command(t *testing.T, n int, h *clustertest.Host, args ...string) (killed string) {
	t.Helper()
	defer k.attach(t, h)()
	k.at(t, n)
	cmd := h.Command(args...)
	out, err := cmd.CombinedOutput()
	if err == nil {
		return ""
	}
	status, ok := cmd.ProcessState.Sys().(syscall.WaitStatus)
	_, what, said := strings.Cut(string(out), "laboratory: killed before ")
	if !ok || !status.Signaled() || !said {
		t.Fatalf("holdfast %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return strings.TrimSpace(what)
}

// filling is a command that fills a new data directory, and how its member starts.
type filling struct {
	name string
	host *clustertest.Host
	fill func(dir string) []string
	want func(t *testing.T) error // looks whether the running member has everything
}

// killEach kills the command before a sample of its steps. Afterwards nothing is there yet, or the member refuses to start, and in both cases the
// command can be run again; or everything is there.
func (f *filling) killEach(t *testing.T, stride int) {
	t.Helper()
	k, kills, refused := newKiller(t), 0, 0
	steps := sampleSteps(t, stride)
	for n := steps.first; ; n += steps.stride {
		dir := filepath.Join(testkit.TempDir(t), "data")
		f.host.DataDir = dir
		killed := k.command(t, n, f.host, f.fill(dir)...)
		whole := killed == ""
		if !whole && !f.empty(t, dir) {
			f.host.Launch()
			p := f.host.Process
			if whole = fixture.LogsWithin(p, clustertest.ReadyLine, time.Minute); !whole && !p.Log.Contains("was interrupted") {
				t.Errorf("killed before %s: want the member to serve or to report the interruption, got\n%s", killed, p.Log.Tail())
			}
			if !whole {
				refused++
			}
			p.Kill()
		}
		if !whole {
			if again := k.command(t, neverReached, f.host, f.fill(dir)...); again != "" {
				t.Errorf("killed again: %s", again)
			}
		}
		f.host.Start()
		if err := f.want(t); err != nil {
			t.Errorf("killed before %s: %v", killed, err)
		}
		testkit.Check(t, errors.Join(f.host.Stop(), os.RemoveAll(dir)))
		if killed == "" {
			requireKills(t, kills)
			t.Logf("killed before %d steps; a part was there %d times, and refused", kills, refused)
			record.Figure(t, "interrupted-operation", "%s recovered from %d crashes.", f.name, kills)
			return
		}
		kills++
	}
}

// empty reports whether nothing was written into a data directory.
func (f *filling) empty(t *testing.T, dir string) bool {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return true
	}
	testkit.Check(t, err)
	return len(entries) == 0 || len(entries) == 1 && entries[0].Name() == "LOCK"
}

// TestKilledImportCanBeRepeated kills `holdfast import etcd` at its steps.
func TestKilledImportCanBeRepeated(t *testing.T) {
	t.Parallel()
	c := fixture.WithClients(t, clustertest.Start(t, clustertest.Etcd, 1))
	fixture.Fill(t, c.Dial(), 3000)
	want, revision := fixture.Dump(t, c.Dial())
	file := c.Path("etcd.db")
	c.MustCtl("snapshot", "save", file)
	testkit.Check(t, c.Members[0].Stop())
	f := &filling{
		name: "An import", host: c.Admin,
		fill: func(dir string) []string { return c.ImportArgs(dir, file) },
		want: func(t *testing.T) error { return checkImported(t, c, want, revision) },
	}
	f.killEach(t, sample.Pick(27, 9))
}

func checkImported(t *testing.T, c *fixture.TestCluster, want []string, revision int64) error {
	t.Helper()
	cl := c.Dial()
	defer cl.Close()
	got, at := fixture.Dump(t, cl)
	if len(got) != len(want) || at < revision {
		return fmt.Errorf("it has %d keys and leases at revision %d, not %d at %d", len(got), at, len(want), revision)
	}
	fixture.SameDump(t, "after a kill", got, want)
	return nil
}
