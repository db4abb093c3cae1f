//go:build unix

package consulcmd

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// scriptAgent is the address of an agent for the commands of a test.
type scriptAgent string

func startScriptAgent(t *testing.T) scriptAgent {
	t.Helper()
	server := inprocess.NewConsulHCL(t, "n1", `server = true, bootstrap = true, node_meta { rack = "a" }`)
	inprocess.Start(server)
	at := scriptAgent(server.ConsulAddress())
	// A session needs the node's serfHealth, which the leader writes some time after the start.
	at.expect(t, "watch|-type=checks|grep -q serfHealth && exit 7; true", 1, "exit status 7")
	return at
}

// run runs a command, whose words are separated by |, and returns both of its outputs.
func (a scriptAgent) run(line string, in io.Reader, out io.Writer) (code int) {
	words := strings.Split(line, "|")
	args := strings.Fields(words[0])
	args = slices.Concat(args, []string{"-http-addr=" + string(a)}, words[1:])
	i := slices.IndexFunc(consulCommands(""), func(c consulCommand) bool { return c.name == args[0] })
	err := consulCommands("")[i].run(args[1:], streams{in, out, out})
	if exit, ok := errors.AsType[cmdutil.ExitCode](err); ok || err == nil {
		return int(exit)
	}
	cmdutil.PrintError(out, err)
	return 1
}

func (a scriptAgent) expect(t *testing.T, line string, code int, pattern string) {
	t.Helper()
	var out testkit.Log
	if got := a.run(line, strings.NewReader("input"), &out); got != code || !regexp.MustCompile(pattern).MatchString(out.String()) {
		t.Errorf("%s: exit code %d, want %d and %q:\n%s", line, got, code, pattern, &out)
	}
}

// hold runs a lock command with a child that ends at release, which returns the command's output. It returns when the child runs.
func (a scriptAgent) hold(t *testing.T, flags string) (release func() string, ended <-chan struct{}) {
	t.Helper()
	inR, inW, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	outR, outW := io.Pipe()
	done, rest := make(chan struct{}), make(chan []byte, 1)
	go func() {
		defer close(done)
		defer outW.Close()
		defer inR.Close()
		a.run("lock|-pass-stdin|"+flags+"|printf up; exec cat", inR, outW)
	}()
	first := make([]byte, 2)
	if _, err := io.ReadFull(outR, first); err != nil || string(first) != "up" {
		all, _ := io.ReadAll(outR)
		t.Fatalf("lock %s: %s%s", flags, first, all)
	}
	go func() { all, _ := io.ReadAll(outR); rest <- all }()
	return func() string { inW.Close(); <-done; return string(<-rest) }, done
}

func TestConsulScripts(t *testing.T) {
	t.Parallel()
	a := startScriptAgent(t)
	file := filepath.Join(t.TempDir(), "db.hcl")
	if err := os.WriteFile(file, []byte(`service { name = "db", id = "db1", tags = ["b", "a"], check { ttl = "1h" } }`), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		line    string
		code    int
		pattern string
	}{
		{"catalog datacenters", 0, "^dc1\n$"},
		{"catalog nodes", 0, `^Node  ID        Address    DC\nn1    \w{8}  127.0.0.1  dc1\n$`},
		{"catalog nodes|-node-meta=rack=b", 0, "^No nodes match"},
		{"services register|" + file, 0, "^Registered service: db\n$"},
		{"services register|-name=web|-tag=x\x1b|-tagged-address=wan=h:1", 0, "^Registered service: web\n$"},
		{"services register|-name=web|" + file, 1, "not both"},
		{"catalog nodes|-detailed|-service=db", 0, "lan=127.0.0.1, .*rack=a\n$"},
		{"catalog services|-tags|-node=n1", 0, `db +a,b\nweb +"x\\x1b"\n$`},
		{"watch|-type=service|-service=db|-tag=a|-tag=b", 0, `"ID": "db1"`},
		{"watch|-type=service|-service=db|-passingonly=true", 0, `^\[\]\n$`},
		{"watch|-type=checks|-service=db|-state=any", 1, "Cannot specify service and state"},
		{"watch|-type=nodes|-key=a", 1, `Invalid parameters: \[key\]`},
		{"watch|-type=key|-key=a", 0, "^null\n$"},
		{"kv put|-flags=3|-base64|k/x|aGk=", 0, "^Success! Data written to: k/x\n$"},
		{"kv get|k/x", 0, "^hi\n$"},
		{"kv get|-detailed|-base64|k/x", 0, "\nFlags +3\nKey +k/x\n(.*\n){2}Session +-\nValue +aGk=\n$"},
		{"kv get|-keys|-separator=", 0, "^k/x\n$"},
		{"kv get|-keys", 0, "^k/\n$"},
		{"kv get|k", 1, "no key exists at: k"},
		{"kv put|-acquire|k", 1, "require -session"},
		{"kv put|-release|-session=11111111-2222-3333-4444-555555555555|k/x", 1, "lock not released"},
		{"kv put|a|1", 0, "Success"},
		{"watch|-type=key|-key=a|cat; echo $CONSUL_INDEX; exit 3", 1, `^\{"Key":"a",.*"Value":"MQ==","Session":""\}\n\d+\nError executing handler: exit status 3\n$`},
		{"event|-name=e|hi", 0, "^Event ID: "},
		{"watch|-type=event|-name=e|grep -q aGk= && exit 7; true", 1, "exit status 7"},
		{"maint|-enable|-reason=why", 0, "^Node maintenance is now enabled\n$"},
		{"maint|-enable|-service=db1|-reason=disk", 0, `^Service maintenance is now enabled for "db1"\n$`},
		{"maint", 0, "^Node:\n  Name:   n1\n  Reason: why\n\nService:\n  ID:     db1\n  Reason: disk\n\n$"},
		{"maint|-disable", 0, "^Node maintenance is now disabled\n$"},
		{"maint|-enable|-service=db", 1, "^Error enabling service maintenance: .*404"},
		{"services deregister|" + file, 0, "^Deregistered service: db1\n$"},
		{"services deregister|-id=db1", 0, "^warning: .*\nDeregistered service: db1\n$"},
		{"maint", 0, "^$"},
		{"members|-wan|-token=x", 0, `\nn1\.dc1 .* alive +server `},
		{"members|-status=failed", 2, "^$"},
		{"lock|p|echo $CONSUL_LOCK_HELD; cat", 0, "^true\n$"},
		{"lock|-pass-stdin|-shell=false|/p/|cat", 0, "^input$"},
		{"lock|p|exit|3", 0, "exit status 3"},
		{"lock|-child-exit-code|-timeout=1ns|p|exit|3", 2, "exit status 3"},
		{"lock|-child-exit-code|-shell=false|p|/no/such/program", 2, "^Error starting handler"},
		{"kv get|-recurse|p", 0, "^$"},
	} {
		a.expect(t, c.line, c.code, c.pattern)
	}

	release, _ := a.hold(t, "p")
	a.expect(t, "lock|-timeout=10ms|p|echo no", 1, "^Shutdown triggered or timeout during lock acquisition\n$")
	a.expect(t, "lock|-n=2|p|echo no", 1, "^Lock acquisition failed: Existing key does not match semaphore use\n$")
	var waiter sync.WaitGroup
	waiter.Go(func() { a.expect(t, "lock|p|echo next", 0, "^next\n$") })
	release()
	waiter.Wait()

	first, _ := a.hold(t, "-n=2|s")
	second, _ := a.hold(t, "-n=2|s")
	a.expect(t, "lock|-n=2|-timeout=10ms|s|echo no", 1, "^Shutdown triggered or timeout")
	a.expect(t, "lock|-n=3|s|echo no", 1, `semaphore limit conflict \(lock: 2, local: 3\)`)
	a.expect(t, "lock|s|echo no", 1, "does not match lock use")
	first()
	a.expect(t, "lock|-n=2|-verbose|s|echo yes", 0, "yes\n.*\nCleanup aborted, lock in use\n$")
	second()
	a.expect(t, "kv get|-recurse|s", 0, "^$")

	for _, n := range []string{"-n=1", "-n=2"} {
		release, ended := a.hold(t, n+"|lost")
		a.expect(t, "kv delete|lost/.lock", 0, "Success")
		<-ended
		if out := release(); !strings.Contains(out, "Lock lost") || !strings.Contains(out, "signal: terminated") {
			t.Errorf("%s: %s", n, out)
		}
	}
}

// TestSignalsThatStopAChild is not parallel, because it signals the test's own process.
func TestSignalsThatStopAChild(t *testing.T) {
	for _, s := range []syscall.Signal{syscall.SIGQUIT, syscall.SIGABRT} {
		ctx, stop := untilSignal()
		if err := errors.Join(syscall.Kill(os.Getpid(), syscall.SIGPIPE), syscall.Kill(os.Getpid(), s)); err != nil {
			t.Fatal(err)
		}
		<-ctx.Done()
		if got := signalOf(ctx); got != s {
			t.Errorf("%v: the child gets %v", s, got)
		}
		stop()
	}
}

func TestConsulToken(t *testing.T) {
	t.Parallel()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprintf(w, "[%q]", r.Header.Get("Authorization")) }))
	defer s.Close()
	file := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(file, []byte("\ufefffiled\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	scriptAgent(s.URL).expect(t, "catalog datacenters|-token=given", 0, "^Bearer given\n$")
	scriptAgent(s.URL).expect(t, "catalog datacenters|-token-file="+file, 0, "^Bearer filed\n$")
}

func TestConsulWrapper(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]bool{
		"/usr/bin/consul lock p x": true, "holdfast consul watch": true, "consul agent": false, "holdfast consul": false, "holdfast lock": false, "etcdctl watch k": false,
	} {
		if _, ok := WrapperArgs(strings.Fields(line)); ok != want {
			t.Errorf("%s: %v", line, ok)
		}
	}
}
