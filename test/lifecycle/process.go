package lifecycle

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"syscall"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func (w *world) newHost(released bool) *host { return w.namedHost(w.newFile("h"), released) }

func (w *world) namedHost(name string, released bool) *host {
	client, peer, public, consul := testkit.FreePort(w.t), testkit.FreePort(w.t), testkit.FreePort(w.t), testkit.FreePort(w.t)
	h := &host{name: name, dir: filepath.Join(w.dir, name), url: fmt.Sprintf("https://127.0.0.1:%d", client), released: released}
	h.peer, h.public = fmt.Sprint("127.0.0.1:", peer), fmt.Sprint("127.0.0.1:", public)
	h.consul = fmt.Sprint("127.0.0.1:", consul)
	binary := "TODAY"
	if released {
		binary = "RELEASED"
	}
	w.must(`host %s "$%s" %d %d %d %d %d`, h, binary, client, peer, public, testkit.FreePort(w.t), consul)
	w.hosts = append(w.hosts, h)
	return h
}

// install puts today's binary on a host.
func (w *world) install(h *host) {
	w.must(`ln -sf "$TODAY" %s/holdfast`, h)
	h.released = false
}

// start runs holdfast in the background.
func (w *world) start(h *host, arguments string) {
	w.record("start %s %s", h, arguments)
	w.spawn(h, arguments, fmt.Sprintf("daemon %s %s", h, arguments))
}

// spawn runs a command line as the long-running process of a host.
func (w *world) spawn(h *host, arguments, line string) {
	if err := h.archiveLog(); err != nil {
		failf("%v", err)
	}
	h.disconnect() // the previous process may have had another root
	h.arguments, h.Process = arguments, testkit.Spawn(w.t, w.command(context.Background(), line))
}

// serve starts a member, and waits until it serves.
func (w *world) serve(h *host, extra string) {
	arguments := fmt.Sprintf("server $(flags %s) %s", h, extra)
	if w.mishap.listen != nil {
		w.mishap.listen(w, h, func() {
			w.start(h, arguments)
			w.awaitExit(h)
		})
	}
	w.start(h, arguments)
	w.read(h)
}

// read waits until a member serves, and returns its data.
func (w *world) read(h *host) (found data) {
	w.awaitQuickly("serves "+h.name, func() (err error) {
		if !h.Running() {
			failf("the process on %s has exited:\n%s", h, h.log())
		}
		found, err = h.read()
		return err
	})
	return found
}

func (w *world) awaitExit(h *host) {
	w.awaitQuickly("exited "+h.name, func() error {
		if h.Running() {
			return fmt.Errorf("the process on %s still runs", h)
		}
		return nil
	})
}

func (w *world) stop(hosts ...*host) { w.end("stop", syscall.SIGTERM, hosts) }

func (w *world) crash(hosts ...*host) { w.end("crash", syscall.SIGKILL, hosts) }

func (w *world) end(verb string, signal syscall.Signal, hosts []*host) {
	for _, h := range hosts {
		w.record("%s %s", verb, h)
		if h.etcd { // it does not stop while a connection is open on which nothing was sent
			h.disconnect()
		}
		if h.Running() {
			h.Signal(signal)
			_ = h.Wait() // it is a violation if the process ignores the signal
		}
	}
}

// loseAllHosts crashes every member and standby.
func (w *world) loseAllHosts() {
	w.crash(slices.Concat(w.members, w.standbys, w.former.members)...)
	w.standbys, w.former = nil, formerCluster{}
}
