package subjects

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/state"
)

var (
	errNameInUse = fault.New(fault.Conflict, "existing credentials have this name and would share its permissions")
	errDiffers   = fault.New(fault.Conflict, "the name already has other permissions")
	errNotAdded  = fault.New(fault.NotFound, "there is nothing to update, because the name has not been added").
			WithHint("omit --update to add it")
)

// maxTries limits how often a request starts again because of a concurrent change.
const maxTries = 5

// Add creates a subject, or an etcd user and its role. It does not issue a certificate.
func (s *Service) Add(ctx context.Context, who policy.Principal, r admintypes.AccessAdd) (*admintypes.AccessAdded, error) {
	if err := s.authorize(who, policy.AccessManage); err != nil {
		return nil, err
	}
	subject, err := subjectOf(r)
	if err != nil {
		return nil, err
	}
	add := s.addSubject
	if s.o.Mode == config.ModeEtcd {
		if r.ConsulToken != nil {
			return nil, errInvalid.WithHint("`holdfast etcd` has no Consul API")
		}
		add = s.addUser
	}
	for try := 1; ; try++ {
		out, err := add(ctx, who, r, subject)
		if try == maxTries || !isConcurrent(err) {
			return out, err
		}
	}
}

// isConcurrent reports whether err shows that another request has changed the same identity.
func isConcurrent(err error) bool {
	return slices.ContainsFunc([]error{
		access.ErrExists, access.ErrChanged, access.ErrNotFound, state.ErrUserAlreadyExist, state.ErrRoleAlreadyExist,
	}, func(target error) bool { return errors.Is(err, target) })
}

// Preview validates a request without a cluster, and returns the identity that it would create.
func Preview(r admintypes.AccessAdd) (admintypes.Identity, error) {
	subject, err := subjectOf(r)
	if err != nil {
		return admintypes.Identity{}, err
	}
	return admintypes.Identity{Name: r.Name, Kind: authority.Roles()[subject.Issuer()], Permissions: permissionsOf(subject)}, nil
}

// subjectOf validates a request, and returns its subject with sorted roles and merged rules.
func subjectOf(r admintypes.AccessAdd) (*access.Subject, error) {
	subject := &access.Subject{Name: r.Name}
	for _, name := range r.Roles {
		role, ok := named(name, policy.BuiltinRoles()...)
		if !ok {
			return nil, errInvalid.WithHint("there is no role %q; see: holdfast access roles", name)
		}
		subject.Roles = append(subject.Roles, role)
	}
	slices.Sort(subject.Roles)
	subject.Roles = slices.Compact(subject.Roles)
	for _, given := range r.Rules {
		rule := policy.Rule{Name: given.Name, Prefix: given.Prefix}
		rule.Space, _ = named(given.Space, append(policy.ConsulSpaces(), policy.EtcdKey)...)
		rule.Access, _ = named(given.Access, policy.AllowRead, policy.AllowList, policy.AllowWrite, policy.Deny)
		if !rule.Valid() || given.End != "" {
			return nil, errInvalid.WithHint("the rule to %s is not valid", given)
		}
		subject.Rules = append(subject.Rules, rule)
	}
	subject.Rules = policy.NewRules(subject.Rules).All()
	change := access.Change{Ops: []access.Op{{Verb: access.Create, Object: subject}}}
	switch f := change.Validate(); {
	case f != nil:
		return nil, f
	case len(subject.Roles)+len(subject.Rules) == 0:
		return nil, errInvalid.WithHint("specify at least one role or rule")
	case subject.Name == state.RootName && subject.Issuer() == policy.RoleClient:
		return nil, errInvalid.WithHint("the name root belongs to the etcd user that has access to all keys; choose another name")
	}
	return subject, nil
}

func (s *Service) addSubject(ctx context.Context, who policy.Principal, r admintypes.AccessAdd, subject *access.Subject) (*admintypes.AccessAdded, error) {
	if r.Password != "" || r.Existing {
		return nil, errInvalid.WithHint("a subject of `holdfast server` has a certificate instead of a password")
	}
	all, now, err := s.identities(ctx, who, r.Name)
	if err == nil && slices.Contains(subject.Roles, policy.MaintainerRole) {
		err = s.checkMaintainerLevel(ctx, who)
	}
	if err != nil {
		return nil, err
	}
	out := &admintypes.AccessAdded{
		Name: r.Name, Kind: authority.Roles()[subject.Issuer()], Permissions: permissionsOf(subject),
		EquivalentToAdmin: subject.Issuer() == policy.RoleAdmin, AuthEnabled: now.users.Enabled(), Consul: s.o.Consul,
	}
	op := access.Op{Verb: access.Create, Object: subject}
	var before admintypes.Permissions
	switch old := access.Get[*access.Subject](now.subjects, r.Name); {
	case old == nil && r.Update:
		return nil, errNotAdded
	case old == nil:
		if r.Declared { // read after the subjects, because a removal records the name first
			if err := s.o.Authority.CheckNeverRemoved(ctx, r.Name); err != nil {
				return nil, err
			}
		}
		existing, err := find(all, r.Name, out.Kind)
		if err != nil {
			return nil, err
		}
		out.Created = true
		if err := adopt(out, existing, r.Adopt); err != nil {
			return nil, err
		}
	case old.Issuer() != subject.Issuer():
		return nil, errDiffers.WithHint("%s has a certificate of the kind %s, but these permissions need the kind %s; choose another name, or remove it first",
			r.Name, authority.Roles()[old.Issuer()], out.Kind)
	default:
		before = permissionsOf(old)
		if err := compare(out, before, r.Update); err != nil {
			return nil, err
		}
		op.Verb, op.Index = access.Update, old.ModifyIndex
	}
	ops, err := tokenOps(who, r.ConsulToken, subject, now.subjects)
	if err != nil {
		return nil, err
	}
	if err := s.o.Authority.GuardChange(authority.WithDeclared(ctx, r.Declared), "subjects."+r.Name, out.Gains(before), before.Gains(out.Permissions)); err != nil {
		return nil, err
	}
	if !out.Created && len(out.Granted)+len(out.Withdrawn) == 0 {
		op.Verb = access.Check
	}
	if op.Verb != access.Check || len(ops) > 0 {
		if _, err := s.o.Core.Access.Change(ctx, who, access.Change{Ops: append([]access.Op{op}, ops...)}); err != nil {
			return nil, err
		}
	}
	if r.Update { // also if nothing changed, because an earlier attempt may have stopped here
		if err := s.o.Authority.SubjectsChanged(ctx); err != nil {
			return nil, err
		}
	}
	members, err := s.o.Core.Membership.Members(ctx, who, false)
	for _, m := range members {
		out.Endpoints = append(out.Endpoints, m.ClientURLs...)
	}
	return out, err
}

// checkMaintainerLevel returns an error while a member could run a release without the role.
func (s *Service) checkMaintainerLevel(ctx context.Context, who policy.Principal) error {
	status, err := s.o.Core.Status(ctx, who)
	if err == nil && status.FeatureLevel < state.MaintainerLevel {
		return state.ErrFeatureLevel.WithHint("the role maintainer needs feature level %d; upgrade all members, and run `holdfast upgrade finish`", state.MaintainerLevel)
	}
	return err
}

// adopt records the credentials of existing, which may be nil, in out. It returns an error if there
// are any, unless allowed is set.
func adopt(out *admintypes.AccessAdded, existing *admintypes.Identity, allowed bool) error {
	if existing == nil {
		return nil
	}
	for _, c := range existing.Credentials {
		out.Adopted = append(out.Adopted, c.ID)
	}
	if existing.User != nil {
		out.Adopted = append(out.Adopted, "the etcd user "+existing.Name)
	}
	if allowed || len(out.Adopted) == 0 {
		return nil
	}
	const shown = 3
	list := strings.Join(out.Adopted[:min(len(out.Adopted), shown)], ", ")
	if more := len(out.Adopted) - shown; more > 0 {
		list += fmt.Sprintf(" and %d more", more)
	}
	return errNameInUse.WithHint("the name belongs to %s; see `holdfast access show %s`. Choose another name, or pass --adopt if they belong to the same program", list, out.Name)
}

// compare records in out how its permissions differ from the previous permissions. It returns an
// error if they differ, unless update is set.
func compare(out *admintypes.AccessAdded, previous admintypes.Permissions, update bool) error {
	out.Granted, out.Withdrawn = out.Without(previous), previous.Without(out.Permissions)
	if update || len(out.Granted)+len(out.Withdrawn) == 0 {
		return nil
	}
	var difference strings.Builder
	for _, line := range out.Withdrawn {
		difference.WriteString("\n  - " + line)
	}
	for _, line := range out.Granted {
		difference.WriteString("\n  + " + line)
	}
	return errDiffers.WithHint("pass --update to make these changes for all credentials of %s:%s", out.Name, &difference)
}
