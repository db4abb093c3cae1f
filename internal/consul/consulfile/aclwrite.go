package consulfile

import (
	"encoding/binary"
	"encoding/json"
	"maps"
	"math"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/store/access"
)

// Identifiers of the tables that hold ACLs.
const (
	tableIndexes      = 16
	tableTokens       = 17
	tablePolicies     = 19
	tableRoles        = 23
	tableBindingRules = 25
	tableAuthMethods  = 27
)

// bootstrapKey is the entry in tableIndexes that makes Consul refuse another bootstrap.
const bootstrapKey = "acl-token-bootstrap"

// aclObjects returns the objects of v that belong in a snapshot taken at the given time, or nil if
// ACLs have never been used.
func aclObjects(v *access.View, now time.Time) []access.Object {
	if v == nil {
		return nil
	}
	all := slices.Concat(objects[*access.Token](v), objects[*access.Policy](v), objects[*access.Role](v),
		objects[*access.BindingRule](v), objects[*access.AuthMethod](v))
	if v.BootstrapIndex() == 0 && !slices.ContainsFunc(all, userDefined) {
		return nil
	}
	return slices.DeleteFunc(all, func(o access.Object) bool {
		t, ok := o.(*access.Token)
		return ok && t.ExpiredAt(now.UnixMilli())
	})
}

func objects[T access.Object](v *access.View) (all []access.Object) {
	for _, o := range access.All[T](v) {
		all = append(all, o)
	}
	return all
}

// userDefined reports whether o is more than what every cluster has from its start.
func userDefined(o access.Object) bool {
	t, ok := o.(*access.Token)
	return !access.IsBuiltin(o) || ok && len(t.Policies)+len(t.Roles)+len(t.Identities) > 0
}

// structure is a record or a nested struct for appendValue.
type structure = map[string]any

// appendACL appends the record of an ACL object. Consul ignores the fields that its version does
// not know.
func appendACL(b []byte, v *access.View, o access.Object) []byte {
	var table byte
	var s structure
	hash := access.Hash(o) // Consul caches the parsed rules of a policy under its hash
	switch o := o.(type) {
	case *access.Token:
		table, s = tableTokens, structure{
			"AccessorID": o.AccessorID, "SecretID": o.SecretID, "Description": o.Description, "Local": o.Local, "AuthMethod": o.AuthMethod,
			"Policies": linkList(v, access.KindPolicy, o.Policies), "Roles": linkList(v, access.KindRole, o.Roles), "Hash": hash[:],
		}
		for name, at := range map[string]int64{"CreateTime": o.Created, "ExpirationTime": o.Expires, "LastUsedTime": o.LastUsed} {
			if at != 0 {
				s[name], _ = time.UnixMilli(at).UTC().MarshalBinary() // fails only for other time zones
			}
		}
		addIdentities(s, o.Identities)
	case *access.Policy:
		table, s = tablePolicies, structure{"ID": o.ID, "Name": o.Name, "Description": o.Description, "Rules": o.Source, "Datacenters": o.Datacenters, "Hash": hash[:]}
	case *access.Role:
		table, s = tableRoles, structure{"ID": o.ID, "Name": o.Name, "Description": o.Description, "Policies": linkList(v, access.KindPolicy, o.Policies), "Hash": hash[:]}
		addIdentities(s, o.Identities)
	case *access.BindingRule:
		table, s = tableBindingRules, structure{
			"ID": o.ID, "Description": o.Description, "AuthMethod": o.AuthMethod, "Selector": o.Selector, "BindType": o.BindType, "BindName": o.BindName,
			"BindVars": variables(o.BindVarName),
		}
	case *access.AuthMethod:
		var config any
		_ = json.Unmarshal([]byte(o.Config), &config) // the text is valid JSON, or empty if there is no configuration
		table, s = tableAuthMethods, structure{
			"Name": o.Name, "Type": o.Type, "DisplayName": o.DisplayName, "Description": o.Description, "MaxTokenTTL": o.MaxTokenTTL,
			"TokenLocality": o.TokenLocality, "Config": config,
		}
	}
	s["CreateIndex"], s["ModifyIndex"] = o.Meta().CreateIndex, o.Meta().ModifyIndex
	return appendValue(append(b, table), s)
}

func linkList(v *access.View, kind access.Kind, links []access.Link) (list []any) {
	for _, l := range v.Links(kind, links) {
		list = append(list, structure{"ID": l.ID, "Name": l.Name})
	}
	return list
}

func variables(name string) any {
	if name == "" {
		return nil
	}
	return structure{"Name": name}
}

func addIdentities(s structure, identities []access.Identity) {
	add := func(name string, item structure) {
		list, _ := s[name].([]any)
		s[name] = append(list, item)
	}
	for _, i := range identities {
		switch i.Kind {
		case access.ServiceIdentity:
			add("ServiceIdentities", structure{"ServiceName": i.Name, "Datacenters": i.Datacenters})
		case access.NodeIdentity:
			add("NodeIdentities", structure{"NodeName": i.Name, "Datacenter": i.Datacenters[0]})
		case access.TemplatedPolicy:
			t, _ := access.TemplateNamed(i.Template)
			add("TemplatedPolicies", structure{"TemplateID": t.ID, "TemplateName": i.Template, "TemplateVariables": variables(i.Name), "Datacenters": i.Datacenters})
		}
	}
}

// appendValue appends a field of a structure, or a value that package json has decoded.
func appendValue(b []byte, v any) []byte {
	switch v := v.(type) {
	case bool:
		return appendBool(b, v)
	case int64:
		return appendInt(b, v)
	case uint64:
		return appendUint(b, v)
	case float64:
		return binary.BigEndian.AppendUint64(append(b, 0xcb), math.Float64bits(v))
	case string:
		return appendRaw(b, v)
	case []byte:
		return appendRaw(b, v)
	case []string:
		if len(v) > 0 {
			return appendTexts(b, v)
		}
	case []any:
		b = appendList(b, len(v))
		for _, item := range v {
			b = appendValue(b, item)
		}
		return b
	case structure:
		b = appendMap(b, len(v))
		for _, name := range slices.Sorted(maps.Keys(v)) {
			b = appendValue(appendRaw(b, name), v[name])
		}
		return b
	}
	return append(b, 0xc0) // nil
}
