package hostadmin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/listeners"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/adminapi"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/memberkeys"
	"holdfast.dev/holdfast/internal/store/core"
)

// SealSocket is an admin socket that serves only `holdfast seal`. It belongs to a process whose
// client APIs have no local admins: a member of `holdfast etcd`, a Consul agent or a standby.
type SealSocket struct {
	gate *authn.Gate
	web  *http.Server
	work sync.WaitGroup
}

// ServeSeal serves the keys of data on the admin socket. It returns nil if there is no socket.
// running returns the core and ID of the member whose audit log records changes, or nil.
func ServeSeal(ctx context.Context, c *config.Config, env member.Env, data *datadir.Dir, b listeners.Binder, running func() (*core.Core, uint64)) (*SealSocket, error) {
	socket, err := OpenSocket(ctx, c, env, data.Root(), b, authn.ServeWeb)
	if socket == nil {
		return nil, err
	}
	hint := "use the client port for all other commands"
	if c.Mode == config.ModeServer {
		hint = "this host runs a standby; check it with `holdfast standby status`, and run other commands on a member's host"
	}
	seal := adminapi.SealHandler(hint, func(ctx context.Context, r admintypes.SealRequest) (admintypes.SealState, error) {
		if r.Op != admintypes.SealStatus && r.Op != admintypes.SealProgress {
			who := authn.PrincipalFromContext(ctx)
			env.Log.Info("a local admin has requested an operation on the keys", "operation", r.Op, "by", who.String())
			if c, id := running(); c != nil {
				if err := c.RecordControl(who, "seal "+string(r.Op), memberkeys.SealSubject(id, r)); err != nil {
					return admintypes.SealState{}, err
				}
			}
		}
		return data.Keys().Do(ctx, r)
	}, adminapi.LocalKeyring{Dir: data, Log: env.Log, Principal: authn.PrincipalFromContext, Record: func(who policy.Principal, action string) error {
		if c, id := running(); c != nil {
			return c.RecordControl(who, action, fmt.Sprintf("member %x", id))
		}
		return nil
	}})
	s := &SealSocket{gate: socket.Gate, web: member.NewWebServer(seal, authn.ClientSide, c, env.Log)}
	s.work.Go(func() { s.web.Serve(s.gate.Web()) }) // it ends with the gate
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
