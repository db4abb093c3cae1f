package api

import (
	"fmt"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Mode is a set of the listeners that serve routes.
type Mode uint8

// Modes. String describes each of them.
const (
	Server Mode = 1 << iota
	Etcd
	Consul
	HostSocket // also serves the routes of Server
	SealSocket
	Public
	Standby // wraps each response in {"value": …}, and reports errors with status 200

	members = Server | Etcd | Consul
)

// String lists the listeners in m.
func (m Mode) String() string {
	var names []string
	for i, name := range []string{
		"the client port of `holdfast server`",
		"the client port of `holdfast etcd`",
		"the HTTP port of a Consul agent",
		"the admin socket of `holdfast server`",
		"the admin socket of `holdfast etcd`, a Consul agent or a standby",
		"the public port of `holdfast server`",
		"the control socket of a standby",
	} {
		if m&(1<<i) != 0 {
			names = append(names, name)
		}
	}
	return strings.Join(names, " and ")
}

// Unavailable returns the error of a mode that does not serve s. Released clients choose their
// fallback by the kind and the reason, which therefore differ by mode.
func (s *Spec) Unavailable(m Mode) *fault.Error {
	err := s.refusals[m]
	switch {
	case err != nil && err.Hint != "":
		return err
	case err != nil:
	case m == Etcd && s.Modes&Server != 0:
		err = fault.New(fault.Denied, "permission denied")
	default:
		err = admintypes.ErrNotInMode
	}
	return err.WithHint("%s is not available on %s; it is served on %s", s.Pattern(), m, s.Modes)
}

// Permission states who may call a route. The zero value states nothing, and a route that has it
// cannot be served.
type Permission struct {
	// Note says who is admitted if the route needs no action, and otherwise lists the exceptions.
	Note string
	// InHandler is set if the handler checks the action, because the check or its audit event depends
	// on the request. Otherwise, the server checks the action before it reads the request.
	InHandler bool

	server, etcd, consul policy.Action
}

// need returns a permission that the server checks before it calls the handler.
func need(a policy.Action) Permission { return Permission{server: a, etcd: a, consul: a} }

// inHandler returns a permission that the handler checks.
func inHandler(a policy.Action) Permission {
	p := need(a)
	p.InHandler = true
	return p
}

// open returns the permission of a route that needs no action. note says who is admitted.
func open(note string) Permission { return Permission{Note: note} }

// but returns p with a note about its exceptions.
func (p Permission) but(note string) Permission {
	p.Note = note
	return p
}

// in returns p with another action for Etcd or Consul, which have no built-in roles.
func (p Permission) in(m Mode, a policy.Action) Permission {
	if m&Etcd != 0 {
		p.etcd = a
	}
	if m&Consul != 0 {
		p.consul = a
	}
	return p
}

// Action returns the action that a caller needs in one mode. It returns policy.NoAction for an open
// route and for the sockets, which admit only local admins.
func (p Permission) Action(m Mode) policy.Action {
	switch m {
	case Server, Public:
		return p.server
	case Etcd:
		return p.etcd
	case Consul:
		return p.consul
	}
	return policy.NoAction
}

// Check returns an error unless s states a permission that a caller can have in each of its modes.
func (s *Spec) Check() error {
	p := s.Permission
	_, space := p.consul.UnderACLs()
	switch {
	case p == open(p.Note) && p.Note != "":
	case min(p.server, p.etcd, p.consul) == policy.NoAction:
		return fmt.Errorf("the route %s states no permission", s.Pattern())
	case s.Modes&Etcd != 0 && p.etcd.Class() == policy.ClassAdmin,
		s.Modes&Consul != 0 && p.consul.Class() == policy.ClassAdmin && space == policy.NoSpace:
		return fmt.Errorf("the route %s needs a built-in role in a mode that has none", s.Pattern())
	}
	return nil
}
