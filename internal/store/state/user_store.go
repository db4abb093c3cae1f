package state

import (
	"fmt"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/storage"
)

// UserStore is a complete auth store imported from another server.
type UserStore struct {
	Enabled  bool
	Revision uint64 // preserved so that tokens issued at an earlier revision remain outdated
	Users    []StoredUser
	Roles    map[string][]Permission
}

// StoredUser is a user with a bcrypt password hash. Formatting a StoredUser never prints the hash.
type StoredUser struct {
	Name       string
	Hash       []byte
	NoPassword bool
	Roles      []string
}

// String returns the user's name.
func (u StoredUser) String() string { return u.Name }

// GoString keeps the hash out of %#v.
func (u StoredUser) GoString() string { return fmt.Sprintf("state.StoredUser{%q}", u.Name) }

// Load writes the auth store into a state that Bootstrap has created and that is not being served
// yet. Every password is treated as set at the store's revision, which is enough to invalidate
// earlier tokens.
func (s *UserStore) Load(e *storage.Engine) error {
	view, err := loadAuth(e)
	if err != nil {
		return err
	}
	if view.revision != 1 || len(view.users)+len(view.roles) > 0 {
		return errBootstrapped
	}
	root := slices.IndexFunc(s.Users, func(u StoredUser) bool { return u.Name == RootName })
	if s.Enabled && (root < 0 || !slices.Contains(s.Users[root].Roles, RootName)) {
		return ErrRootRoleNotExist
	}
	row := authRow{enabled: s.Enabled, revision: max(s.Revision, 1)}
	b := e.NewBatch()
	defer b.Close()
	for name, permissions := range s.Roles {
		if name == "" {
			return ErrRoleEmpty
		}
		perms := slices.Clone(permissions)
		slices.SortFunc(perms, func(x, y Permission) int { return compareSpans(x.Span, y.Span) })
		b.Set(roleKey(name), (&role{name: name, perms: perms}).encode())
	}
	for _, u := range s.Users {
		if u.Name == "" {
			return fault.ErrUserEmpty
		}
		roles := slices.Clone(u.Roles)
		slices.SortFunc(roles, strings.Compare)
		b.Set(userKey(u.Name), (&user{name: u.Name, hash: u.Hash, noPassword: u.NoPassword, since: row.revision, roles: slices.Compact(roles)}).encode())
	}
	b.Set(authKey(), row.encode())
	return e.Apply(b)
}
