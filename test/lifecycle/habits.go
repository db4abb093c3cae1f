package lifecycle

import (
	_ "embed"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

// This file has what the etcd and Consul modes share: their operators bring habits from another
// product, and type that product's commands.

//go:embed habits.sh
var habitsPrelude string

// The mishaps that steps act out themselves.
const (
	someHosts          = "some-hosts"          // the step is applied to only some hosts
	differentSnapshots = "different-snapshots" // one host restores a newer snapshot than the others
	restoredAlone      = "restored-alone"      // each host restores a single-member cluster
	lateHost           = "late-host"           // the last host starts well after the others
	lostReturns        = "lost-returns"        // a removed or lost member restarts with its data
	formerServersMeet  = "former-servers-meet" // servers that left start while the cluster is down
	replacementsFirst  = "replacements-first"  // new servers start before quorum is restored
)

// habitMishaps are the mishaps of both modes.
var habitMishaps = []*mishap{
	listed(mishap{name: "repeated", perform: (*world).repeated}, 1),
	listed(mishap{name: "interrupted", perform: (*world).interrupted}, 1),
	listed(mishap{name: "on-every-host", perform: (*world).onEveryHost}, 2),
	listed(mishap{name: "done-twice", twice: true}, 1),
	listed(mishap{name: "killed-during-start", started: (*world).killedDuringStart}, 1),
	listed(mishap{name: someHosts}, 3),
	listed(mishap{name: lateHost}, 3),
	listed(mishap{name: lostReturns}, 2),
}

// endsLegacy reports whether a step leaves a binary that is not under test.
func endsLegacy(s situation, t *step) bool { return t.after(s).legacy() }

func modern(s situation) bool { return !s.legacy() }

func onReleased(s situation) bool { return s.released }

// some returns at least one of the hosts, in any order.
func (w *world) some(hosts []*host) []*host { return w.shuffled(hosts)[:1+w.random.IntN(len(hosts))] }

func (w *world) shuffled(hosts []*host) []*host {
	hosts = slices.Clone(hosts)
	w.random.Shuffle(len(hosts), func(i, j int) { hosts[i], hosts[j] = hosts[j], hosts[i] })
	return hosts
}

func without(hosts []*host, excluded ...*host) []*host {
	return slices.DeleteFunc(slices.Clone(hosts), func(h *host) bool { return slices.Contains(excluded, h) })
}

// equip installs a binary, which is given as a path after a dollar sign.
func (w *world) equip(binary string, hosts ...*host) {
	for _, h := range hosts {
		w.must(`install_binary %s "$%s"`, h, binary)
		h.released, h.etcd = binary == releasedBinaryName, binary == etcdBinaryName
	}
}

const (
	todayBinaryName    = "TODAY"
	releasedBinaryName = "RELEASED"
	etcdBinaryName     = "TOOLS/etcd"
)

func binaryOf(s situation) string {
	switch {
	case s.released:
		return releasedBinaryName
	case s.etcd:
		return etcdBinaryName
	}
	return todayBinaryName
}

// unit returns the arguments with which the service manager starts a host.
func (w *world) unit(h *host) string {
	if h.agent != nil {
		return w.agentArguments(h)
	}
	return fmt.Sprintf("$(etcd_flags %s) --data-dir $W/%s %s", h, h.data, h.initial)
}

// boot starts hosts without a mishap.
func (w *world) boot(hosts ...*host) {
	for _, h := range hosts {
		w.start(h, w.unit(h))
	}
}

// launch starts hosts in a way that a mishap can disturb.
func (w *world) launch(hosts ...*host) { w.launchWith("", hosts...) }

func (w *world) launchWith(flags string, hosts ...*host) {
	for i, h := range hosts {
		if w.suffers(lateHost) && i > 0 && i == len(hosts)-1 {
			w.must("sleep 8") // long enough for a majority to begin
		}
		w.start(h, w.unit(h)+" "+flags)
	}
	if w.mishap.started != nil {
		w.mishap.started(w, hosts)
	}
}

// halt stops or kills hosts.
func (w *world) halt(hosts ...*host) {
	if w.random.IntN(2) == 0 {
		w.stop(hosts...)
	} else {
		w.crash(hosts...)
	}
}

// restartAll ends all members, and starts them in any order.
func (w *world) restartAll() {
	w.halt(w.shuffled(w.members)...)
	w.launch(w.shuffled(w.members)...)
}

// settles waits until all hosts serve or one has exited, and returns that host or nil.
func (w *world) settles(hosts ...*host) (exited *host) {
	var anyExited, allServe []string
	for _, h := range hosts {
		anyExited, allServe = append(anyExited, "exited "+h.name), append(allServe, "serves "+h.name)
	}
	w.awaitQuickly(fmt.Sprintf("eval '%s || { %s; }'", strings.Join(anyExited, " || "), strings.Join(allServe, " && ")), func() error {
		for _, h := range hosts {
			if !h.Running() {
				exited = h
				return nil
			}
		}
		for _, h := range hosts {
			if _, err := h.read(); err != nil {
				return fmt.Errorf("%s neither serves nor exits: %w\n%s", h, err, h.log())
			}
		}
		return nil
	})
	return exited
}

// awaitRefusal fails unless one of the hosts exits with an error whose text matches a pattern.
func (w *world) awaitRefusal(reason, pattern string, hosts ...*host) {
	h := w.settles(hosts...)
	if h == nil {
		w.record("refused serves %s", hosts[0])
		failf("%s, but %s serves", reason, hosts[0])
	}
	w.checkRefusal(h, pattern)
}

func (w *world) checkRefusal(h *host, pattern string) {
	if code := h.Cmd.ProcessState.ExitCode(); code != 1 {
		failf("the start on %s was refused with the exit code %d:\n%s", h, code, h.log())
	}
	if !w.may("logged %s '%s'", h, pattern).ok() {
		w.record("[ $? = 0 ] || fault 'the refusal does not say why'")
		failf("the refusal on %s does not mention %q:\n%s", h, pattern, h.log())
	}
}

// freeze notes the files in a directory, and returns the function that fails if they have changed.
func (w *world) freeze(dir string) (unchanged func()) {
	file := w.newFile("contents")
	w.must("contents %s >%s", dir, file)
	return func() { w.must("unchanged %s %s", dir, file) }
}

// watchRounds is how often hosts are offered a write, about once a second, while they might form a
// cluster of their own. A slow machine can only make the test miss that.
const watchRounds = 4

func (w *world) watch(hosts []*host, offer func(h *host, key string)) {
	for range watchRounds {
		if !slices.ContainsFunc(hosts, (*host).Running) {
			return
		}
		for _, h := range hosts {
			w.probes++
			offer(h, fmt.Sprintf("probe/%d", w.probes))
		}
		w.must("sleep 0.5")
	}
}

// acceptNothing fails if one of the hosts accepts a write.
func (w *world) acceptNothing(reason string, hosts ...*host) {
	w.watch(hosts, func(h *host, key string) { w.refused(reason, "offer %s %s", h, key) })
}

// acceptNothingElse fails if one of the hosts accepts a write that does not reach the cluster.
func (w *world) acceptNothingElse(hosts ...*host) {
	w.watch(hosts, func(h *host, key string) {
		if w.may("offer %s %s", h, key).ok() {
			w.shares(h, key, w.admin())
		}
	})
}

// shares fails unless a member has the key that a host has accepted.
func (w *world) shares(h *host, key string, member *host) {
	w.record("[ $? != 0 ] || await has %s %s", member, key)
	w.unrecorded(func() {
		w.await(fmt.Sprintf("has %s %s", member, key), func() error {
			if !w.ask("has %s %s", member, key).ok() {
				return fmt.Errorf("%s has accepted %s, which %s lacks: there are two clusters", h, key, member)
			}
			return nil
		})
	})
}

// checkData tests the invariants about data: every member has all acknowledged writes, including
// one that was made after the step, and nothing that has to be kept was deleted.
func (w *world) checkData() {
	for _, h := range w.members {
		w.read(h) // fails at once if the member has exited
	}
	w.awaitWrites(1)
	written := w.acknowledged()
	w.unrecorded(func() {
		for _, h := range w.members {
			w.expect(h, w.history, atLeast(written))
		}
		w.checkKept()
	})
}

// keepsake is a file or directory that Holdfast may rename, but not delete.
type keepsake struct {
	what, line string // line is a command that succeeds while it exists
}

// keep notes a keepsake on a host.
func (w *world) keep(h *host, what, path string) {
	w.must("test -e %s", path)
	ref := w.observe("fingerprint", "fingerprint "+path)
	w.kept = append(w.kept, keepsake{
		what: fmt.Sprintf("%s, which was %s in step %d,", what, path, w.step),
		line: fmt.Sprintf(`keeps %s %s "%s"`, h, filepath.Base(path), ref),
	})
}

func (w *world) checkKept() {
	for _, k := range w.kept {
		if !w.run("must ", k.line).ok() {
			failf("%s was deleted or changed", k.what)
		}
	}
}

// destroy runs a command with which the operator deletes files, perhaps keepsakes too.
func (w *world) destroy(format string, args ...any) {
	w.unrecorded(w.checkKept)
	w.must(format, args...)
	w.kept = slices.DeleteFunc(w.kept, func(k keepsake) bool { return !w.ask("%s", k.line).ok() })
}

// snapshot is a file that the operator saved with the other product's command.
type snapshot struct {
	file    string
	history *history
	span    span
	step    int
	acls    bool // ACLs were enabled
}

// saveSnapshot runs a command that ends with the name of a new snapshot file.
func (w *world) saveSnapshot(program, arguments string) *snapshot {
	s := &snapshot{file: w.newFile("snapshot"), history: w.history, step: w.step, acls: w.acls}
	s.span.least = w.acknowledged()
	if r := w.perform(command{host: w.admin(), program: program, arguments: arguments + " " + s.file}); !r.ok() {
		failf("no snapshot was saved; %s", r)
	}
	w.awaitWrites(2) // the first may have been sent before the command ended
	s.span.most = w.acknowledged()
	w.expect(w.admin(), w.history, atLeast(s.span.most)) // shows which unanswered writes it may contain
	return s
}

// quietly runs a part of a step without the step's mishap.
func (w *world) quietly(part func()) {
	planned := w.mishap
	w.mishap = new(mishap)
	part()
	w.mishap = planned
}

// loseMajority crashes all members but the first few, and returns them with the newest revision
// that the survivors are known to have. In every second case the survivors stop first and lag.
func (w *world) loseMajority(survivors int) (lost []*host, kept bound) {
	all := w.shuffled(w.members)
	kept = w.acknowledged()
	for _, h := range all[:survivors] {
		w.read(h) // it has applied all up to kept
	}
	left, lost := all[:survivors], all[survivors:]
	if lagging := w.random.IntN(2) == 0; lagging && len(lost) > len(all)/2 {
		w.members = lost
		w.resumeWrites()
		w.stop(left...)
		w.awaitWrites(3)
	}
	w.crash(lost...)
	w.members = left
	w.pauseWrites()
	return lost, kept
}

// upgradeMembers installs today's binary on one member after the other. In every second case the
// operator finishes the upgrade, and otherwise later steps run at the previous feature level.
func (w *world) upgradeMembers(between func()) {
	for _, h := range w.shuffled(w.members) {
		w.stop(h)
		w.equip(todayBinaryName, h)
		w.launch(h)
		w.read(h)
		w.awaitWrites(1)
		between()
	}
	if w.random.IntN(2) == 0 {
		w.eventually("on %s upgrade finish --endpoints $(url %[1]s)", w.admin())
	}
}
