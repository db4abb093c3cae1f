package lifecycle

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
)

// clusterStatus is the output of `holdfast status`.
type clusterStatus struct {
	Cluster, Member string
	Leader          string
	Generation      string
	FeatureLevel    int
	Members         []struct {
		ID, Name         string
		Learner, Answers bool
	}
	Needs, Advice []statusNeed
}

// statusNeed is a problem or a recommendation.
type statusNeed struct{ Reason, What, Remedy string }

func statusLine(h *host) string {
	return fmt.Sprintf("on %s status --endpoints $(url %[1]s) -o json", h)
}

func (w *world) status(h *host) clusterStatus {
	return readJSON[clusterStatus](&w.shell, "%s", statusLine(h))
}

// awaitProblem waits until a member's status reports a problem with the reason, or no longer does.
func (w *world) awaitProblem(h *host, reason string, reported bool) {
	filter := fmt.Sprintf(`any(.needs[]; .reason == "%s") == %v`, reason, reported)
	awaitJSON(&w.shell, statusLine(h), filter, func(s clusterStatus) bool {
		return reported == slices.ContainsFunc(s.Needs, func(n statusNeed) bool { return n.Reason == reason })
	})
}

// acceptLostWrites requires that the status reports the backed-up writes that a member has lost, and
// then follows the remedy that keeps the cluster.
func (w *world) acceptLostWrites(h *host) {
	if !w.backups.scheduled || h.released || w.status(h).FeatureLevel < int(state.HistoryLevel) {
		return
	}
	w.awaitProblem(h, problem.WritesLost.Reason, true)
	w.refused("the backups have writes that the cluster lost", "on %s status --check", h)
	w.eventually("on %s backup schedule --supersede", h)
	w.awaitProblem(h, problem.WritesLost.Reason, false)
}

// check tests the invariants. When it returns, the backups and the standbys have all that the step
// did.
func (w *world) check() {
	if w.listed {
		w.updateList()
	}
	w.checkDiscovery()
	w.checkDeclarations()
	w.encrypt()
	w.awaitWrites(1)
	written, now := w.acknowledged(), w.now()
	w.unrecorded(func() {
		for _, h := range w.members {
			w.expect(h, w.history, atLeast(written))
		}
		w.awaitAgreement()
		w.checkOneWriter()
		w.checkLedger(w.admin())
		for _, h := range w.members[1:] {
			w.checkSubjects(h)
		}
		w.backups.code = w.codeInForce()
		w.checkProvider()
		w.checkConsole()
	})
	for _, h := range w.standbys {
		w.awaitStandby(h, now)
	}
	if w.backups.scheduled {
		w.checkSchedule(written, now)
	}
	w.awaitTrackers()
	w.checkStatus()
	w.checkCleared()
}

// awaitAgreement waits until the members agree on the voters, the leader and the applied index.
func (w *world) awaitAgreement() {
	w.awaitQuickly("true", clustertest.Agreement(len(w.members), func() (views []clustertest.View, err error) {
		for _, h := range w.members {
			view, err := clustertest.EtcdView(func(path string, out any) error { return h.call(http.MethodPost, path, struct{}{}, out) })
			if err != nil {
				return nil, err
			}
			views = append(views, view)
		}
		return views, nil
	}))
}

// checkOneWriter fails if a standby or a former cluster accepts a write beside the cluster.
func (w *world) checkOneWriter() {
	var writable []*host
	for _, cluster := range append([][]*host{w.members, w.former.members}, slices.Collect(slices.Chunk(w.standbys, 1))...) {
		if i := slices.IndexFunc(cluster, accepts); i >= 0 {
			writable = append(writable, cluster[i])
		}
	}
	if len(writable) > 1 {
		w.record("accepts %s && refused accepts %s", writable[0], writable[1])
		failf("%s and %s belong to different clusters, and both accept writes", writable[0], writable[1])
	}
}

func accepts(h *host) bool {
	if !h.Running() {
		return false
	}
	h.disconnect() // a connection from before a restart would fail
	_, err := h.put("probe")
	return err == nil
}

// plaintext is what the test encrypts with KMS keys.
const plaintext = "a data encryption key"

// encrypt adds a ciphertext to the ledger if the current KMS key has none.
func (w *world) encrypt() {
	request := fmt.Sprintf(`api %s kms/encrypt -d '{"plaintext":"%s"}'`, w.admin(), base64.StdEncoding.EncodeToString([]byte(plaintext)))
	key := readJSON[struct{ KeyID string }](&w.shell, "%s", request).KeyID
	if !slices.ContainsFunc(w.ledger.ciphertexts, func(c ciphertext) bool { return c.key == key }) {
		file := w.newFile("ciphertext")
		w.eventually("%s -o %s", request, file)
		w.ledger.ciphertexts = append(w.ledger.ciphertexts, ciphertext{file, key, w.step})
	}
}

// checkLedger fails if the cluster on a host accepts a revoked credential, has lost a KMS key, or
// gives a subject other permissions than the model does.
func (w *world) checkLedger(h *host) {
	for _, c := range w.ledger.ciphertexts {
		var answer struct{ Plaintext []byte }
		line := fmt.Sprintf("api %s kms/decrypt -d @%s", h, c.file)
		w.await(line, func() error {
			r := w.ask("%s", line)
			if !r.ok() && !r.decode(new(any)) {
				return fmt.Errorf("%s does not answer; %s", h, r)
			}
			if !r.decode(&answer) || string(answer.Plaintext) != plaintext {
				failf("%s cannot decrypt what the KMS key %s encrypted in step %d; %s", h, c.key, c.step, r)
			}
			return nil
		})
	}
	for _, c := range w.ledger.certificates {
		if !c.revoked {
			continue
		}
		reason := fmt.Sprintf("%s was revoked in step %d", c.name, c.changed)
		dirs := []string{c.name}
		if c.renewed && !h.released {
			dirs = append(dirs, c.name+"/previous")
		}
		for _, dir := range dirs {
			if r := w.refused(reason, "on desk %s", w.renewal(c, dir, h)); strings.Contains(r.stderr, "connection refused") {
				failf("the renewal of %s did not reach %s; %s", dir, h, r)
			}
			if c.authority == "admin" {
				w.refused(reason, "on %s status --endpoints $(url %[1]s) --cert %s/cert.pem --key %[2]s/key.pem", h, dir)
			}
		}
	}
	if !h.released {
		w.checkCredentials(h)
		w.checkSubjects(h)
	}
}

// standbyStatus is the output of `holdfast standby status`.
type standbyStatus struct {
	State, Cluster, Successor string
	Covered                   time.Time
}

func standbyLine(h *host) string {
	return fmt.Sprintf("on %s standby status --data-dir %[1]s/data", h)
}

// awaitStandby waits until a standby has everything up to a time, and is ready for a failover.
func (w *world) awaitStandby(h *host, since instant) {
	w.awaitStandbyCopy(h, since)
	if !h.released {
		w.unrecorded(func() { w.eventually("%s --check", standbyLine(h)) })
	}
}

// awaitStandbyCopy waits until a standby reports that it has everything up to a time.
func (w *world) awaitStandbyCopy(h *host, since instant) {
	filter := fmt.Sprintf(`.state == "following" and .cluster == "%s" and .covered > "%s"`, w.history.ref, since.ref)
	awaitJSON(&w.shell, standbyLine(h)+" -o json", filter, func(s standbyStatus) bool {
		if !h.Running() {
			failf("the standby on %s has exited:\n%s", h, h.log())
		}
		return s.State == "following" && s.Cluster == w.history.cluster && s.Covered.After(since.Time)
	})
}

// checkStatus requires that `holdfast status --check` passes, now that all invariants hold. Where
// it names a problem, its remedy has to solve that problem.
func (w *world) checkStatus() {
	if w.ask("on %s status --check", w.admin()).ok() {
		return
	}
	for _, need := range w.status(w.admin()).Needs {
		if need.Reason == problem.WritesLost.Reason && strings.Contains(need.Remedy, "forget former") { // takeOverLost accepts its own loss
			failf("the status reports the lost writes of a failover that lost none: %s", need.What)
		}
		w.followRemedy(w.admin(), need)
		if strings.Contains(need.Remedy, "`holdfast rotate ca --finish`") {
			w.endPreviousRoot()
		}
	}
	line := fmt.Sprintf("on %s status --check", w.admin())
	w.unrecorded(func() {
		w.await(line, func() error {
			r := w.ask("%s", line)
			if r.ok() {
				return nil
			}
			if needs := w.status(w.admin()).Needs; len(needs) > 0 && len(slices.DeleteFunc(needs, namesProbes)) == 0 {
				return nil
			}
			return fmt.Errorf("`%s` fails with %s", line, r)
		})
	})
}

// namesProbes reports whether a problem concerns only the agent certificates in the ledger. The test
// calls with them like an agent that is not enrolled and soon loses contact.
func namesProbes(need statusNeed) bool {
	return strings.HasPrefix(need.What, "these Consul agents are not enrolled") && !strings.Contains(need.What, `"agent`)
}
