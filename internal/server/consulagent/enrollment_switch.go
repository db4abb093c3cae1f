package consulagent

import "fmt"

// clusterTag is the gossip tag that keeps the pools of two clusters apart, although a cluster and
// its successor have the same gossip key.
const clusterTag = "cluster"

// followView acts on each change of an enrolled agent's view until the agent stops.
func (a *Agent) followView() {
	for {
		select {
		case <-a.ctx.Done():
			return
		case <-a.enrollment.changed:
		}
		if cluster := a.enrollment.view.Load().Cluster; a.discovery.Load().Agent().Self().Tags[clusterTag] != cluster {
			a.log.Info("switching to another cluster", "cluster", cluster)
			if err := a.reopenDiscovery(); err != nil {
				a.fail(fmt.Errorf("switching to cluster %s: %w", cluster, err))
				return
			}
		}
		a.findServers() // the call tells the cluster what the agent has adopted
	}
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
