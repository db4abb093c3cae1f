package subjects

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

var (
	errACLsOff = fault.New(fault.Conflict, "ACLs are disabled on this agent, so every client has all permissions")
	errNoToken = fault.New(fault.NotFound, "no token has this accessor ID").
			WithHint("`holdfast consul acl token list` shows the accessor IDs")
)

// question is a request that Check decides.
type question struct {
	snapshot
	who      policy.Principal
	verb     policy.Verb
	resource policy.Resource
	grant    *pkitypes.Credential // a grant to the client certificate of who, or nil
	identity *admintypes.Identity // nil on a Consul server
}

// Check reports whether an identity has a permission, and why.
func (s *Service) Check(ctx context.Context, who policy.Principal, r admintypes.AccessCheck) (*admintypes.AccessDecision, error) {
	ask := s.askAsIdentity
	if s.o.Mode == config.ModeConsul {
		ask = s.askAsToken
	}
	q, err := ask(ctx, who, r)
	if err != nil {
		return nil, err
	}
	if q.verb, q.resource, err = parsePermission(r.Verb, r.Resource, r.Prefix, s.o.Mode); err != nil {
		return nil, err
	}

	allowed, reason, err := s.answer(ctx, *q)
	if err != nil {
		return nil, err
	}
	if !allowed {
		reason += s.otherReading(ctx, *q, r)
	}
	return &admintypes.AccessDecision{Allowed: allowed, Permission: q.permission(), Reason: reason}, nil
}

// otherReading returns an addition to the reason of a denial if the resource, such as session:1, is
// also the name of a key for which the request is allowed.
func (s *Service) otherReading(ctx context.Context, q question, r admintypes.AccessCheck) string {
	if space := q.resource.Space; space == policy.Control || space == policy.EtcdKey || space == policy.Key {
		return ""
	}
	asKey := admintypes.KeyspaceEtcd + ":" + r.Resource
	if s.o.Mode == config.ModeConsul {
		asKey = admintypes.KeyspaceConsulKV + ":" + r.Resource
	}

	var err error
	if q.verb, q.resource, err = parsePermission(r.Verb, asKey, r.Prefix, s.o.Mode); err != nil {
		return ""
	}
	if allowed, _, err := s.answer(ctx, q); err != nil || !allowed {
		return ""
	}
	return fmt.Sprintf("; the key with this name is allowed, and is checked as %q", asKey)
}

// askAsIdentity returns a question for the principal that a member gives to the identity.
func (s *Service) askAsIdentity(ctx context.Context, who policy.Principal, r admintypes.AccessCheck) (*question, error) {
	if err := s.authorize(who, policy.AccessRead); err != nil {
		return nil, err
	}
	all, now, err := s.identities(ctx, who, r.Name)
	if err != nil {
		return nil, err
	}
	i, err := find(all, r.Name, r.Kind)
	if err != nil {
		return nil, err
	}
	if i == nil {
		return nil, unknown(r.Name)
	}
	role := policy.RoleNone
	for issuer, kind := range authority.Roles() {
		if kind == i.Kind {
			role = issuer
		}
	}
	q := &question{snapshot: now, identity: i, who: policy.NewHolder(i.Name, policy.Certificate{}, role, s.o.Mode == config.ModeEtcd)}
	for _, c := range i.Credentials {
		if c.Kind == "client-grant" {
			q.grant = &c
		}
	}
	if now.users.Enabled() {
		q.who = q.who.WithUser(i.Name, now.users.Revision(), false)
	}
	return q, nil
}

// askAsToken returns a question for an ACL token, under the default policy of this server.
func (s *Service) askAsToken(ctx context.Context, who policy.Principal, r admintypes.AccessCheck) (*question, error) {
	if who.ACL() == policy.ACLOff {
		return nil, errACLsOff
	}
	caller, err := s.o.Core.Identify(ctx, who, false)
	if err != nil {
		return nil, err
	}
	if err := s.o.Core.Permit(caller.Who, policy.AccessRead); err != nil {
		return nil, err
	}
	if r.Kind != "" {
		return nil, errInvalid.WithHint("--kind does not apply to tokens")
	}
	if access.Get[*access.Token](caller.View.Grants.(*access.View), r.Name) == nil {
		return nil, errNoToken // does not repeat the name, which may be a secret
	}
	return &question{view: caller.View, who: policy.NewAnonymous().WithSecret("", who.ACL()).WithToken(r.Name)}, nil
}

// splitResource returns the space and the name of TYPE:NAME. Any other text is a key, because keys
// may contain colons. That includes the types that the mode does not have.
func splitResource(text string, mode config.Mode) (policy.Space, string) {
	word, name, found := strings.Cut(text, ":")
	if found && slices.Contains(admintypes.ResourceTypes(string(mode)), word) {
		if word == admintypes.KeyspaceConsulKV {
			return policy.Key, name
		}
		space, _ := named(word, append(policy.ConsulSpaces(), policy.EtcdKey)...)
		if space.HasNames() || name == "" {
			return space, name
		}
	}

	if mode == config.ModeConsul {
		return policy.Key, text
	}
	return policy.EtcdKey, text
}

// parsePermission parses the verb and the resource of a check. The resource is an action, TYPE:NAME
// or a key in the mode's default keyspace.
func parsePermission(verbText, text string, prefix bool, mode config.Mode) (policy.Verb, policy.Resource, error) {
	verb, ok := named(verbText, policy.Read, policy.Write, policy.List, policy.Do)
	if !ok {
		return 0, policy.Resource{}, errInvalid.WithHint("the verb must be read, write, list or do, not %q", verbText)
	}
	if verb == policy.Do {
		var names []string
		for _, a := range policy.Actions() {
			name := strings.ReplaceAll(a.String(), " ", "-")
			if names = append(names, name); name == strings.ReplaceAll(text, " ", "-") && !prefix {
				return verb, policy.Resource{Space: policy.Control, Action: a}, nil
			}
		}
		return 0, policy.Resource{}, errInvalid.WithHint("the verb do needs one of these actions, without --prefix: %s", strings.Join(names, ", "))
	}

	space, text := splitResource(text, mode)
	// Consul's clients drop a leading slash, except from the key of a put.
	if space == policy.Key && (verb != policy.Write || prefix) {
		prefix = prefix || verb == policy.List && text == "/"
		text = strings.TrimPrefix(text, "/")
	}

	switch {
	case verb == policy.List && space != policy.Key:
		return 0, policy.Resource{}, errInvalid.WithHint("the verb list applies only to Consul KV entries")
	case !space.HasNames() && prefix:
		return 0, policy.Resource{}, errInvalid.WithHint("%s has no names; write %[1]s: without --prefix", space)
	case space.HasNames() && text == "" && !prefix:
		return 0, policy.Resource{}, errInvalid.WithHint("specify a name, or pass --prefix to check all names")
	}
	r := policy.Resource{Space: space, Name: text, Prefix: prefix}
	if space == policy.EtcdKey {
		r.Span, r.OneKey = policy.Span(spanOf(text, prefix)), !prefix
	}
	if !prefix && (space == policy.Node || space == policy.Session || space == policy.Agent) {
		r.Owner = text // these resources are named after their node
	}
	return verb, r, nil
}

// permission describes what the question asks for.
func (q *question) permission() string {
	r := &q.resource
	switch {
	case r.Space == policy.Control:
		return fmt.Sprintf("perform the action %q", r.Action)
	case !r.Space.HasNames():
		return fmt.Sprintf("%s %s", q.verb, r.Space)
	}
	rule := admintypes.Rule{Space: r.Space.String(), Name: r.Name, Prefix: r.Prefix, Access: q.verb.String()}
	if q.verb == policy.Write {
		rule.Access = "write-only"
	}
	return rule.String()
}

// reason describes the basis of d.
func (q *question) reason(d policy.Decision) string {
	switch d.Basis {
	case policy.ByRole:
		return fmt.Sprintf("the role %s %s", d.Role, d.Role.Summary())
	case policy.ByAuthOff:
		return "user authentication is disabled, so every client has all permissions"
	case policy.ByAnyCaller:
		return "the request needs no specific permission"
	case policy.ByOwnNode:
		return "the role agent may write the node with its own name, and the services on that node"
	case policy.OtherNode:
		return "the role agent may write only the node with its own name, and the services on that node"
	case policy.UnknownToken:
		return "the token has expired"
	case policy.ByUser:
		return q.userReason()
	case policy.ByRule:
		return q.ruleReason(d.Rule)
	case policy.ByDefault:
		if d.Allowed {
			return "no rule applies, and the default policy is allow"
		}
		if q.who.ACL() == policy.ACLAllow {
			return "no rule applies, and the default policy never grants access to ACLs"
		}
		return "no rule applies, and the default policy is deny"
	}
	if q.users != nil && !q.users.Enabled() && q.users.Account(q.who.Name()) != nil && q.who.Role() == policy.RoleClient {
		return "no rule or built-in role grants it, and the roles of the etcd user apply only after `holdfast ctl auth enable`"
	}
	return "no rule or role grants it, and the default is to deny"
}

// ruleReason names the deciding rule. Several rules for etcd keys can decide together, in which
// case rule is nil.
func (q *question) ruleReason(rule *policy.Rule) string {
	switch {
	case rule != nil && q.who.ACL() != policy.ACLOff:
		return fmt.Sprintf("%s has the rule %s", rule.Source, rule)
	case rule != nil:
		return fmt.Sprintf("%s has the rule: %s", rule.Source, describeRule(*rule))
	}
	var rules []string
	for _, r := range q.view.Subject(&q.who).Rules.Covering(q.verb, &q.resource) {
		rules = append(rules, describeRule(r).String())
	}
	return fmt.Sprintf("subject %s has the rule: %s", q.who.Name(), strings.Join(rules, "; "))
}

// userReason names the etcd roles that allow the request.
func (q *question) userReason() string {
	name := q.who.User()
	if q.users.HasRole(name, state.RootName) {
		return fmt.Sprintf("the etcd user %q has the role root", name)
	}
	if q.resource.Space != policy.EtcdKey {
		return "every etcd user may perform this action"
	}
	user, _ := q.users.User(name)
	var reasons []string
	for _, role := range user.Roles {
		permissions, _ := q.users.Role(role)
		for _, p := range permissions {
			if (q.verb == policy.Read && p.Read || q.verb == policy.Write && p.Write) && p.Span.Overlaps(storage.Span(q.resource.Span)) {
				reasons = append(reasons, fmt.Sprintf("the etcd role %q has the rule: %s", role, describePermission(p)))
			}
		}
	}
	return strings.Join(reasons, "; ")
}
