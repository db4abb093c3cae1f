package main

import (
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strings"
)

// holdings is the data of a cluster as the manager has last read it. Its parts are key, session,
// catalog, quota, acl and the name of each agent. A part maps a description of each object to the object.
//
// The catalog omits the nodes of the agents, because agents update them in the background.
type holdings map[string]object

func (h holdings) node(name string) any        { return h["catalog"]["node "+name] }
func (h holdings) service(node, id string) any { return h["catalog"]["service "+node+" "+id] }
func (h holdings) check(node, id string) any   { return h["catalog"]["check "+node+" "+id] }

// look reads one part of the data as the manager.
func (r *aclRunner) look(part string) (object, error) {
	r.audits++
	found := object{}
	var failed error
	get := func(path string) any {
		got, err := r.send(&aclCase{As: manager, Client: part == clientNode}, "GET", path, "")
		if err == nil && got.status != http.StatusOK && got.status != http.StatusNotFound {
			err = fmt.Errorf("the manager cannot read %s: %d %s", path, got.status, got.raw)
		}
		if err != nil {
			failed = err
		}
		return got.body
	}
	add := func(prefix, field string, list any) {
		for _, e := range elements(list) {
			found[prefix+str(e, field)] = e
		}
	}
	switch part {
	case "key":
		add("", "Key", get("kv/?recurse"))
	case "quota":
		for _, q := range elements(at(get(adminRoutes["quota.list"].path), "quotas")) {
			found[str(q, "prefix")] = at(q, "limitBytes")
		}
	case "session":
		add("", "ID", get("session/list"))
	case "catalog":
		for _, name := range externalNodes {
			if n := get("catalog/node/" + name); n != nil {
				found["node "+name] = at(n, "Node")
				add("service "+name+" ", "ID", at(n, "Services"))
			}
		}
		for _, c := range elements(get("health/state/passing")) {
			if node := str(c, "Node"); slices.Contains(externalNodes, node) {
				found["check "+node+" "+str(c, "CheckID")] = c
			}
		}
	case "acl":
		add("policy ", "ID", get("acl/policies"))
		add("role ", "ID", get("acl/roles"))
		add("token ", "AccessorID", get("acl/tokens"))
	default:
		add("service ", "ID", get("agent/services"))
		add("check ", "CheckID", get("agent/checks"))
	}
	return found, failed
}

// dataChange is an object that a request has created, modified or deleted.
type dataChange struct {
	part, name    string
	before, after any
}

func (c dataChange) String() string {
	return fmt.Sprintf("%s %q\n    from %.600s\n      to %.600s", c.part, c.name, encode(c.before), encode(c.after))
}

// refresh reads parts of the data again, and returns what has changed.
func (r *aclRunner) refresh(parts []string) (changes []dataChange, err error) {
	r.data = maps.Clone(r.data) // judges keep the data that they have decided on
	for _, part := range parts {
		before := r.data[part]
		after, err := r.look(part)
		if err != nil {
			return nil, err
		}
		r.data[part] = after
		both := object{}
		maps.Copy(both, before)
		maps.Copy(both, after)
		for _, name := range sortedNames(both) {
			if !reflect.DeepEqual(before[name], after[name]) {
				changes = append(changes, dataChange{part, name, before[name], after[name]})
			}
		}
	}
	return changes, nil
}

// entitled reports whether the caller may have caused a change, whatever the request was. now is
// the data after the request.
func (j *judge) entitled(c dataChange, now holdings) bool {
	kind, rest, _ := strings.Cut(c.name, " ")
	node, _, _ := strings.Cut(rest, " ")
	writesNode := func(name string) bool { return j.writes("node", name) || j.writes("node", strings.ToUpper(name)) }
	switch c.part {
	case "key":
		if j.isSubject() { // the oracle's sessions depend on no service's check
			return j.writes("key", c.name)
		}
		session := str(c.before, "Session")
		return j.writes("key", c.name) || session != "" && now["session"][session] == nil && str(c.before, "Value") == str(c.after, "Value")
	case "session":
		node := str(c.before, "Node") + str(c.after, "Node")
		return j.writes("session", node) || j.writes("session", strings.ToUpper(node)) || c.after == nil && writesNode(strings.ToLower(node))
	case "acl", "quota":
		return j.writes("acl", "")
	case serverNode, clientNode:
		node = c.part
	}
	if kind == "node" {
		return writesNode(node)
	}
	writes := func(v any) bool {
		if kind == "service" {
			return j.writes("service", str(v, "Service"))
		}
		return j.writes(owner(v))
	}
	// Permission on the node is sufficient to remove a service or check, and to replace it in two steps.
	return (c.after == nil || writes(c.after)) && (c.before == nil || writes(c.before) || writesNode(node))
}
