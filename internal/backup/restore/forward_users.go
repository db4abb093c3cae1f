package restore

import (
	"bytes"
	"slices"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Users and roles revert to the restore point, except that access removed later stays removed. This
// covers deleted users and roles, revoked roles and permissions, and replaced passwords.

// accessRemoved returns the changes that remove any access that is in before but not in after. A
// RoleGrant represents the remaining part of a reduced permission.
func accessRemoved(before, after *state.AuthView) []state.AuthChange {
	var out []state.AuthChange
	if after.Enabled() && !before.Enabled() {
		out = append(out, state.AuthChange{Op: state.AuthEnable})
	}
	for _, name := range before.Roles() {
		had, _ := before.Role(name)
		has, ok := after.Role(name)
		if !ok {
			out = append(out, state.AuthChange{Op: state.RoleDelete, Role: name})
			continue
		}
		var read, write []policy.Span
		for _, p := range has {
			if p.Read {
				read = append(read, policy.Span(p.Span))
			}
			if p.Write {
				write = append(write, policy.Span(p.Span))
			}
		}
		reads, writes := policy.NewPermissionSet(read...), policy.NewPermissionSet(write...)
		for _, p := range had {
			left := p
			left.Read, left.Write = p.Read && reads.Contains(policy.Span(p.Span)), p.Write && writes.Contains(policy.Span(p.Span))
			if left.Read != p.Read || left.Write != p.Write {
				out = append(out, state.AuthChange{Op: state.RoleGrant, Role: name, Permission: left})
			}
		}
	}
	for _, name := range before.Users() {
		had, _ := before.User(name)
		has, ok := after.User(name)
		if !ok || has.NoPassword && !had.NoPassword {
			out = append(out, state.AuthChange{Op: state.UserDelete, User: name})
			continue
		}
		if !bytes.Equal(had.PasswordHash(), has.PasswordHash()) {
			out = append(out, state.AuthChange{Op: state.UserChangePassword, User: name, Hash: has.PasswordHash()})
		}
		for _, role := range had.Roles {
			if !after.HasRole(name, role) {
				out = append(out, state.AuthChange{Op: state.UserRevokeRole, User: name, Role: role})
			}
		}
	}
	return out
}

// removeAccess applies the changes that remove access from the restored users and roles.
func (c *carry) removeAccess(found changes) error {
	restored := &control{users: c.m.Auth()}
	for _, change := range found.users {
		kind, text, name, ok := c.removes(&change)
		if ok && change.Op == state.UserChangePassword {
			ok = !c.Conflicts(found.Step, bytes.Equal(found.base.password(name), restored.password(name)), kind, text, name)
		}
		if !ok || !c.Revoke(kind, text, name) {
			continue
		}
		if err := c.makeWritable(); err != nil {
			return err
		}
		if err := Commit(c.m, c.who, &change); err != nil {
			return err
		}
	}
	return nil
}

// makeWritable ends read-only mode. The new cluster starts writable anyway.
func (c *carry) makeWritable() error {
	if c.m.ReadOnly() == nil {
		return nil
	}
	return Commit(c.m, c.who, &state.SetReadOnly{})
}

// removes reports whether change removes access and can be applied. It narrows a RoleGrant to the
// access that the role already has.
func (c *carry) removes(change *state.AuthChange) (kind, text, name string, ok bool) {
	v := c.m.Auth()
	user, isUser := v.User(change.User)
	permissions, isRole := v.Role(change.Role)
	// While authentication is enabled, the root user and the root role must exist.
	rootUser, rootRole := v.Enabled() && change.User == state.RootName, v.Enabled() && change.Role == state.RootName
	switch change.Op {
	case state.AuthEnable:
		if !v.Enabled() { // do not enable authentication, because the required users may be missing
			var commands []string
			if _, ok := v.User(state.RootName); !ok {
				commands = append(commands, "holdfast ctl user add root")
			}
			c.ReportUndone("authentication", "", "user authentication was enabled after the restore point, and is disabled again", append(commands, "holdfast ctl auth enable")...)
		}
	case state.UserDelete:
		return "user", "deleted users", change.User, isUser && !rootUser
	case state.UserChangePassword:
		ok = isUser && !user.NoPassword && len(change.Hash) > 0 && !bytes.Equal(change.Hash, user.PasswordHash())
		return "password", "changed passwords", change.User, ok
	case state.UserRevokeRole:
		return "user-role", "users that lost a role", change.User, v.HasRole(change.User, change.Role) && !(rootUser && rootRole)
	case state.RoleDelete:
		return "role", "deleted roles", change.Role, isRole && !rootRole
	case state.RoleGrant, state.RoleRevoke:
		left := &change.Permission
		at := slices.IndexFunc(permissions, func(p state.Permission) bool { return sameSpan(p.Span, left.Span) })
		if at < 0 || change.Role == state.RootName {
			break
		}
		has, keeps := permissions[at], change.Op == state.RoleGrant
		if left.Read, left.Write = keeps && left.Read && has.Read, keeps && left.Write && has.Write; !left.Read && !left.Write {
			change.Op = state.RoleRevoke
		}
		return "permission", "roles that lost a permission", change.Role, left.Read != has.Read || left.Write != has.Write
	case state.AuthDisable, state.UserAdd, state.UserGrantRole, state.RoleAdd:
	}
	return "", "", "", false
}

func sameSpan(a, b storage.Span) bool {
	return bytes.Equal(a.Start, b.Start) && bytes.Equal(a.End, b.End) && (a.End == nil) == (b.End == nil)
}
