package node

import (
	"context"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/acme"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/idtoken"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/adminapi"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/subjects"
)

// openAuthority creates the Authority on top of core. Under `holdfast etcd` it stores nothing and
// only serves the status.
func (n *Node) openAuthority(context.Context) error {
	o := authority.Options{
		Core: n.core, System: system, Cluster: n.disk.store.Cluster(), Member: n.disk.store.Member(),
		Now: n.env.Now, Rand: n.env.Rand, Log: n.log,
		Endpoints: func() []string { return publicEndpoints(n.config) }, AllEndpoints: n.allPublicEndpoints,
		Tokens: idtoken.NewVerifier(n.access.authnEnv()), Refused: func(r authority.PublicRefusal) { n.core.RecordRefused(publicRefusal(r)) },
		Secrets: noSecrets{}, Secret: func() []byte { return nil },
	}
	if n.pki != nil {
		o.Secrets, o.Secret = n.pki.secret, n.pki.secret.Keys
		o.RootKey, o.KeepRootKey = n.pki.rootKey, n.pki.keepRootKey
		o.Credentials, o.Standbys, o.Locate = acme.CredentialRows(), n.standbyEndpoints, n.locate
		o.Outlets = n.outlets
		o.Discovery = func(ctx context.Context) (*pkitypes.Discovery, error) {
			return describeDiscovery(ctx, n.core, n.authority)
		}
		o.Credentials = append(o.Credentials, subjects.TokenCredentials(n.core, system))
		o.ACMEClients = func(ctx context.Context) ([]string, error) { return n.acme.Clients(ctx) }
		o.BackUpRootKey = func(ctx context.Context, pem []byte) ([]byte, error) { return n.backups.SealNextRootKey(ctx, pem) }
	}
	n.authority = authority.New(o)
	if n.pki != nil {
		n.acme = acme.New(acme.Options{
			Authority: n.authority, Core: n.core, System: system, Secrets: o.Secrets, Env: n.access.authnEnv(), Log: n.log,
			Account: func(id string) policy.Principal { return policy.NewSystem(authority.ACMEAccount + id) },
		})
	}
	n.gossipKeys = n.newGossipKeys(o.Secrets)
	n.backups = n.newBackups(o)
	if n.secret != nil {
		n.secret.authority, n.secret.core = n.authority, n.core
	}
	ao := adminapi.Options{
		ACME: n.acme, Backups: n.backups, Record: n.record, Connected: n.connected.all,
		Authority: n.authority, Core: n.core, Member: n.disk.store.Member(), Now: n.env.Now, Log: n.log,
		Principal: callerOf, Status: func(ctx context.Context, who policy.Principal) (any, error) { return n.Status(ctx, who) }, Keyring: n.data,
		Subjects:        subjects.New(subjects.Options{Mode: n.config.Mode, Core: n.core, Authority: n.authority, Backups: n.backups, Consul: consulEndpoint(n.config), AdminGroups: n.adminGroups}),
		RotateGossipKey: n.rotateGossipKey,
		GossipKey:       n.gossipKeys.PrimaryKey,
		ForgetFormer:    succession{n.disk, n.core}.forget,
		SetReadOnly:     succession{n.disk, n.core}.setReadOnly,
		Join: (&transfer{
			config: n.config, disk: n.disk, core: n.core, authority: n.authority, life: n.life,
			creator: &bootstrap.Creator{Config: n.config, Data: n.data, Env: n.access.authnEnv(), Peers: n.dialer()},
		}).join,
	}
	if n.secret != nil {
		ao.ReplaceSecret, ao.SecretReplaced = n.secret.rotate, n.secret.describe
		ao.Seal = func(ctx context.Context, who policy.Principal, r admintypes.SealRequest) (admintypes.SealState, error) {
			return n.memberKeys().do(ctx, who, r, n.authority.Inventory)
		}
	}
	n.admin = adminapi.New(ao)
	if n.pki != nil {
		n.pki.authority = n.authority
		n.access.authority.Store(n.authority)
	}
	return nil
}

// noSecrets refuses to store secrets, because the cluster's peers are not authenticated.
type noSecrets struct{}

// Seal implements authority.Secrets.
func (noSecrets) Seal(string, string, []byte) ([]byte, error) { return nil, pkitypes.ErrNoAuthority }

// Open implements authority.Secrets.
func (noSecrets) Open(string, string, []byte) ([]byte, error) { return nil, pkitypes.ErrNoAuthority }
