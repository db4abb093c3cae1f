package subjects

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/state"
)

// Options configures a Service.
type Options struct {
	Mode config.Mode
	Core *core.Core
	// ListPolicy is a Consul server's enable_key_list_policy.
	ListPolicy bool

	// The remaining fields are used only under `holdfast server`.
	Authority *authority.Authority
	Backups   *backup.Service
	Consul    string // the URL of this member's Consul API; empty if it has none
	// AdminGroups lists the admin groups, and the members that did not report theirs. It is optional.
	AdminGroups func(context.Context) (groups []admintypes.AdminGroup, unlisted []string, err error)
}

// Service serves `holdfast access` on one member. It is safe for concurrent use.
type Service struct{ o Options }

// New returns a Service.
func New(o Options) *Service { return &Service{o} }

var (
	errUnknown   = fault.New(fault.NotFound, "no identity has this name")
	errAmbiguous = fault.New(fault.Invalid, "several identities have this name")
	errInvalid   = fault.New(fault.Invalid, "invalid access request")

	errInvalidToken = fault.New(fault.Unauthenticated, "the auth token is invalid").WithHint("log in again")
)

// The kinds of identities under `holdfast server`.
const (
	kindAdmin  = "admin"
	kindClient = "client"
	kindAgent  = "agent"
	kindKMS    = "kms"
)

// authorize returns an error unless who may perform right.
func (s *Service) authorize(who policy.Principal, right policy.Action) error {
	if s.o.Mode == config.ModeConsul {
		return admintypes.ErrConsulAgent
	}
	return s.o.Core.Permit(who, s.required(right))
}

// snapshot holds the subjects and users at one moment.
type snapshot struct {
	view     policy.View
	subjects *access.View
	users    *state.AuthView
}

// snapshot reflects every change that was acknowledged before the call.
func (s *Service) snapshot(ctx context.Context, who policy.Principal) (snapshot, error) {
	caller, err := s.o.Core.Identify(ctx, who, false)
	if err != nil {
		return snapshot{}, err
	}
	return snapshot{caller.View, caller.View.Grants.(*access.View), caller.View.Users.(*state.AuthView)}, nil
}

// Self describes the caller. It needs no permission, and reveals only the caller's own permissions.
func (s *Service) Self(ctx context.Context, who policy.Principal) (*admintypes.AccessSelf, error) {
	out := &admintypes.AccessSelf{Mode: string(s.o.Mode), Name: who.Name(), Kind: authority.Roles()[who.Role()]}
	switch s.o.Mode {
	case config.ModeConsul:
		return nil, admintypes.ErrConsulAgent
	case config.ModeEtcd:
		if who.Kind() == policy.Nobody { // the refusal makes the client log in again
			return nil, errInvalidToken
		}
		out.Name, out.Kind = who.User(), admintypes.KindUser
	}
	now, err := s.snapshot(ctx, who)
	if err != nil {
		return nil, err
	}
	out.AuthEnabled = new(now.users.Enabled())
	if s.o.Mode == config.ModeServer {
		if subject := access.Get[*access.Subject](now.subjects, who.Name()); subject != nil && subject.Issuer() == who.Role() {
			out.Subject = new(permissionsOf(subject))
		}
		if now.users.Enabled() && who.Role() == policy.RoleClient {
			who = who.WithUser(who.Name(), now.users.Revision(), false)
		}
	}
	may := func(a policy.Action, name string) bool {
		return policy.Decide(&now.view, new(s.callerOf(who, a)), policy.Do, &policy.Resource{Space: policy.Control, Action: a, Name: name}).Allowed
	}
	for _, a := range policy.Actions() {
		if may(a, "") {
			out.Actions = append(out.Actions, a.String())
		}
	}
	if _, exists := now.users.User(who.User()); exists && may(policy.UserRead, who.User()) {
		out.User = describeUser(now.users, who.User())
	}

	ranges := func(verb policy.Verb) (all []admintypes.KeyRange) {
		for _, span := range policy.EtcdSpans(&now.view, &who, verb) {
			all = append(all, admintypes.KeyRange(span))
		}
		return all
	}
	out.Keys = &admintypes.KeyAccess{Read: ranges(policy.Read), Write: ranges(policy.Write)}
	return out, nil
}

// List returns all identities or, if name is not empty, the identities and standbys with that name.
func (s *Service) List(ctx context.Context, who policy.Principal, name string) (*admintypes.AccessList, error) {
	if err := s.authorize(who, policy.AccessRead); err != nil {
		return nil, err
	}
	all, now, err := s.identities(ctx, who, "")
	if err != nil {
		return nil, err
	}
	out := &admintypes.AccessList{Mode: string(s.o.Mode), AuthEnabled: now.users.Enabled(), Identities: []admintypes.Identity{}}
	for _, i := range all {
		if name == "" {
			i.Credentials = nil
		} else if i.Name != name && !slices.Contains(i.Standbys, name) {
			continue
		}
		out.Identities = append(out.Identities, *i)
	}
	if name != "" && len(out.Identities) == 0 {
		return nil, unknown(name)
	}
	if name == "" {
		for _, role := range now.users.Roles() {
			out.EtcdRoles = append(out.EtcdRoles, describeRole(now.users, role))
		}
		if s.o.Mode == config.ModeServer && s.o.AdminGroups != nil {
			out.AdminGroups, out.Unlisted, err = s.o.AdminGroups(ctx)
		}
	}
	return out, err
}

func unknown(name string) error {
	return errUnknown.WithHint("%q has no access to this cluster; see: holdfast access list", name)
}

// identitySet collects identities by name and kind.
type identitySet map[[2]string]*admintypes.Identity

func (set identitySet) get(name, kind string) *admintypes.Identity {
	key := [2]string{name, kind}
	if set[key] == nil {
		set[key] = &admintypes.Identity{Name: name, Kind: kind, EquivalentToAdmin: kind == kindAdmin}
	}
	return set[key]
}

// identities returns all identities, sorted by name and kind. The credentials are read before the
// snapshot, so the snapshot has the subject of every certificate that a concurrent request added.
//
// If only is not empty, the result is complete only for that name and for the admins' certificates.
func (s *Service) identities(ctx context.Context, who policy.Principal, only string) ([]*admintypes.Identity, snapshot, error) {
	set, userKind := identitySet{}, admintypes.KindUser
	if s.o.Mode == config.ModeServer {
		userKind = kindClient // a client certificate acts as the etcd user with its name
		if err := s.addCredentials(ctx, set, only); err != nil {
			return nil, snapshot{}, err
		}
	}
	now, err := s.snapshot(ctx, who)
	if err != nil {
		return nil, now, err
	}
	users, subjects := now.selected(only)
	for _, name := range users {
		i := set.get(name, userKind)
		i.User = describeUser(now.users, name)
		i.EquivalentToAdmin = s.o.Mode == config.ModeEtcd && now.users.HasRole(name, state.RootName)
	}
	if s.o.Mode == config.ModeEtcd {
		addOwnRoles(now.users, set, only)
	} else {
		for _, subject := range subjects {
			i := set.get(subject.Name, authority.Roles()[subject.Issuer()])
			i.Managed, i.Permissions = true, permissionsOf(subject)
		}
	}
	for _, i := range set {
		if !i.Managed && i.Kind != userKind { // the certificate has its role by itself
			i.Roles = []string{i.Kind}
		}
		if standby := policy.StandbyRole.String(); len(i.Standbys) > 0 && !slices.Contains(i.Roles, standby) {
			i.Roles = append(i.Roles, standby)
		}
	}
	return slices.SortedFunc(maps.Values(set), func(a, b *admintypes.Identity) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Kind, b.Kind))
	}), now, nil
}

// selected returns the users and subjects with the given name, or all of them if name is empty.
func (now snapshot) selected(name string) (users []string, subjects []*access.Subject) {
	if name == "" {
		return now.users.Users(), access.All[*access.Subject](now.subjects)
	}
	if _, ok := now.users.User(name); ok {
		users = append(users, name)
	}
	if subject := access.Get[*access.Subject](now.subjects, name); subject != nil {
		subjects = append(subjects, subject)
	}
	return users, subjects
}

// addCredentials adds the certificates of the built-in issuers, the grants for client certificates
// and the standbys.
func (s *Service) addCredentials(ctx context.Context, set identitySet, only string) error {
	for _, kind := range []string{kindAdmin, kindClient, kindAgent, kindKMS, "client-grant", "oidc-grant", admintypes.KindConsulToken, "standby"} {
		subject := only
		if kind == kindAdmin || kind == "standby" { // a standby belongs to the admin that created it
			subject = ""
		}
		for q, more := (pkitypes.CredentialQuery{Kind: kind}), true; more; more = q.From != "" {
			page, err := s.o.Authority.Inventory.CredentialsOf(ctx, subject, q)
			if err != nil {
				return err
			}
			for _, c := range page.Credentials {
				set.addCredential(c)
			}
			q.From = page.Next
		}
	}
	return nil
}

func (set identitySet) addCredential(c pkitypes.Credential) {
	if c.RenewalsOnly {
		return // A client with the holder's name gains nothing from such a grant.
	}
	var i *admintypes.Identity
	switch c.Kind {
	case "standby":
		i = set.get(c.By, kindAdmin)
		i.Standbys = append(i.Standbys, c.Subject)
	case "oidc-grant":
		if c.Authority != authority.ClientCA {
			return
		}
		fallthrough
	case admintypes.KindConsulToken, "client-grant":
		i = set.get(c.Subject, kindClient)
	default:
		i = set.get(c.Subject, c.Kind)
		if i.Certificates++; c.Expires.After(i.Expires) {
			i.Expires = c.Expires
		}
	}
	if i.Credentials = append(i.Credentials, c); c.LastUsed.After(i.LastUsed) {
		i.LastUsed = c.LastUsed
	}
}

// find returns the identity with the given name, or nil if there is none. kind may be empty if only
// one identity has the name.
func find(all []*admintypes.Identity, name, kind string) (*admintypes.Identity, error) {
	if kind != "" && !slices.Contains([]string{kindAdmin, kindClient, kindAgent, kindKMS, admintypes.KindUser}, kind) {
		return nil, errInvalid.WithHint("the kind must be client, admin, agent, kms or user, not %q", kind)
	}
	var found *admintypes.Identity
	for _, i := range all {
		switch {
		case i.Name != name || kind != "" && i.Kind != kind:
		case found != nil:
			return nil, errAmbiguous.WithHint("select one with --kind %s or --kind %s; `holdfast access show` describes them", found.Kind, i.Kind)
		default:
			found = i
		}
	}
	return found, nil
}

func permissionsOf(subject *access.Subject) (p admintypes.Permissions) {
	for _, role := range subject.Roles {
		p.Roles = append(p.Roles, role.String())
	}
	for _, r := range subject.Rules {
		p.Rules = append(p.Rules, describeRule(r))
	}
	return p
}

func describeRule(r policy.Rule) admintypes.Rule {
	return admintypes.Rule{Space: r.Space.String(), Name: r.Name, Prefix: r.Prefix, Access: r.Access.String()}
}

// named returns the value whose String method returns name.
func named[T interface{ String() string }](name string, values ...T) (value T, ok bool) {
	if i := slices.IndexFunc(values, func(v T) bool { return v.String() == name }); i >= 0 {
		return values[i], true
	}
	return value, false
}
