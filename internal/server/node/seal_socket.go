package node

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/listeners"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/adminapi"
	"holdfast.dev/holdfast/internal/server/datadir"
)

// SealSocket is an admin socket that serves only `holdfast seal`. It belongs to a process whose
// client APIs have no local admins: a member of `holdfast etcd`, a Consul agent or a standby.
type SealSocket struct {
	gate *authn.Gate
	web  *http.Server
	work sync.WaitGroup
}

// ServeSeal serves the keys of data on the admin socket. It returns nil if there is no socket.
// member returns the member whose audit log records changes, or nil if there is none.
func ServeSeal(ctx context.Context, c *config.Config, env Env, data *datadir.Dir, b listeners.Binder, member func() *Node) (*SealSocket, error) {
	socket, err := openAdminSocket(ctx, c, env, data.Root(), b, authn.ServeWeb)
	if socket == nil {
		return nil, err
	}
	seal := adminapi.SealHandler(func(ctx context.Context, r admintypes.SealRequest) (admintypes.SealState, error) {
		if r.Op != admintypes.SealStatus && r.Op != admintypes.SealProgress {
			who := authn.PrincipalFromContext(ctx)
			env.Log.Info("a local admin has requested an operation on the keys", "operation", r.Op, "by", who.String())
			if err := member().recordSeal(who, r); err != nil {
				return admintypes.SealState{}, err
			}
		}
		return data.Keys().Do(ctx, r)
	}, adminapi.LocalKeyring{Dir: data, Log: env.Log, Principal: authn.PrincipalFromContext, Record: func(who policy.Principal, action string) error {
		n := member()
		if n == nil {
			return nil
		}
		return n.core.RecordControl(who, action, fmt.Sprintf("member %x", n.disk.store.Member()))
	}})
	hint := "use the client port for all other commands"
	if c.Mode == config.ModeServer {
		hint = "this host runs a standby; check it with `holdfast follow status`, and run other commands on a member's host"
	}
	s := &SealSocket{gate: socket.gate, web: newWebServer(adminapi.SealOnly(seal, hint), authn.ClientSide, c, env.Log)}
	s.work.Go(func() { s.web.Serve(s.gate.Web()) }) //nolint:errcheck // it ends with the gate
	s.work.Go(func() {
		if err := s.gate.Serve(); err != nil {
			env.Log.Error("the admin socket has failed", "error", err)
		}
	})
	return s, nil
}

// Close closes the socket and its connections. s may be nil.
func (s *SealSocket) Close() error {
	if s == nil {
		return nil
	}
	err := errors.Join(listeners.IgnoreClosed(s.gate.Close()), listeners.IgnoreClosed(s.web.Close()))
	s.work.Wait()
	return err
}

// recordSeal writes a request to the audit log. It does nothing if n is nil.
func (n *Node) recordSeal(who policy.Principal, r admintypes.SealRequest) error {
	if n == nil {
		return nil
	}
	return n.core.RecordControl(who, "seal "+string(r.Op), sealSubject(n.disk.store.Member(), r))
}

// bindSealSocket opens the admin socket of `holdfast etcd`.
func (n *Node) bindSealSocket(ctx context.Context) (err error) {
	if n.config.Mode == config.ModeEtcd {
		n.sealSocket, err = ServeSeal(ctx, n.config, n.env, n.data, n.binder(), func() *Node { return n })
	}
	return err
}

// ServeSeal attaches the standby to its keys and opens its admin socket. Close closes the socket, so
// that the member can open the same socket after a failover.
func (s *Standby) ServeSeal(ctx context.Context) (err error) {
	d := s.n.disk
	d.data.Keys().Attach(datadir.Host{FeatureLevel: s.featureLevel, MissingFiles: s.missingFiles})
	b := listeners.Binder{Registry: authn.NewRegistry(), Log: d.env.Log, Now: d.env.Now}
	s.sealSocket, err = ServeSeal(ctx, d.config, d.env, d.data, b, func() *Node { return nil })
	return err
}

var errNoCopyYet = fault.New(fault.Conflict, "the standby does not know the cluster's feature level yet").
	WithHint("try again when `holdfast follow status` shows that the standby is following")

// featureLevel returns the feature level of the followed cluster, according to the copy.
func (s *Standby) featureLevel(context.Context) (uint32, error) {
	s.machineMu.RLock()
	defer s.machineMu.RUnlock()
	if s.machine == nil {
		return 0, errNoCopyYet
	}
	return s.machine.FeatureLevel(), nil
}

// missingFiles returns the missing files of the copy.
func (s *Standby) missingFiles() ([]string, error) {
	s.machineMu.RLock()
	defer s.machineMu.RUnlock()
	if s.machine == nil {
		return nil, nil
	}
	return s.machine.Engine().MissingFiles()
}
