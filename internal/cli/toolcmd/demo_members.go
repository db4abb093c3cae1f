package toolcmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

const (
	demoReady         = "ready to serve client requests"
	demoStartTimeout  = time.Minute      // how long a member may take to become ready
	demoRestartDelay  = 10 * time.Second // delay before an exited member is restarted
	demoWriteInterval = 100 * time.Millisecond
	maxDemoMembers    = 7
)

// demoCluster runs several members, each in its own process, and a client that writes continuously.
// The user kills members to see the effect.
type demoCluster struct {
	binary, dir string
	members     []*demoMember
	writer      demoWriter

	mu  sync.Mutex // serializes writes to out
	out io.Writer
}

type demoMember struct {
	name, client, consul string
	args                 []string
	home                 string // XDG_CONFIG_HOME of the member, which holds its client context
}

// demoProcess is one process of a member, from start to exit.
type demoProcess struct {
	cmd    *exec.Cmd
	log    *demoLog
	exited chan error
}

func runDemoMembers(cmd *cobra.Command, n int) (err error) {
	if n < 2 || n > maxDemoMembers {
		return cmdutil.UsageError(fmt.Errorf("--members %d: expected 1 to %d; a cluster of 3 tolerates one failure", n, maxDemoMembers))
	}
	binary, err := os.Executable()
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "holdfast-demo-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	d := &demoCluster{binary: binary, dir: dir, out: cmd.OutOrStdout()}
	ctx, cancel := context.WithCancel(cmd.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	d.printf("Starting %d members in %s ...\n", n, dir)
	for i := range n {
		m, p, err := d.add(ctx, i)
		if err != nil {
			return err
		}
		d.printf("  %s  pid %-8d %s\n", m.name, p.cmd.Process.Pid, m.client)
		running.Go(func() { d.supervise(ctx, m, p) })
	}
	_, cl, err := demoClient(filepath.Join(dir, "m1", "config"))
	if err != nil {
		return err
	}
	defer cl.Close()
	var endpoints []string
	for _, m := range d.members {
		endpoints = append(endpoints, m.client)
	}
	cl.SetEndpoints(endpoints...)
	d.printf(`
A client writes ten times per second over mutual TLS. Kill any member, even the
leader, to see how the writes are affected:

  kill -9 PID

The member is restarted after %.0f seconds. To check the cluster from another
terminal, run:

  export XDG_CONFIG_HOME=%s
  %s status
  %s ctl --endpoints %s endpoint status -w table

`, demoRestartDelay.Seconds(), filepath.Join(dir, "m1", "config"), binary, binary, strings.Join(endpoints, ","))
	stopConsole, err := demoConsole{dir: dir, userDir: d.members[0].home, endpoints: endpoints, consulURL: d.members[0].consul, cmd: cmd, out: d}.start(ctx)
	defer stopConsole()
	if err != nil && ctx.Err() == nil {
		return err
	}
	d.printf(demoFarewell)
	d.writer.run(ctx, cl)
	return nil
}

// Write implements io.Writer. It prints a message without interleaving it with other output.
func (d *demoCluster) Write(message []byte) (int, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.out.Write(message)
}

func (d *demoCluster) printf(format string, args ...any) { fmt.Fprintf(d, format, args...) }

// add starts the member with index i. Every member except the first joins the first member's
// cluster.
func (d *demoCluster) add(ctx context.Context, i int) (*demoMember, *demoProcess, error) {
	m := &demoMember{name: fmt.Sprintf("m%d", i+1)}
	m.home = filepath.Join(d.dir, m.name, "config")
	var ports [4]string
	for k, preferred := range []string{"2379", "2380", "2378", "8501"} {
		if i > 0 {
			preferred = "0"
		}
		port, err := demoPort(ctx, preferred)
		if err != nil {
			return nil, nil, err
		}
		ports[k] = "https://127.0.0.1:" + port
	}
	m.client, m.consul = ports[0], ports[3]
	m.args = []string{
		"server", "--name", m.name, "--data-dir", filepath.Join(d.dir, m.name, "data"), "--advertise-host", "127.0.0.1",
		"--listen-client", ports[0], "--listen-peer", ports[1], "--listen-public", ports[2], "--listen-consul", ports[3],
	}
	var env []string
	if i > 0 {
		create := exec.CommandContext(ctx, d.binary, "token", "create")
		create.Env = append(os.Environ(), "XDG_CONFIG_HOME="+d.members[0].home)
		token, err := create.Output()
		if err != nil {
			return nil, nil, fmt.Errorf("failed to create a join token for %s: %w", m.name, err)
		}
		env = append(env, "HOLDFAST_JOIN="+strings.TrimSpace(string(token)))
	}
	p, err := d.start(ctx, m, env...)
	if err != nil {
		return nil, nil, err
	}
	d.members = append(d.members, m)
	return m, p, nil
}

// start starts a member and waits until it is ready.
func (d *demoCluster) start(ctx context.Context, m *demoMember, env ...string) (*demoProcess, error) {
	p := &demoProcess{cmd: exec.CommandContext(ctx, d.binary, m.args...), log: &demoLog{ready: make(chan struct{})}, exited: make(chan error, 1)}
	p.cmd.Env = append(append(os.Environ(), "XDG_CONFIG_HOME="+m.home), env...)
	p.cmd.Stdout, p.cmd.Stderr = p.log, p.log
	p.cmd.Cancel = func() error { return p.cmd.Process.Signal(syscall.SIGTERM) }
	p.cmd.WaitDelay = 20 * time.Second
	if err := p.cmd.Start(); err != nil {
		return nil, err
	}
	go func() { p.exited <- p.cmd.Wait() }()
	select {
	case <-p.log.ready:
		return p, nil
	case err := <-p.exited:
		return nil, fmt.Errorf("%s exited before it was ready: %w\n%s", m.name, err, p.log.tail())
	case <-time.After(demoStartTimeout):
		return nil, errors.Join(fmt.Errorf("%s was not ready after %s\n%s", m.name, demoStartTimeout, p.log.tail()), p.cmd.Process.Kill())
	}
}

// supervise restarts a member whenever it exits.
func (d *demoCluster) supervise(ctx context.Context, m *demoMember, p *demoProcess) {
	for {
		err := <-p.exited
		if ctx.Err() != nil {
			return
		}
		d.writer.reset()
		d.printf("%s exited (%v); it starts again in %.0f seconds\n", m.name, err, demoRestartDelay.Seconds())
		if !wait.For(ctx, demoRestartDelay) {
			return
		}
		if p, err = d.start(ctx, m); err != nil {
			if ctx.Err() == nil {
				d.printf("%s failed to restart: %v\n", m.name, err)
			}
			return
		}
		d.printf("%s is back, pid %d. %s\n", m.name, p.cmd.Process.Pid, d.writer.report())
	}
}

// demoWriter writes continuously and collects statistics on the writes since a member last exited.
type demoWriter struct {
	mu           sync.Mutex
	last         time.Time
	done, failed int
	longest      time.Duration
}

func (w *demoWriter) run(ctx context.Context, cl *clientv3.Client) {
	i := 0
	for range wait.Every(ctx, demoWriteInterval) {
		one, cancel := context.WithTimeout(ctx, 10*time.Second)
		_, err := cl.Put(one, "counter", fmt.Sprint(i))
		cancel()
		i++
		if ctx.Err() == nil {
			w.record(err, time.Now())
		}
	}
}

func (w *demoWriter) record(err error, now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err != nil {
		w.failed++
		return
	}
	if !w.last.IsZero() {
		w.longest = max(w.longest, now.Sub(w.last))
	}
	w.done, w.last = w.done+1, now
}

// reset resets the statistics.
func (w *demoWriter) reset() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.done, w.failed, w.longest = 0, 0, 0
}

func (w *demoWriter) report() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	pause := w.longest
	if !w.last.IsZero() {
		pause = max(pause, time.Since(w.last))
	}
	return fmt.Sprintf("Meanwhile %d writes were acknowledged and %d got no response; the longest pause between writes was %.1f s", w.done, w.failed, pause.Seconds())
}

// demoLog keeps the tail of a member's log, and detects when the member is ready.
type demoLog struct {
	mu       sync.Mutex
	text     []byte
	ready    chan struct{}
	sawReady bool
}

// Write implements io.Writer.
func (l *demoLog) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.text = append(l.text, b...)
	if !l.sawReady && bytes.Contains(l.text, []byte(demoReady)) {
		l.sawReady = true
		close(l.ready)
	}
	if over := len(l.text) - 8<<10; over > 0 {
		l.text = append(l.text[:0], l.text[over:]...)
	}
	return len(b), nil
}

func (l *demoLog) tail() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return string(l.text)
}
