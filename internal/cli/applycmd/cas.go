package applycmd

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
)

type caEntry struct {
	Fixed  caFixed       `yaml:",inline"`
	TTL    duration      `yaml:"ttl,omitempty"` // used only to create the CA
	Policy *certs.Policy `yaml:"policy,omitempty"`
	ACME   *acmeEntry    `yaml:"acme,omitempty"`
	EST    *estEntry     `yaml:"est,omitempty"`
	Absent bool          `yaml:"absent,omitempty"` // known only so that its error can explain the alternative
}

// caFixed holds the settings that cannot change after a CA is created.
type caFixed struct {
	Mode       pkitypes.Mode `yaml:"mode,omitempty"`
	Subject    string        `yaml:"subject,omitempty"`
	Key        string        `yaml:"key,omitempty"`
	Permit     []string      `yaml:"permit,omitempty,flow"`
	Exclude    []string      `yaml:"exclude,omitempty,flow"`
	CRLURLs    []string      `yaml:"crl-urls,omitempty,flow"`
	IssuerURLs []string      `yaml:"issuer-urls,omitempty,flow"`
	OCSPURLs   []string      `yaml:"ocsp-urls,omitempty,flow"`
	CRLTTL     duration      `yaml:"crl-ttl,omitempty"`
}

type acmeEntry struct {
	Enabled  bool           `yaml:"enabled"`
	External bool           `yaml:"external,omitempty"`
	Networks []netip.Prefix `yaml:"networks,omitempty,flow"`
	Resolver string         `yaml:"resolver,omitempty"`
	Profiles []string       `yaml:"profiles,omitempty,flow"`
}

type estEntry struct {
	Enabled bool   `yaml:"enabled"`
	Profile string `yaml:"profile,omitempty"`
}

func exportCA(ca *caState) caEntry {
	e := caEntry{Policy: new(exportPolicy(ca.Policy)), Fixed: caFixed{
		Mode: ca.Mode, Subject: ca.Subject, Permit: ca.Names.Permitted, Exclude: ca.Names.Excluded,
		CRLURLs: ca.CRLURLs, IssuerURLs: ca.IssuerURLs, OCSPURLs: ca.OCSPURLs, CRLTTL: duration(time.Duration(ca.CRLLife).Truncate(time.Second)),
	}}
	if chain, err := certs.ParseCertificates([]byte(ca.Chain)); err == nil {
		e.Fixed.Key = certs.KindOf(chain[0].PublicKey)
	}
	if ca.acme.On {
		e.ACME = new(exportACME(ca.acme))
	}
	if ca.est.On {
		e.EST = &estEntry{true, ca.est.Profile}
	}
	return e
}

func exportPolicy(p certs.Policy) certs.Policy {
	if p.RenewGrace != nil && *p.RenewGrace == certs.Duration(certs.DefaultRenewGrace) {
		p.RenewGrace = nil
	}
	return p
}

func exportACME(s pkitypes.ACMESettings) acmeEntry {
	return acmeEntry{s.On, s.External, s.Networks, s.Resolver, s.Profiles}
}

func (p *plan) planCA(name string, e caEntry) (err error) {
	at := p.file.at("cas", name)
	ca, exists := p.cas[name]
	switch {
	case e.Absent:
		return at.key("absent").errorf("apply never deletes a CA; delete the entry, and disable the CA with `holdfast ca disable %s`", shell.Quote(name))
	case len(e.Fixed.Permit) == 0 && at.key("permit").value() != nil:
		return at.key("permit").errorf("the list is empty; add a name, or delete the key to permit all names")
	case exists && !ca.named():
		return at.errorf("a built-in CA or a previous generation cannot be declared; choose another name")
	case !exists && p.skipWithdrawn(at, []string{authority.Issuing}, "ca create "+name): // disabled, and then lost in a restore
		p.issuers[name] = pkitypes.Info{Name: name, Ended: &p.now}
		return nil
	case !exists:
		ca.Policy = certs.DefaultPolicy()
	}
	policy := ca.Policy
	if e.Policy != nil {
		if policy, err = completePolicy(at.key("policy"), *e.Policy); err != nil {
			return err
		}
	}
	changes := difference(exportPolicy(ca.Policy), exportPolicy(policy))
	switch ca.Policy = policy; {
	case !exists:
		ca.Info, err = p.createCA(name, e, policy, changes)
	case ca.Ended != nil:
		p.skip(at, "the CA is disabled; delete the entry, or run `holdfast ca disable %s --undo`", name)
		return nil
	default:
		send := call(api.SetPolicy.At(name), admintypes.PolicyBody{Policy: policy, Revision: ca.Revision, Declared: true})
		err = errors.Join(checkFixed(at, exportCA(&ca).Fixed, e.Fixed), p.updateSection(name, "policy", p.cas[name].Policy, policy, changes, send, false))
	}
	if err != nil {
		return err
	}
	if p.issuers[name] = ca.Info; ca.Waiting {
		fmt.Fprintf(p.warnings, "note: CA %s needs a certificate: sign the output of `holdfast ca show %[1]s --output csr`, and run `holdfast ca accept`\n", name)
	}
	return errors.Join(p.planACME(&ca, e.ACME, changes != nil), p.planEST(&ca, e.EST, changes != nil))
}

// updateSection adds the step that changes the policy, ACME or EST settings of a CA. opens is true
// if the new settings admit clients, and so depend on the policy.
func (p *plan) updateSection(ca, section string, have, want any, changes []string, send request, opens bool) error {
	at, needs := p.file.at("cas", ca, section), []string{"cas." + ca}
	if opens {
		needs = caSteps(ca)
	}
	gives, err := authority.NewValues(have, want)
	if changes != nil && !p.skipWithdrawn(at, gives, "ca "+section+" "+ca) {
		p.add(at, update, changes, send, needs...)
	}
	return at.wrap(err)
}

// caSteps returns the entries that must be applied before anything opens access to a CA.
func caSteps(name string) []string { return []string{"cas." + name, "cas." + name + ".policy"} }

// completePolicy gives the missing keys their defaults, as `holdfast ca create --policy` does.
func completePolicy(at position, p certs.Policy) (certs.Policy, error) {
	defaults := certs.DefaultPolicy()
	defaults.Life = min(defaults.Life, cmp.Or(p.MaxLife, defaults.MaxLife))
	defaults.Profiles = append(defaults.Profiles, slices.Sorted(maps.Keys(p.OwnProfiles))...)
	v := reflect.ValueOf(&p).Elem()
	for i := range v.NumField() {
		if key, _, _ := strings.Cut(v.Type().Field(i).Tag.Get("yaml"), ","); at.key(key).value() == nil {
			v.Field(i).Set(reflect.ValueOf(defaults).Field(i))
		}
	}
	err := p.Check()
	if key, rest, _ := strings.Cut(cmdutil.HintOf(err), ": "); at.key(key).value() != nil {
		return p, at.key(key).errorf("%s", rest)
	}
	return p, at.wrap(err)
}

// createCA adds the step that creates a CA, and returns what its grants need to know about it.
func (p *plan) createCA(name string, e caEntry, policy certs.Policy, policyChanges []string) (info pkitypes.Info, err error) {
	at, x := p.file.at("cas", name), e.Fixed
	b := admintypes.CreateBody{
		Name: name, Mode: cmp.Or(x.Mode, pkitypes.ModeInternal), Subject: cmp.Or(x.Subject, "/CN="+name), Key: x.Key, Life: certs.Duration(e.TTL), Policy: &policy,
		CRLURLs: x.CRLURLs, CRLLife: certs.Duration(x.CRLTTL), IssuerURLs: x.IssuerURLs, OCSPURLs: x.OCSPURLs, Names: certs.Constraints{Permitted: x.Permit, Excluded: x.Exclude},
	}
	r := authority.CreateRequest{
		Name: name, Mode: b.Mode, Life: time.Duration(b.Life), CRLLife: time.Duration(b.CRLLife), CRLURLs: b.CRLURLs, IssuerURLs: b.IssuerURLs, OCSPURLs: b.OCSPURLs, Names: b.Names,
	}
	if err := r.Check(); err != nil {
		return info, at.wrap(err)
	}
	if _, err := certs.ParseDN(b.Subject); err != nil {
		return info, at.key("subject").wrap(err)
	}
	if x.Key != "" && !slices.Contains(certs.KeyKinds(), x.Key) {
		return info, at.key("key").errorf("expected one of %s", strings.Join(certs.KeyKinds(), ", "))
	}
	details := difference(nil, caEntry{Fixed: x, TTL: e.TTL})
	for _, line := range policyChanges {
		details = append(details, "policy."+line)
	}
	p.add(at, create, details, call(api.CreateCA, b))
	return pkitypes.Info{Name: name, Mode: b.Mode, Subject: b.Subject, Policy: policy, Waiting: b.Mode == pkitypes.ModeExternal}, nil
}

// checkFixed returns an error if the file states a fixed setting that the CA does not have.
func checkFixed(at position, have, want caFixed) error {
	for _, x := range []*caFixed{&have, &want} { // an imported CA can have values that cannot be parsed
		if dn, err := certs.ParseDN(x.Subject); err == nil {
			x.Subject = dn.String()
		}
		if names, err := (certs.Constraints{Permitted: x.Permit, Excluded: x.Exclude}).Canonical(); err == nil {
			x.Permit, x.Exclude = slices.Sorted(slices.Values(names.Permitted)), slices.Sorted(slices.Values(names.Excluded))
		}
	}
	have.Key = cmp.Or(have.Key, want.Key) // unknown until an external CA has its certificate
	for _, line := range difference(have, want) {
		if key, change, _ := strings.Cut(line, " "); at.key(key).value() != nil {
			return at.key(key).errorf("cannot be changed %s, because apply never replaces a CA; keep the value, or declare a CA with another name", cmdutil.Printable(change))
		}
	}
	return nil
}

func (p *plan) planACME(ca *caState, e *acmeEntry, newPolicy bool) error {
	at := p.file.at("cas", ca.Name, "acme")
	if err := checkEnabled(at); err != nil || e == nil {
		return err
	}
	want := pkitypes.ACMESettings{On: e.Enabled, External: e.External, Resolver: e.Resolver, Profiles: e.Profiles}
	if len(e.Networks) == 0 && at.key("networks").value() != nil {
		return at.key("networks").errorf("the list is empty; add a network, or delete the key to allow all networks")
	}
	for _, network := range e.Networks {
		if want.Networks = append(want.Networks, network.Masked()); !network.IsValid() {
			return at.key("networks").errorf("expected networks such as 10.0.0.0/8")
		}
	}
	if to, err := netip.ParseAddrPort(e.Resolver); e.Resolver != "" && (err != nil || to.Port() == 0) {
		return at.key("resolver").errorf("expected IP:PORT")
	}
	if difference(acmeEntry{}, e) == nil { // keep the restrictions, so that disabling never conflicts with one
		want = ca.acme
		want.On = false
	}
	changes := difference(exportACME(ca.acme), exportACME(want))
	if want.On && (changes != nil || newPolicy) {
		for _, profile := range want.Offered() {
			if err := certs.WithName(ca.Policy.CheckProven(profile), ca.Name); err != nil {
				return at.wrap(err)
			}
		}
	}
	return p.updateSection(ca.Name, "acme", ca.acme, want, changes, call(api.SetACME.At(ca.Name), admintypes.ACMEBody{ACMESettings: want, Declared: true}), want.On)
}

func (p *plan) planEST(ca *caState, e *estEntry, newPolicy bool) error {
	at := p.file.at("cas", ca.Name, "est")
	if err := checkEnabled(at); err != nil || e == nil {
		return err
	}
	want := pkitypes.ESTSettings{On: e.Enabled, Profile: cmp.Or(e.Profile, ca.est.Profile)}
	if want.On {
		want.Profile = cmp.Or(e.Profile, "server")
	}
	if (want.Profile != ca.est.Profile || want.On && (!ca.est.On || newPolicy)) && !slices.Contains(ca.Policy.Profiles, want.Profile) {
		return at.key("profile").errorf("expected one of the CA's profiles: %s", strings.Join(ca.Policy.Profiles, ", "))
	}
	changes := difference(estEntry{ca.est.On, ca.est.Profile}, estEntry{want.On, want.Profile})
	return p.updateSection(ca.Name, "est", ca.est, want, changes, call(api.SetEST.At(ca.Name), admintypes.ESTBody{ESTSettings: want, Declared: true}), want.On)
}

// checkEnabled returns an error if a section is present, but does not say whether it is enabled.
func checkEnabled(at position) error {
	if at.value() != nil && userfile.IsNull(at.key("enabled").value()) {
		return at.errorf("specify enabled: true or enabled: false")
	}
	return nil
}
