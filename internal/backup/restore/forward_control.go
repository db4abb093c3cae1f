package restore

import (
	"crypto/sha256"
	"fmt"
	"io"
	"maps"
	"slices"

	"holdfast.dev/holdfast/internal/pki/carryover"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// control is the part of a state whose changes and deletions are found by comparison.
type control struct {
	cluster    uint64
	time       int64
	inUseUntil int64             // time, or when a failover made the cluster read-only
	rows       map[string][]byte // of the tracked kinds
	cas        carryover.CAs     // not part of the digests
	users      *state.AuthView
	access     *access.View
}

func readControl(m *state.Machine) (*control, error) {
	c := &control{cluster: m.ClusterID(), time: m.Time(), inUseUntil: m.Time(), rows: map[string][]byte{}, users: m.Auth(), access: m.Access()}
	if readOnly := m.ReadOnly(); readOnly != nil && readOnly.Successor != "" {
		c.inUseUntil = readOnly.Since
	}
	for _, row := range caspace.Rows() {
		if !row.Is(caspace.Tracked) {
			continue
		}
		if err := caspace.ScanState(m, caspace.Prefix(row.Prefix), func(kv *mvcc.KV) error {
			c.rows[string(kv.Key)] = cloneNonNil(kv.Value)
			return nil
		}); err != nil {
			return nil, err
		}
	}

	var err error
	c.cas, err = readCAs(m)
	return c, err
}

// row returns the value of a tracked row, or nil. c may be nil.
func (c *control) row(key string) []byte {
	if c == nil {
		return nil
	}
	return c.rows[key]
}

// password returns the password hash of a user, or nil. c may be nil.
func (c *control) password(name string) []byte {
	if c == nil {
		return nil
	}
	u, _ := c.users.User(name)
	return u.PasswordHash()
}

// changesUntil returns the changes that lead from c to after. They include the unchanged rows.
func (c *control) changesUntil(after *control) changes {
	found := changes{Certain: true, base: c, after: after, users: accessRemoved(c.users, after.users), access: accessStep{before: c.access, after: after.access}}
	all := maps.Clone(c.rows)
	maps.Copy(all, after.rows)
	for _, key := range slices.Sorted(maps.Keys(all)) {
		found.Rows = append(found.Rows, carryover.Change{Key: key, Before: c.rows[key], After: after.rows[key]})
	}
	return found
}

// digests identifies the contents of the three parts of a control state, which change independently.
// docs/formats/backup.md specifies the digests, because other releases compare them.
type digests struct {
	Users  string `json:"users"`
	Access string `json:"access"`
	Rows   string `json:"rows"`
}

// sum abbreviates d.
func (d digests) sum() string {
	return fmt.Sprintf("%.8x", sha256.Sum256([]byte(d.Users+d.Access+d.Rows)))
}

func (c *control) digests() digests {
	users, objects, rows := sha256.New(), sha256.New(), sha256.New()
	for _, name := range c.users.Users() {
		u, _ := c.users.User(name)
		fmt.Fprintf(users, "user %x %x\n", name, u.PasswordHash())
		for _, role := range u.Roles {
			fmt.Fprintf(users, "has %x\n", role)
		}
	}
	for _, name := range c.users.Roles() {
		fmt.Fprintf(users, "role %x\n", name)
		permissions, _ := c.users.Role(name)
		for _, p := range permissions {
			fmt.Fprintf(users, "may %t %t %x %x\n", p.Read, p.Write, p.Span.Start, p.Span.End)
		}
	}
	hashObjects[*access.Subject](objects, c.access)
	hashObjects[*access.SubjectToken](objects, c.access)
	hashObjects[*access.Token](objects, c.access)
	hashObjects[*access.BindingRule](objects, c.access)
	hashObjects[*access.AuthMethod](objects, c.access)
	hashObjects[*access.Role](objects, c.access)
	hashObjects[*access.Policy](objects, c.access)
	for _, key := range slices.Sorted(maps.Keys(c.rows)) {
		if !kindOf(key).local {
			fmt.Fprintf(rows, "%x %x\n", key, c.rows[key])
		}
	}
	return digests{fmt.Sprintf("%x", users.Sum(nil)), fmt.Sprintf("%x", objects.Sum(nil)), fmt.Sprintf("%x", rows.Sum(nil))}
}

func hashObjects[T access.Object](w io.Writer, v *access.View) {
	for _, o := range access.All[T](v) {
		fmt.Fprintf(w, "%d %x\n", o.Meta().CreateIndex, access.Hash(o))
	}
}
