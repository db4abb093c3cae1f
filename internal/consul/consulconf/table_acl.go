package consulconf

import "strings"

// deprecatedACL begins the description of a key that has a current name. Such a key causes a
// warning only while ACLs are enabled.
const deprecatedACL = "a previous name of "

// currentACLKey returns the current name of k, or "" if k is not a previous name of an ACL key.
func currentACLKey(k key) string {
	if current, ok := strings.CutPrefix(k.what, deprecatedACL); ok {
		return current
	}
	return ""
}

func aclKeys() []key {
	const (
		noCache    = "servers always use current permissions, and client agents cache them for half a second"
		noReplicas = "there is only one datacenter, so ACLs are not replicated to others"
	)
	previous := func(name, current string, bind func(a *aclSettings) any) key {
		return key{name: name, class: supported, what: deprecatedACL + current, bind: func(s *settings) any { return bind(&s.acl) }}
	}
	return []key{
		{name: "acl.enabled", class: supported, what: "enforce ACLs; set this key on every agent. The value false overrides all other ACL keys except acl_datacenter", bind: func(s *settings) any { return &s.acl.enabled }},
		{name: "acl.default_policy", class: conditional, what: "the decision if no rule matches: allow (default) or deny. The servers' value applies. The value deny is rejected unless acl.enabled or acl_datacenter is set", bind: func(s *settings) any { return &s.acl.policy[0] }},
		{name: "acl.down_policy", class: supported, what: "how the agent's own endpoints treat tokens while no server responds: extend-cache (default), async-cache (the same), deny or allow", bind: func(s *settings) any { return &s.acl.down[0] }},
		{name: "acl.enable_key_list_policy", class: supported, what: "require the list permission to read a KV prefix. The servers' value applies", bind: func(s *settings) any { return &s.acl.keyList[0] }},
		{name: "acl.enable_token_persistence", class: supported, what: "store tokens that are set through the HTTP API, encrypted at rest. They take precedence over acl.tokens", bind: func(s *settings) any { return &s.acl.persistence }},
		{name: "acl.tokens.initial_management", class: supported, what: "the secret of a management token that the servers create if it does not exist", bind: func(s *settings) any { return &s.acl.management[0] }},
		{name: "acl.tokens.default", class: supported, what: "the token for requests that have none, and for every other slot that is empty; can be changed by a reload", bind: func(s *settings) any { return &s.acl.defaultToken[0] }},
		{name: "acl.tokens.agent", class: supported, what: "the token with which a client agent registers its node and deregisters services; a server needs none. Can be changed by a reload", bind: func(s *settings) any { return &s.acl.agentToken[0] }},
		{name: "acl.tokens.agent_recovery", class: supported, what: "a secret that grants agent:write on this agent and node:read, without a server; can be changed by a reload", bind: func(s *settings) any { return &s.acl.recovery[0] }},
		{name: "acl.tokens.config_file_service_registration", class: supported, what: "the token for services and checks in configuration files that have none; can be changed by a reload", bind: func(s *settings) any { return &s.acl.registrationToken }},
		{name: "acl.tokens.dns", class: supported, what: "the token for DNS queries; can be changed by a reload", bind: func(s *settings) any { return &s.acl.dnsToken }},
		{name: "acl.tokens.replication", class: ignored, only: []any{""}, what: noReplicas},
		{name: "acl.tokens.managed_service_provider", class: ignored, what: "this key belongs to Consul Enterprise"},
		{name: "acl.msp_disable_bootstrap", class: ignored, what: "this key belongs to Consul Enterprise"},
		{name: "acl.policy_ttl", class: ignored, what: noCache},
		{name: "acl.token_ttl", class: ignored, what: noCache},
		{name: "acl.role_ttl", class: ignored, what: noCache},
		{name: "acl.disabled_ttl", class: ignored, what: noCache},
		{name: "acl.enable_token_replication", class: ignored, only: []any{false}, what: noReplicas},
		{name: "acl_datacenter", class: conditional, what: "enables ACLs, like acl.enabled. The key is rejected if acl.enabled is false", bind: func(s *settings) any { return &s.acl.datacenter }},
		previous("acl.tokens.master", "acl.tokens.initial_management", func(a *aclSettings) any { return &a.management[1] }),
		previous("acl_master_token", "acl.tokens.initial_management", func(a *aclSettings) any { return &a.management[2] }),
		previous("acl.tokens.agent_master", "acl.tokens.agent_recovery", func(a *aclSettings) any { return &a.recovery[1] }),
		previous("acl_agent_master_token", "acl.tokens.agent_recovery", func(a *aclSettings) any { return &a.recovery[2] }),
		previous("acl_token", "acl.tokens.default", func(a *aclSettings) any { return &a.defaultToken[1] }),
		previous("acl_agent_token", "acl.tokens.agent", func(a *aclSettings) any { return &a.agentToken[1] }),
		previous("acl_default_policy", "acl.default_policy", func(a *aclSettings) any { return &a.policy[1] }),
		previous("acl_down_policy", "acl.down_policy", func(a *aclSettings) any { return &a.down[1] }),
		previous("acl_enable_key_list_policy", "acl.enable_key_list_policy", func(a *aclSettings) any { return &a.keyList[1] }),
		{name: "acl_ttl", class: ignored, what: noCache},
		{name: "acl_disabled_ttl", class: ignored, what: noCache},
		{name: "acl_replication_token", class: ignored, only: []any{""}, what: noReplicas},
		{name: "enable_acl_replication", class: ignored, only: []any{false}, what: noReplicas},
		{name: "acl_enforce_version_8", class: ignored, what: "node, session and agent rules are always enforced"},
	}
}
