package gossipkeys

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"reflect"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/consul/agent"
)

const (
	retryFirst = 100 * time.Millisecond
	retryEvery = 2 * time.Second // also the pause of an agent that sees no server in gossip
)

// Follower keeps the keyring of one agent equal to that of the servers. It accepts whatever they
// send, because a restore or a failover can bring back an earlier keyring.
type Follower struct {
	// Agent returns the agent, which must gossip.
	Agent func() *agent.Agent
	// Fetch calls Service.FetchKeyring on a server that the agent has authenticated.
	Fetch func(ctx context.Context, q Query) (Keyring, error)
	Log   *slog.Logger

	version string
	failed  bool
}

// Run follows the servers until ctx is done.
func (f *Follower) Run(ctx context.Context) {
	var complaint string
	for failures := 0; ctx.Err() == nil; {
		again, err := f.step(ctx)
		if again && err == nil {
			failures, complaint = 0, ""
			continue
		}
		// The agent's other calls report that the servers are unavailable.
		if e := fault.From(err); e != nil && e.Kind != fault.Unavailable && ctx.Err() == nil && err.Error() != complaint {
			complaint = err.Error()
			f.Log.Warn("failed to update the gossip keyring; retrying", "error", err, "hint", e.Hint)
		}
		f.version = ""
		wait.For(ctx, wait.Backoff{First: retryFirst, Limit: retryEvery}.Jittered(failures, rand.IntN))
		failures++
	}
}

// step fetches and applies the keyring. again is true if the next call can follow at once, because
// it reports a change or waits on the server.
func (f *Follower) step(ctx context.Context) (again bool, err error) {
	a := f.Agent()
	own := a.Keyring()
	q := Query{Node: a.Self().Name, Version: f.version, Report: Report{Keys: idsOf(own.Keys[:min(len(own.Keys), maxKeys)]), Replicated: own.Replicated, Failed: f.failed}}
	if len(own.Keys) > 0 {
		q.Proof = proofOf(own.Keys[0], q.Node)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	queried := a.KeysQueried()
	go func() {
		select {
		case <-queried: // the report is outdated
			cancel()
		case <-ctx.Done():
		}
	}()
	k, err := f.Fetch(ctx, q)
	if ctx.Err() != nil {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	a, f.version = f.Agent(), k.Version
	stranded := !slices.ContainsFunc(a.Members(), func(m consultypes.Member) bool { return m.Status == agent.MemberAlive && m.Tags["role"] == "consul" })
	if !k.Replicated && !own.Replicated && !stranded {
		k.Keys = nil // gossip may have brought newer keys
	}
	err = a.SetKeyring(agent.Keyring{Keys: k.Keys, Replicated: k.Replicated})
	f.failed = err != nil
	return k.Version != "" && (k.Replicated || !stranded) || !reflect.DeepEqual(own, a.Keyring()), err
}
