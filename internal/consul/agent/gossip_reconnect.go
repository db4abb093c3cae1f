package agent

import (
	"context"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/serf/serf"

	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/wait"
)

// This file finds the servers that return after an outage. serf alone tries one failed member at
// random every 30 seconds, and forgets the failed members when the agent restarts.

const (
	reconnectFirst = 500 * time.Millisecond // the pause between two rounds doubles up to reconnectEvery
	reconnectEvery = 4 * time.Second
	// Gossip spreads what one agent finds, so only about reconnectAgents agents of a pool take part
	// in a round. An agent that is cut off overestimates its pool for a long time, so every agent
	// still takes part in one of reconnectRounds rounds.
	reconnectAgents = 8
	reconnectRounds = 32
)

func isServer(m serf.Member) bool { return m.Tags["role"] == "consul" }

func addressOf(m serf.Member) string {
	return net.JoinHostPort(m.Addr.String(), strconv.Itoa(int(m.Port)))
}

// poolView is what an agent knows about the servers in its pool.
type poolView struct {
	alive        int           // members, including the agent
	live, failed []serf.Member // servers
}

func viewOf(members []serf.Member) (v poolView) {
	for _, m := range members {
		switch {
		case m.Status == serf.StatusAlive:
			if v.alive++; isServer(m) {
				v.live = append(v.live, m)
			}
		case m.Status == serf.StatusFailed && isServer(m):
			v.failed = append(v.failed, m)
		}
	}
	return v
}

// lost returns the failed servers, unless a majority of the servers is alive.
func (v poolView) lost() []serf.Member {
	if len(v.live) > len(v.failed) {
		return nil
	}
	return v.failed
}

// takesPart decides whether the agent contacts the lost servers in one round.
func (v poolView) takesPart(intn func(int) int) bool {
	return intn(min(max(v.alive, 1), reconnectAgents*reconnectRounds)) < reconnectAgents
}

// reconnect contacts the lost servers until ctx is done. Like serf, it does not wait for its
// attempts, which cannot be interrupted.
func (g *gossip) reconnect(ctx context.Context) {
	var running sync.Map // the targets with an attempt in progress
	try := func(target string, join func()) {
		if _, busy := running.LoadOrStore(target, true); !busy {
			go func() {
				defer running.Delete(target)
				join()
			}()
		}
	}
	for round := 0; ctx.Err() == nil && g.serf.State() == serf.SerfAlive; round++ {
		view := viewOf(g.serf.Members())
		if len(view.live)+len(view.failed) > 0 {
			g.stranded.Store(false)
		}
		targets, stranded := view.lost(), g.stranded.Load()
		if g.greet.Swap(false) {
			targets = slices.Concat(targets, view.live)
		}
		if len(targets) == 0 && !stranded {
			select {
			case <-ctx.Done():
			case <-g.poolChanged:
			}
			round = -1
			continue
		}
		if view.takesPart(rand.IntN) {
			for _, m := range targets {
				target := m.Name + "/" + addressOf(m)
				try(target, func() { _, _ = g.serf.Memberlist().Join([]string{target}) }) // the next round tries again
			}
			if stranded {
				try(layout.GossipServers, func() { g.joinStored(ctx, layout.GossipServers) })
			}
		}
		wait.For(ctx, wait.Backoff{First: reconnectFirst, Limit: reconnectEvery}.Jittered(round, rand.IntN))
	}
}

// GreetServers makes a client agent exchange its member list with the live servers. A server that
// returns without its data before gossip has noticed its failure knows no agent, and would
// otherwise wait for one of serf's periodic exchanges.
func (a *Agent) GreetServers() {
	if g := a.gossip; g != nil && !a.o.Server {
		g.greet.Store(true)
		wait.Signal(g.poolChanged)
	}
}

// strand makes an agent that knows no server contact the servers of its previous run.
func (g *gossip) strand() {
	if stored, err := g.a.loadDocument(layout.GossipServers, new([]string)); stored && err == nil {
		g.stranded.Store(true)
		wait.Signal(g.poolChanged)
	}
}

// persistServers stores the gossip addresses of the other servers, including the failed ones.
func (g *gossip) persistServers() {
	const limit = 16
	var addresses []string
	for _, status := range []serf.MemberStatus{serf.StatusAlive, serf.StatusFailed} {
		for _, m := range g.serf.Members() {
			if m.Status == status && isServer(m) && m.Name != g.a.o.Node.Name && len(addresses) < limit {
				addresses = append(addresses, addressOf(m))
			}
		}
	}
	if slices.Sort(addresses); len(addresses) == 0 || slices.Equal(addresses, g.storedServers) {
		return
	}
	if err := g.a.save(layout.GossipServers, addresses); err != nil {
		g.a.o.Log.Error("failed to persist the gossip addresses of the servers", "error", err)
		return
	}
	g.storedServers = addresses
}
