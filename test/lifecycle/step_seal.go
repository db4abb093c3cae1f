package lifecycle

import (
	"fmt"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/store/state"
)

// keyProvider is the service or device to which the step move-to-provider moves the KEKs. All hosts
// share it.
type keyProvider struct {
	location    string // as in --seal-kek; empty: the step starts a second Holdfast cluster
	stop, start func()
	inUse       bool // new hosts use it
}

// kind returns the prefix of the provider's locations and slots.
func (p keyProvider) kind() string { return p.location[:strings.Index(p.location, ":")+1] }

// startKeeper starts another Holdfast cluster with its KMS plugin as the key provider.
func (w *world) startKeeper() {
	keeper, plugin := w.namedHost("keeper", false), w.namedHost("plugin", false)
	w.serve(keeper, "")
	w.must("on keeper kms enroll members --out plugin/identity")
	w.start(plugin, "kms --listen unix://$W/plugin/socket --identity plugin/identity")
	w.eventually("test -S plugin/socket")
	w.provider = keyProvider{
		location: "kms:$W/plugin/socket",
		stop:     func() { w.crash(keeper) },
		start:    func() { w.serve(keeper, "") },
	}
}

// sealTarget returns the flags that select the keys of a member or a standby.
func (w *world) sealTarget(h *host) string {
	if slices.Contains(w.standbys, h) {
		return fmt.Sprintf("--endpoints unix://$(admin_socket %s)", h)
	}
	return fmt.Sprintf("--endpoints $(url %s)", h)
}

func (w *world) sealLine(h *host) string {
	return fmt.Sprintf("on %s seal status %s -o json", h, w.sealTarget(h))
}

// rotateSeal runs action, and waits until each host has destroyed its previous data keys. With kek
// set, the slot of each host's key file must be gone too.
func (w *world) rotateSeal(hosts []*host, kek bool, action func()) {
	w.reachLevel(state.SealLevel)
	before := map[*host]admintypes.SealState{}
	for _, h := range hosts {
		before[h] = readJSON[admintypes.SealState](&w.shell, "%s", w.sealLine(h))
	}
	action()
	for _, h := range hosts {
		filter := fmt.Sprintf(".generations[0].number > %d and .reencryption == null and .pending == null", before[h].Generation)
		after := awaitJSON(&w.shell, w.sealLine(h), filter, func(s admintypes.SealState) bool {
			return len(s.Generations) == 1 && s.Generation > before[h].Generation && s.Reencryption == nil && s.Pending == nil
		})
		for _, old := range before[h].Slots {
			if kek && strings.HasPrefix(old.Key, "file:") && slices.ContainsFunc(after.Slots, func(s admintypes.SealSlot) bool { return s.ID == old.ID && s.Key == old.Key }) {
				failf("the previous KEK of %s still has its slot: %+v", h, after.Slots)
			}
		}
		w.must("on %s seal verify %s", h, w.sealTarget(h))
	}
}

func (w *world) rotateDataKeys() {
	w.rotateSeal(w.members, false, func() { w.administer("rotate data-keys --all-members") })
}

// rotateKEK gives each member a new key file, or rewrites the slot of its provider.
func (w *world) rotateKEK() {
	w.rotateSeal(w.members, true, func() { w.administer("rotate kek --all-members") })
}

// moveToProvider moves the KEKs of the members and standbys to the provider. Hosts that are set up
// later get a copy of the admin's KEK source, and so never have a key file. An operator may
// repeat the move.
func (w *world) moveToProvider() {
	if w.provider.location == "" {
		w.startKeeper()
	}
	for _, h := range w.hosts {
		h.fileKEK = h.fileKEK || !w.provider.inUse
	}
	w.moveHosts(slices.Concat(w.members, w.standbys))
	file, _ := strings.CutPrefix(readJSON[admintypes.SealState](&w.shell, "%s", w.sealLine(w.admin())).Key, "file:")
	w.must("cp -f %s source", w.portable(file))
	w.refused("the key file must not contain a key after the move", "grep -q holdfast-kek-1: source")
	w.provider.inUse = true
}

func (w *world) moveHosts(hosts []*host) {
	moving := slices.DeleteFunc(slices.Clone(hosts), func(h *host) bool { return !h.fileKEK })
	w.rotateSeal(moving, true, func() {
		for _, h := range hosts {
			c := command{host: h, arguments: fmt.Sprintf(`rotate kek --to "%s" %s`, w.provider.location, w.sealTarget(h))}
			c.arguments += " --recovery-file " + w.createSealCode(h) // also for hosts that copy the source
			w.followHints(h, w.perform(c).text())
			h.fileKEK = false
		}
	})
}

// createSealCode returns a file with a new recovery code for the keyring of a host.
func (w *world) createSealCode(h *host) string {
	file := w.newFile("seal-code")
	w.must("on %s seal recovery create %s >%s", h, w.sealTarget(h), file)
	return file
}

// providerOutage stops the provider. The members have to report that and continue to serve, and a
// member that restarts has to wait until the provider is back.
func (w *world) providerOutage() {
	// After a fail-back, the hosts of the former cluster may still have key files.
	w.moveHosts(slices.DeleteFunc(slices.Clone(w.members), func(h *host) bool { return !h.fileKEK }))
	w.record("# The key provider stops.")
	w.provider.stop()
	filter := fmt.Sprintf(`any(.needs[]; .reason == "%s")`, problem.KeyProviderUnavailable.Reason)
	awaitJSON(&w.shell, statusLine(w.admin()), filter, func(s clusterStatus) bool {
		return slices.ContainsFunc(s.Needs, func(n statusNeed) bool { return n.Reason == problem.KeyProviderUnavailable.Reason })
	})
	w.awaitWrites(3)
	since := w.now()
	for _, h := range w.standbys {
		w.awaitStandbyCopy(h, since)
	}
	if w.backups.scheduled {
		w.awaitCovered(since)
	}

	h := w.members[w.random.IntN(len(w.members))]
	w.crash(h)
	w.start(h, fmt.Sprintf("server $(flags %s)", h))
	w.eventually("logged %s 'waiting for the key provider'", h)
	w.record("# The key provider starts.")
	w.provider.start()
	w.read(h)
	w.awaitMembers()
}

// checkProvider fails if a key file opens a member or standby that has to depend on the provider.
func (w *world) checkProvider() {
	if !w.provider.inUse {
		return
	}
	for _, h := range slices.Concat(w.members, w.standbys) {
		if h.fileKEK {
			continue
		}
		filter := fmt.Sprintf(`any(.keySlots[]; .inUse) and all(.keySlots[]; .recovery or (.key | startswith("%s")))`, w.provider.kind())
		awaitJSON(&w.shell, w.sealLine(h), filter, func(s admintypes.SealState) bool {
			return slices.ContainsFunc(s.Slots, func(s admintypes.SealSlot) bool { return s.InUse }) &&
				!slices.ContainsFunc(s.Slots, func(s admintypes.SealSlot) bool { return !s.Recovery && !strings.HasPrefix(s.Key, w.provider.kind()) })
		})
	}
}
