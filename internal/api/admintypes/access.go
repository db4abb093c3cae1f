package admintypes

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
)

// ErrConsulAgent is returned on a Consul agent for every request about subjects except a check.
var ErrConsulAgent = fault.New(fault.Unsupported, "a Consul agent controls access with ACL tokens instead of subjects").
	WithHint("manage tokens and policies with `holdfast consul acl`")

// KindUser is the kind of an identity under `holdfast etcd`. Under `holdfast server`, the kind is
// the name of a built-in issuer: client, admin, agent or kms.
const KindUser = "user"

// Rule grants access to one name, to all names with a prefix, or to a range of etcd keys.
type Rule struct {
	Space  string `json:"space"` // etcd, or a resource of Consul's ACL rules, such as key or service
	Name   string `json:"name"`
	Prefix bool   `json:"prefix,omitempty"`
	// End is set only for a range in an etcd role. As in etcd, "\x00" means no upper bound.
	End string `json:"end,omitempty"`
	// Access is read, list, write or deny, and write includes read. An etcd role can also have
	// write-only.
	Access string `json:"access"`
}

// String describes r in words.
func (r Rule) String() string {
	one, many := "the "+r.Space, r.Space+"s"
	switch r.Space {
	case "etcd":
		one, many = "the etcd key", "etcd keys"
	case "key":
		one, many = "the Consul KV entry", "Consul KV entries"
	}
	verb := r.Access
	switch r.Access {
	case "write":
		verb = "read and write"
	case "write-only":
		verb = "write"
	}
	name := strconv.Quote(r.Name)
	switch {
	case r.End == "\x00":
		return fmt.Sprintf("%s %s from %s on", verb, many, name)
	case r.End != "":
		return fmt.Sprintf("%s %s from %s up to %q", verb, many, name, r.End)
	case r.Prefix && r.Name == "":
		return fmt.Sprintf("%s all %s", verb, many)
	case r.Prefix:
		return fmt.Sprintf("%s %s with the prefix %s", verb, many, name)
	}
	return fmt.Sprintf("%s %s %s", verb, one, name)
}

// Permissions are the built-in roles and the rules of a subject.
type Permissions struct {
	Roles []string `json:"roles,omitempty"`
	Rules []Rule   `json:"rules,omitempty"`
}

// Lines describes each role and rule.
func (p Permissions) Lines() (lines []string) {
	for _, role := range p.Roles {
		lines = append(lines, "role "+role)
	}
	for _, r := range p.Rules {
		lines = append(lines, r.String())
	}
	return lines
}

// Without describes the roles and rules of p that other does not have.
func (p Permissions) Without(other Permissions) []string {
	shared := other.Lines()
	return slices.DeleteFunc(p.Lines(), func(line string) bool { return slices.Contains(shared, line) })
}

// Gains names the roles, and the targets of rules, for which p can allow more than before does. The
// members store digests of these texts.
func (p Permissions) Gains(before Permissions) (list []string) {
	for _, role := range p.Roles {
		if !slices.Contains(before.Roles, role) {
			list = append(list, "role "+role)
		}
	}
	for _, r := range slices.Concat(p.Rules, before.Rules) {
		if p.level(r) > before.level(r) || !slices.Contains(p.Rules, r) && before.overrides(r) {
			target := fmt.Sprintf("%s %q", r.Space, r.Name)
			if r.Prefix {
				target += "*"
			}
			list = append(list, target)
		}
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// level ranks the access that the rule for the target of r gives, from 0 for none.
func (p Permissions) level(r Rule) int {
	for _, own := range p.Rules {
		if own.Space == r.Space && own.Name == r.Name && own.Prefix == r.Prefix {
			return 1 + slices.Index([]string{"read", "list", "write"}, own.Access)
		}
	}
	return 0
}

// overrides reports whether r can restrict access, because Consul applies the most specific rule.
func (p Permissions) overrides(r Rule) bool {
	return r.Access == "deny" || r.Space != "etcd" && slices.ContainsFunc(p.Rules, func(wider Rule) bool {
		return wider.Space == r.Space && wider.Prefix && strings.HasPrefix(r.Name, wider.Name) && p.level(wider) > p.level(r)
	})
}

// Identity is a person or program that has access to the cluster. Its kind and name identify it
// together.
type Identity struct {
	Name string `json:"name"`
	Kind string `json:"kind"`
	// Managed reports whether `holdfast access add` created or adopted the identity.
	Managed bool `json:"managed"`
	Permissions
	EquivalentToAdmin bool `json:"equivalentToAdmin"`

	User     *EtcdUser `json:"etcdUser,omitempty"` // the etcd user with the same name
	Standbys []string  `json:"standbys,omitempty"` // the standbys that follow the cluster as this identity

	Certificates int       `json:"certificates"`      // certificates that are valid or renewable
	Expires      time.Time `json:"expires,omitzero"`  // of the certificate that expires last
	LastUsed     time.Time `json:"lastUsed,omitzero"` // of the credential that was used last
	// Credentials lists the certificates and grants. It is set only if the request gave a name.
	Credentials []pkitypes.Credential `json:"credentials,omitempty"`
}

// EtcdUser describes an etcd user.
type EtcdUser struct {
	Password bool       `json:"password"`
	Roles    []EtcdRole `json:"roles,omitempty"`
}

// EtcdRole describes an etcd role.
type EtcdRole struct {
	Name  string `json:"name"`
	Rules []Rule `json:"rules,omitempty"`
}

// AccessList is a list of identities, sorted by name and kind.
type AccessList struct {
	Mode        string     `json:"mode"`
	AuthEnabled bool       `json:"authEnabled"` // whether etcd's user authentication is enabled
	Identities  []Identity `json:"identities"`
	// EtcdRoles includes the roles that no user has. It is set only if the request gave no name.
	EtcdRoles []EtcdRole `json:"etcdRoles,omitempty"`
	// AdminGroups is set only if the request gave no name. Unlisted names the members that did not
	// report their group.
	AdminGroups []AdminGroup `json:"adminGroups,omitempty"`
	Unlisted    []string     `json:"unlistedMembers,omitempty"`
	// Removed lists the names that have ever been removed. It is set only on request.
	Removed []string `json:"removed,omitempty"`
	// Withdrawn identifies the permissions and settings that were taken away by hand. It is set with Removed.
	Withdrawn []string `json:"withdrawn,omitempty"`
}

// AdminGroup is a group on a member's host whose users are admins on its admin socket.
type AdminGroup struct {
	Group  string `json:"group"`
	Member string `json:"member"`
}

// AccessSelf describes the caller as the member sees it.
type AccessSelf struct {
	Mode string `json:"mode"`
	Name string `json:"name"`
	Kind string `json:"kind"`
	// Subject is nil if the caller's certificate does not identify a subject.
	Subject *Permissions `json:"subject,omitempty"`

	// Earlier releases omit the remaining fields.
	AuthEnabled *bool     `json:"authEnabled,omitempty"` // whether etcd's user authentication is enabled
	User        *EtcdUser `json:"etcdUser,omitempty"`    // the etcd user that the caller acts as
	Actions     []string  `json:"actions,omitempty"`     // the administrative actions that the caller may perform

	// Keys is nil if the member runs a release that does not report it.
	Keys *KeyAccess `json:"keys,omitempty"`
}

// KeyAccess lists the etcd keys that a caller may read and write. A request is permitted if one
// range contains it.
type KeyAccess struct {
	Read  []KeyRange `json:"read,omitempty"`
	Write []KeyRange `json:"write,omitempty"`
}

// KeyRange consists of the keys from Start up to, but not including, End.
type KeyRange struct {
	Start []byte `json:"start,omitempty"`
	End   []byte `json:"end,omitempty"` // absent if the range has no upper bound
}

// AccessAdd is the request to add a subject or, under `holdfast etcd`, a user. Repeating the
// request has no further effect.
type AccessAdd struct {
	Name string `json:"name"`
	Permissions
	Adopt  bool `json:"adopt,omitempty"`  // accept existing credentials with the name
	Update bool `json:"update,omitempty"` // replace the permissions of an existing subject

	// Declared refuses to create a subject whose name has ever been removed, and to restore a
	// permission that was withdrawn by hand.
	Declared bool `json:"declared,omitempty"`
	// ConsulToken, if not nil, also gives the subject a token for Consul client agents.
	ConsulToken *ConsulToken `json:"consulToken,omitempty"`

	// The remaining fields apply only under `holdfast etcd`.
	Password string `json:"password,omitempty"` // of a new user; if empty, the user has no password
	Existing bool   `json:"existing,omitempty"` // the password has been in use, so it must not be given to a new user
}

// KindConsulToken is the kind of credential that AccessAdd.ConsulToken creates.
const KindConsulToken = "consul-token"

// ConsulToken describes a new token of a subject. The secret stays on the caller's host.
type ConsulToken struct {
	Digest  string    `json:"digest"` // SHA-256 of the secret, in hexadecimal
	Expires time.Time `json:"expires,omitzero"`
}

// AccessAdded is the response to AccessAdd.
type AccessAdded struct {
	Name string `json:"name"`
	Kind string `json:"kind"`
	Permissions
	EquivalentToAdmin bool     `json:"equivalentToAdmin"`
	Created           bool     `json:"created"`
	Granted           []string `json:"granted,omitempty"`   // what an update added
	Withdrawn         []string `json:"withdrawn,omitempty"` // what an update removed
	Adopted           []string `json:"adopted,omitempty"`   // existing credentials that share the permissions

	AuthEnabled     bool     `json:"authEnabled"`
	PasswordMatches bool     `json:"passwordMatches,omitempty"` // the stored hash is that of AccessAdd.Password
	Endpoints       []string `json:"endpoints,omitempty"`       // the client URLs of all members
	Consul          string   `json:"consul,omitempty"`          // the URL of this member's Consul API, if it has one
}

// AccessRemove is the request to end all access of an identity.
type AccessRemove struct {
	Name string `json:"name"`
	Kind string `json:"kind,omitempty"` // required if several identities have the name
	From string `json:"from,omitempty"` // AccessRemoved.Next of the previous response
	// Unrecorded accepts an identity of which the cluster has no record. Without Kind, it covers the
	// unrecorded certificates of every kind.
	Unrecorded bool `json:"unrecorded,omitempty"`
}

// AccessRemoved is the response to AccessRemove.
type AccessRemoved struct {
	// Unrecorded is true if no identity was removed, only unrecorded certificates.
	Unrecorded bool `json:"unrecorded,omitempty"`

	Name         string             `json:"name"`
	Kind         string             `json:"kind"`
	Roles        []string           `json:"roles,omitempty"` // the built-in roles that the identity had
	Revoked      []pkitypes.Revoked `json:"revoked"`
	Grants       []string           `json:"grants,omitempty"` // IDs of the revoked grants
	ConsulTokens []string           `json:"consulTokens,omitempty"`
	JoinTokens   []string           `json:"joinTokens,omitempty"` // IDs of the revoked join tokens
	Standbys     []string           `json:"standbys,omitempty"`   // the standbys that no longer follow the cluster
	User         bool               `json:"etcdUser,omitempty"`   // an etcd user was deleted
	// Unenforced is set under `holdfast etcd` while user authentication is disabled.
	Unenforced bool `json:"unenforced,omitempty"`
	// Next is set if the removal is not complete. The client must repeat the request with it.
	Next string `json:"next,omitempty"`
}

// AccessCheck asks whether an identity has a permission.
type AccessCheck struct {
	Name     string `json:"name"` // on a Consul agent, the accessor ID of a token
	Kind     string `json:"kind,omitempty"`
	Verb     string `json:"verb"`
	Resource string `json:"resource"`
	Prefix   bool   `json:"prefix,omitempty"` // the resource consists of all names with the prefix
}

// AccessDecision is the response to AccessCheck.
type AccessDecision struct {
	Allowed    bool   `json:"allowed"`
	Permission string `json:"permission"`
	Reason     string `json:"reason"` // the rule, role or default that decides
}

// ApplyOutcome is the result of a run of `holdfast apply`.
type ApplyOutcome struct {
	Watch   bool   `json:"watch,omitempty"` // the run belongs to `holdfast apply --watch`
	File    string `json:"file"`
	Problem string `json:"problem,omitempty"` // why the cluster does not match the file; empty if it does
}
