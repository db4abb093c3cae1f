package lifecycle

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// enter starts servers, and waits until the voters are the model's members and these servers.
func (w *world) enter(hosts ...*host) {
	w.members = slices.Concat(w.members, hosts)
	w.launch(hosts...)
	w.checkPeers()
}

// replaceCrashed crashes a server, and starts a new server that inherits parts of its configuration.
// Autopilot has to do the rest.
func (w *world) replaceCrashed(inherit func(successor, dead *agent)) (dead *host) {
	dead = w.spare()
	w.crash(dead)
	w.checkReported(dead)
	h := w.newServer(todayBinaryName)
	inherit(h.agent, dead.agent)
	w.enter(h)
	return dead
}

func (w *world) replaceDead() {
	dead := w.replaceCrashed(func(_, _ *agent) {})
	if w.suffers(lostReturns) { // it becomes a further server, and leaves again
		w.enter(w.withCurrentKey(dead))
		w.members = without(w.members, dead)
		w.leave(dead)
	}
}

func (w *world) replaceSameName() { w.replaceCrashed(func(a, dead *agent) { a.node = dead.node }) }

func (w *world) replaceSameAddress() {
	w.replaceCrashed(func(a, dead *agent) { a.ip, a.gossip, a.rpc = dead.ip, dead.gossip, dead.rpc })
}

// withCurrentKey writes the gossip key that is in use into the configuration of a host.
func (w *world) withCurrentKey(h *host) *host {
	w.must("cp key %s", h.agent.key)
	return h
}

// wipeServer empties the data directory of a server, and starts it with its name and address.
func (w *world) wipeServer() {
	h := w.spare()
	w.halt(h)
	w.destroy("rm -rf %s", h.data)
	w.prepareEnrollment(h)
	w.enter(w.withCurrentKey(h))
}

// leave runs `consul leave` on a server that the model no longer counts.
func (w *world) leave(h *host) {
	w.resumeWrites()
	w.perform(command{host: h, program: "cli", arguments: "leave", done: func(r result) bool { return r.ok() || !h.Running() }})
	w.awaitExit(h)
	if code := h.Cmd.ProcessState.ExitCode(); code != 0 {
		failf("%s has left with the exit code %d:\n%s", h, code, h.log())
	}
	w.checkPeers()
}

// replaceLive adds a server, and lets another server leave. With the mishap it replaces three
// servers, which then start again and meet while the cluster is down.
func (w *world) replaceLive() {
	former := w.shuffled(w.members)[:1]
	if w.suffers(formerServersMeet) {
		former = w.shuffled(w.members)[:3]
	}
	for _, h := range former {
		w.enter(w.newServer(todayBinaryName))
		w.members = without(w.members, h)
		w.leave(h)
	}
	if !w.suffers(formerServersMeet) {
		return
	}
	current := w.members
	w.stop(current...)
	w.members = former // for -retry-join
	w.boot(former...)
	w.acceptNothing("these servers have left a cluster", former...)
	w.crash(former...)
	w.members = current
	w.boot(current...)
}

// leaveAndReturn is Consul's way to restart a server.
func (w *world) leaveAndReturn() {
	h := w.spare()
	w.leave(h)
	w.keep(h, "the data of the server that left", h.data+"/log")
	w.enter(h)
}

// evict crashes a server, and removes it with a command. Then a new server starts, or the removed
// server returns with its data.
func (w *world) evict(h *host, c command) {
	w.crash(h)
	w.checkReported(h)
	w.awaitGossip(w.admin(), false, h) // a server that gossip takes for alive would be added again
	w.awaitWrites(1)
	c.host, c.program = w.admin(), "cli"
	w.perform(c)
	w.checkPeers()
	w.awaitWrites(1)
	if w.random.IntN(2) == 0 {
		h = w.newServer(todayBinaryName)
	} else {
		w.keep(h, "the data of the removed server", h.data+"/log")
	}
	w.enter(h)
}

func (w *world) forceLeave() {
	h := w.spare()
	w.evict(h, command{arguments: "force-leave " + h.agent.node})
}

// removePeer removes a dead server by its address or ID. Autopilot may have been faster.
func (w *world) removePeer() {
	h := w.spare()
	flag := "-address=" + h.agent.address()
	if w.random.IntN(2) == 0 {
		flag = "-id=" + w.raftID(h)
	}
	w.evict(h, command{arguments: "operator raft remove-peer " + flag, done: func(r result) bool {
		return r.ok() || strings.Contains(r.stderr, "not found in the Raft configuration")
	}})
}

// raftID returns a reference to the ID that `consul operator raft list-peers` shows for a server.
func (w *world) raftID(h *host) string {
	line := fmt.Sprintf(`cli %s operator raft list-peers | awk '$1 == "%s" { print $2 }' | grep .`, w.admin(), h.agent.node)
	return w.observe("id", line)
}

// transferLeader hands the lead to a chosen server. It has to lead afterwards, unless there was a
// further election.
func (w *world) transferLeader() {
	candidates := w.shuffled(w.members)
	h := candidates[0]
	if w.ask("leads %s", h).ok() {
		h = candidates[1]
	}
	id, before := w.raftID(h), w.observe("term", "term "+h.name)
	w.perform(command{host: w.admin(), program: "cli", arguments: "operator raft transfer-leader -id=" + id, done: func(r result) bool {
		return r.ok() || w.ask("leads %s", h).ok()
	}})
	w.eventually("eval 'leads %s || (($(term %[1]s) > %s + 1))'", h, before)
}

// resize grows from three servers to five at once, or shrinks from five to three.
func (w *world) resize() {
	if len(w.members) == 3 {
		w.enter(w.newServer(todayBinaryName), w.newServer(todayBinaryName))
		return
	}
	w.leave(w.spare())
	w.leave(w.spare())
}

// newAddresses restarts all servers with other IP addresses, or with the mishap all but one.
func (w *world) newAddresses() {
	all := w.shuffled(w.members)
	w.halt(all...)
	moved := all
	if w.suffers(someHosts) {
		moved = all[1:]
	}
	for _, h := range moved {
		w.names++
		h.agent.ip = "127.0." + strconv.Itoa(1+w.names/250) + "." + strconv.Itoa(1+w.names%250)
	}
	w.launch(w.shuffled(all)...)
}

// rotateKeyring replaces the gossip key. The configuration of running servers keeps the old key.
func (w *world) rotateKeyring() {
	w.must("cp key key.old")
	w.newGossipKey("key")
	for _, flag := range []string{"-install $(<key)", "-use $(<key)", "-remove $(<key.old)"} {
		// It fails while an agent that gossip takes for alive does not answer.
		w.perform(command{host: w.admin(), program: "cli", arguments: "keyring " + flag, done: result.ok})
	}
	w.eventually(`eval 'cli %s keyring -list >keys && grep -F "$(<key) [%d/%[2]d]" keys'`, w.admin(), len(w.members))
	w.refused("the previous gossip key was removed", "grep -Ff key.old keys")
}

func (w *world) upgradeConsul() { w.upgradeMembers(w.checkPeers) }
