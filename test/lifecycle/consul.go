package lifecycle

import (
	"bytes"
	_ "embed"
	"encoding/base64"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

//go:embed consul.sh
var consulPrelude string

// consulMode is `holdfast consul agent` with three or five servers.
var consulMode = &mode{
	name: "consul", steps: consulSteps, prelude: habitsPrelude + "TOKEN=" + managementToken + "\n" + consulPrelude,
	mishaps:    append(slices.Clone(habitMishaps), listed(mishap{name: replacementsFirst}, 3), listed(mishap{name: formerServersMeet}, 3)),
	starts:     []situation{{members: 3}, {members: 3, released: true}},
	roundSeeds: 92, lateSeeds: []uint64{71, 85}, planLength: 10, spared: endsLegacy,
	begin: (*world).beginConsul, check: (*world).checkConsul, halfway: (*world).checkKept,
}

const recoveryMishaps = startMishaps + "lost-returns replacements-first"

var consulSteps = []*step{
	{name: "snapshot", run: (*world).consulSnapshot, opens: 0.3, effect: func(s *situation) { s.backup = true }, mishaps: commandMishaps},
	{name: "restore", run: (*world).restoreConsul, possible: func(s situation) bool { return s.backup }, mishaps: commandMishaps},
	{name: "rebuild", run: (*world).rebuild, possible: modern, effect: func(s *situation) { s.members, s.tls = 3, false }, mishaps: startMishaps + someHosts},
	{name: "replace-dead", run: (*world).replaceDead, possible: modern, mishaps: startMishaps + "done-twice lost-returns"},
	{name: "replace-same-name", run: (*world).replaceSameName, possible: modern, mishaps: startMishaps + "done-twice"},
	{name: "replace-same-address", run: (*world).replaceSameAddress, possible: modern, mishaps: startMishaps + "done-twice"},
	{name: "wipe", run: (*world).wipeServer, possible: modern, mishaps: startMishaps + "done-twice"},
	{name: "replace-live", run: (*world).replaceLive, possible: modern, mishaps: startMishaps + "interrupted former-servers-meet"},
	{name: "leave-and-return", run: (*world).leaveAndReturn, possible: modern, mishaps: startMishaps + "done-twice interrupted"},
	{name: "force-leave", run: (*world).forceLeave, possible: modern, mishaps: commandMishaps + startMishaps},
	{name: "remove-peer", run: (*world).removePeer, possible: modern, mishaps: commandMishaps + startMishaps},
	{name: "transfer-leader", run: (*world).transferLeader, possible: modern, mishaps: commandMishaps},
	{
		name: "resize", run: (*world).resize, possible: modern, mishaps: startMishaps,
		effect: func(s *situation) { s.members = 3 + 5 - s.members },
	},
	{name: "restart-all", run: (*world).restartAll, mishaps: startMishaps + lateHost},
	{name: "new-addresses", run: (*world).newAddresses, possible: modern, mishaps: startMishaps + "done-twice some-hosts late-host"},
	{name: "peers-json", run: (*world).recoverByPeers, possible: modern, effect: func(s *situation) { s.members = 3 }, mishaps: recoveryMishaps},
	{name: "force", run: (*world).recoverByForce, possible: modern, effect: func(s *situation) { s.members = 3 }, mishaps: recoveryMishaps + " some-hosts"},
	{name: "peers-json-with-quorum", run: (*world).peersBesideQuorum, possible: modern, mishaps: "done-twice"},
	{name: "rotate-gossip", run: (*world).rotateKeyring, mishaps: commandMishaps},
	{name: "upgrade", run: (*world).upgradeConsul, possible: onReleased, effect: func(s *situation) { s.released = false }, mishaps: startMishaps},
	{
		name: "enable-acls", run: (*world).enableACLs, mishaps: startMishaps + "done-twice",
		possible: func(s situation) bool { return modern(s) && !s.acls },
		effect:   func(s *situation) { s.acls = true },
	},
	{name: "create-token", run: (*world).createToken, possible: guarded, mishaps: commandMishaps},
	{name: "delete-token", run: (*world).deleteToken, possible: guarded, mishaps: commandMishaps},
	{
		name: "tls-migrate", run: (*world).migrateTLS, mishaps: commandMishaps, late: 1,
		possible: func(s situation) bool { return modern(s) && !s.tls },
		effect:   func(s *situation) { s.tls = true },
	},
	{name: "fleet", run: (*world).fleet, possible: modern, late: 2},
}

// agent is the configuration of a Consul server.
type agent struct {
	node, ip          string
	http, gossip, rpc int
	key               string // the file with the gossip key that its configuration names
	expects           bool   // it has bootstrap_expect
	enrolls           bool   // it has auto_encrypt.tls
	unapproved        bool   // the operator has yet to approve its key
}

func (a *agent) address() string { return fmt.Sprintf("%s:%d", a.ip, a.rpc) }

// newServer returns a host with a new name, new ports and an empty disk.
func (w *world) newServer(binary string) *host {
	name := w.newFile("h")
	a := &agent{node: name, ip: "127.0.0.1", http: testkit.FreePort(w.t), gossip: testkit.FreePort(w.t), rpc: testkit.FreePort(w.t), key: name + "/key", expects: w.expects}
	h := &host{name: name, dir: filepath.Join(w.dir, name), url: fmt.Sprintf("http://127.0.0.1:%d", a.http), data: name + "/data", agent: a}
	w.must("consul_host %s %d", h, a.http)
	w.must("cp key %s", a.key)
	w.prepareEnrollment(h)
	w.equip(binary, h)
	w.hosts = append(w.hosts, h)
	return h
}

// agentArguments returns the command line of a server. It joins the present members, as it would
// through DNS or a cloud's tags.
func (w *world) agentArguments(h *host) string {
	a := h.agent
	line := fmt.Sprintf("agent -server -node %s -bind %s -data-dir $W/%s -encrypt $(<%s) -http-port %d -serf-lan-port %d -server-port %d",
		a.node, a.ip, h.data, a.key, a.http, a.gossip, a.rpc)
	line += ` -dns-port=-1 -serf-wan-port=-1 -retry-interval 1s -hcl 'disable_update_check=true autopilot{server_stabilization_time="1s"}'`
	if a.expects {
		line += " -bootstrap-expect 3"
	}
	if a.enrolls {
		line += tlsArguments(h)
	}
	if w.acls {
		line += aclArguments
	}
	for _, other := range without(w.members, h) {
		line += fmt.Sprintf(" -retry-join %s:%d", other.agent.ip, other.agent.gossip)
	}
	return line
}

// newGossipKey writes a key to a file.
func (w *world) newGossipKey(file string) {
	key := make([]byte, 32)
	for i := range key {
		key[i] = byte(w.random.Uint32())
	}
	w.must("echo %s >%s", base64.StdEncoding.EncodeToString(key), file)
}

func (w *world) beginConsul(s situation) {
	w.newGossipKey("key")
	w.bootstrapServers(binaryOf(s))
	w.adopt(new(history), span{}, w.members...)
	w.checkConsul()
}

// bootstrapServers starts three new servers, of which all or only one have bootstrap_expect.
func (w *world) bootstrapServers(binary string) {
	released := binary == releasedBinaryName
	w.expects = w.random.IntN(2) == 0 || released
	w.members = []*host{w.newServer(binary), w.newServer(binary), w.newServer(binary)}
	w.members[w.random.IntN(3)].agent.expects = true
	waiting := w.members
	if w.suffers(someHosts) {
		w.boot(waiting[:2]...)
		w.acceptNothing("only two of three servers have started", waiting[:2]...)
		waiting = waiting[2:]
	}
	w.launch(waiting...)
	if released { // it acknowledges writes with one voter
		w.checkPeers()
		return
	}
	w.eventually("offer %s probe/first", w.admin())
	const line = "v1 %s operator/raft/configuration"
	voters := 0
	for _, s := range readJSON[raftConfiguration](&w.shell, line, w.admin()).Servers {
		if s.Voter {
			voters++
		}
	}
	if voters < 3 {
		w.record("must is '[.Servers[] | select(.Voter)] | length == 3' "+line, w.admin())
		failf("the new cluster has acknowledged a write with %d voters", voters)
	}
}

// checkConsul tests the invariants of the Consul mode.
func (w *world) checkConsul() {
	w.checkPeers()
	w.checkData()
	for _, h := range w.members {
		w.awaitGossip(h, true, w.members...)
	}
	w.checkTokens()
	w.checkTLS()
	w.checkCleared()
	for _, h := range w.members {
		if !h.released {
			w.unrecorded(func() { w.eventually("healthy %s", h) })
		}
	}
}

// raftConfiguration is the answer to /v1/operator/raft/configuration.
type raftConfiguration struct {
	Servers []struct {
		ID, Node, Address string
		Leader, Voter     bool
	}
}

// checkPeers waits until every member knows exactly the model's members, all as voters. If the
// cluster requires TLS, it also does what the operator has to do for new servers.
func (w *world) checkPeers() {
	w.approveServers()
	var addresses, servers []string
	for _, h := range w.members {
		addresses, servers = append(addresses, h.agent.address()), append(servers, h.agent.node+" "+h.agent.address()+" true")
	}
	same := func(have, want []string) bool {
		for _, h := range w.members {
			if !h.Running() {
				failf("the process on %s has exited:\n%s", h, h.log())
			}
		}
		return slices.Equal(slices.Sorted(slices.Values(have)), slices.Sorted(slices.Values(want)))
	}
	filter := func(list []string) string { return fmt.Sprintf(`sort == (["%s"] | sort)`, strings.Join(list, `", "`)) }
	for _, h := range w.members {
		awaitJSON(&w.shell, fmt.Sprintf("v1 %s status/peers", h), filter(addresses), func(have []string) bool { return same(have, addresses) })
	}
	if slices.ContainsFunc(w.members, func(h *host) bool { return h.released }) {
		return
	}
	line := fmt.Sprintf("v1 %s operator/raft/configuration", w.admin())
	awaitJSON(&w.shell, line, `[.Servers[] | "\(.Node) \(.Address) \(.Voter)"] | `+filter(servers), func(c raftConfiguration) bool {
		var have []string
		for _, s := range c.Servers {
			have = append(have, fmt.Sprint(s.Node, " ", s.Address, " ", s.Voter))
		}
		return same(have, servers)
	})
	w.exportRoots()
}

const gossipAlive = 1

// awaitGossip waits until an agent sees that all of some hosts are alive, or that none is. The port
// distinguishes a replacement from its crashed namesake, which still appears alive for some seconds.
func (w *world) awaitGossip(on *host, alive bool, hosts ...*host) {
	type member struct {
		Name         string
		Port, Status int
	}
	var filters []string
	for _, h := range hosts {
		filters = append(filters, fmt.Sprintf(`any(.[]; .Name == "%s" and .Port == %d and .Status == %d) == %t`, h.agent.node, h.agent.gossip, gossipAlive, alive))
	}
	awaitJSON(&w.shell, fmt.Sprintf("v1 %s agent/members", on), strings.Join(filters, " and "), func(members []member) bool {
		return !slices.ContainsFunc(hosts, func(h *host) bool {
			return slices.Contains(members, member{h.agent.node, h.agent.gossip, gossipAlive}) != alive
		})
	})
}

// consulEntry is a Consul KV entry, or an operation on entries.
type consulEntry struct {
	Verb        string `json:",omitempty"`
	Key         string
	Value       []byte `json:",omitempty"`
	ModifyIndex int64  `json:",omitempty"`
}

// transact runs a transaction of one operation. Unlike a plain request, it returns the index.
func (h *host) transact(operation consulEntry) (entries []consulEntry, err error) {
	var answer struct{ Results []struct{ KV consulEntry } }
	err = h.call(http.MethodPut, "/v1/txn?consistent", []map[string]consulEntry{{"KV": operation}}, &answer)
	for _, r := range answer.Results {
		entries = append(entries, r.KV)
	}
	return entries, err
}

func (h *host) putConsul(key string) (int64, error) {
	entries, err := h.transact(consulEntry{Verb: "set", Key: key, Value: valueOf(key)})
	if err != nil {
		return 0, err
	}
	if len(entries) != 1 {
		return 0, fmt.Errorf("%s answers a write with %d entries", h, len(entries))
	}
	return entries[0].ModifyIndex, nil
}

func (h *host) readConsul() (data, error) {
	entries, err := h.transact(consulEntry{Verb: "get-tree", Key: "data/"})
	found := data{}
	for _, e := range entries {
		if !bytes.Equal(e.Value, valueOf(e.Key)) {
			failf("%s serves %.40q (%d bytes) as the value of %q", h, e.Value, len(e.Value), e.Key)
		}
		found[e.Key] = e.ModifyIndex
	}
	return found, err
}
