package consultypes

import (
	"encoding/json"
	"slices"
	"time"
)

// The ACL types serve for both requests and responses, because clients update an object by sending
// back what they have read. Fields that the server computes are ignored in a request.

// Indexes holds the indexes at which an object was created and last changed.
type Indexes struct{ CreateIndex, ModifyIndex uint64 }

// Version identifies the state of a token, a policy or a role.
type Version struct {
	Hash []byte
	Indexes
}

// Link refers to a policy or a role.
type Link struct{ ID, Name string }

// ServiceIdentity grants the permissions that a service needs.
type ServiceIdentity struct {
	ServiceName string
	Datacenters []string `json:",omitempty"`
}

// NodeIdentity grants the permissions that an agent needs.
type NodeIdentity struct{ NodeName, Datacenter string }

// Template describes a built-in template for policies.
type Template struct{ TemplateName, Schema, Template, Description string }

// TemplateVariables holds the input of a Template.
type TemplateVariables struct {
	Name string `json:",omitempty"`
}

// TemplatedPolicy grants the rules that a Template produces.
type TemplatedPolicy struct {
	TemplateID        string `json:",omitempty"`
	TemplateName      string
	TemplateVariables TemplateVariables `json:",omitzero"`
	Datacenters       []string          `json:",omitempty"`
}

// Grants holds the sources of the permissions of a token or a role. Only a token has Roles.
type Grants struct {
	Policies, Roles   []Link            `json:",omitempty"`
	ServiceIdentities []ServiceIdentity `json:",omitempty"`
	NodeIdentities    []NodeIdentity    `json:",omitempty"`
	TemplatedPolicies []TemplatedPolicy `json:",omitempty"`
}

// Identities describes the permissions that come from neither a policy nor a role.
func (g Grants) Identities() (all []string) {
	for _, i := range g.ServiceIdentities {
		all = append(all, "service "+i.ServiceName)
	}
	for _, i := range g.NodeIdentities {
		all = append(all, "node "+i.NodeName)
	}
	for _, t := range g.TemplatedPolicies {
		all = append(all, t.TemplateName+" "+t.TemplateVariables.Name)
	}
	return all
}

// managementPolicy is the ID of Consul's built-in policy global-management.
const managementPolicy = "00000000-0000-0000-0000-000000000001"

// Management reports whether g links the policy global-management.
func (g Grants) Management() bool {
	return slices.ContainsFunc(g.Policies, func(l Link) bool { return l.ID == managementPolicy })
}

// Token is an ACL token.
type Token struct {
	AccessorID, SecretID string
	TokenDetails
}

// TokenDetails is a Token without its IDs, for clients that must not decode the secret.
type TokenDetails struct {
	Description string
	Grants
	Local                                    bool
	AuthMethod                               string    `json:",omitempty"`
	ExpirationTTL                            TTL       `json:",omitempty"` // only in requests
	ExpirationTime, CreateTime, LastUsedTime time.Time `json:",omitzero"`
	Version
}

// Expansion holds the fields that ?expanded adds to a Token, including the policies of its roles.
type Expansion struct {
	ExpandedPolicies []Policy
	ExpandedRoles    []Role

	NamespaceDefaultPolicyIDs, NamespaceDefaultRoleIDs         []string
	AgentACLDefaultPolicy, AgentACLDownPolicy, ResolvedByAgent string
}

// ExpandedToken is the response of acl/token with ?expanded.
type ExpandedToken struct {
	Expansion
	Token
}

// PolicyEntry is a policy in a list.
type PolicyEntry struct {
	ID, Name, Description string
	Datacenters           []string
	Version
}

// Policy is an ACL policy.
type Policy struct {
	PolicyEntry
	Rules string
}

// Management reports whether p is the policy global-management.
func (p Policy) Management() bool { return p.ID == managementPolicy }

// Role is an ACL role.
type Role struct {
	ID, Name, Description string
	Grants
	Version
}

// AuthMethod is an auth method. A list omits Config.
type AuthMethod struct {
	Name, Type               string
	DisplayName, Description string `json:",omitempty"`
	MaxTokenTTL              TTL    `json:",omitempty"`
	TokenLocality            string `json:",omitempty"`
	Indexes
	Config json.RawMessage `json:",omitempty"`
}

// BindingRule gives permissions to the logins of an auth method.
type BindingRule struct {
	ID, Description, AuthMethod, Selector, BindType, BindName string

	BindVars TemplateVariables `json:",omitzero"`
	Indexes
}

// Login is the body of acl/login.
type Login struct {
	AuthMethod, BearerToken string
	Meta                    map[string]string `json:",omitempty"`
}
