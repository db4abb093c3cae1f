package httpapi

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

const routesHead = `# HTTP routes

<!-- Generated from internal/api by: make docs -->

This page groups the routes by their listeners, with the permission that each listener requires. A listener without a permission or a condition admits every caller that it accepts.

[HTTP API](http-api.md) explains the listeners and shows requests with curl, and [openapi.yaml](openapi.yaml) describes all parameters and fields. Each route that takes a body has an example of it, in which a word with a dollar sign stands for a value of your own or from an earlier response.
`

// The page states these notes once, and not for each route.
const (
	anyCallerNote = "Every caller that the listener accepts is admitted."
	builtInNote   = "Only admins can use the built-in CAs."
)

// sectionHeads has the sentences that apply to many routes of a section.
var sectionHeads = map[string]string{
	"Certificates":    "Below `authorities/{name}`, only admins can use the built-in CAs in a route that requires `ca manage`, `ca issue` or `ca revoke`.",
	"Public port":     "Only the public port serves these routes.",
	"Standby control": "Only the control socket serves these routes. Only root and the standby's user can open the socket.",
}

// listener describes a mode.
type listener struct {
	mode      api.Mode
	name, url string
}

var listeners = []listener{
	{api.Server, "server", "https://localhost:2379"},
	{api.Etcd, "etcd", "https://localhost:2379"},
	{api.Consul, "Consul", "http://localhost:8500"},
	{api.HostSocket, "admin socket", "http://localhost"},
	{api.SealSocket, "seal socket", "http://localhost"},
	{api.Public, "public port", "https://localhost:2378"},
	{api.Standby, "control socket", "http://localhost"},
}

func (r *route) listener() listener {
	return listeners[slices.IndexFunc(listeners, func(l listener) bool { return r.Modes&l.mode != 0 })]
}

// access says where r is served, and who may call it there.
func (r *route) access() string {
	var served []string
	for _, l := range listeners {
		action := r.Permission.Action(l.mode)
		verb, space := action.UnderACLs()
		switch {
		case r.Modes&l.mode == 0:
		case action == policy.NoAction:
			served = append(served, l.name)
		case l.mode == api.Consul && space != policy.NoSpace:
			served = append(served, fmt.Sprintf("Consul (`%s:%s`)", space, verb))
		case l.mode == api.Etcd && action.Class() == policy.ClassRoot:
			served = append(served, "etcd (the role `root`)")
		case l.mode == api.Etcd && action.Class() == policy.ClassUser:
			served = append(served, "etcd (any user)")
		default:
			served = append(served, fmt.Sprintf("%s (`%s`)", l.name, action))
		}
	}
	return strings.TrimSpace("Listeners: " + strings.Join(served, ", ") + ". " + r.Permission.Note)
}

// ownAccess splits access into the listeners and the note, without what the page or the route's
// section states.
func (r *route) ownAccess(t *testing.T) (served, note string) {
	note = r.Permission.Note
	served = strings.TrimSpace(strings.TrimSuffix(r.access(), note))
	changesCA := strings.Contains(r.Path, "/authorities/{name}/") && regexp.MustCompile("`ca (manage|issue|revoke)`").MatchString(served)
	if changesCA != strings.Contains(note, builtInNote) {
		t.Errorf("%s contradicts the page: %s", r.Pattern(), sectionHeads["Certificates"])
	}
	if r.Modes == api.Public || r.Modes == api.Standby {
		served = ""
	}
	if strings.HasSuffix(sectionHeads[r.section()], note) {
		note = ""
	}
	return served, strings.TrimSpace(strings.NewReplacer(anyCallerNote, "", builtInNote, "").Replace(note))
}

func (r *route) section() string {
	switch r.Modes {
	case api.Public:
		return "Public port"
	case api.Standby:
		return "Standby control"
	}
	switch top, _, _ := strings.Cut(strings.TrimPrefix(r.Path, admintypes.AdminPrefix), "/"); top {
	case "access", "audit", "credentials", "host":
		return "Access and audit"
	case "backup", "follow", "standbys":
		return "Backups and standbys"
	case "ca", "connections", "trust":
		return "Certificates"
	case "cluster-secret", "encryption", "gossip-key", "kms", "recovery", "seal":
		return "Keys"
	}
	return "Cluster"
}

// examples returns a recorded request that succeeded, for each route that has one.
func (d *table) examples(t *testing.T) map[*route]step {
	finish := parseStep("POST upgrade/finish") // it can succeed only in test/upgrade
	examples := map[*route]step{d.find(finish): finish}
	files, err := filepath.Glob("testdata/*.golden")
	testkit.Check(t, err)
	for _, file := range append([]string{"testdata/server.golden"}, files...) {
		requests, responses := readGolden(t, file)
		for _, request := range requests {
			s := parseStep(strings.ReplaceAll(request, " (again)", ""))
			if r := d.find(s); examples[r].method == "" && strings.Contains(strings.ReplaceAll(responses[request], "200 json {error:", ""), ": 200 ") {
				examples[r] = s
			}
		}
	}
	return examples
}

func TestEveryRouteIsRecorded(t *testing.T) {
	d := newTable()
	examples := d.examples(t)
	for _, r := range d.routes {
		if examples[r].method == "" {
			t.Errorf("no recorded request for %s succeeds; add one to a script in test/httpapi/testdata, and run `make record-api`", r.Pattern())
		}
	}
}

// describe returns the list item for a route.
func (d *table) describe(r *route, note string, example step) string {
	text := strings.TrimSpace(fmt.Sprintf("- `%s` %s%s %s", r.Pattern(), strings.ToLower(r.Summary[:1]), r.Summary[1:], note))
	var query []string
	for _, p := range d.parameters(r) {
		if p.In == "query" {
			query = append(query, "`"+p.Name+"`"+map[bool]string{true: " (required)"}[p.Required])
		}
	}
	if query != nil {
		text += " Query: " + strings.Join(query, ", ") + "."
	}
	if r.body != nil {
		// An example must not skip a safety check.
		text += " Example: `" + strings.ReplaceAll(example.body, `,"force":true`, "") + "`."
	}
	if r.response.Ref == "" && r.response.Type != "object" {
		text += " Response: `" + r.MediaType + "`."
	}
	return text + "\n"
}

func TestRoutesPage(t *testing.T) {
	d := newTable()
	examples := d.examples(t)
	sections := map[string]map[string]string{} // the list items by section and by listeners
	for _, r := range d.routes {
		if sections[r.section()] == nil {
			sections[r.section()] = map[string]string{}
		}
		served, note := r.ownAccess(t)
		sections[r.section()][served] += d.describe(r, note, examples[r])
	}
	text := routesHead
	for _, name := range slices.Sorted(maps.Keys(sections)) {
		text += "\n## " + name + "\n"
		if head := sectionHeads[name]; head != "" {
			text += "\n" + head + "\n"
		}
		for _, served := range slices.Sorted(maps.Keys(sections[name])) {
			if served != "" {
				text += "\n**" + served + "**\n"
			}
			text += "\n" + sections[name][served]
		}
	}
	checkPage(t, "http-routes.md", text)
}

// checkPage compares a file in docs/reference with its generated text, or writes it with -rewrite.
func checkPage(t *testing.T, name, text string) {
	path := filepath.Join("../../docs/reference", name)
	if *rewrite {
		testkit.Check(t, os.WriteFile(path, []byte(text), 0o644))
	}
	if have, _ := os.ReadFile(path); string(have) != text { // a missing file is stale too
		t.Errorf("docs/reference/%s is stale; run `make docs`", name)
	}
}
