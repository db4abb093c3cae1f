package state

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/storage"
)

// RootName is the name of the user that must exist before authentication is enabled, and of the
// role that grants all permissions.
const RootName = "root"

// AuthView is the auth store (users, roles and permissions) at one revision. It is immutable and
// may be shared.
type AuthView struct {
	enabled  bool
	revision uint64
	users    []*user // sorted by name
	roles    []*role // sorted by name
}

// user is a user in the auth store. It is immutable except for the permission cache.
type user struct {
	name       string
	hash       []byte
	noPassword bool
	since      uint64   // revision at which the user was created or the password was last changed
	roles      []string // sorted
	root       bool

	merged atomic.Pointer[mergedPermissions]
}

// mergedPermissions is the union of the permissions of a user's roles. The union remains valid as
// long as the role pointers are unchanged.
type mergedPermissions struct {
	policy.Account
	from []*role // one entry per role of the user; nil if the role does not exist
}

type role struct {
	name  string
	perms []Permission // sorted by start and then by end
}

// User is the exported representation of a user. Formatting a User never prints the password hash.
type User struct {
	Name       string
	Roles      []string // sorted; must not be modified
	NoPassword bool
	hash       []byte
}

// PasswordHash returns the bcrypt hash of the user's password, or nil if the user has no password.
// The hash must not be modified or logged.
func (u User) PasswordHash() []byte { return u.hash }

// String returns the user's name.
func (u User) String() string { return u.Name }

// GoString keeps the hash out of %#v.
func (u User) GoString() string { return fmt.Sprintf("state.User{%q}", u.Name) }

// String describes the change without the password hash.
func (c *AuthChange) String() string {
	return fmt.Sprintf("auth change %d (user %q, role %q)", c.Op, c.User, c.Role)
}

// GoString keeps the password hash out of %#v.
func (c *AuthChange) GoString() string { return c.String() }

// Enabled reports whether user authentication is enabled.
func (v *AuthView) Enabled() bool { return v.enabled }

// Revision returns the auth revision, which starts at 1 and increments with each change.
func (v *AuthView) Revision() uint64 { return v.revision }

// User returns the user with the given name.
func (v *AuthView) User(name string) (User, bool) {
	u := v.user(name)
	if u == nil {
		return User{}, false
	}
	return User{Name: u.name, Roles: u.roles, NoPassword: u.noPassword, hash: u.hash}, true
}

// Users returns the names of all users, sorted.
func (v *AuthView) Users() []string {
	names := make([]string, len(v.users))
	for i, u := range v.users {
		names[i] = u.name
	}
	return names
}

// Role returns the permissions of a role, sorted by start and then by end. The root role, if it
// exists, has a single permission that covers all keys.
func (v *AuthView) Role(name string) ([]Permission, bool) {
	r := v.role(name)
	switch {
	case r == nil:
		return nil, false
	case name == RootName:
		return []Permission{{Span: storage.Span{Start: []byte{}}, Read: true, Write: true}}, true
	}
	return r.perms, true
}

// Roles returns the names of all roles, sorted.
func (v *AuthView) Roles() []string {
	names := make([]string, len(v.roles))
	for i, r := range v.roles {
		names[i] = r.name
	}
	return names
}

// HasRole reports whether the role was granted to the user.
func (v *AuthView) HasRole(userName, roleName string) bool {
	u := v.user(userName)
	return u != nil && u.has(roleName)
}

func (u *user) has(roleName string) bool {
	_, ok := slices.BinarySearch(u.roles, roleName)
	return ok
}

func (v *AuthView) findUser(name string) (int, bool) {
	return slices.BinarySearchFunc(v.users, name, func(u *user, name string) int { return strings.Compare(u.name, name) })
}

func (v *AuthView) user(name string) *user {
	if i, ok := v.findUser(name); ok {
		return v.users[i]
	}
	return nil
}

func (v *AuthView) findRole(name string) (int, bool) {
	return slices.BinarySearchFunc(v.roles, name, func(r *role, name string) int { return strings.Compare(r.name, name) })
}

func (v *AuthView) role(name string) *role {
	if i, ok := v.findRole(name); ok {
		return v.roles[i]
	}
	return nil
}

// Account implements policy.Users. It returns the merged permissions of a user's roles, or nil if
// the user does not exist.
func (v *AuthView) Account(name string) *policy.Account {
	u := v.user(name)
	if u == nil {
		return nil
	}
	merged := u.merged.Load()
	if merged != nil && (u.root || v.current(u, merged)) { // the root role makes all others irrelevant
		return &merged.Account
	}
	merged = &mergedPermissions{Since: u.since, Roles: u.roles, Root: u.root, from: make([]*role, len(u.roles))}
	var read, write []policy.Span
	for i, name := range u.roles {
		r := v.role(name)
		merged.from[i] = r
		if r == nil {
			continue
		}
		for _, p := range r.perms {
			if p.Read {
				read = append(read, policy.Span(p.Span))
			}
			if p.Write {
				write = append(write, policy.Span(p.Span))
			}
		}
	}
	merged.Read, merged.Write = policy.NewPermissionSet(read...), policy.NewPermissionSet(write...)
	u.merged.Store(merged)
	return &merged.Account
}

func (v *AuthView) current(u *user, merged *mergedPermissions) bool {
	for i, name := range u.roles {
		if v.role(name) != merged.from[i] {
			return false
		}
	}
	return true
}

// encode returns the row of a user.
func (u *user) encode() []byte {
	b := []byte{rowVersion, wire.Flag(u.noPassword, 1)}
	b = binary.AppendUvarint(b, u.since)
	return wire.AppendTexts(wire.AppendBytes(b, u.hash), u.roles)
}

func decodeUser(name string, value []byte) (*user, error) {
	d := rowDecoder(value)
	u := &user{name: name, noPassword: d.Flags(1) == 1, since: d.Uvarint()}
	u.hash = slices.Clone(d.Bytes())
	u.roles = d.Texts()
	u.root = slices.Contains(u.roles, RootName)
	return u, d.rowErr(tableUser)
}

// encode returns the row of a role.
func (r *role) encode() []byte {
	b := binary.AppendUvarint([]byte{rowVersion}, uint64(len(r.perms)))
	for _, p := range r.perms {
		b = appendSpan(append(b, wire.Flag(p.Read, 1)|wire.Flag(p.Write, 2)), p.Span)
	}
	return b
}

func decodeRole(name string, value []byte) (*role, error) {
	d := rowDecoder(slices.Clone(value)) // cloned because the decoded spans alias the buffer
	r := &role{name: name}
	for range d.Count(2) {
		flags := d.Flags(3)
		r.perms = append(r.perms, Permission{Read: flags&1 != 0, Write: flags&2 != 0, Span: d.span()})
	}
	return r, d.rowErr(tableRole)
}

func loadAuth(r storage.Reader) (*AuthView, error) {
	value, ok, err := r.Get(authKey(), nil)
	if err != nil {
		return nil, fmt.Errorf("state: open: %w", err)
	}
	if !ok {
		return nil, fmt.Errorf("%w: missing auth store", ErrBadRow)
	}
	row, err := decodeAuth(value)
	if err != nil {
		return nil, err
	}
	v := &AuthView{enabled: row.enabled, revision: row.revision}
	err = readRows(r, tableUser, func(rest, value []byte) error {
		u, err := decodeUser(string(rest), value)
		v.users = append(v.users, u)
		return err
	})
	if err != nil {
		return nil, err
	}
	err = readRows(r, tableRole, func(rest, value []byte) error {
		role, err := decodeRole(string(rest), value)
		v.roles = append(v.roles, role)
		return err
	})
	return v, err
}
