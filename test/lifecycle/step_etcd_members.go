package lifecycle

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// reconfigure runs an `etcdctl member` command until it succeeds or says that it is done already.
// A cluster refuses changes until its members have been connected for some seconds.
func (w *world) reconfigure(done, format string, args ...any) {
	w.perform(command{
		host: w.admin(), program: "ctl", arguments: "member " + fmt.Sprintf(format, args...),
		done: func(r result) bool { return r.ok() || strings.Contains(r.stderr, done) },
	})
}

func (w *world) memberID(h *host) string {
	return w.observe("member", fmt.Sprintf("member_id %s %s", w.admin(), h))
}

// enrol adds a stopped host to the cluster, and starts it. Every second time it is a learner first.
func (w *world) enrol(h *host) {
	// An only member has no quorum after it has added a voter, and could not answer a repetition.
	learner := w.random.IntN(2) == 0 || len(w.members) == 1 && w.mishap.perform != nil
	w.reconfigure("Peer URLs already exists", "add %s --peer-urls $(peer %[1]s) --learner=%t", h, learner)
	all := append(slices.Clone(w.members), h)
	h.initial = initialCluster(all...) + " --initial-cluster-state existing"
	w.launch(h)
	if learner {
		id := w.memberID(h)
		w.quietly(func() {
			w.perform(command{host: w.admin(), program: "ctl", arguments: "member promote " + id, done: func(r result) bool {
				if !h.Running() {
					failf("the process on %s has exited:\n%s", h, h.log())
				}
				return r.ok() || strings.HasSuffix(strings.TrimSpace(r.stderr), "can only promote a learner member")
			}})
		})
	}
	w.read(h)
	w.members = all
}

// expel removes a host that the model no longer counts. If it runs, it has to exit.
func (w *world) expel(h *host) {
	w.reconfigure("member not found", "remove %s", w.memberID(h))
	w.awaitExit(h)
}

func (w *world) addMember() { w.enrol(w.newEtcdHost(binaryOf(w.situation()))) }

func (w *world) removeMember() {
	h := w.spare()
	w.expel(h)
	if w.suffers(lostReturns) {
		w.comesBack(h)
	}
}

// comesBack starts a member that is no longer in the cluster, with its data and its unit.
func (w *world) comesBack(h *host) {
	w.boot(h)
	w.acceptNothing("the member was removed", h)
	w.crash(h)
}

// removeAndAdd resets a member the way that etcd's operators do.
func (w *world) removeAndAdd() {
	h := w.spare()
	if w.random.IntN(2) == 0 && len(w.members) > 1 { // then it does not learn of its removal
		w.halt(h)
		w.checkReported(h)
	}
	w.expel(h)
	w.destroy("rm -rf %s/member", h.data)
	w.keep(h, "the data of the removed member", h.data+"/log")
	w.enrol(h)
}

// deleteMemberDir deletes member/ on some hosts, which would make etcd forget everything.
func (w *world) deleteMemberDir() {
	hosts := w.some(w.members)
	w.stop(hosts...)
	for _, h := range hosts {
		w.destroy("rm -rf %s/member", h.data)
	}
	w.launch(hosts...)
}

// staleMemberDir copies the member/ of an etcd that has run into a data directory. The start has to
// stop until the operator moves that directory away.
func (w *world) staleMemberDir() {
	old := w.newEtcdHost(etcdBinaryName)
	old.initial = initialCluster(old)
	w.boot(old)
	w.eventually("offer %s data/stale", old)
	w.stop(old)

	hosts := w.some(w.members)
	w.stop(hosts...)
	for _, h := range hosts {
		w.destroy("rm -rf %s/member", h.data)
		w.must("cp -r --sparse=always %s/member %s/member", old.data, h.data)
		unchanged := w.freeze(h.data)
		w.boot(h)
		w.awaitRefusal("a stale member/ has appeared", "member/|/member", h)
		unchanged()
		w.must("mv %s/member %s", h.data, w.newFile(h.name+"/away"))
	}
	w.boot(hosts...)
}

// kubeadmCopy copies the directory of a running member, as `kubeadm upgrade` does, and later copies
// it back over the directory. The member starts, or names the copy as the cause.
func (w *world) kubeadmCopy() {
	h, copied := w.members[len(w.members)-1], w.newFile("copy")
	w.pauseWrites()
	kept := w.acknowledged()
	w.eventually("copy_running %s %s", h.data, copied)
	w.resumeWrites()
	w.awaitWrites(2)
	if w.random.IntN(2) == 0 {
		w.stop(h)
		w.boot(h)
		w.read(h)
		w.awaitWrites(2)
	}
	w.stop(h)
	alone := len(w.members) == 1
	if alone {
		w.pauseWrites()
	}
	w.must("cp -rf --sparse=always %s/. %s/", copied, h.data)
	w.launch(h)
	if w.settles(h) != nil {
		w.record("exited %s || { echo 'The start was not refused this time.'; exit; }", h)
		w.checkRefusal(h, "older|copy")
		w.must("mv %s %s", h.data, w.newFile(h.name+"/away"))
		if alone {
			w.must("mv %s %s", copied, h.data)
			w.boot(h)
		} else { // the copy does not know what the member has promised since
			w.members = without(w.members, h)
			w.expel(h)
			w.enrol(h)
		}
	}
	if alone {
		w.adopt(w.history, atLeast(kept), h)
	}
}

// forceEtcd loses all members but one, which continues alone.
func (w *world) forceEtcd() {
	const flag = "--force-new-cluster"
	if w.suffers(someHosts) {
		w.forceBesideQuorum(flag)
	}
	lost, kept := w.loseMajority(1)
	h := w.admin()
	w.stop(h)
	w.launchWith(flag, h)
	w.adopt(w.history, atLeast(kept), h)
	w.awaitWrites(1)
	w.stop(h)
	w.boot(h)
	if w.suffers(lostReturns) {
		w.read(h)
		w.comesBack(lost[0])
	}
}

// forceBesideQuorum starts a member with the flag that makes it continue alone, although the
// others answer. It has to refuse, and to start again without the flag.
func (w *world) forceBesideQuorum(flag string) {
	all := w.members
	h := w.spare()
	w.stop(h)
	w.start(h, w.unit(h)+" "+flag)
	w.awaitRefusal("the other members answer", "force-new-cluster", h)
	w.boot(h)
	w.members = all
	w.mode.check(w)
}

// removal matches a command that deletes files below a directory, whose pattern replaces %s.
const removal = `rm -[rf]+( --)?( '?%s/[\w./+:-]+'?)+`

// cleanUp deletes etcd's plain-text files with the commands that `holdfast status` prints.
func (w *world) cleanUp() {
	for _, h := range w.members {
		pattern := regexp.MustCompile(fmt.Sprintf(removal, regexp.QuoteMeta(h.dir)))
		line := fmt.Sprintf("on %s status --endpoints $(url %[1]s)", h)
		if w.ask("plain_text %s", h.data).ok() {
			var commands []string
			w.await(fmt.Sprintf("eval '%s | grep \"rm -\"'", line), func() error {
				r := w.ask("%s", line)
				if commands = pattern.FindAllString(r.stdout, -1); commands == nil {
					return fmt.Errorf("`%s` does not say how to remove etcd's files; %s", line, r)
				}
				return nil
			})
			for _, c := range commands {
				w.destroy("%s", strings.ReplaceAll(w.portable(c), "'", `"`))
			}
		}
		w.refused("the operator did what `holdfast status` says", "plain_text %s", h.data)
		w.await(fmt.Sprintf("eval '! %s | grep \"rm -.*/%s/\"'", line, h), func() error {
			if r := w.ask("%s", line); !r.ok() || pattern.MatchString(r.stdout) {
				return fmt.Errorf("`%s` still reports files that were removed; %s", line, r)
			}
			return nil
		})
	}
	w.imported = false
}
