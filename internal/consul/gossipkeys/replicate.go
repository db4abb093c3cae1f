package gossipkeys

import (
	"context"
	"errors"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

const (
	tendEvery  = time.Second
	retryLimit = 10 * time.Second // the longest pause while an agent prevents replication
	pruneEvery = 24 * time.Hour

	restartTime = 5 * time.Minute // how long an agent that has left is expected to return
)

// Run moves the keyring into the replicated state as soon as that is possible, and deletes the
// reports of departed agents. It returns when ctx is done.
func (s *Service) Run(ctx context.Context) {
	pruned, attempts := s.o.Now(), 0
	for pause := pollEvery; wait.For(ctx, pause); {
		pause = tendEvery
		n, err := s.load(ctx, true)
		switch {
		case err != nil || !n.ready:
			attempts = 0
		case !n.replicated || n.coverage == Plaintext:
			_, _, err = s.prepare(ctx)
			pause = wait.Backoff{First: pollEvery, Limit: retryLimit}.Delay(attempts)
			attempts++
		case s.o.Now().Sub(pruned) > pruneEvery:
			pruned, err = s.o.Now(), s.prune(ctx, n)
		}
		if err != nil && n != nil && ctx.Err() == nil {
			s.o.Log.Debug("failed to maintain the gossip keyring; retrying", "error", err)
		}
	}
}

// prepare returns the current keyring and census, after it has replicated the keyring if possible.
func (s *Service) prepare(ctx context.Context) (n *snapshot, c *census, err error) {
	for {
		if n, err = s.current(ctx); err == nil {
			c, err = s.survey(ctx, n)
		}
		if err == nil && n.ready && !n.replicated {
			err = s.replicate(ctx, n, c)
		}
		if !errors.Is(err, errConcurrent) {
			return n, c, err
		}
	}
}

// replicate makes this server's keys the replicated keyring, provided that every agent fetches the
// keyring. The agents that are not known to be down must also have this server's primary key,
// because this server may have missed a rotation.
func (s *Service) replicate(ctx context.Context, n *snapshot, c *census) error {
	a, own := s.o.Agent(), s.ownKeys()
	if a == nil || !a.Encrypted() || len(own) == 0 || slices.ContainsFunc(c.failed, c.silent) || s.mayBeRestarting(c) {
		return nil
	}
	primary := idOf(own[0])
	differs := func(name string) bool { return slices.Index(c.reports[name].Keys, primary) != 0 }
	if slices.ContainsFunc(c.alive, differs) {
		return nil
	}
	unseen, err := s.unseen(ctx, n, c)
	if err != nil || slices.ContainsFunc(unseen, differs) {
		return err
	}
	n.Keys, n.replicated = keysOf(own), true
	if k := a.ConfiguredKey(); k != nil && n.index(k) < 0 { // it must not return after a restore
		n.Retired = []string{idOf(k)}
	}
	if err := s.store(ctx, n); err != nil {
		return err
	}
	s.o.Log.Info("the gossip keyring is now replicated; agents fetch it from the servers")
	return nil
}

// mayBeRestarting reports whether an agent that does not fetch the keyring has left recently. A
// client agent leaves the pool at every restart.
func (s *Service) mayBeRestarting(c *census) (recent bool) {
	now, departed := s.o.Now(), map[string]time.Time{}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range filter(c.left, c.silent) {
		since, ok := s.departed[name]
		if !ok {
			since = now
		}
		departed[name], recent = since, recent || now.Sub(since) < restartTime
	}
	s.departed = departed
	return recent
}

// unseen returns the agents in the catalog that gossip has not reported to this server, which is
// normal after a restart.
func (s *Service) unseen(ctx context.Context, n *snapshot, c *census) (names []string, err error) {
	lookup := func(kind catalog.Kind, name string) (core.Answer, error) {
		return n.core.Directory().Lookup(ctx, s.o.System, core.LookupRequest{Query: catalog.Query{Kind: kind, Name: name}, Serializable: true})
	}
	nodes, err := lookup(catalog.QueryNodes, "")
	if err != nil {
		return nil, err
	}
	seen := slices.Sorted(slices.Values(slices.Concat(c.alive, c.failed, c.left)))
	for _, node := range nodes.Nodes {
		if _, ok := slices.BinarySearch(seen, node.Name); ok || c.isRevoked(node.Name) {
			continue
		}
		checks, err := lookup(catalog.QueryNodeChecks, node.Name)
		if err != nil {
			return nil, err
		}
		if agent.FromGossip(checks.Checks) {
			names = append(names, node.Name)
		}
	}
	return names, nil
}

// prune deletes the reports of agents that gossip has forgotten. An agent that returns reports
// again.
func (s *Service) prune(ctx context.Context, n *snapshot) error {
	c, err := s.census(ctx, n, nil)
	if err != nil {
		return err
	}
	for _, name := range slices.Concat(c.alive, c.failed, c.left) {
		delete(c.reports, name)
	}
	for name := range c.reports {
		if _, err := n.core.Delete(ctx, s.o.System, &state.Delete{Space: mvcc.SpaceSystem, Span: storage.KeySpan([]byte(reportPrefix + name))}); err != nil {
			return err
		}
	}
	return nil
}
