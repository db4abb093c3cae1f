package subjects

import (
	"bytes"
	"context"
	"slices"
	"strings"

	"golang.org/x/crypto/bcrypt"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// rolePrefix precedes the name of a user in the name of the etcd role that Add creates for it. The
// role is created first and deleted last, so it also marks the user as added by this package.
const rolePrefix = "access:"

var (
	errOtherPassword = fault.New(fault.Conflict, "the etcd user already exists with another password").
				WithHint("copy the directory that was written when the user was added, or remove the user and add it again")
	errOldPassword = fault.New(fault.Conflict, "the directory contains the password of a user that no longer exists").
			WithHint("delete the directory or choose another, so that the new user gets a new password")
	errSharedRole = fault.New(fault.Conflict, "another etcd user has the role of this name")
)

// addUser creates an etcd user and its role.
func (s *Service) addUser(ctx context.Context, who policy.Principal, r admintypes.AccessAdd, subject *access.Subject) (*admintypes.AccessAdded, error) {
	if len(subject.Roles) > 0 || slices.ContainsFunc(subject.Rules, func(r policy.Rule) bool { return r.Space != policy.EtcdKey }) {
		return nil, errInvalid.WithHint("`holdfast etcd` has only permissions for etcd keys; built-in roles and Consul's API require `holdfast server`")
	}
	now, err := s.snapshot(ctx, who)
	if err != nil {
		return nil, err
	}
	role := rolePrefix + r.Name
	user, exists := now.users.User(r.Name)
	have, marked := now.users.Role(role)
	out := &admintypes.AccessAdded{Name: r.Name, Kind: admintypes.KindUser, Permissions: permissionsOf(subject), Created: !now.users.HasRole(r.Name, role)}
	switch other := otherHolder(now.users, r.Name); {
	case other != "":
		err = errSharedRole.WithHint("the permissions of the role %s would also apply to the user %q; revoke the role from that user", role, other)
	case out.Created && r.Update:
		err = errNotAdded
	case !exists && r.Existing:
		err = errOldPassword
	case exists && (!marked || out.Created && r.Password == "" && !user.NoPassword):
		err = adopt(out, &admintypes.Identity{Name: r.Name, User: describeUser(now.users, r.Name)}, r.Adopt)
	case !out.Created:
		err = compare(out, admintypes.Permissions{Rules: describePermissions(have)}, r.Update)
	}
	if err != nil {
		return nil, err
	}
	if exists && r.Password != "" && (r.Existing || !r.Adopt) && !hasPassword(user, r.Password) {
		return nil, errOtherPassword
	}
	if err := s.setRole(ctx, who, role, marked, have, subject.Rules); err != nil {
		return nil, err
	}
	if !exists {
		if err := s.o.Core.Users.UserAdd(ctx, who, r.Name, r.Password, r.Password == ""); err != nil {
			return nil, err
		}
	}
	if out.Created {
		if err := s.o.Core.Users.AuthChange(ctx, who, &state.AuthChange{Op: state.UserGrantRole, User: r.Name, Role: role}); err != nil {
			return nil, err
		}
	}
	return out, s.confirmUser(ctx, who, r, out)
}

// confirmUser reads back what addUser has written in several steps.
func (s *Service) confirmUser(ctx context.Context, who policy.Principal, r admintypes.AccessAdd, out *admintypes.AccessAdded) error {
	now, err := s.snapshot(ctx, who)
	if err != nil {
		return err
	}
	have, _ := now.users.Role(rolePrefix + r.Name)
	stored := admintypes.Permissions{Rules: describePermissions(have)}
	if !now.users.HasRole(r.Name, rolePrefix+r.Name) || len(stored.Without(out.Permissions))+len(out.Without(stored)) > 0 {
		return access.ErrChanged.WithHint("another request has changed the user %s; try again", r.Name)
	}
	user, _ := now.users.User(r.Name)
	out.AuthEnabled, out.PasswordMatches = now.users.Enabled(), r.Password != "" && hasPassword(user, r.Password)
	out.EquivalentToAdmin = now.users.HasRole(r.Name, state.RootName)
	return nil
}

func hasPassword(u state.User, password string) bool {
	return bcrypt.CompareHashAndPassword(u.PasswordHash(), []byte(password)) == nil
}

// otherHolder returns another user that has the role of the given user, or "".
func otherHolder(users *state.AuthView, name string) string {
	for _, other := range users.Users() {
		if other != name && users.HasRole(other, rolePrefix+name) {
			return other
		}
	}
	return ""
}

// setRole changes the permissions of a role from have to rules, and creates the role if necessary.
func (s *Service) setRole(ctx context.Context, who policy.Principal, role string, exists bool, have []state.Permission, rules []policy.Rule) error {
	var changes []*state.AuthChange
	if !exists {
		changes = append(changes, &state.AuthChange{Op: state.RoleAdd, Role: role})
	}
	var want []state.Permission
	for _, r := range rules {
		p := state.Permission{Span: spanOf(r.Name, r.Prefix), Read: true, Write: r.Access == policy.AllowWrite}
		want = append(want, p)
		if !slices.ContainsFunc(have, func(h state.Permission) bool { return sameSpan(h.Span, p.Span) && h.Read && h.Write == p.Write }) {
			changes = append(changes, &state.AuthChange{Op: state.RoleGrant, Role: role, Permission: p})
		}
	}
	// Revoking last keeps the keys that both versions of the role cover accessible throughout.
	for _, h := range have {
		if !slices.ContainsFunc(want, func(p state.Permission) bool { return sameSpan(h.Span, p.Span) }) {
			changes = append(changes, &state.AuthChange{Op: state.RoleRevoke, Role: role, Permission: state.Permission{Span: h.Span}})
		}
	}
	for _, c := range changes {
		if err := s.o.Core.Users.AuthChange(ctx, who, c); err != nil {
			return err
		}
	}
	return nil
}

func sameSpan(a, b storage.Span) bool {
	return bytes.Equal(a.Start, b.Start) && bytes.Equal(a.End, b.End)
}

// spanOf returns the span of one etcd key, or of all keys with a prefix.
func spanOf(name string, prefix bool) storage.Span {
	switch {
	case !prefix:
		return storage.KeySpan([]byte(name))
	case name == "":
		return storage.Span{Start: []byte{0}} // no key is empty
	}
	for end := []byte(name); len(end) > 0; end = end[:len(end)-1] {
		if end[len(end)-1]++; end[len(end)-1] != 0 {
			return storage.Span{Start: []byte(name), End: end}
		}
	}
	return storage.Span{Start: []byte(name)}
}

func describeUser(users *state.AuthView, name string) *admintypes.EtcdUser {
	user, _ := users.User(name)
	out := &admintypes.EtcdUser{Password: !user.NoPassword}
	for _, role := range user.Roles {
		out.Roles = append(out.Roles, describeRole(users, role))
	}
	return out
}

func describeRole(users *state.AuthView, name string) admintypes.EtcdRole {
	permissions, _ := users.Role(name)
	return admintypes.EtcdRole{Name: name, Rules: describePermissions(permissions)}
}

func describePermissions(permissions []state.Permission) (rules []admintypes.Rule) {
	for _, p := range permissions {
		rules = append(rules, describePermission(p))
	}
	return rules
}

func describePermission(p state.Permission) admintypes.Rule {
	r := admintypes.Rule{Space: policy.EtcdKey.String(), Name: string(p.Span.Start), Access: "write"}
	if !p.Write {
		r.Access = "read"
	} else if !p.Read {
		r.Access = "write-only"
	}
	switch {
	case p.Span.End == nil && (r.Name == "" || r.Name == "\x00"):
		r.Name, r.Prefix = "", true
	case sameSpan(p.Span, spanOf(r.Name, true)):
		r.Prefix = true
	case p.Span.End == nil:
		r.End = "\x00"
	case !p.Span.SingleKey():
		r.End = string(p.Span.End)
	}
	return r
}

// addOwnRoles marks the users that Add has created. It also adds the names whose role remains from
// an interrupted request.
func addOwnRoles(users *state.AuthView, set identitySet, only string) {
	for _, role := range users.Roles() {
		if name, ok := strings.CutPrefix(role, rolePrefix); ok && (only == "" || name == only) && access.ValidSubjectName(name) {
			set.get(name, admintypes.KindUser).Managed = true
		}
	}
}
