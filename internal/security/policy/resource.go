package policy

import (
	"fmt"
	"strconv"
)

// Verb is what a caller wants to do with a Resource.
type Verb uint8

// Verbs. The zero value is always denied.
const (
	NoVerb Verb = iota
	Read
	List   // list Consul KV entries by prefix, if the agent enforces list permissions
	Write  // create, modify or delete
	Browse // request a list that is then filtered; the resource has only a Space
	Do     // perform an Action
)

var verbNames = [...]string{"nothing", "read", "list", "write", "browse", "do"}

// String returns the name of v.
func (v Verb) String() string {
	if int(v) >= len(verbNames) {
		return fmt.Sprintf("verb(%d)", uint8(v))
	}
	return verbNames[v]
}

// Space is a kind of resource. The values are stored in rules and must never change.
type Space uint8

// Spaces. The zero value is always denied. The spaces from Key to Peering are the resources of
// Consul's ACL rules.
const (
	NoSpace  Space = iota
	EtcdKey        // etcd keys
	Key            // Consul KV entries
	Node           // nodes and their node-level checks
	Service        // services and their checks
	Session        // sessions, by node name
	Agent          // an agent's own endpoints, by node name
	Event          // user events
	Query          // prepared queries; rules are stored, but no endpoint uses them
	ACL            // tokens, policies and snapshots; has no names
	Keyring        // the gossip keyring; has no names
	Operator       // Raft and Autopilot; has no names
	Mesh           // the service mesh; rules are stored, but no endpoint uses them
	Peering        // cluster peering; rules are stored, but no endpoint uses them
	Internal       // the raw rows of every keyspace except etcd's
	Control        // an Action
	numSpaces
)

var spaceNames = [numSpaces]string{
	"nothing", "etcd", "key", "node", "service", "session", "agent", "event", "query", "acl", "keyring", "operator",
	"mesh", "peering", "internal", "action",
}

// String returns the name of s. Consul's spaces have the names that ACL rules use.
func (s Space) String() string {
	if s >= numSpaces {
		return fmt.Sprintf("space(%d)", uint8(s))
	}
	return spaceNames[s]
}

// IsConsul reports whether s is a resource of Consul's ACL rules.
func (s Space) IsConsul() bool { return s >= Key && s <= Peering }

// HasNames reports whether the rules of s apply to individual names.
func (s Space) HasNames() bool { return s >= EtcdKey && s <= Query }

// ConsulSpaces returns the resources of Consul's ACL rules.
func ConsulSpaces() []Space {
	return []Space{Key, Node, Service, Session, Agent, Event, Query, ACL, Keyring, Operator, Mesh, Peering}
}

// Resource is the object of a request. The fields that apply depend on Space.
type Resource struct {
	Space Space

	// Action applies to Control. Name is then the user or role that the action concerns, if any.
	Action Action

	// Name applies to Consul's spaces. If Prefix is set, the resource consists of all names that
	// begin with Name.
	Name   string
	Prefix bool
	// Owner is the node that the resource belongs to, or empty if that is unknown. An agent
	// certificate may write the resources of its own node.
	Owner string

	// Span applies to EtcdKey. If OneKey is set, the resource is the key Span.Start.
	Span   Span
	OneKey bool
}

// Permission describes verb and r in the form that Consul's errors use, such as
// `'key:read' on "app/a"`.
func Permission(verb Verb, r *Resource) string {
	switch {
	case r.Space == Control:
		return "'" + r.Action.String() + "'"
	case verb == Browse:
		return "'" + r.Space.String() + ":read'"
	}
	s := "'" + r.Space.String() + ":" + verb.String() + "'"
	switch {
	case r.Space == EtcdKey:
		return s + " on " + quote(string(r.Span.Start))
	case r.Space.HasNames():
		return s + " on " + quote(r.Name)
	}
	return s
}

// maxQuoted is the number of bytes of a name that a message includes.
const maxQuoted = 512

// quote quotes a name for a message. The result is ASCII, so it does not depend on the Unicode
// tables of a build.
func quote(name string) string {
	if len(name) > maxQuoted {
		return strconv.QuoteToASCII(name[:maxQuoted]) + "..."
	}
	return strconv.QuoteToASCII(name)
}
