package consulagent

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"time"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/consul/agent"
)

// clusterTag is the gossip tag that keeps the pools of two clusters apart, although a cluster and
// its successor have the same gossip key.
const clusterTag = "cluster"

// followView keeps an enrolled agent in the gossip pool of its cluster until the agent stops.
func (a *Agent) followView() {
	const warnAfter = 6 // the first attempts may precede the arrival of the gossip key
	retry := wait.Backoff{First: 250 * time.Millisecond, Limit: measurePeriod}
	for failures := 0; ; {
		view, rest := a.enrollment.view.Load(), measurePeriod
		if a.discovery.Load().Agent().Self().Tags[clusterTag] != view.Cluster || a.servedSite != a.site() {
			a.log.Info("switching to another cluster", "cluster", view.Cluster, "datacenter", a.site().Datacenter)
			if err := a.reopenDiscovery(); err != nil {
				a.fail(fmt.Errorf("switching to cluster %s: %w", view.Cluster, err))
				return
			}
		}
		if err := a.joinMembers(view.Gossip); err == nil {
			failures = 0
		} else if rest, failures = retry.Delay(min(failures, warnAfter)), failures+1; failures == warnAfter {
			a.log.Warn("cannot join the gossip of any member; retrying", "error", err)
		}
		select {
		case <-a.ctx.Done():
			return
		case <-a.enrollment.changed:
			failures = 0
			a.findServers() // the call tells the cluster what the agent has adopted
		case <-time.After(rest):
		}
	}
}

// joinMembers joins one of the gossip addresses, unless one of them is alive in the agent's pool.
// An attempt cannot be interrupted, so joinMembers stops early if the agent stops or has a new view.
func (a *Agent) joinMembers(addresses []string) (err error) {
	local := a.discovery.Load().Agent()
	if slices.ContainsFunc(local.Members(), func(m consultypes.Member) bool {
		return m.Status == agent.MemberAlive && slices.Contains(addresses, net.JoinHostPort(m.Addr, strconv.Itoa(int(m.Port))))
	}) {
		return nil
	}
	for _, address := range addresses {
		if _, err = local.Join([]string{address}); err == nil || a.ctx.Err() != nil || len(a.enrollment.changed) > 0 {
			break
		}
	}
	return err
}

// reopenDiscovery restarts gossip, anti-entropy, HTTP and DNS. Serf cannot forget the members of the
// previous cluster in any other way, and the new catalog needs a full sync.
func (a *Agent) reopenDiscovery() error {
	a.reopenMu.Lock()
	defer a.reopenMu.Unlock()
	if a.ctx.Err() != nil {
		return nil
	}
	if err := a.discovery.Load().Close(); err != nil {
		a.log.Warn("failed to close discovery", "error", err)
	}
	if err := a.openDiscovery(a.ctx); err != nil {
		return err
	}
	a.discovery.Load().Run()
	return nil
}
