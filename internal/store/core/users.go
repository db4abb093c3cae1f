package core

import (
	"context"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
)

// Users is the part of Core that manages users and roles; callers reach it as Core.Users.
type Users struct {
	*base
	passwords *passwords
}

// AuthStatus returns whether user authentication is enabled, and the auth revision.
func (u *Users) AuthStatus(ctx context.Context, who policy.Principal) (enabled bool, revision uint64, err error) {
	err = u.inspect(ctx, who, policy.AuthStatus, "", func(v *state.AuthView) error {
		enabled, revision = v.Enabled(), v.Revision()
		return nil
	})
	return enabled, revision, err
}

// AuthChange changes the auth store. Use UserAdd and ChangePassword to set passwords.
func (u *Users) AuthChange(ctx context.Context, who policy.Principal, r *state.AuthChange) error {
	if err := u.recordControl(who, r, subjectOf(r)); err != nil {
		return err
	}
	_, err := u.propose(ctx, who, r)
	return err
}

// UserAdd creates a user.
func (u *Users) UserAdd(ctx context.Context, who policy.Principal, name, password string, noPassword bool) error {
	if name == "" {
		return fault.ErrUserEmpty
	}
	change := &state.AuthChange{Op: state.UserAdd, User: name, NoPassword: noPassword}
	if noPassword {
		return u.AuthChange(ctx, who, change)
	}
	return u.withPassword(ctx, who, change, password)
}

// ChangePassword changes a user's password, which invalidates the user's tokens.
func (u *Users) ChangePassword(ctx context.Context, who policy.Principal, name, password string) error {
	return u.withPassword(ctx, who, &state.AuthChange{Op: state.UserChangePassword, User: name}, password)
}

// withPassword checks the permissions of who, hashes the password and proposes the change. The
// check comes first so that unauthorized callers cannot trigger expensive hashing.
func (u *Users) withPassword(ctx context.Context, who policy.Principal, change *state.AuthChange, password string) error {
	if err := u.control(who, policy.AuthAdmin, ""); err != nil {
		return err
	}
	hash, err := u.passwords.hash(ctx, u.Callers.BeginWork(ctx, who), password)
	if err != nil {
		return err
	}
	change.Hash = hash
	return u.AuthChange(ctx, who, change)
}

// inspect performs a linearizable read of the auth store.
func (u *Users) inspect(ctx context.Context, who policy.Principal, action policy.Action, subject string, f func(*state.AuthView) error) error {
	if err := u.checkRead(ctx, false); err != nil {
		return err
	}
	err := u.read(who, func(m *state.Machine, who policy.Principal) error {
		if err := m.AuthorizeSubject(who, action, subject); err != nil {
			return err
		}
		return f(m.Auth())
	})
	if err != nil {
		u.refused(who, action.String(), err)
	}
	return err
}

// User returns the roles of a user. Users may read their own roles.
func (u *Users) User(ctx context.Context, who policy.Principal, name string) (roles []string, err error) {
	err = u.inspect(ctx, who, policy.UserRead, name, func(v *state.AuthView) error {
		user, ok := v.User(name)
		if !ok {
			return state.ErrUserNotFound
		}
		roles = user.Roles
		return nil
	})
	return roles, err
}

// Users returns the names of all users.
func (u *Users) Users(ctx context.Context, who policy.Principal) (names []string, err error) {
	err = u.inspect(ctx, who, policy.AuthAdmin, "", func(v *state.AuthView) error { names = v.Users(); return nil })
	return names, err
}

// Role returns the permissions of a role. Users may read the roles granted to them.
func (u *Users) Role(ctx context.Context, who policy.Principal, name string) (permissions []state.Permission, err error) {
	err = u.inspect(ctx, who, policy.RoleRead, name, func(v *state.AuthView) error {
		p, ok := v.Role(name)
		if !ok {
			return state.ErrRoleNotFound
		}
		permissions = p
		return nil
	})
	return permissions, err
}

// Roles returns the names of all roles.
func (u *Users) Roles(ctx context.Context, who policy.Principal) (names []string, err error) {
	err = u.inspect(ctx, who, policy.AuthAdmin, "", func(v *state.AuthView) error { names = v.Roles(); return nil })
	return names, err
}
