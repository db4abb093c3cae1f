package e2e

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// laboratory is a build that kills itself at the step that the file in HOLDFAST_LAB_KILL names: each change of a file is one.
var laboratory = sync.OnceValues(func() (string, error) {
	if binary := os.Getenv("HOLDFAST_LAB_BIN"); binary != "" {
		return binary, nil
	}
	p, err := builtPrograms()
	if err != nil {
		return "", err
	}
	binary := filepath.Join(filepath.Dir(p.etcdctl), "holdfast-laboratory")
	cmd := exec.Command("go", "build", "-tags", "laboratory", "-o", binary, "./cmd/holdfast")
	cmd.Dir = filepath.Join("..", "..")
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("building the laboratory's holdfast: %w\n%s", err, out)
	}
	return binary, nil
})

// stride is how many steps lie between two kills; HOLDFAST_STEPS=1 kills at each.
func stride(t *testing.T, most int) int { return number(t, "HOLDFAST_STEPS", most) }

// firstStep is the first one that is killed. HOLDFAST_FIRST_STEP goes on where an earlier run ended, or has a step once more.
func firstStep(t *testing.T) int { return number(t, "HOLDFAST_FIRST_STEP", 1) }

// number reads a variable of the environment.
func number(t *testing.T, variable string, unset int) int {
	t.Helper()
	text := os.Getenv(variable)
	if text == "" {
		return unset
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 {
		t.Fatalf("%s is %q, not a number above 0", variable, text)
	}
	return n
}

// killer is the file by which a process learns at which step it ends.
type killer string

func newKiller(t *testing.T) killer { return killer(filepath.Join(t.TempDir(), "kill")) }

func (k killer) env() string { return "HOLDFAST_LAB_KILL=" + string(k) }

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
	check(t, os.WriteFile(string(k)+".new", []byte(text), 0o600))
	check(t, os.Rename(string(k)+".new", string(k)))
}

// command runs a command that ends before its nth step. killed is what it was going to do; empty: it has fewer steps, and has succeeded.
func (k killer) command(t *testing.T, n int, dir string, env []string, args ...string) (killed string) {
	t.Helper()
	binary, err := laboratory()
	check(t, err)
	k.at(t, n)
	cmd := exec.Command(binary, args...)
	cmd.Dir = dir
	cmd.Env = append([]string{"PATH=" + os.Getenv("PATH"), k.env()}, env...)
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

// spawnBinary is spawn for another build.
func spawnBinary(t *testing.T, binary string, env []string, args ...string) *process {
	t.Helper()
	cmd := exec.Command(binary, args...)
	cmd.Env = append([]string{"PATH=" + os.Getenv("PATH")}, env...)
	return launch(t, cmd)
}

// startBinary is start for another build.
func startBinary(t *testing.T, binary string, env []string, args ...string) *process {
	t.Helper()
	p := spawnBinary(t, binary, env, args...)
	if !p.log.wait(readyLine, time.Minute) {
		t.Fatalf("holdfast %s did not get ready:\n%s", strings.Join(args, " "), tail(p.log.String()))
	}
	return p
}

// filling is a command that fills a new data directory, and how its member starts.
type filling struct {
	env  []string
	fill func(dir string) []string
	run  func(dir string) []string
	want func(t *testing.T) error // looks whether the running member has everything
}

// killEach kills the command before each of its steps. Afterwards nothing is there yet, or the member refuses to start, and in both cases the
// command can be run again; or everything is there.
func (f *filling) killEach(t *testing.T, most int) {
	t.Helper()
	k, kills, refused := newKiller(t), 0, 0
	for n := firstStep(t); ; n += stride(t, most) {
		dir := filepath.Join(t.TempDir(), "data")
		killed := k.command(t, n, "", f.env, f.fill(dir)...)
		whole := killed == ""
		if !whole && !f.empty(t, dir) {
			p := spawn(t, f.env, f.run(dir)...)
			if whole = p.log.wait(readyLine, time.Minute); !whole && !strings.Contains(p.log.String(), "was interrupted") {
				t.Errorf("killed before %s: the member says\n%s", killed, tail(p.log.String()))
			}
			if !whole {
				refused++
			}
			p.kill()
		}
		if !whole {
			if again := k.command(t, 1_000_000, "", f.env, f.fill(dir)...); again != "" {
				t.Errorf("killed again: %s", again)
			}
		}
		p := start(t, f.env, f.run(dir)...)
		if err := f.want(t); err != nil {
			t.Errorf("killed before %s: %v", killed, err)
		}
		check(t, errors.Join(p.stop(), os.RemoveAll(dir)))
		if killed == "" {
			t.Logf("killed before %d steps of %d; a part was there %d times, and refused", kills, n-1, refused)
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
	check(t, err)
	return len(entries) == 0 || len(entries) == 1 && entries[0].Name() == "LOCK"
}

// TestKilledImport kills `holdfast import etcd` at its steps.
func TestKilledImport(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("minutes; `make test-steps` runs it")
	}
	c := newCluster(t, 1)
	fill(t, c.dial(), 3000)
	want, revision := dump(t, c.dial())
	file := filepath.Join(c.dir, "etcd.db")
	c.mustCtl("snapshot", "save", file)
	check(t, c.members[0].stop())
	f := &filling{
		fill: func(dir string) []string { return c.importArgs(dir, file) },
		run:  func(dir string) []string { return c.argsOn(dir) },
		want: func(t *testing.T) error { return c.has(t, want, revision) },
	}
	f.killEach(t, 9)
}

// argsOn are the options of member 0 with another data directory.
func (c *cluster) argsOn(dir string) []string {
	args := c.args(0)
	for i := range args {
		if args[i] == "--data-dir" {
			args[i+1] = dir
		}
	}
	return args
}

func (c *cluster) has(t *testing.T, want []string, revision int64) error {
	t.Helper()
	cl := c.dial()
	defer cl.Close()
	got, at := dump(t, cl)
	if len(got) != len(want) || at < revision {
		return fmt.Errorf("it has %d keys and leases at revision %d, not %d at %d", len(got), at, len(want), revision)
	}
	sameDump(t, "after a kill", got, want)
	return nil
}
