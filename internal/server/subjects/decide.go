package subjects

import (
	"fmt"
	"slices"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/state"
)

// This file decides a question as a member decides the request that the question stands for.

// decide returns whether the caller has the permission, and the reason.
func (s *Service) decide(q question) (allowed bool, reason string, err error) {
	r := &q.resource
	r.Action = s.required(r.Action)
	q.who = s.callerOf(q.who, r.Action)
	if q.verb == policy.List && !s.o.ListPolicy {
		q.verb = policy.Read
	}
	if r.Space == policy.Service && q.who.Role() == policy.RoleAgent {
		r.Owner = q.who.Name() // an agent registers services on its own node
	}
	d := policy.Decide(&q.view, &q.who, q.verb, r)
	switch {
	case d.Allowed && q.verb == policy.Write && r.Owner != "":
		if denial, err := s.catalogDenial(&q); err != nil || denial != "" {
			return false, denial, err
		}
	case !d.Allowed && r.Action == policy.HealthRead && q.who.Role() == policy.RoleKMS:
		return true, "every client of the client port may read the health", nil
	case !d.Allowed && r.Action == policy.CAIssue && q.grant != nil:
		return true, fmt.Sprintf("%s allows certificates from CA %s, within its limits", q.grant.ID, q.grant.Authority), nil
	}
	return d.Allowed, q.reason(d), nil
}

// required returns the action that a request for a needs. Only `holdfast server` has built-in roles.
func (s *Service) required(a policy.Action) policy.Action {
	etcd := s.o.Mode == config.ModeEtcd
	switch {
	case s.o.Mode == config.ModeServer:
	case a == policy.BackupTake, a == policy.BackupManage, a == policy.Follow && etcd:
		return policy.SnapshotRead
	case etcd && (a == policy.AccessRead || a == policy.AccessManage):
		return policy.AuthAdmin
	}
	return a
}

// callerOf returns who as the API that serves a sees it. The admin API of `holdfast server` ignores
// etcd's users.
func (s *Service) callerOf(who policy.Principal, a policy.Action) policy.Principal {
	adminAPI := []policy.Action{policy.AuditRead, policy.FinishUpgrade, policy.MakeReadOnly, policy.UsageRead, policy.DebugRead, policy.QuotaManage}
	if s.o.Mode == config.ModeServer && slices.Contains(adminAPI, a) {
		return who.WithUser("", 0, false)
	}
	return who
}

// catalogDenial returns why the state machine would deny a write to the node that owns the resource,
// or "". The catalog ignores case, so the name can refer to a node that has other permissions.
func (s *Service) catalogDenial(q *question) (denial string, err error) {
	node := q.resource.Owner
	op := catalog.Op{Verb: catalog.NodeSet, Node: &catalog.Node{Name: node}}
	switch q.resource.Space {
	case policy.Agent:
		return "", nil
	case policy.Session:
		op = catalog.Op{Verb: catalog.SessionCreate, Session: &catalog.Session{Node: node}}
	}
	err = s.o.Core.Examine(func(m *state.Machine) error {
		denied, err := m.DeniedOps(q.who, []catalog.Op{op})
		if len(denied) > 0 {
			denial = fmt.Sprintf("the catalog has the node %q in another spelling, which no rule or role covers", node)
		}
		return err
	})
	return denial, err
}
