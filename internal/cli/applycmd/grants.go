package applycmd

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/idtoken"
	"holdfast.dev/holdfast/internal/security/policy"
)

type grantEntry struct {
	CA       string     `yaml:"ca,omitempty"`
	To       string     `yaml:"to,omitempty"`
	TTL      duration   `yaml:"ttl,omitempty"`
	Expires  date       `yaml:"expires,omitempty"`
	Client   bool       `yaml:"client,omitempty"`
	OIDC     *oidcEntry `yaml:"oidc,omitempty"`
	Hosts    []string   `yaml:"hosts,omitempty,flow"`
	AllHosts bool       `yaml:"all-hosts,omitempty"`
	Names    []string   `yaml:"names,omitempty,flow"`
	Profiles []string   `yaml:"profiles,omitempty,flow"`
	Subject  string     `yaml:"subject,omitempty"`
	MaxTTL   duration   `yaml:"max-ttl,omitempty"`
	Uses     int        `yaml:"uses,omitempty"`
	Absent   bool       `yaml:"absent,omitempty"`
}

type oidcEntry struct {
	Issuer   string            `yaml:"issuer"`
	Audience string            `yaml:"audience"`
	Claims   map[string]string `yaml:"claims"`
	CA       string            `yaml:"ca,omitempty"`
	CAFile   string            `yaml:"ca-file,omitempty"`
	Keys     string            `yaml:"jwks,omitempty"`
	KeysFile string            `yaml:"jwks-file,omitempty"`
}

func exportGrant(g *pkitypes.Grant) grantEntry {
	l := g.Limits
	e := grantEntry{
		CA: g.Authority, To: g.To, Expires: date(g.Expires.Unix()), Client: g.Client,
		Hosts: l.Hosts, Profiles: l.Profiles, Subject: l.Subject, MaxTTL: duration(l.MaxLife), Uses: g.Uses,
	}
	if l.Named {
		e.Names = l.Names
	}
	if l.HostSource == certs.HostsFromNames {
		e.Hosts = nil // The list is incomplete, and follows from the names.
	}
	if i := g.OIDC; i != nil {
		e.OIDC = &oidcEntry{Issuer: i.URL, Audience: i.Audience, Claims: i.Claims, CA: i.CA, Keys: i.Keys}
	}
	return e
}

// removeGrants plans the revocation of the absent grants, and notes the holders of the others.
func (p *plan) removeGrants() error {
	p.holders = map[[2]string]string{}
	absent := map[string]bool{}
	for name, e := range sorted(p.file.Grants) {
		at, id := p.file.at("grants", name), pkitypes.GrantID(name)
		if _, twice := p.file.Grants[id]; twice && id != name {
			return at.errorf("the grant is also declared by its ID %s; delete one of the entries", id)
		}
		if g, ok := p.grants[id]; ok && e.Absent && g.Revoked == nil {
			absent[id] = true
			p.add(at, remove, []string{"revoke the grant " + id + "; its certificates remain valid, but cannot be renewed"}, call(api.RevokeGrant.At(id), api.Empty{}))
		}
	}
	for id, g := range p.grants {
		if g.Client && g.HasUsesLeft(p.now) && !absent[id] {
			p.holders[[2]string{g.Authority, g.To}] = cmp.Or(g.Name, id)
		}
	}
	return nil
}

// grantRequest checks an entry as far as that is possible without its CA.
func (p *plan) grantRequest(name string, e grantEntry) (r authority.GrantRequest, err error) {
	at := p.file.at("grants", name)
	r = authority.GrantRequest{
		Name: name, Authority: e.CA, To: cmp.Or(e.To, name), Client: e.Client, Life: time.Duration(e.TTL), Expires: e.Expires.time(), Uses: e.Uses,
		Limits: certs.Limits{Names: e.Names, Hosts: e.Hosts, Profiles: e.Profiles, MaxLife: certs.Duration(e.MaxTTL), Subject: e.Subject},
	}
	switch {
	case name == "":
		return r, at.errorf("a grant needs a name")
	case (e.TTL == 0) == (e.Expires == 0):
		return r, at.errorf("state the lifetime of the grant with either ttl or expires")
	case e.Client == (e.OIDC != nil):
		return r, at.errorf("specify either client: true or oidc; a grant with a secret cannot be declared, so create it with `holdfast ca grant`")
	case e.Uses == 0 && at.key("uses").value() != nil:
		return r, at.key("uses").errorf("expected a positive number; delete the key to allow any number of certificates")
	case p.file.Subjects[r.To].Absent:
		return r, at.errorf("the holder of the grant is marked as absent; also mark the grant as absent")
	case e.AllHosts && len(e.Hosts) > 0:
		return r, at.errorf("specify hosts or all-hosts, not both")
	case len(e.Hosts) == 0 && at.key("hosts").value() != nil:
		return r, at.key("hosts").errorf("the list is empty; add a value, or delete the key to allow only the grant's own names")
	case len(e.Profiles) == 0 && at.key("profiles").value() != nil:
		return r, at.key("profiles").errorf("the list is empty; add a value, or delete the key to allow all profiles of the CA's policy")
	}
	if i := e.OIDC; i != nil {
		r.OIDC = &idtoken.Issuer{URL: i.Issuer, Audience: i.Audience, Claims: i.Claims, CA: i.CA, Keys: strings.TrimSpace(i.Keys)}
		if err := r.OIDC.Check(); err != nil {
			return r, at.key("oidc").wrap(err)
		}
		if bundle, err := certs.ParseCertificates([]byte(i.CA)); err == nil { // never send a key from the same file
			r.OIDC.CA = string(certs.EncodeCertificates(bundle...))
		}
	}
	return r, at.wrap(r.Check(p.now))
}

func (p *plan) planGrant(name string, e grantEntry) error {
	at, id := p.file.at("grants", name), pkitypes.GrantID(name)
	r, err := p.grantRequest(name, e)
	if err != nil {
		return err
	}
	old, exists := p.grants[id]
	switch ca, known := p.issuers[e.CA]; {
	case !known || strings.Contains(e.CA, "."):
		return at.key("ca").errorf("expected the name of a CA that exists or that the file declares")
	case ca.Mode == pkitypes.ModeRoot, ca.Mode == pkitypes.ModeRole && (e.OIDC == nil || e.CA != authority.Roles()[policy.RoleClient]):
		return at.key("ca").errorf("of the built-in CAs, only client can have grants, and only with oidc")
	case old.Revoked != nil:
		p.skip(at, "the grant was revoked on %s; mark it as absent, or give it another name", old.Revoked.UTC().Format(time.DateOnly))
	case !exists && p.removed(r.To):
		p.skip(at, "its holder %s was removed; mark the grant as absent, or add the holder again with `holdfast access add`", r.To)
	case e.CA == authority.ClientCA && p.kindOf(r.To) != authority.ClientCA:
		return at.errorf("the holder of a grant of the CA client must be a subject with client certificates; declare it under subjects, or correct the key to")
	case ca.Ended != nil:
		p.skip(at, "CA %s is disabled; mark the grant as absent", ca.Name)
	case ca.Waiting:
		p.skip(at, "CA %s has no certificate; apply the file again after `holdfast ca accept`", ca.Name)
	case exists && old.Active(p.now) && difference(exportGrant(&old), e) == nil:
		// An exported grant can have limits that the current policy would not allow for a new grant.
	default:
		if e.AllHosts {
			r.Limits.Hosts = ca.Policy.SANs
		}
		return at.wrap(p.putGrant(at, r, &ca))
	}
	return nil
}

// kindOf returns the kind of a subject that exists or is declared, or "".
func (p *plan) kindOf(name string) string {
	if have := p.subject(name); have != nil {
		return have.Kind
	}
	return p.kinds[name]
}

// putGrant adds the step that creates or updates a grant.
func (p *plan) putGrant(at position, r authority.GrantRequest, ca *pkitypes.Info) (err error) {
	want := pkitypes.Grant{ID: pkitypes.GrantID(r.Name), Authority: r.Authority, To: r.To, Client: r.Client, OIDC: r.OIDC, Uses: r.Uses, Expires: r.Expiry(p.now)}
	own, _ := certs.ParseDN(ca.Subject) // only a policy with the rule "match" needs the subject
	if want.Limits, err = r.Limit(&ca.Policy, own); err != nil {
		return err
	}
	limits := r.Limits
	if len(ca.Policy.SANs) > 0 {
		limits = r.StatedLimits()
	}
	action, before := create, any(nil)
	if old, exists := p.grants[want.ID]; exists {
		if err := r.CheckUpdate(&old); err != nil {
			return err
		}
		if r.KeepHosts(&want.Limits, &old) {
			limits = r.Limits
			p.noteKeptHosts(at, &old)
		}
		action, before, want.Expires, want.Used = update, exportGrant(&old), r.Expiry(old.Created), old.Used
	}
	changes := difference(before, exportGrant(&want))
	if !want.Active(p.now) && (action == create || changes == nil) {
		p.skip(at, "the grant expired at %s; set a later expires or a longer ttl, or mark it as absent", cmdutil.FormatTime(want.Expires))
		return nil
	}
	if holder := [2]string{r.Authority, r.To}; r.Client && changes != nil {
		if other, ok := p.holders[holder]; ok && pkitypes.GrantID(other) != want.ID {
			return fmt.Errorf("the client already has the grant %s for this CA; use that name for this entry, or mark that grant as absent", other)
		}
		p.holders[holder] = r.Name
	}
	body := admintypes.GrantBody{Name: r.Name, To: r.To, Client: r.Client, OIDC: r.OIDC, Limits: limits, Life: certs.Duration(r.Life), Expires: r.Expires, Uses: r.Uses}
	p.add(at, action, changes, call(api.CreateGrant.At(r.Authority), body), append(caSteps(r.Authority), "subjects."+r.To)...)
	body.DryRun = true
	p.trials[at.entry()] = call(api.CreateGrant.At(r.Authority), body)
	return nil
}

// noteKeptHosts tells the user that an entry without hosts does not describe the stored grant.
func (p *plan) noteKeptHosts(at position, g *pkitypes.Grant) {
	if len(g.Limits.Hosts) > 0 {
		fmt.Fprintf(p.warnings, "note: %s: the grant keeps the hosts that an earlier release has stored (%s); to change them, list the hosts that its holder needs\n", at, strings.Join(g.Limits.Hosts, ", "))
	}
}
