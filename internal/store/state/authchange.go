package state

import (
	"bytes"
	"slices"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

const kindAuthChange requestKind = 8

// AuthOp is the type of an auth store change. The comment on each constant lists the AuthChange
// fields that it uses.
type AuthOp uint8

const (
	AuthEnable AuthOp = iota + 1
	AuthDisable
	UserAdd            // User, Hash or NoPassword
	UserDelete         // User
	UserChangePassword // User, Hash
	UserGrantRole      // User, Role
	UserRevokeRole     // User, Role
	RoleAdd            // Role
	RoleDelete         // Role
	RoleGrant          // Role, Permission
	RoleRevoke         // Role, Permission.Span
)

// AuthChange is a change to the auth store. Passwords are hashed before the change is proposed.
type AuthChange struct {
	Op         AuthOp
	User, Role string
	Hash       []byte // bcrypt hash of the password
	NoPassword bool
	Permission Permission
}

// Permission grants a role access to a key range of SpaceEtcd.
type Permission struct {
	Span        storage.Span
	Read, Write bool
}

// AuthResult is the result of AuthChange. It holds the auth revision.
type AuthResult struct {
	Revision uint64
}

func (*AuthChange) kind() requestKind   { return kindAuthChange }
func (*AuthChange) level() uint32       { return FirstLevel }
func (*AuthChange) space() mvcc.SpaceID { return 0 }

func (c *AuthChange) name() string {
	switch c.Op {
	case AuthEnable:
		return "auth enable"
	case AuthDisable:
		return "auth disable"
	case UserAdd:
		return "user add"
	case UserDelete:
		return "user delete"
	case UserChangePassword:
		return "user change password"
	case UserGrantRole:
		return "user grant role"
	case UserRevokeRole:
		return "user revoke role"
	case RoleAdd:
		return "role add"
	case RoleDelete:
		return "role delete"
	case RoleGrant:
		return "role grant permission"
	case RoleRevoke:
		return "role revoke permission"
	}
	return "auth change"
}

func (c *AuthChange) size() int {
	return 48 + len(c.User) + len(c.Role) + len(c.Hash) + spanSize(c.Permission.Span)
}

const (
	authNoPassword = 1 << iota
	authRead
	authWrite
	authSpan
	authFlags = authNoPassword | authRead | authWrite | authSpan
)

func (c *AuthChange) encode(b []byte) ([]byte, error) {
	span := c.Permission.Span
	withSpan := span.Start != nil || span.End != nil
	b = append(b, byte(c.Op), wire.Flag(c.NoPassword, authNoPassword)|wire.Flag(c.Permission.Read, authRead)|
		wire.Flag(c.Permission.Write, authWrite)|wire.Flag(withSpan, authSpan))
	b = wire.AppendBytes(wire.AppendBytes(wire.AppendBytes(b, c.User), c.Role), c.Hash)
	if withSpan {
		b = appendSpan(b, span)
	}
	return b, nil
}

func (c *AuthChange) decode(d *decoder) Request {
	op, flags := AuthOp(d.Byte()), d.Flags(authFlags)
	*c = AuthChange{Op: op, NoPassword: flags&authNoPassword != 0, User: d.Text(), Role: d.Text(), Hash: d.Bytes()}
	c.Permission = Permission{Read: flags&authRead != 0, Write: flags&authWrite != 0}
	if flags&authSpan != 0 {
		c.Permission.Span = d.span()
	}
	return c
}

func (*AuthChange) authorize(a authorizer, who policy.Principal) (*fault.Error, error) {
	return a.control(&who, policy.AuthAdmin), nil
}

func (c *AuthChange) validate() *fault.Error {
	switch c.Op {
	case AuthEnable, AuthDisable, UserDelete, UserChangePassword, UserGrantRole, UserRevokeRole, RoleDelete:
	case UserAdd:
		if c.User == "" {
			return fault.ErrUserEmpty
		}
		if !c.NoPassword && len(c.Hash) == 0 {
			return ErrMalformed
		}
	case RoleAdd:
		if c.Role == "" {
			return ErrRoleEmpty
		}
	case RoleGrant:
		p := &c.Permission
		if !p.Read && !p.Write {
			return ErrPermissionNotGiven
		}
		if len(p.Span.Start) == 0 || p.Span.Empty() {
			return ErrInvalidAuthMgmt
		}
	case RoleRevoke:
	default:
		return ErrMalformed
	}
	return nil
}

func (*AuthChange) cost() int64 { return 0 }

// apply follows etcd's semantics. Enabling authentication does not increment the revision.
func (c *AuthChange) apply(a *application) (any, *fault.Error, error) {
	var f *fault.Error
	changed := true
	switch c.Op {
	case AuthEnable:
		value, f := a.authEnable()
		return value, f, nil
	case AuthDisable:
		if changed = a.auth.enabled; changed {
			a.switchAuth(false)
		}
	case UserAdd, UserDelete, UserChangePassword:
		f = a.userChange(c)
	case UserGrantRole, UserRevokeRole:
		changed, f = a.userRole(c)
	case RoleAdd, RoleDelete, RoleGrant, RoleRevoke:
		f = a.roleChange(c)
	}
	if f != nil {
		return nil, f, nil
	}
	if changed {
		a.commitAuth(true)
	}
	return &AuthResult{Revision: a.auth.revision}, nil, nil
}

// authEdit returns a copy of the auth store that this Apply may modify. Readers continue to use the
// published view.
func (a *application) authEdit() *AuthView {
	if !a.authOwned {
		copied := &AuthView{
			enabled: a.auth.enabled, revision: a.auth.revision,
			users: slices.Clone(a.auth.users), roles: slices.Clone(a.auth.roles),
		}
		a.auth, a.authOwned = copied, true
	}
	return a.auth
}

// commitAuth writes the auth store's row. If bump is set, the auth revision is incremented first.
func (a *application) commitAuth(bump bool) {
	v := a.authEdit()
	if bump {
		v.revision++
		a.out.Effects.AuthRevision = v.revision
	}
	a.batch.Set(authKey(), authRow{enabled: v.enabled, revision: v.revision}.encode())
}

func (a *application) switchAuth(on bool) {
	a.authEdit().enabled = on
	a.out.Effects.AuthEnabled = &on
	if !on {
		a.out.Effects.LoggedOut, a.out.Effects.Logins = true, nil
	}
}

func (a *application) setUser(u *user) {
	u.root = u.has(RootName)
	v := a.authEdit()
	if i, ok := v.findUser(u.name); ok {
		v.users[i] = u
	} else {
		v.users = slices.Insert(v.users, i, u)
	}
	a.batch.Set(userKey(u.name), u.encode())
	a.changed([]byte(u.name))
}

func (a *application) setRole(r *role) {
	v := a.authEdit()
	if i, ok := v.findRole(r.name); ok {
		v.roles[i] = r
	} else {
		v.roles = slices.Insert(v.roles, i, r)
	}
	a.batch.Set(roleKey(r.name), r.encode())
}

func (a *application) authEnable() (any, *fault.Error) {
	if !a.auth.enabled {
		root := a.auth.user(RootName)
		if root == nil {
			return nil, ErrRootUserNotExist
		}
		if !root.root {
			return nil, ErrRootRoleNotExist
		}
		a.switchAuth(true)
		a.commitAuth(false)
	}
	return &AuthResult{Revision: a.auth.revision}, nil
}

func (a *application) userChange(c *AuthChange) *fault.Error {
	u := a.auth.user(c.User)
	switch c.Op {
	case UserAdd:
		if u != nil {
			return ErrUserAlreadyExist
		}
		added := &user{name: c.User, noPassword: c.NoPassword, since: a.auth.revision + 1}
		if !c.NoPassword {
			added.hash = slices.Clone(c.Hash)
		}
		a.setUser(added)
	case UserDelete:
		if a.auth.enabled && c.User == RootName {
			return ErrInvalidAuthMgmt
		}
		if u == nil {
			return ErrUserNotFound
		}
		v := a.authEdit()
		i, _ := v.findUser(c.User)
		v.users = slices.Delete(v.users, i, i+1)
		a.batch.Delete(userKey(c.User))
	case UserChangePassword:
		if u == nil {
			return ErrUserNotFound
		}
		if !u.noPassword && len(c.Hash) == 0 {
			return ErrMalformed
		}
		changed := &user{name: u.name, roles: u.roles, noPassword: u.noPassword, since: a.auth.revision + 1}
		if !u.noPassword {
			changed.hash = slices.Clone(c.Hash)
		}
		a.setUser(changed)
	}
	return nil
}

func (a *application) userRole(c *AuthChange) (changed bool, f *fault.Error) {
	if c.Op == UserRevokeRole && a.auth.enabled && c.User == RootName && c.Role == RootName {
		return false, ErrInvalidAuthMgmt
	}
	u := a.auth.user(c.User)
	if u == nil {
		return false, ErrUserNotFound
	}
	next := &user{name: u.name, hash: u.hash, noPassword: u.noPassword, since: u.since}
	at, has := slices.BinarySearch(u.roles, c.Role)
	switch c.Op {
	case UserGrantRole:
		if c.Role != RootName && a.auth.role(c.Role) == nil {
			return false, ErrRoleNotFound
		}
		if has {
			return false, nil
		}
		next.roles = slices.Insert(slices.Clone(u.roles), at, c.Role)
	case UserRevokeRole:
		if !has {
			return false, ErrRoleNotGranted
		}
		next.roles = without(u.roles, at)
	}
	a.setUser(next)
	return true, nil
}

// without returns a copy of list without the element at i.
func without[T any](list []T, i int) []T {
	return slices.Concat(list[:i], list[i+1:])
}

func (a *application) roleChange(c *AuthChange) *fault.Error {
	r := a.auth.role(c.Role)
	switch {
	case c.Op == RoleAdd && r != nil:
		return ErrRoleAlreadyExist
	case c.Op == RoleAdd:
		a.setRole(&role{name: c.Role})
		return nil
	case c.Op == RoleDelete && a.auth.enabled && c.Role == RootName:
		return ErrInvalidAuthMgmt
	case r == nil:
		return ErrRoleNotFound
	}
	at, has := slices.BinarySearchFunc(r.perms, c.Permission.Span, func(p Permission, s storage.Span) int { return compareSpans(p.Span, s) })
	switch c.Op {
	case RoleDelete:
		a.deleteRole(c.Role)
	case RoleGrant:
		p := c.Permission
		p.Span.Start = slices.Clone(p.Span.Start)
		p.Span.End = slices.Clone(p.Span.End)
		perms := slices.Clone(r.perms)
		if has {
			perms[at] = p
		} else {
			perms = slices.Insert(perms, at, p)
		}
		a.setRole(&role{name: r.name, perms: perms})
	case RoleRevoke:
		if !has {
			return ErrPermissionNotGranted
		}
		a.setRole(&role{name: r.name, perms: without(r.perms, at)})
	}
	return nil
}

// deleteRole deletes a role and revokes it from all users.
func (a *application) deleteRole(name string) {
	v := a.authEdit()
	i, _ := v.findRole(name)
	v.roles = slices.Delete(v.roles, i, i+1)
	a.batch.Delete(roleKey(name))
	for _, u := range slices.Clone(v.users) {
		if at, has := slices.BinarySearch(u.roles, name); has {
			a.setUser(&user{name: u.name, hash: u.hash, noPassword: u.noPassword, since: u.since, roles: without(u.roles, at)})
		}
	}
}

// compareSpans orders spans by start and then by end. An unbounded end sorts last.
func compareSpans(x, y storage.Span) int {
	if c := bytes.Compare(x.Start, y.Start); c != 0 {
		return c
	}
	switch {
	case x.End == nil && y.End == nil:
		return 0
	case x.End == nil:
		return 1
	case y.End == nil:
		return -1
	}
	return bytes.Compare(x.End, y.End)
}
