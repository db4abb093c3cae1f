package node

import (
	"context"
	"errors"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/pki/acme"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/pki/kmskeys"
	"holdfast.dev/holdfast/internal/pki/pkiapi"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/adminapi"
	"holdfast.dev/holdfast/internal/server/cfsslport"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/health"
	"holdfast.dev/holdfast/internal/server/hostadmin"
	"holdfast.dev/holdfast/internal/server/joining"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/membercert"
	"holdfast.dev/holdfast/internal/server/memberkeys"
	"holdfast.dev/holdfast/internal/server/subjects"
)

// This file contains the parts that only `holdfast server` has.

func (n *Node) openServerLog(ctx context.Context) error {
	n.onClose(n.listed.Close)
	n.onClose(n.closeLog)
	return n.listed.Open(ctx)
}

// followList applies cluster.force, and follows the cluster section while the member runs.
func (n *Node) followList(ctx context.Context) error {
	n.listed.Core, n.listed.Authority, n.listed.Backups = n.Core, n.Authority, n.Backups
	n.background(n.listed.Run)
	return n.listed.Recover(ctx, &n.recovery)
}

// openCertificates loads the member's certificates and the cluster secret.
func (n *Node) openCertificates(context.Context) (err error) {
	if n.pki, err = membercert.Open(n.Runtime(), n.Data, n.AuthnEnv()); err != nil {
		return err
	}
	n.TLS = n.pki.TLS
	if err := joining.RefuseOtherCluster(n.Disk, n.AuthnEnv(), n.pki.Current().Trusted); err != nil {
		return err
	}
	n.secret = &memberkeys.Secret{Runtime: n.Runtime(), Data: n.Data, Keys: n.pki.Secret}
	n.stateOptions.Unseal = n.secret.Unseal // decrypts the rows that hold encryption configurations
	n.recovery.Encryption, n.closeExpired = n.encryption, true
	return n.encryption.LoadKept(n.Data)
}

// openAuthority creates the CAs and the other services that use the cluster secret.
func (n *Node) openAuthority(context.Context) error {
	secrets, history := n.pki.Secret, n.Succession
	b := n.backupOptions()
	b.Secrets, b.Secret, b.RootKey, b.NextRootKey, b.Abandoned = secrets, secrets.Keys, n.pki.RootKey, n.pki.NextRootKey, history.GivenUp
	n.Backups = backup.New(b)
	if !datadir.Confined(n.Env.FS) { // root must not write to a destination that the data names
		n.background(n.runBackups)
	}

	o := n.authorityOptions()
	o.Secrets, o.Secret = secrets, secrets.Keys
	o.RootKey, o.KeepRootKey, o.BackUpRootKey = n.pki.RootKey, n.pki.KeepRootKey, n.Backups.SealNextRootKey
	o.Standbys, o.Locate, o.ExportTargets = n.Health.StandbyEndpoints, n.Health.Locate, n.Health.ExportTargets
	o.Credentials = append(acme.CredentialRows(), subjects.TokenCredentials(n.Core, member.Self))
	o.Discovery = func(ctx context.Context) (*pkitypes.Discovery, error) { return n.agents.DescribeWithSite(ctx) }
	o.Site = func(ctx context.Context) (config.Site, error) { return member.SiteOf(ctx, n.Core) }
	o.ACMEClients = func(ctx context.Context) ([]string, error) { return n.Renewal.ACME.Clients(ctx) }
	o.SigningSecret, o.AgreedTime, o.MayFailBack = n.Backups.SigningSecret, n.Health.AgreedTime, history.MayFailBack
	n.Authority = authority.New(o)
	n.Core.Membership.BeforeRemoval = n.Authority.Joining.DenyMember
	n.pki.Authority, n.secret.Authority, n.secret.Core = n.Authority, n.Authority, n.Core
	n.host = &hostadmin.Host{Runtime: n.Runtime(), Core: n.Core, Data: n.Data, Authority: n.Authority, ClientEndpoints: n.ClientEndpoints, Left: n.Left}
	n.host.Fencing = n.Succession.Fencing
	n.everySecond(n.host.FollowMembers)
	n.Renewal = &membercert.Renewal{Runtime: n.Runtime(), Data: n.Data, Registry: n.Registry, Authority: n.Authority, Certificates: n.pki, KeepContext: n.host.KeepContext, AgreedTime: n.Health.AgreedTime}
	n.host.Premature = n.Renewal.Premature
	n.Renewal.ACME = acme.New(acme.Options{
		Authority: n.Authority, Core: n.Core, System: member.Self, Secrets: secrets, Env: n.AuthnEnv(), Log: n.Log,
		Account: func(id string) policy.Principal { return policy.NewSystem(authority.ACMEAccount + id) },
	})

	k := n.kmsOptions()
	k.Secrets = secrets
	n.openAgent(secrets)
	n.kmsKeys, n.Health.Mode = kmskeys.New(k), health.ServerMode(n.host, n.agents, n.listed)
	n.OnAccepted, n.prepare = n.Renewal.NoteUse, n.prepareServer
	n.background(n.Renewal.StoreLastUses, history.Run, history.WatchRelatives, history.KeepClusterView, func() { n.agents.Run(n.clients.opened) })
	n.everySecond(n.Renewal.RecordUnknown)
	n.everySecond(n.Renewal.ReviewStaleClients)
	n.everySecond(n.agents.RecordAgents)
	n.everySecond(n.agents.KeepNodes)
	return nil
}

// prepareServer is the last step before the member is ready. It is repeated until it succeeds.
func (n *Node) prepareServer(ctx context.Context) error {
	if err := n.secret.Follow(ctx); err != nil { // before this member encrypts anything
		return err
	}
	if err := n.Renewal.SetUp(ctx); err != nil {
		return err
	}
	if err := n.Succession.Yield(ctx); err != nil {
		return err
	}
	n.pki.Staple(ctx)
	if err := n.Core.ConfirmTrust(ctx); err != nil { // a ready member must be able to serve all clients
		return err
	}
	return n.encryption.Declare(ctx, n.Core, n.MemberID(), n.pki.Secret)
}

func (n *Node) bindServerPeers(ctx context.Context) error {
	n.peers.Secured = true
	n.onClose(n.peers.Close)
	n.onStart(func() { n.peers.Serve(nil) })
	n.background(func() { n.listed.WhenFormed(func() { n.agents.ServeAgents(n.peers.RPC) }) })
	return n.peers.Bind(ctx, n.Binder(), n.Config, n.TLS.Peer)
}

// shareSecrets serves the peer calls that require members to authenticate each other.
func (n *Node) shareSecrets(context.Context) error {
	n.secret.Attach(n.Replica)
	n.Replica.Handle(memberkeys.MethodSeal, n.keys.Serve)
	n.background(n.secret.Run)
	return nil
}

// bindServerClients opens the client ports, and the ports that serve the CAs.
func (n *Node) bindServerClients(ctx context.Context) error {
	o := n.adminOptions()
	o.ACME, o.ReplaceSecret, o.SecretReplaced, o.Seal = n.Renewal.ACME, n.secret.Rotate, n.secret.Describe, n.keys.Do
	n.admin = adminapi.New(o)
	if err := n.bindClients(ctx, n.agents.WithConsul(n.admin.AdminHandler(api.Server))); err != nil {
		return err
	}
	n.pki.Responder = pkiapi.New(pkiapi.Options{Authority: n.Authority, Now: n.Env.Now, Log: n.Log, SendCRL: n.admin.SendList})
	n.everySecond(n.pki.Staple)
	if len(n.Config.Listen.CFSSL) > 0 {
		n.background((&cfsslport.Server{Runtime: n.Runtime(), Admin: n.admin, Authority: n.Authority, Binder: n.Binder(), Authn: n.AuthnEnv()}).Run)
	}
	f, l := n.clients, n.Config.Listen
	public := authn.GateOptions{Side: authn.PublicSide, Routes: authn.ServeWeb, TLS: n.TLS.Public, RequestCert: n.Authority.EST.ServesEST}
	return errors.Join(
		f.bind(ctx, l.Public, public, n.listed.Handler(f.waitUntilReady(n.admin.PublicHandler()))),
		f.bind(ctx, l.PKI, authn.GateOptions{Side: authn.PKISide, Routes: authn.ServeWeb}, f.waitUntilReady(n.pki.Responder)))
}

// bindAdminSocket serves the client APIs to local admins.
func (n *Node) bindAdminSocket(ctx context.Context) error {
	s, err := hostadmin.OpenSocket(ctx, n.Config, n.Env, n.Data.Root(), n.Binder(), authn.ServeGRPC|authn.ServeWeb)
	if s == nil {
		return err
	}
	f := n.clients
	p := clientPart{gate: s.Gate, grpc: true, web: member.NewWebServer(adminapi.WithHost(n.host, f.web), authn.ClientSide, n.Config, n.Log)}
	f.gates, f.webs, f.parts = append(f.gates, s.Gate), append(f.webs, p.web), append(f.parts, p)
	n.host.Socket = s.Path
	return nil
}
