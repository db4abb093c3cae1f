package faults

import (
	"errors"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// killDuring kills a member, the one that leads or any, while l makes progress, and starts it again.
func (h *allAPIs) killDuring(l *task, leader bool) {
	h.T.Helper()
	h.progress(l, 5, "before the kill")
	victim := h.rng.IntN(clusterSize)
	if leader {
		victim = slices.Index(h.Members, h.Leader())
	}
	h.kill(victim)
	h.progress(l, 3, "while a member is down")
	h.start(victim)
	h.Members[victim].AwaitReady()
	h.progress(l, 3, "after the kill")
}

func (h *allAPIs) kill(victim int) {
	h.kills++
	h.down = victim
	h.Members[victim].Kill()
}

// killDuringReencryption rotates the encryption key and kills a member while everything is encrypted anew.
func (h *allAPIs) killDuringReencryption(round int) {
	h.T.Helper()
	h.store.fill()
	h.newKey()
	declares := h.rng.IntN(clusterSize)
	h.kill(declares)
	h.start(declares)
	h.Members[declares].AwaitReady()
	victim := 0 // who is asked first
	if round%2 == 1 {
		victim = slices.Index(h.Members, h.Leader())
	}
	first := h.spawn(h.Admin, "seal", "reencrypt", "--endpoints", strings.Join(h.Endpoints(), ","))
	first.AwaitLog(" keys scanned")
	half := strings.TrimSpace(first.Log.String())
	h.kill(victim)
	<-first.Done()
	h.start(victim)
	h.Members[victim].AwaitReady()
	testkit.Eventually(h.T, "the re-encryption finishes", func() error {
		out, err := h.runCommand("seal", "reencrypt")
		if err == nil && !strings.Contains(out, "all values are readable and none is stale") {
			err = errors.New(out)
		}
		return err
	})
	h.store.current.Store(int64(len(h.keys)))
	h.T.Logf("re-encrypted for key%d; member %d was killed after %q, and that run ended with %v", len(h.keys), victim, half, first.Wait())
}

// runCommand runs a command of the binary against all members.
func (h *allAPIs) runCommand(args ...string) (string, error) {
	return h.Run(append(args, "--endpoints", strings.Join(h.Endpoints(), ","))...)
}

// killOthers kills the agent and the plugin in the middle of what goes through them.
func (h *allAPIs) killOthers() {
	h.T.Helper()
	h.progress(h.discovery.services, 6, "before the agent was killed")
	h.agent.Kill()
	h.agent = h.spawn(h.app, h.agentArgs...)
	h.plugin.Kill()
	h.plugin = h.spawn(h.app, h.pluginArgs...)
	h.progress(h.discovery.services, 9, "after the agent was killed")
	h.progress(h.authority.kms, 3, "after the plugin was killed")
}
