package node

import (
	"context"
	"os"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/pki/kmskeys"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/idtoken"
	"holdfast.dev/holdfast/internal/server/adminapi"
	"holdfast.dev/holdfast/internal/server/auditexport"
	"holdfast.dev/holdfast/internal/server/joining"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/memberagent"
	"holdfast.dev/holdfast/internal/server/membercert"
	"holdfast.dev/holdfast/internal/server/rebuild"
	"holdfast.dev/holdfast/internal/server/subjects"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/replica"
)

// This file returns the options that the services of all modes have in common.

func (n *Node) authorityOptions() authority.Options {
	return authority.Options{
		Core: n.Core, System: member.Self, Cluster: n.ClusterID(), Member: n.MemberID(), Now: n.Env.Now, Rand: n.Env.Rand, Log: n.Log,
		Endpoints: func() []string { return member.PublicEndpoints(n.Config) }, AllEndpoints: n.Health.AllPublicEndpoints,
		Tokens: idtoken.NewVerifier(n.AuthnEnv()), Refused: func(r authority.PublicRefusal) { n.Core.RecordRefused(member.PublicRefusal(r)) },
		Secrets: noSecrets{}, Secret: func() []byte { return nil }, Epoch: func() uint64 { return n.Last().Epoch },
	}
}

// noSecrets refuses to store secrets, because the cluster's peers are not authenticated.
type noSecrets struct{}

// Seal implements caspace.Secrets.
func (noSecrets) Seal(string, string, []byte) ([]byte, error) { return nil, pkitypes.ErrNoAuthority }

// Open implements caspace.Secrets.
func (noSecrets) Open(string, string, []byte) ([]byte, error) { return nil, pkitypes.ErrNoAuthority }

func (n *Node) adminOptions() adminapi.Options {
	s, transfer := n.Succession, &joining.Transfer{Runtime: n.Runtime(), Disk: n.Disk, Core: n.Core, Authority: n.Authority, Creator: n.Creator()}
	return adminapi.Options{
		Backups: n.Backups, Record: n.Record, Connected: n.Health.Connections, Usage: n.Health.Usage, Holder: n.Health.Holder,
		Authority: n.Authority, Core: n.Core, Member: n.MemberID(), Now: n.Env.Now, Log: n.Log, Diagnostics: n.Diagnostics.Collect,
		Principal: authn.PrincipalFromContext, Keys: n.kmsKeys, Status: n.Status, Keyring: n.Data,
		Subjects:        subjects.New(subjects.Options{Mode: n.Config.Mode, Core: n.Core, Authority: n.Authority, Backups: n.Backups, Consul: member.ConsulEndpoint(n.Config), AdminGroups: n.Health.AdminGroups}),
		RotateGossipKey: n.agents.RotateGossipKey, GossipKey: n.agents.Keys.PrimaryKey,
		ForgetFormer: s.Forget, SetReadOnly: s.SetReadOnly, WatchRelative: s.WatchRelative, Join: transfer.Join,
	}
}

func (n *Node) openAgent(secrets caspace.Secrets) {
	n.agents = &memberagent.Agent{Runtime: n.Runtime(), Core: n.Core, Data: n.Data, Authority: n.Authority, Binder: n.Binder(), TLS: n.TLS.Discovery, Tracer: n.Tracer, Raft: n.Raft}
	n.agents.OpenKeys(secrets)
}

func (n *Node) kmsOptions() kmskeys.Options {
	return kmskeys.Options{
		Core: n.Core, System: member.Self, Cluster: n.ClusterID(), Now: n.Env.Now, Rand: n.Env.Rand, Log: n.Log,
		DependsOn: n.Data.Keys().Clusters, Certify: membercert.KMSCertificates{Authority: n.Authority, ClientEndpoints: n.ClientEndpoints}.Issue,
	}
}

func (n *Node) backupOptions() backup.Options {
	return backup.Options{
		Core: n.Core, Replica: replicaLog{func() *replica.Replica { return n.Replica }}, System: member.Self, Cluster: n.ClusterID(), Mode: string(n.Config.Mode), Token: n.Info.Token,
		Release: member.Version, DataDir: n.Config.DataDir, Host: member.DescribeHost(), Now: n.Env.Now, Getenv: os.Getenv, Log: n.Log, Reported: n.Health.BackupProgress,
		AskVoters: n.Health.AskVoters,
		AuthHint:  "use a client certificate, or enable authentication (`holdfast ctl auth enable`) and pass --user",
	}
}

// runBackups runs the backup schedule while this member is the leader. If this member has the
// cluster's root key, runBackups also adds that key to the backups.
func (n *Node) runBackups() {
	if !n.Life.AwaitReady() {
		return
	}
	seeder := rebuild.Seeder{Runtime: n.Runtime(), Backups: n.Backups, Authority: n.Authority, DataDir: n.Data.Root()}
	seeder.Run(n.Life.Ctx)
	n.Life.Every(member.SlowPeriod, func(ctx context.Context) {
		if err := n.Backups.SuspendImported(ctx); err != nil && ctx.Err() == nil {
			n.Log.Debug("failed to store the backup schedule of the restored snapshot; retrying", "error", err) // the status reports it meanwhile
		}
		seeder.Run(ctx)
		n.Backups.WatchDirectory(ctx)
		if n.Backups.RunDue(ctx); n.pki == nil {
			return
		}
		if err := n.Backups.KeepRootKey(ctx); err != nil && ctx.Err() == nil {
			n.Log.Warn("failed to add the cluster's root key to the backups; retrying", "error", err)
		}
	})
}

// replicaLog implements backup.Log. replicaLog looks up the replica on each call, because the
// replica is opened after the backup service.
type replicaLog struct{ replica func() *replica.Replica }

// ReadIndex implements backup.Log.
func (l replicaLog) ReadIndex(ctx context.Context) (uint64, error) { return l.replica().ReadIndex(ctx) }

// AppliedAfter implements backup.Log.
func (l replicaLog) AppliedAfter(index, maxBytes uint64) ([]replica.Entry, bool, error) {
	return l.replica().AppliedAfter(index, maxBytes)
}

// Hold implements backup.Log.
func (l replicaLog) Hold(holder any, h replica.Hold) { l.replica().Hold(holder, h) }

// Status implements backup.Log.
func (l replicaLog) Status() replica.Status { return l.replica().Status() }

// exportAudit sends the audit log to the configured targets, unless the cluster is a drill. A
// member without a state waits for one before it decides.
func (n *Node) exportAudit() {
	for ctx := n.Life.Ctx; len(n.Config.Audit.To) > 0; {
		if n.Core.State().Applied > 0 {
			of, err := n.Backups.DrillOf(ctx)
			if of != "" {
				n.exports.Disable()
				n.Log.Warn("ignoring --audit-to, because this cluster is a drill", "drill-of", of)
				return
			}
			if err == nil {
				n.exports.Run(ctx)
				return
			}
		}
		if !wait.For(ctx, member.ClockPeriod) {
			return
		}
	}
}

// newExports returns the exporter that sends the audit log to the configured targets.
func (n *Node) newExports() (*auditexport.Exporter, error) {
	targets, err := n.Config.Audit.Targets()
	if err != nil {
		return nil, err
	}
	host, err := os.Hostname()
	if err != nil {
		host = n.Config.Name
	}
	return auditexport.New(auditexport.Options{Record: n.Record, Targets: targets, Host: host, Env: n.AuthnEnv()}), nil
}
