package lifecycle

import (
	"fmt"
	"slices"
	"strings"
)

func (w *world) consulSnapshot() { w.snapshot = w.saveSnapshot("cli", "snapshot save") }

func (w *world) restoreConsul() { w.restoreInto(w.snapshot) }

// restoreInto restores a snapshot into the running cluster.
func (w *world) restoreInto(s *snapshot) {
	w.pauseWrites()
	w.perform(command{host: w.admin(), program: "cli", arguments: "snapshot restore " + s.file, done: result.ok})
	found := w.read(w.admin())
	w.compare(w.admin(), s.history.renumbered(found), s.history, s.span)
	w.continueWith(s.history.branch(found), w.members)
	w.restoreTokens(s)
}

// rebuild saves a snapshot, loses all servers, bootstraps a new cluster and restores the snapshot.
func (w *world) rebuild() {
	s := w.saveSnapshot("cli", "snapshot save")
	w.crash(w.members...)
	w.pauseWrites()
	w.tls = false // a new cluster bootstraps in plaintext
	w.bootstrapServers(todayBinaryName)
	w.rebuilt = w.step
	w.restoreInto(s)
}

// peerEntries returns the entry of each member for raft/peers.json.
func (w *world) peerEntries() map[*host]string {
	entries := map[*host]string{}
	for _, h := range w.members {
		id := w.observe("id", "node_id "+h.name)
		entries[h] = fmt.Sprintf(`{\"id\":\"%s\",\"address\":\"%s\",\"non_voter\":false}`, id, h.agent.address())
	}
	return entries
}

// writePeers writes raft/peers.json on each of the hosts, with these hosts in it.
func (w *world) writePeers(entries map[*host]string, hosts ...*host) {
	var list []string
	for _, h := range hosts {
		list = append(list, entries[h])
	}
	for _, h := range hosts {
		w.must("mkdir -p %s/raft", h.data)
		w.must(`echo "[%s]" >%s/raft/peers.json`, strings.Join(list, ","), h.data)
	}
}

// recoverByPeers follows Consul's page on outage recovery. Of five servers two survive.
func (w *world) recoverByPeers() {
	entries := w.peerEntries()
	w.recoverMajority(len(w.members)/2, func(survivors []*host) {
		w.writePeers(entries, survivors...)
		w.launch(survivors...)
		for _, h := range survivors {
			w.read(h)
			w.eventually("test ! -e %s/raft/peers.json", h.data)
		}
	})
}

func (w *world) recoverByForce() {
	const flag = "-force-new-cluster"
	if w.suffers(someHosts) {
		w.forceBesideQuorum(flag)
	}
	w.recoverMajority(1, func(survivors []*host) {
		h := survivors[0]
		w.launchWith(flag, h)
		w.read(h)
		w.stop(h)
		w.boot(h)
	})
}

// recoverMajority loses the majority for good, restarts the survivors with restart, and fills the
// cluster up to three servers.
func (w *world) recoverMajority(survivors int, restart func(survivors []*host)) {
	lost, kept := w.loseMajority(survivors)
	left := w.members
	var fresh []*host
	for range 3 - survivors {
		fresh = append(fresh, w.newServer(todayBinaryName))
	}
	if w.suffers(replacementsFirst) { // an auto-scaling group is faster than the operator
		w.boot(slices.DeleteFunc(slices.Clone(left), (*host).Running)...)
		w.boot(fresh...)
		w.acceptNothing("the cluster has lost its majority", slices.Concat(left, fresh)...)
	}
	w.stop(left...)
	restart(left)
	w.adopt(w.history, atLeast(kept), left...)
	w.awaitWrites(1)
	if w.suffers(lostReturns) {
		fresh[0] = lost[0]
		w.boot(lost[0])
		w.acceptNothingElse(lost[0])
	}
	w.members = slices.Concat(left, fresh)
	for _, h := range fresh {
		if h.Process == nil {
			w.boot(h)
		}
	}
}

// peersBesideQuorum writes raft/peers.json on one server although the others have a quorum. The
// server has to refuse the file, so that no later start obeys it, and to stay in the cluster.
func (w *world) peersBesideQuorum() {
	entries := w.peerEntries()
	all := w.members
	h := w.spare()
	w.stop(h)
	w.awaitWrites(1)
	w.writePeers(entries, h)
	w.boot(h)
	w.read(h)
	w.acceptNothingElse(h)
	w.eventually("logged %s 'peers.json is refused'", h)
	w.eventually("test ! -e %s/raft/peers.json", h.data)
	w.members = all
}
