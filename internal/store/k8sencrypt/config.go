package k8sencrypt

import (
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"holdfast.dev/holdfast/internal/base/ascii"
)

// The accepted kinds and API versions. The legacy kind has the same content and is also accepted by
// kube-apiserver.
const (
	configVersion = "apiserver.config.k8s.io/v1"
	configKind    = "EncryptionConfiguration"
	legacyVersion = "v1"
	legacyKind    = "EncryptionConfig"
)

// Config is a validated EncryptionConfiguration.
type Config struct {
	rules    []rule
	file     configFile
	warnings []string // from Parse
}

// rule is one element of the resources list.
type rule struct {
	resources []GroupResource
	providers []provider
}

// text is a YAML scalar that must be a string. A number is an error, as in JSON. Dates are accepted
// because Kubernetes treats dates as strings.
type text string

// UnmarshalYAML implements yaml.Unmarshaler.
func (t *text) UnmarshalYAML(n *yaml.Node) error {
	if n.Kind != yaml.ScalarNode || n.Tag != "!!str" && n.Tag != "!!timestamp" {
		return errors.New("expected a string; enclose the value in quotes")
	}
	*t = text(n.Value)
	return nil
}

// configFile is the content of the file. Its JSON encoding, with fields in this order and unset
// fields omitted, is the canonical form.
type configFile struct {
	Kind       text           `yaml:"kind" json:"kind"`
	APIVersion text           `yaml:"apiVersion" json:"apiVersion"`
	Resources  []resourceFile `yaml:"resources" json:"resources"`
}

type resourceFile struct {
	Resources []text         `yaml:"resources" json:"resources"`
	Providers []providerFile `yaml:"providers" json:"providers"`
}

type providerFile struct {
	AESGCM    *keysFile `yaml:"aesgcm" json:"aesgcm,omitempty"`
	AESCBC    *keysFile `yaml:"aescbc" json:"aescbc,omitempty"`
	Secretbox *keysFile `yaml:"secretbox" json:"secretbox,omitempty"`
	Identity  *struct{} `yaml:"identity" json:"identity,omitempty"`
	KMS       *kmsFile  `yaml:"kms" json:"kms,omitempty"`
}

type keysFile struct {
	Keys []keyFile `yaml:"keys" json:"keys"`
}

type keyFile struct {
	Name   text `yaml:"name" json:"name"`
	Secret text `yaml:"secret" json:"secret"`
}

// kmsFile is parsed only to produce a clear error message.
type kmsFile struct {
	APIVersion text `yaml:"apiVersion" json:"apiVersion,omitempty"`
	Name       text `yaml:"name" json:"name,omitempty"`
	CacheSize  *int `yaml:"cachesize" json:"cachesize,omitempty"`
	Endpoint   text `yaml:"endpoint" json:"endpoint,omitempty"`
	Timeout    text `yaml:"timeout" json:"timeout,omitempty"`
}

func (c *Config) check() error {
	kind, version := string(c.file.Kind), string(c.file.APIVersion)
	if (kind != configKind || version != configVersion) && (kind != legacyKind || version != legacyVersion) {
		return fmt.Errorf("unexpected kind %q with apiVersion %q: expected %s with apiVersion %s", kind, version, configKind, configVersion)
	}
	if len(c.file.Resources) == 0 {
		return errors.New("resources: at least one element is required")
	}
	var errs []error
	for i := range c.file.Resources {
		at := fmt.Sprintf("resources[%d]", i)
		r := &c.file.Resources[i]
		resources, err := checkResources(at+".resources", r.Resources)
		errs = append(errs, err)
		providers, err := checkProviders(at+".providers", r.Providers)
		errs = append(errs, err)
		c.rules = append(c.rules, rule{resources: resources, providers: providers})
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	return c.checkMasks()
}

func checkResources(at string, names []text) ([]GroupResource, error) {
	if len(names) == 0 {
		return nil, fmt.Errorf("%s: at least one resource is required", at)
	}
	var list []GroupResource
	var errs []error
	for i, n := range names {
		r := ParseGroupResource(string(n))
		if why := invalidResourceReason(string(n), r); why != "" {
			errs = append(errs, fmt.Errorf("%s[%d]: %q: %s", at, i, string(n), why))
		}
		list = append(list, r)
	}
	return list, errors.Join(append(errs, checkOverlaps(at, list))...)
}

// invalidResourceReason returns the reason why name is not a valid resource, or an empty string if
// it is valid.
func invalidResourceReason(name string, r GroupResource) string {
	switch {
	case name == "":
		return "the resource name must not be empty"
	case ascii.Lower(name) != name:
		return "resource names must be lowercase"
	case name == "*":
		return `use "*." for all resources in the core group, or "*.*" for all resources`
	case name == "apiserveripinfo" || name == "serviceipallocations" || name == "servicenodeportallocations":
		return "not a REST API resource, so it cannot be encrypted"
	case r.Group == "events.k8s.io":
		return `objects in this group are stored in the core group; use "events"`
	case r.Group == "extensions":
		return "the extensions group has been removed"
	case r.Group == "*" && r.Resource != "*":
		return "a single resource cannot be matched across all groups"
	}
	return ""
}

func checkOverlaps(at string, list []GroupResource) error {
	duplicate, overlap := false, false
	for i, a := range list {
		for _, b := range list[i+1:] {
			switch {
			case a == b:
				duplicate = true
			case a == anyResource || b == anyResource || a.Group == b.Group && (a.Resource == "*" || b.Resource == "*"):
				overlap = true
			}
		}
	}
	var errs []error
	if duplicate {
		errs = append(errs, fmt.Errorf("%s: a resource is listed twice", at))
	}
	if overlap {
		errs = append(errs, fmt.Errorf("%s: the list contains both a resource and a wildcard that matches it", at))
	}
	return errors.Join(errs...)
}

// checkMasks returns an error if an earlier wildcard already covers a resource.
func (c *Config) checkMasks() error {
	seen := map[GroupResource]bool{}
	for _, r := range c.rules {
		for _, gr := range r.resources {
			for _, mask := range []GroupResource{{Group: gr.Group, Resource: "*"}, anyResource} {
				if seen[mask] {
					return fmt.Errorf("resource %q is masked by earlier rule %q", gr.String(), mask.String())
				}
			}
			seen[gr] = true
		}
	}
	return nil
}

func checkProviders(at string, list []providerFile) ([]provider, error) {
	if len(list) == 0 {
		return nil, fmt.Errorf("%s: at least one provider is required", at)
	}
	var out []provider
	var errs []error
	for i := range list {
		p, err := checkProvider(fmt.Sprintf("%s[%d]", at, i), &list[i])
		errs = append(errs, err)
		out = append(out, p)
	}
	return out, errors.Join(errs...)
}

// ErrKMS is returned for a configuration that uses a KMS plugin.
var ErrKMS = errors.New("KMS providers are not supported")

func checkProvider(at string, p *providerFile) (provider, error) {
	found := 0
	for _, set := range []bool{p.AESGCM != nil, p.AESCBC != nil, p.Secretbox != nil, p.Identity != nil, p.KMS != nil} {
		if set {
			found++
		}
	}
	switch {
	case found == 0:
		return provider{}, fmt.Errorf("%s: one of the providers identity, aescbc, aesgcm or secretbox is required", at)
	case found > 1:
		return provider{}, fmt.Errorf("%s: more than one provider in one element; specify each provider in a separate element", at)
	case p.KMS != nil:
		version := string(p.KMS.APIVersion)
		if version == "" {
			version = "v1"
		}
		return provider{}, fmt.Errorf("%s: kms %s %q: %w, because the store's own keys are already encrypted at rest; for kube-apiserver, run `holdfast kms` as a KMS v2 plugin", at, version, string(p.KMS.Name), ErrKMS)
	case p.AESGCM != nil:
		return aesProvider(at+".aesgcm", kindGCM, p.AESGCM.Keys)
	case p.AESCBC != nil:
		return aesProvider(at+".aescbc", kindCBC, p.AESCBC.Keys)
	case p.Secretbox != nil:
		return secretboxProvider(at+".secretbox", p.Secretbox.Keys)
	}
	return provider{kind: kindIdentity}, nil
}

// checkKeys decodes and returns the secrets of keys. Each secret must have one of the given sizes.
func checkKeys(at string, keys []keyFile, sizes ...int) ([][]byte, error) {
	if len(keys) == 0 {
		return nil, fmt.Errorf("%s.keys: at least one key is required", at)
	}
	var secrets [][]byte
	var errs []error
	for i, k := range keys {
		here := fmt.Sprintf("%s.keys[%d]", at, i)
		if k.Name == "" {
			errs = append(errs, fmt.Errorf("%s.name: the key name is required", here))
		}
		secret, err := base64.StdEncoding.DecodeString(string(k.Secret))
		switch {
		case k.Secret == "":
			errs = append(errs, fmt.Errorf("%s.secret: the secret is required", here))
		case err != nil:
			errs = append(errs, fmt.Errorf("%s.secret: not base64 (expected the standard alphabet with padding)", here))
		case !slices.Contains(sizes, len(secret)):
			errs = append(errs, fmt.Errorf("%s.secret: invalid length of %d bytes; expected one of %v", here, len(secret), sizes))
		}
		secrets = append(secrets, secret)
	}
	return secrets, errors.Join(errs...)
}

// Warnings lists parts of the configuration that are probably not intended.
func (c *Config) Warnings() []string {
	out := slices.Clone(c.warnings)
	for _, r := range c.rules {
		var names []string
		for _, gr := range r.resources {
			names = append(names, gr.String())
		}
		list := strings.Join(names, ", ")
		switch r.providers[0].kind {
		case kindIdentity:
			out = append(out, "values of "+list+" are stored in plain text because identity is the first provider")
		case kindCBC:
			out = append(out, "values of "+list+" are encrypted with aescbc, which does not detect tampering; use aesgcm or secretbox instead")
		}
	}
	return out
}
