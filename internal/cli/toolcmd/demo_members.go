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

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

const (
	demoReady   = "ready to serve client requests"
	demoStart   = time.Minute      // how long a member may take to get ready
	demoRest    = 10 * time.Second // between the end of a member and its next start
	demoWrites  = 100 * time.Millisecond
	demoMembers = 7
)

// demoCluster is several members, each a process of its own, and a client that writes all the time. Whoever watches kills members.
type demoCluster struct {
	binary, dir string
	members     []*demoMember
	writer      demoWriter

	mu  sync.Mutex // one line of output at a time
	out io.Writer
}

type demoMember struct {
	name, client string
	args         []string
	home         string // for its user's client context
}

// demoProcess is one run of a member.
type demoProcess struct {
	cmd   *exec.Cmd
	log   *demoLog
	ended chan error
}

func runDemoMembers(ctx context.Context, out io.Writer, n int) (err error) {
	if n < 2 || n > demoMembers {
		return cmdutil.UsageError(fmt.Errorf("--members %d: expected 1 to %d; 3 survive the loss of one", n, demoMembers))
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
	d := &demoCluster{binary: binary, dir: dir, out: out}
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	d.say("Starting %d members below %s ...\n", n, dir)
	for i := range n {
		m, p, err := d.add(ctx, i)
		if err != nil {
			return err
		}
		d.say("  %s  pid %-8d %s\n", m.name, p.cmd.Process.Pid, m.client)
		running.Go(func() { d.keep(ctx, m, p) })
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
	d.say(`
A client writes ten times a second over mutual TLS. Kill a member, the leader too, and see what becomes of the writes:

  kill -9 PID

It is started again after %.0f seconds. From another terminal:

  export XDG_CONFIG_HOME=%s
  %s status
  %s ctl --endpoints %s endpoint status -w table

Everything is gone when you press Ctrl-C.

`, demoRest.Seconds(), filepath.Join(dir, "m1", "config"), binary, binary, strings.Join(endpoints, ","))
	d.writer.run(ctx, cl)
	return nil
}

// say prints something whole.
func (d *demoCluster) say(format string, args ...any) {
	d.mu.Lock()
	defer d.mu.Unlock()
	fmt.Fprintf(d.out, format, args...)
}

// add starts a further member, which joins the first one.
func (d *demoCluster) add(ctx context.Context, i int) (*demoMember, *demoProcess, error) {
	m := &demoMember{name: fmt.Sprintf("m%d", i+1)}
	m.home = filepath.Join(d.dir, m.name, "config")
	var ports [3]string
	for k, usual := range []string{"2379", "2380", "2378"} {
		if i > 0 {
			usual = "0"
		}
		port, err := demoPort(ctx, usual)
		if err != nil {
			return nil, nil, err
		}
		ports[k] = "https://127.0.0.1:" + port
	}
	m.client = ports[0]
	m.args = []string{
		"server", "--name", m.name, "--data-dir", filepath.Join(d.dir, m.name, "data"), "--advertise-host", "127.0.0.1",
		"--listen-client", ports[0], "--listen-peer", ports[1], "--listen-public", ports[2],
	}
	var env []string
	if i > 0 {
		create := exec.CommandContext(ctx, d.binary, "token", "create")
		create.Env = append(os.Environ(), "XDG_CONFIG_HOME="+d.members[0].home)
		token, err := create.Output()
		if err != nil {
			return nil, nil, fmt.Errorf("a token for %s: %w", m.name, err)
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
	p := &demoProcess{cmd: exec.CommandContext(ctx, d.binary, m.args...), log: &demoLog{ready: make(chan struct{})}, ended: make(chan error, 1)}
	p.cmd.Env = append(append(os.Environ(), "XDG_CONFIG_HOME="+m.home), env...)
	p.cmd.Stdout, p.cmd.Stderr = p.log, p.log
	p.cmd.Cancel = func() error { return p.cmd.Process.Signal(syscall.SIGTERM) }
	p.cmd.WaitDelay = 20 * time.Second
	if err := p.cmd.Start(); err != nil {
		return nil, err
	}
	go func() { p.ended <- p.cmd.Wait() }()
	select {
	case <-p.log.ready:
		return p, nil
	case err := <-p.ended:
		return nil, fmt.Errorf("%s has ended before it was ready: %w\n%s", m.name, err, p.log.tail())
	case <-time.After(demoStart):
		return nil, errors.Join(fmt.Errorf("%s was not ready after %s\n%s", m.name, demoStart, p.log.tail()), p.cmd.Process.Kill())
	}
}

// keep starts a member again each time it was killed.
func (d *demoCluster) keep(ctx context.Context, m *demoMember, p *demoProcess) {
	for {
		err := <-p.ended
		if ctx.Err() != nil {
			return
		}
		d.writer.mark()
		d.say("%s has ended (%v); it starts again in %.0f seconds\n", m.name, err, demoRest.Seconds())
		select {
		case <-time.After(demoRest):
		case <-ctx.Done():
			return
		}
		if p, err = d.start(ctx, m); err != nil {
			if ctx.Err() == nil {
				d.say("%s does not start again: %v\n", m.name, err)
			}
			return
		}
		d.say("%s is back, pid %d. %s\n", m.name, p.cmd.Process.Pid, d.writer.report())
	}
}

// demoWriter writes all the time, and knows how that went since somebody killed a member.
type demoWriter struct {
	mu           sync.Mutex
	last         time.Time
	done, failed int
	longest      time.Duration
}

func (w *demoWriter) run(ctx context.Context, cl *clientv3.Client) {
	tick := time.NewTicker(demoWrites)
	defer tick.Stop()
	for i := 0; ; i++ {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		one, cancel := context.WithTimeout(ctx, 10*time.Second)
		_, err := cl.Put(one, "counter", fmt.Sprint(i))
		cancel()
		if ctx.Err() == nil {
			w.wrote(err, time.Now())
		}
	}
}

func (w *demoWriter) wrote(err error, now time.Time) {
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

// mark begins to count anew.
func (w *demoWriter) mark() {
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
	return fmt.Sprintf("Meanwhile %d writes were acknowledged, %d had no answer; the longest pause between two was %.1f s", w.done, w.failed, pause.Seconds())
}

// demoLog keeps the end of a member's log, and notices when it is ready.
type demoLog struct {
	mu    sync.Mutex
	text  []byte
	ready chan struct{}
	was   bool
}

// Write implements io.Writer.
func (l *demoLog) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.text = append(l.text, b...)
	if !l.was && bytes.Contains(l.text, []byte(demoReady)) {
		l.was = true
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
