package main

import "strings"

// This file adds adminRoutes to the model of Consul's API. The name of a case is the prefix, and its
// step has the key that an undo changes.

func (g *gen) adminCase() aclCase {
	a := g.adminCall(aclPrefixes, aclKeys)
	s := step{Kind: "KV", Key: a.key}
	if a.remove {
		s.Verb = "delete"
	}
	return aclCase{Do: a.do, Name: a.prefix, Steps: []step{s}}
}

// subjectAdminCase draws a case for the world subjects-consul.
func (g *gen) subjectAdminCase() aclCase {
	c := g.adminCase()
	if c.As = pick(g, append([]string{outsider}, aclNames["token"]...)); c.Do == "quota.set" && !g.in(3) {
		c.As = manager
	}
	return c
}

func (r *aclRunner) adminRequest(c *aclCase) (path, body string) {
	s := c.Steps[0]
	modified, _ := at(r.data["key"][s.Key], "ModifyIndex").(float64)
	return adminCall{c.Do, "consul-kv", c.Name, s.Key, int64(modified), s.Verb == "delete"}.request()
}

func (j *judge) isSubject() bool { return strings.HasPrefix(j.secret, "subject ") }

// readsPrefix decides about all keys with a prefix. A token needs key:list even without
// enable_key_list_policy.
func (j *judge) readsPrefix(prefix string) bool {
	return j.mayTree("read", prefix) && (j.isSubject() || j.may("key", "list", prefix))
}

// mayCall decides whether a request to one of adminRoutes is authorized.
func (j *judge) mayCall(c *aclCase) bool {
	switch c.Do {
	case "usage":
		return j.reads("operator", "")
	case "quota.list":
		return j.reads("operator", "") || j.isSubject()
	case "quota.set", "diagnostics":
		return j.writes("acl", "")
	case "undo.change":
		return j.readsPrefix(c.Name) && j.writes("key", c.Steps[0].Key)
	}
	return j.readsPrefix(c.Name)
}

// visibleQuotas returns the manager's list of quotas as the caller must see it.
func (j *judge) visibleQuotas(list any) any {
	all := at(list, "quotas")
	visible := only(all, func(q any) bool { return j.readsPrefix(str(q, "prefix")) })
	return with(with(list, "quotas", visible), "hidden", float64(len(elements(all))-len(elements(visible))))
}
