package node

import (
	"math"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/memlimit"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// coreOptions translates the configuration for core.
func (n *Node) coreOptions(m *state.Machine) (core.Options, error) {
	c := n.Config
	boot, err := bootstrap.RandomID(n.Env.Rand)
	if err != nil {
		return core.Options{}, err
	}
	period, revisions, err := c.Compaction.Keep()
	if err != nil {
		return core.Options{}, err
	}
	o := core.Options{
		Machine: m, NewEngine: n.OpenEngine,
		OpenState: func(e *storage.Engine) (*state.Machine, error) { return n.OpenMachine(e, n.stateOptions) },
		Member:    n.MemberID(), Boot: boot, Clock: n.Env.Now, Rand: n.Env.Rand, Logger: n.Log, Audit: n.Record,
		Limits: core.Limits{
			RequestBytes: int64(c.Limits.MaxRequestBytes), TxnOps: int(c.Limits.MaxTxnOps), QuotaBytes: int64(c.Limits.QuotaBytes),
			CatalogBytes: memlimit.Bytes() / 4, ReserveBytes: int64(c.Limits.ReserveBytes), MaxLearners: learners(c.Raft.MaxLearners),
		},
		FreeDisk: n.Free, DiskSize: n.Size, AuditPrefixes: prefixes(c.Audit.Prefixes),
		Election: time.Duration(c.Raft.Election), StaleTrust: time.Duration(c.TLS.StaleTrust),
		ClusterToken: n.Info.Token, NoStrictReconfig: !c.Raft.StrictReconfig,
		AuthToken: c.Auth.Token, ReadFile: member.ReadFile, TokenTTL: time.Duration(c.Auth.TokenTTL) * time.Second, BcryptCost: int(c.Auth.BcryptCost),
		ProgressInterval: time.Duration(c.Watch.ProgressInterval), CheckpointInterval: checkpointInterval, CorruptInterval: time.Duration(c.Checks.CorruptCheckInterval),
		Compaction:      core.AutoCompaction{Period: period, Revisions: revisions, OnDemand: c.CompactsOnDemand()},
		ClearQuotaAlarm: c.Mode == config.ModeServer,
		SweepRows:       int(min(c.Compaction.BatchLimit, math.MaxInt32)), SweepPause: time.Duration(c.Compaction.SleepInterval),
		OnRevoked: n.CloseRevoked, DelayRefusals: true, Caller: authn.CallerFromContext,
	}
	if c.Consul != nil {
		o.Autopilot = &c.Consul.Autopilot
	}
	if n.Tracer != nil {
		o.Tracer = n.Tracer
	}
	return o, nil
}

// learners converts etcd's 0, which means "no learners", to the equivalent core value.
func learners(n int) int {
	if n == 0 {
		return -1
	}
	return n
}

func prefixes(list []string) (out [][]byte) {
	for _, p := range list {
		out = append(out, []byte(p))
	}
	return out
}
