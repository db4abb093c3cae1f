package httpapi

import (
	"cmp"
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

This page lists every route with its listeners and the permission that each listener requires. [HTTP API](http-api.md) explains the listeners and sets up the examples, and [openapi.yaml](openapi.yaml) describes all fields, including those of the JSON responses. A lowercase variable in an example stands for a value of your own or from an earlier response.

A listener without a permission or a condition admits every caller that it accepts.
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

// listener describes a mode. Examples use the first listener that serves a route.
type listener struct {
	mode            api.Mode
	name, url, curl string
}

var listeners = []listener{
	{api.Server, "server", "https://localhost:2379", `-K admin.curl "$CLIENT`},
	{api.Etcd, "etcd", "https://localhost:2379", `-K admin.curl "$CLIENT`},
	{api.Consul, "Consul", "http://localhost:8500", `"http://localhost:8500`},
	{api.HostSocket, "admin socket", "http://localhost", `--unix-socket "$SOCKET" "http://localhost`},
	{api.SealSocket, "seal socket", "http://localhost", `--unix-socket "$SOCKET" "http://localhost`},
	{api.Public, "public port", "https://localhost:2378", `--cacert api/ca.pem "$PUBLIC`},
	{api.Standby, "control socket", "http://localhost", `--unix-socket standby.data/follow.sock "http://localhost`},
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

// ownAccess returns the part of access that neither the page nor the route's section states.
func (r *route) ownAccess(t *testing.T) string {
	text, note := r.access(), r.Permission.Note
	changesCA := strings.Contains(r.Path, "/authorities/{name}/") && regexp.MustCompile("`ca (manage|issue|revoke)`").MatchString(text)
	if changesCA != strings.Contains(note, builtInNote) {
		t.Errorf("%s contradicts the page: %s", r.Pattern(), sectionHeads["Certificates"])
	}
	switch r.Modes {
	case api.Public:
		text = note
	case api.Standby:
		if !strings.HasSuffix(sectionHeads[r.section()], note) {
			return note
		}
		return ""
	}
	return strings.TrimSpace(strings.NewReplacer(anyCallerNote, "", builtInNote, "").Replace(text))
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

func (r *route) curl(s step) string {
	command := "curl " + r.listener().curl + s.absolutePath() + `"`
	switch {
	case r.body != nil:
		body := strings.ReplaceAll(s.body, `,"force":true`, "") // an example must not skip a safety check
		if len(body) > 20 {
			command += " \\\n "
		}
		return command + " -d '" + regexp.MustCompile(`\$\w+`).ReplaceAllString(body, `'"$0"'`) + "'"
	case r.Method == "POST":
		return command + " -X POST"
	case r.MediaType == "application/octet-stream", r.MediaType == "application/pkix-crl":
		return command + " -o response"
	}
	return command
}

// fields lists the top-level fields of an object.
func (d *table) fields(s *schema) string {
	s = cmp.Or(d.named[strings.TrimPrefix(s.Ref, refPrefix)], s)
	return "`" + cmp.Or(strings.Join(slices.Sorted(maps.Keys(s.Properties)), "`, `"), "{}") + "`"
}

func (d *table) describe(t *testing.T, r *route, example step) string {
	var items string
	if access := r.ownAccess(t); access != "" {
		items = "- " + access + "\n"
	}
	var query []string
	for _, p := range d.parameters(r) {
		if p.In == "query" {
			query = append(query, "`"+p.Name+"`"+map[bool]string{true: " (required)"}[p.Required])
		}
	}
	if query != nil {
		items += "- Query: " + strings.Join(query, ", ") + "\n"
	}
	if r.body != nil {
		items += "- Body: " + d.fields(r.body) + "\n"
	}
	if r.response.Ref == "" && r.response.Type != "object" {
		items += "- Response: `" + r.MediaType + "`\n"
	}
	text := fmt.Sprintf("\n### `%s`\n\n%s\n", r.Pattern(), r.Summary)
	if items != "" {
		text += "\n" + items
	}
	if example.method == "" { // TestEveryRouteIsRecorded reports it
		return text
	}
	return text + "\n```sh\n" + r.curl(example) + "\n```\n"
}

func TestRoutesPage(t *testing.T) {
	d, sections := newTable(), map[string]string{}
	examples := d.examples(t)
	for _, r := range d.routes {
		sections[r.section()] += d.describe(t, r, examples[r])
	}
	var index, text string
	for _, name := range slices.Sorted(maps.Keys(sections)) {
		index += fmt.Sprintf("- [%s](#%s)\n", name, strings.ReplaceAll(strings.ToLower(name), " ", "-"))
		text += "\n## " + name + "\n"
		if head := sectionHeads[name]; head != "" {
			text += "\n" + head + "\n"
		}
		text += sections[name]
	}
	checkPage(t, "http-routes.md", routesHead+"\n"+index+text)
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
