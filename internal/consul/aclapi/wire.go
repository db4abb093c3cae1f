package aclapi

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/store/access"
)

// The JSON types serve for both requests and responses, because clients update an object by sending
// back what they have read. Fields that the server computes are ignored in a request.

// tenancy holds the fields of Consul Enterprise that clients send.
type tenancy struct {
	Namespace string `json:",omitempty"`
	Partition string `json:",omitempty"`
}

func (t tenancy) isDefault() bool {
	return cmp.Or(t.Namespace, "default") == "default" && cmp.Or(t.Partition, "default") == "default"
}

// version identifies the state of a stored object.
type version struct {
	Hash []byte
	access.Indexes
}

func versionOf(o access.Object) version {
	hash := access.Hash(o)
	return version{Hash: hash[:], Indexes: *o.Meta()}
}

// duration is written as text, and read from text or from a number of nanoseconds.
type duration time.Duration

// MarshalJSON implements json.Marshaler.
func (d duration) MarshalJSON() ([]byte, error) { return json.Marshal(time.Duration(d).String()) }

// UnmarshalJSON implements json.Unmarshaler.
func (d *duration) UnmarshalJSON(data []byte) error {
	text := strings.Trim(string(data), `"`)
	if text == "" || text == "null" {
		return nil
	}
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		*d = duration(n)
		return nil
	}
	parsed, err := time.ParseDuration(text)
	if err != nil {
		return errors.New(`expected a duration such as "10m", or a number of nanoseconds`)
	}
	*d = duration(parsed)
	return nil
}

// optionalTime converts Unix milliseconds, and returns nil for 0.
func optionalTime(ms int64) *time.Time {
	if ms == 0 {
		return nil
	}
	return new(time.UnixMilli(ms).UTC())
}

type serviceIdentity struct {
	ServiceName string
	Datacenters []string `json:",omitempty"`
}

type nodeIdentity struct {
	NodeName, Datacenter string
}

type templateVariables struct {
	Name string
}

func (v *templateVariables) name() string {
	if v == nil {
		return ""
	}
	return v.Name
}

func variablesOf(name string) *templateVariables {
	if name == "" {
		return nil
	}
	return &templateVariables{Name: name}
}

type templatedPolicy struct {
	TemplateID        string `json:",omitempty"`
	TemplateName      string
	TemplateVariables *templateVariables `json:",omitempty"`
	Datacenters       []string           `json:",omitempty"`
}

// identities is the JSON form of the identities of a token or role.
type identities struct {
	ServiceIdentities []serviceIdentity `json:",omitempty"`
	NodeIdentities    []nodeIdentity    `json:",omitempty"`
	TemplatedPolicies []templatedPolicy `json:",omitempty"`
}

func identitiesOf(stored []access.Identity) (w identities) {
	for _, i := range stored {
		switch i.Kind {
		case access.ServiceIdentity:
			w.ServiceIdentities = append(w.ServiceIdentities, serviceIdentity{i.Name, i.Datacenters})
		case access.NodeIdentity:
			w.NodeIdentities = append(w.NodeIdentities, nodeIdentity{i.Name, i.Datacenters[0]})
		case access.TemplatedPolicy:
			t, _ := access.TemplateNamed(i.Template)
			w.TemplatedPolicies = append(w.TemplatedPolicies, templatedPolicy{t.ID, i.Template, variablesOf(i.Name), i.Datacenters})
		}
	}
	return w
}

// stored converts the identities, which the store then validates.
func (w *identities) stored() []access.Identity {
	var all []access.Identity
	for _, s := range w.ServiceIdentities {
		all = append(all, access.Identity{Kind: access.ServiceIdentity, Name: s.ServiceName, Datacenters: s.Datacenters})
	}
	for _, n := range w.NodeIdentities {
		all = append(all, access.Identity{Kind: access.NodeIdentity, Name: n.NodeName, Datacenters: []string{n.Datacenter}})
	}
	for _, t := range w.TemplatedPolicies {
		all = append(all, access.Identity{Kind: access.TemplatedPolicy, Template: t.TemplateName, Name: t.TemplateVariables.name(), Datacenters: t.Datacenters})
	}
	return distinct(all)
}

// distinct removes repeated identities. It keeps the order, because Terraform compares it.
func distinct(all []access.Identity) (unique []access.Identity) {
	seen := map[string]bool{}
	for _, i := range all {
		if key := fmt.Sprintf("%d %q %q %q", i.Kind, i.Template, i.Name, i.Datacenters); !seen[key] {
			seen[key], unique = true, append(unique, i)
		}
	}
	return unique
}
