package main

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// This file adds the admin routes of `holdfast top`, `quota`, `undo` and `debug bundle` to the model of
// etcd's API. A case carries its fields in a PutRequest: the key is the prefix, the value is the key
// that an undo changes, and ignore_value deletes that key or removes the quota.

// adminRoutes has the method and path of each route, by the name that cases use.
var adminRoutes = map[string]route{
	"usage":        read("/holdfast/v1/usage").varying(),
	"usage.prefix": read("/holdfast/v1/usage/prefix"),
	"quota.list":   read("/holdfast/v1/quotas"),
	"quota.set":    write("POST", "/holdfast/v1/quotas", "quota"),
	"undo.locate":  {method: "POST", path: "/holdfast/v1/undo/locate"},
	"undo.read":    {method: "POST", path: "/holdfast/v1/undo/read"},
	"undo.change":  write("POST", "/holdfast/v1/undo/write", "key"),
	"diagnostics":  write("POST", "/holdfast/v1/diagnostics"),
}

func init() {
	for name, r := range adminRoutes {
		routes[name], kinds[name] = r, of[pbPut, pbPut]("", "", "")
	}
}

func isAdminRoute(name string) bool { return adminRoutes[name].path != "" }

// adminCall is a request to one of adminRoutes.
type adminCall struct {
	do, keyspace, prefix string
	key                  string // that an undo changes; it is also the new value
	modified             int64  // the current revision of that key
	remove               bool   // deletes the key, or removes the quota
}

// unreached is a revision, and a limit in bytes, that no run reaches.
const unreached = 1 << 40

// request returns the path, with its query, and the body.
func (a adminCall) request() (path, body string) {
	path = adminRoutes[a.do].path
	fields := object{"keyspace": a.keyspace, "prefix": []byte(a.prefix)}
	switch a.do {
	case "usage", "quota.list":
		return path, ""
	case "usage.prefix":
		return path + "?keyspace=" + a.keyspace + "&prefix=" + url.QueryEscape(a.prefix), ""
	case "diagnostics":
		return path, "{}"
	case "quota.set":
		if fields["prefix"] = a.prefix; !a.remove {
			fields["limitBytes"] = unreached
		}
	case "undo.locate":
		fields["revision"] = 1
	case "undo.change":
		fields["since"] = unreached
		fields["changes"] = []object{{"key": []byte(a.key), "value": []byte(a.key), "modified": a.modified, "delete": a.remove}}
	}
	return path, encode(fields)
}

// adminCall draws a request about one of the prefixes, and about one of the keys with that prefix.
func (g *gen) adminCall(prefixes, keys []string) adminCall {
	a := adminCall{do: pick(g, append(sortedNames(adminRoutes), "undo.change", "quota.set")), prefix: pick(g, prefixes), remove: g.in(4)}
	for a.do == "quota.set" && a.prefix == "" {
		a.prefix = pick(g, prefixes)
	}
	a.key = pick(g, slices.DeleteFunc(slices.Clone(keys), func(k string) bool { return !strings.HasPrefix(k, a.prefix) }))
	return a
}

// prefixRanges has the range of each prefix that cases use. All bounds are in the universe.
var prefixRanges = map[string][2]string{"": {"\x00", "\x00"}, "a": {"a", "b"}, "a/": {"a/", "a0"}, "b": {"b", "c"}, "c": {"c", "d"}}

func (g *gen) admin(c *Case) {
	a := g.adminCall(sortedNames(prefixRanges), someKeys)
	c.Method, c.Req, c.Gateway = a.do, &pbPut{Key: []byte(a.prefix), Value: []byte(a.key), IgnoreValue: a.remove}, false
	if !g.holdfast {
		c.Method, c.Req = "range", g.ranged()
	}
}

// forAdminAPI returns the permissions that count in the admin API. Under `holdfast server`, that API
// knows only admins and subjects, and ignores etcd's users and their tokens.
func (p people) forAdminAPI() *people {
	p.on = p.on && !p.secured
	return &p
}

func (p *people) readsPrefix(who caller, prefix string) bool {
	return p.may(who, false, prefixRanges[prefix][0], prefixRanges[prefix][1]) == granted
}

// mayCall decides whether a request is authorized.
func (p *people) mayCall(who caller, a adminCall) bool {
	switch a.do {
	case "usage", "quota.set", "diagnostics":
		return p.superior(who)
	case "quota.list":
		return p.control(who, forUser) == granted
	case "undo.change":
		return p.readsPrefix(who, a.prefix) && p.may(who, true, a.key, "") == granted
	}
	return p.readsPrefix(who, a.prefix)
}

// playAdmin plays a case for one of adminRoutes, and returns what differs.
func (l *lane) playAdmin(c Case) string {
	r := c.Req.(*pbPut)
	a := adminCall{c.Method, "etcd", string(r.Key), string(r.Value), l.now[string(r.Value)].GetModRevision(), r.IgnoreValue}
	changes := len(l.changes)
	if d := l.call(c, a); d != "" || len(adminRoutes[a.do].changes) == 0 {
		return d
	}
	l.follow(changes)
	if d := l.call(l.master(), adminCall{do: "quota.list"}); d != "" {
		return "after the request: " + d
	}
	return l.audit("after the request")
}

// call sends a request as the caller of c, compares the response, and applies the changes to the model.
func (l *lane) call(c Case, a adminCall) string {
	who, token, err := l.resolveCaller(c)
	if err != nil {
		return err.Error()
	}
	path, body := a.request()
	web, base := l.wire.web(c.Cert)
	req, err := http.NewRequest(adminRoutes[a.do].method, base+path, strings.NewReader(body))
	if err != nil {
		return err.Error()
	}
	req.Header.Set("Authorization", token)
	got, err := exchange(web, req)
	refusal := "etcdserver: " + cmp.Or(str(got.body, "error"), got.raw)
	switch allowed := l.forAdminAPI().mayCall(who, a); {
	case err != nil:
		return err.Error()
	case allowed && got.status == http.StatusOK:
		l.tally["allowed"]++
		return l.accept(who, a, got.body)
	case !allowed && got.status >= http.StatusBadRequest && isRefusal(refusal):
		l.tally["refused"]++
		return ""
	default:
		return fmt.Sprintf("got status %d, want allowed = %t: %.300s", got.status, allowed, got.raw)
	}
}

func (l *lane) removeQuota(prefix string) error {
	if d := l.call(l.master(), adminCall{do: "quota.set", keyspace: "etcd", prefix: prefix, remove: true}); d != "" {
		return errors.New(d)
	}
	return nil
}

// accept applies an authorized request to the model, and compares the keys and quotas in its response.
func (l *lane) accept(who caller, a adminCall, body any) string {
	var got, want []string
	switch a.do {
	case "quota.set":
		if l.quotas[a.prefix] = true; a.remove {
			delete(l.quotas, a.prefix)
		}
	case "undo.change":
		w := l.begin()
		if a.remove {
			w.remove(&pbDel{Key: []byte(a.key)})
		} else {
			w.put(&pbPut{Key: []byte(a.key), Value: []byte(a.key)})
		}
		w.end()
	case "quota.list":
		for _, q := range elements(at(body, "quotas")) {
			got = append(got, str(q, "prefix"))
		}
		want = slices.DeleteFunc(sortedNames(l.quotas), func(prefix string) bool { return !l.forAdminAPI().readsPrefix(who, prefix) })
	case "undo.read":
		for _, k := range elements(at(body, "keys")) {
			got = append(got, encode(at(k, "key")))
		}
		for _, k := range sortedNames(l.now) {
			if strings.HasPrefix(k, a.prefix) {
				want = append(want, encode([]byte(k)))
			}
		}
	}
	if !slices.Equal(got, want) {
		return fmt.Sprintf("%s lists %q, want %q", a.do, got, want)
	}
	return ""
}
