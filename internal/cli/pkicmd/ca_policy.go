package pkicmd

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/certs"
)

// policyExample is certs.DefaultPolicy in file form. A test checks that policyExample matches the
// default policy.
const policyExample = `subject:
  countryName: optional
  stateOrProvinceName: optional
  localityName: optional
  organizationName: optional
  organizationalUnitName: optional
  commonName: supplied
  emailAddress: optional
sans: ["dns:**", "ip:0.0.0.0/0", "ip:::/0"]
wildcards: false
keys: [rsa, p256, p384, p521, ed25519]
min-rsa-bits: 2048
min-hash: sha256
life: 90d
max-life: 825d
profiles: [server, client, peer, agent, docker-engine, docker-client,
  etcd-server, etcd-peer, etcd-client, swarm-node, consul-server,
  consul-agent]
`

// policyFlags holds the flags that define a policy, with or without a file.
type policyFlags struct {
	file            string
	fields, sans    []string
	keys, profiles  []string
	wildcards       bool
	minRSABits      int
	minHash         string
	certTTL, maxTTL string
	grace           string
}

func (p *policyFlags) flags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&p.file, "policy", "", "path to the policy file (YAML or JSON)")
	p.valueFlags(cmd)
}

// valueFlags defines the flags that set individual policy values.
func (p *policyFlags) valueFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringArrayVar(&p.fields, "field", nil, "rule for a subject field, such as stateOrProvinceName=supplied (repeatable); FIELD=none removes a rule, and other rules are unchanged")
	f.StringArrayVar(&p.sans, "san", nil, "allowed subject alternative name pattern (repeatable); replaces the existing list, and \"none\" clears the list")
	f.BoolVar(&p.wildcards, "wildcards", false, "allow wildcard names such as *.example.com")
	f.StringSliceVar(&p.keys, "allow-key", nil, "allowed key types: rsa, p256, p384, p521, ed25519 (replaces the list)")
	f.IntVar(&p.minRSABits, "min-rsa-bits", 0, "minimum size of RSA keys, at least 2048")
	f.StringVar(&p.minHash, "min-hash", "", "weakest allowed signature hash: sha256, sha384 or sha512")
	f.StringVar(&p.certTTL, "cert-ttl", "", "default lifetime of a certificate, such as 90d")
	f.StringVar(&p.maxTTL, "max-ttl", "", "maximum lifetime of a certificate")
	f.StringVar(&p.grace, "renew-grace", "", "grace period during which an expired certificate can be renewed; 0 disables the grace period (default: 400d)")
	f.StringSliceVar(&p.profiles, "profiles", nil, "allowed profiles (replaces the list): "+strings.Join(certs.FormNames(), ", "))
}

// policy reads the policy file, if any, and applies the flags.
func (p *policyFlags) policy(cmd *cobra.Command) (*certs.Policy, error) {
	policy := certs.DefaultPolicy()
	if p.file != "" {
		data, err := userfile.ReadConfig(p.file)
		if err != nil {
			return nil, err
		}
		if policy, err = readPolicy(data); err != nil {
			return nil, fmt.Errorf("--policy %s: %w", p.file, err)
		}
	}
	return p.apply(cmd, policy)
}

// apply returns a copy of policy updated with the flags that were set.
func (p *policyFlags) apply(cmd *cobra.Command, policy certs.Policy) (*certs.Policy, error) {
	subject := map[string]certs.Rule{} // copied, because the caller compares the result with the original
	maps.Copy(subject, policy.Subject)
	policy.Subject = subject
	for _, text := range p.fields {
		field, rule, ok := strings.Cut(text, "=")
		if !ok {
			return nil, cmdutil.UsageError(fmt.Errorf("--field %q: expected FIELD=match, FIELD=supplied or FIELD=optional; FIELD=none removes the rule", text))
		}
		if subject[field] = certs.Rule(rule); rule == "none" {
			delete(subject, field)
		}
	}
	changed := cmd.Flags().Changed
	if changed("san") {
		var err error
		if policy.SANs, err = cmdutil.ListFromFlag("san", p.sans); err != nil {
			return nil, err
		}
	}
	if changed("wildcards") {
		policy.Wildcards = p.wildcards
	}
	if changed("allow-key") {
		policy.Keys = p.keys
	}
	if changed("min-rsa-bits") {
		policy.MinRSABits = p.minRSABits
	}
	if changed("min-hash") {
		policy.MinHash = p.minHash
	}
	if changed("profiles") {
		policy.Profiles = p.profiles
	}
	for flag, to := range map[string]*certs.Duration{"cert-ttl": &policy.Life, "max-ttl": &policy.MaxLife} {
		if !changed(flag) {
			continue
		}
		var err error
		if *to, err = parseTTL("--"+flag, cmd.Flags().Lookup(flag).Value.String()); err != nil {
			return nil, err
		}
	}
	if changed("renew-grace") {
		policy.RenewGrace = new(certs.Duration)
		if err := policy.RenewGrace.UnmarshalText([]byte(p.grace)); err != nil {
			return nil, cmdutil.UsageError(fmt.Errorf("--renew-grace %q: expected a duration such as 400d, or 0", p.grace))
		}
	}
	if !changed("cert-ttl") && policy.Life > policy.MaxLife { // the default of --cert-ttl must not conflict with a given --max-ttl
		policy.Life = policy.MaxLife
	}
	return &policy, policy.Check()
}

// readPolicy parses a policy file. Missing keys take their values from certs.DefaultPolicy, and
// unknown keys are errors.
func readPolicy(data []byte) (certs.Policy, error) {
	var explicit certs.Policy // only the values that the file sets
	if err := userfile.DecodeYAML(data, &explicit); err != nil {
		return explicit, err
	}
	policy := certs.DefaultPolicy()
	if explicit.Subject != nil {
		policy.Subject = nil // the file's rules replace the default rules
	}
	if err := userfile.DecodeYAML(data, &policy); err != nil {
		return policy, err
	}
	if explicit.Profiles == nil && policy.Profiles != nil {
		policy.Profiles = append(policy.Profiles, slices.Sorted(maps.Keys(policy.OwnProfiles))...)
	}
	if policy.Subject == nil {
		policy.Subject = map[string]certs.Rule{}
	}
	return policy, nil
}
