package applycmd

import (
	"context"
	"errors"
	"io"
	"slices"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/cli/accesscmd"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/subjects"
)

type subjectEntry struct {
	accesscmd.Shorthand `yaml:",inline"`
	Rules               []ruleEntry `yaml:"rules,omitempty"` // what the shorthand cannot express
	Adopt               bool        `yaml:"adopt,omitempty"`
	Absent              bool        `yaml:"absent,omitempty"`
}

type ruleEntry struct {
	Space  string `yaml:"space"`
	Name   string `yaml:"name,omitempty"`
	Prefix bool   `yaml:"prefix,omitempty"`
	All    bool   `yaml:"all,omitempty"` // all names of the space; the admin API has an empty prefix for that
	Access string `yaml:"access"`
}

func exportRule(r admintypes.Rule) ruleEntry {
	if r.Prefix && r.Name == "" {
		return ruleEntry{Space: r.Space, All: true, Access: r.Access}
	}
	return ruleEntry{Space: r.Space, Name: r.Name, Prefix: r.Prefix, Access: r.Access}
}

func (e ruleEntry) rule() (admintypes.Rule, error) {
	switch {
	case e.All && e.Name != "":
		return admintypes.Rule{}, errors.New("a rule has both name and all; delete one of them")
	case e.Prefix && e.Name == "" && !e.All:
		return admintypes.Rule{}, errors.New("the prefix of a rule is empty; to match all names, use all: true")
	}
	return admintypes.Rule{Space: e.Space, Name: e.Name, Prefix: e.Prefix || e.All, Access: e.Access}, nil
}

func exportSubject(have admintypes.Permissions) (e subjectEntry) {
	rest := slices.Clone(have.Rules)
	// take reports whether the subject has all rules of s, which then need no other entry.
	take := func(s accesscmd.Shorthand) bool {
		p, err := s.Permissions(io.Discard, "")
		if err != nil || len(p.Without(have)) > 0 {
			return false
		}
		before := len(rest)
		rest = slices.DeleteFunc(rest, func(r admintypes.Rule) bool { return slices.Contains(p.Rules, r) })
		return len(rest) < before
	}
	for _, r := range have.Rules {
		switch name := []string{r.Name}; {
		case take(accesscmd.Shorthand{EtcdRead: name}):
			e.EtcdRead = append(e.EtcdRead, r.Name)
		case take(accesscmd.Shorthand{EtcdWrite: name}):
			e.EtcdWrite = append(e.EtcdWrite, r.Name)
		case take(accesscmd.Shorthand{KVRead: name}):
			e.KVRead = append(e.KVRead, r.Name)
		case take(accesscmd.Shorthand{KVWrite: name}):
			e.KVWrite = append(e.KVWrite, r.Name)
		case take(accesscmd.Shorthand{Services: name}):
			e.Services = append(e.Services, r.Name)
		}
	}
	e.Roles, e.Discover, e.Sessions = have.Roles, take(accesscmd.Shorthand{Discover: true}), take(accesscmd.Shorthand{Sessions: true})
	e.AnyService = take(accesscmd.Shorthand{AnyService: true})
	e.EtcdReadAll = take(accesscmd.Shorthand{EtcdReadAll: true})
	e.EtcdWriteAll = take(accesscmd.Shorthand{EtcdWriteAll: true})
	e.KVReadAll = take(accesscmd.Shorthand{KVReadAll: true})
	e.KVWriteAll = take(accesscmd.Shorthand{KVWriteAll: true})

	for _, r := range rest {
		e.Rules = append(e.Rules, exportRule(r))
	}
	return e
}

// accessIndex holds the lists of an admintypes.AccessList by name.
type accessIndex struct {
	identities             map[string][]admintypes.Identity
	everRemoved, withdrawn map[string]bool
}

func indexAccess(list *admintypes.AccessList) accessIndex {
	x := accessIndex{map[string][]admintypes.Identity{}, map[string]bool{}, map[string]bool{}}
	for _, i := range list.Identities {
		x.identities[i.Name] = append(x.identities[i.Name], i)
	}
	for _, name := range list.Removed {
		x.everRemoved[name] = true
	}
	for _, id := range list.Withdrawn {
		x.withdrawn[id] = true
	}
	return x
}

// subject returns the subject with the given name, or nil.
func (x accessIndex) subject(name string) *admintypes.Identity {
	for _, i := range x.identities[name] {
		if i.Managed {
			return &i
		}
	}
	return nil
}

// removed reports whether an admin has removed the name and has not added it again.
func (x accessIndex) removed(name string) bool { return x.everRemoved[name] && x.subject(name) == nil }

// removeSubjects plans the removal of the absent subjects. Their client certificates and grants can
// exist without them, for example after a restore.
func (p *plan) removeSubjects() {
	all, added := slices.Clone(p.access.Identities), map[string]bool{}
	for _, g := range sorted(p.grants) {
		if g.Revoked == nil && p.file.Subjects[g.To].Absent && p.identities[g.To] == nil && !added[g.To] {
			added[g.To] = true
			all = append(all, admintypes.Identity{Name: g.To, Kind: authority.ClientCA})
		}
	}
	for _, i := range all {
		if !p.file.Subjects[i.Name].Absent {
			continue
		}
		at := p.file.at("subjects", i.Name)
		if !i.Managed && i.Kind != authority.Roles()[policy.RoleClient] {
			p.skip(at, "an identity that is not a subject has this name; to remove it, run `holdfast access remove %s --kind %s`", shell.Quote(i.Name), i.Kind)
			continue
		}
		p.add(at, remove, []string{"revoke its certificates, tokens and grants"}, func(ctx context.Context, c api.Caller) error {
			for r := (admintypes.AccessRemove{Name: i.Name, Kind: i.Kind}); ; {
				done, err := api.RemoveAccess.Call(ctx, c, r)
				if r.From = done.Next; err != nil || r.From == "" {
					return err
				}
			}
		})
	}
}

func (p *plan) planSubject(name string, e subjectEntry) (err error) {
	at := p.file.at("subjects", name)
	r := admintypes.AccessAdd{Name: name, Adopt: e.Adopt, Declared: true}
	if r.Permissions, err = e.Permissions(p.warnings, at.String()+": "); err != nil {
		return errors.New(err.Error()) // not a usage error
	}
	for _, entry := range e.Rules {
		rule, err := entry.rule()
		if err != nil {
			return at.key("rules").wrap(err)
		}
		r.Rules = append(r.Rules, rule)
	}
	want, err := subjects.Preview(r)
	if err != nil {
		return at.wrap(err)
	}
	p.kinds[name] = want.Kind
	shares := func(i admintypes.Identity) bool { return i.Kind == want.Kind }
	switch have := p.subject(name); {
	case p.removed(name):
		p.skip(at, "the subject was removed; mark it as absent, or run `holdfast access add %s` with its permissions", name)
	case have == nil && !e.Adopt && slices.ContainsFunc(p.identities[name], shares):
		p.skip(at, "existing credentials have this name; review them with `holdfast access show %s`, and set adopt: true to give them the permissions", name)
	case have == nil && p.skipWithdrawn(at, want.Gains(admintypes.Permissions{}), "access add "+name): // lost in a restore
	case have == nil:
		p.add(at, create, want.Lines(), call(api.AddAccess, r))
	case have.Kind != want.Kind:
		return at.key("roles").errorf("the subject has certificates of the kind %s, but these permissions need the kind %s; choose another name", have.Kind, want.Kind)
	case p.skipWithdrawn(at, want.Gains(have.Permissions), "access add "+name+" --update"):
	default:
		var changes []string
		for _, line := range have.Without(want.Permissions) {
			changes = append(changes, "- "+line)
		}
		for _, line := range want.Without(have.Permissions) {
			changes = append(changes, "+ "+line)
		}
		r.Update = true
		p.add(at, update, changes, call(api.AddAccess, r))
	}
	return nil
}
