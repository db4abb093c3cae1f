package aclapi

import (
	"cmp"
	"fmt"
	"time"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/store/access"
)

// tenancy holds the fields of Consul Enterprise that clients send.
type tenancy struct {
	Namespace string `json:",omitempty"`
	Partition string `json:",omitempty"`
}

func (t tenancy) isDefault() bool {
	return cmp.Or(t.Namespace, "default") == "default" && cmp.Or(t.Partition, "default") == "default"
}

func versionOf(o access.Object) consultypes.Version {
	hash := access.Hash(o)
	return consultypes.Version{Hash: hash[:], Indexes: consultypes.Indexes(*o.Meta())}
}

// optionalTime converts Unix milliseconds, and returns the zero time for 0.
func optionalTime(ms int64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(ms).UTC()
}

// linksAs converts links between their stored form and their JSON form.
func linksAs[To, From access.Link | consultypes.Link](links []From) (converted []To) {
	for _, l := range links {
		converted = append(converted, To(l))
	}
	return converted
}

func (c *call) grantsOf(policies, roles []access.Link, stored []access.Identity) (w consultypes.Grants) {
	w.Policies = linksAs[consultypes.Link](c.view.Links(access.KindPolicy, policies))
	w.Roles = linksAs[consultypes.Link](c.view.Links(access.KindRole, roles))
	for _, i := range stored {
		switch i.Kind {
		case access.ServiceIdentity:
			w.ServiceIdentities = append(w.ServiceIdentities, consultypes.ServiceIdentity{ServiceName: i.Name, Datacenters: i.Datacenters})
		case access.NodeIdentity:
			w.NodeIdentities = append(w.NodeIdentities, consultypes.NodeIdentity{NodeName: i.Name, Datacenter: i.Datacenters[0]})
		case access.TemplatedPolicy:
			t, _ := access.TemplateNamed(i.Template)
			w.TemplatedPolicies = append(w.TemplatedPolicies, consultypes.TemplatedPolicy{
				TemplateID: t.ID, TemplateName: i.Template, TemplateVariables: consultypes.TemplateVariables{Name: i.Name}, Datacenters: i.Datacenters,
			})
		}
	}
	return w
}

// identitiesOf converts the identities, which the store then validates.
func identitiesOf(w consultypes.Grants) []access.Identity {
	var all []access.Identity
	for _, s := range w.ServiceIdentities {
		all = append(all, access.Identity{Kind: access.ServiceIdentity, Name: s.ServiceName, Datacenters: s.Datacenters})
	}
	for _, n := range w.NodeIdentities {
		all = append(all, access.Identity{Kind: access.NodeIdentity, Name: n.NodeName, Datacenters: []string{n.Datacenter}})
	}
	for _, t := range w.TemplatedPolicies {
		all = append(all, access.Identity{Kind: access.TemplatedPolicy, Template: t.TemplateName, Name: t.TemplateVariables.Name, Datacenters: t.Datacenters})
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
