package node

import (
	"context"
	"sync"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/pki/kmskeys"
	"holdfast.dev/holdfast/internal/server/adminapi"
	"holdfast.dev/holdfast/internal/server/health"
	"holdfast.dev/holdfast/internal/server/hostadmin"
	"holdfast.dev/holdfast/internal/server/joining"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/core"
)

// This file contains the parts that only `holdfast etcd` has.

func (n *Node) openCertificateFiles(context.Context) (err error) {
	n.TLS, err = member.OpenIdentities(n.Config, n.Data, n.AuthnEnv())
	return err
}

func (n *Node) openEtcdLog(ctx context.Context) error {
	n.onClose(n.closeLog)
	n.etcd = &joining.EtcdDir{Disk: n.Disk, Life: n.Life, Binder: n.Binder(), Peer: n.TLS.Peer, Creator: n.Creator()}
	return n.etcd.OpenOrImport(ctx)
}

// openEtcdServices creates the services without a cluster secret, so the CA stores nothing.
func (n *Node) openEtcdServices(context.Context) error {
	backups := n.backupOptions()
	backups.Imported = n.etcd.ImportedSchedule()
	n.Authority, n.Backups = authority.New(n.authorityOptions()), backup.New(backups)
	n.openAgent(noSecrets{})
	n.kmsKeys, n.Health.Mode = kmskeys.New(n.kmsOptions()), health.EtcdMode(n.Config, n.etcd)
	n.background(n.runBackups, func() { n.etcd.ExpireFiles(n.Health.Healthy) })
	return nil
}

func (n *Node) bindEtcdPeers(ctx context.Context) error {
	n.onClose(n.peers.Close)
	n.onStart(func() {
		n.peers.Serve(n.etcd.Handler(joining.LostMembers{View: n.Member, Core: n.Core, Replica: n.Replica, Stateless: n.Stateless}))
	})
	n.everySecond(func(context.Context) { n.etcd.NotePeers(n.Core.State()) })
	return n.peers.Bind(ctx, n.Binder(), n.Config, n.TLS.Peer)
}

func (n *Node) bindEtcdClients(ctx context.Context) error {
	n.clients.etcdRules = true
	n.warnings = append(n.warnings, "etcd's access rules apply: while user authentication is disabled, any client that can reach the client port has full access")
	n.admin = adminapi.New(n.adminOptions())
	return n.bindClients(ctx, n.admin.AdminHandler(api.Etcd))
}

func (n *Node) bindSealSocket(ctx context.Context) error {
	s, err := hostadmin.ServeSeal(ctx, n.Config, n.Env, n.Data, n.Binder(), func() (*core.Core, uint64) { return n.Core, n.MemberID() })
	closeOnce := sync.OnceValue(s.Close)
	n.onClose(closeOnce)
	context.AfterFunc(n.Life.Ctx, func() { closeOnce() }) // the keys must not change while the member stops
	return err
}
