package aclapi

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
)

// TestPermissionComesFirst sends an invalid request for a missing object to every endpoint.
func TestPermissionComesFirst(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	reader, other := l.tokenWith("reader", `acl = "read"`), l.tokenWith("other", `operator = "write" key_prefix "" { policy = "write" }`)
	before := l.revision()
	for _, l.mode = range []policy.ACLMode{policy.ACLAllow, policy.ACLDeny} {
		for _, rt := range routes() {
			if slices.Contains([]string{"bootstrap", "replication", "login", "logout", "token/self"}, rt.pattern) {
				continue
			}
			for method := range rt.methods {
				request, permission := method+" "+strings.Replace(rt.pattern, "*", unknownID, 1)+"?wait=x", "acl:read"
				if method == "PUT" || method == "DELETE" {
					permission = "acl:write"
					l.expect(403, "lacks permission 'acl:write'", reader.SecretID, request, "{")
				}
				l.expect(403, "anonymous token lacks permission '"+permission, "", request, "{")
				l.expect(403, other.AccessorID+"' lacks permission '"+permission, other.SecretID, request, "{")
				l.expect(403, "ACL not found", unknownID, request, "{")
				l.expect(403, "ACL not found", reader.AccessorID, request, "{")
			}
		}
	}
	if after := l.revision(); after != before {
		t.Errorf("refused requests moved the revision from %s to %s", before, after)
	}
	l.mode = policy.ACLOff
	l.expect(401, "ACL support disabled", root, "GET tokens", "")
}

func TestSecretsNeedWritePermission(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	reader, admin := l.tokenWith("reader", `acl = "read"`), l.objectOf(l.expect(200, root, root, "GET token/self", ""))
	for _, path := range []string{"tokens", "token/" + admin.AccessorID, "token/" + admin.AccessorID + "?expanded=true"} {
		l.expect(200, root, root, "GET "+path, "")
		if r := l.expect(200, `"SecretID":"<hidden>"`, reader.SecretID, "GET "+path, ""); strings.Contains(string(r.Body), root) {
			t.Errorf("%s reveals a secret: %s", path, r.Body)
		}
	}
	plain := l.put("token", "")
	l.expect(200, plain.SecretID, plain.SecretID, "GET token/self", "")
	l.expect(403, "token does not exist: ACL not found", unknownID, "GET token/self", "")
	l.expect(403, "token does not exist: ACL not found", "", "GET token/self", "")
}

func TestBootstrapAndReset(t *testing.T) {
	t.Parallel()
	l := newEmptyLab(t)
	l.o.DataDir = t.TempDir()
	l.expect(403, "ACL system must be bootstrapped before making any requests that require authorization: ACL not found", "root", "GET tokens", "")
	l.expect(500, "not a valid UUID", "", "PUT bootstrap", `{"BootstrapSecret":"short"}`)
	first := l.objectOf(l.expect(200, "global-management", "ignored", "PUT bootstrap", ""))
	refused := string(l.expect(403, "", first.SecretID, "PUT bootstrap", "").Body)
	var index int
	if _, err := fmt.Sscanf(refused, "Permission denied: ACL bootstrap no longer allowed (reset index: %d)", &index); err != nil {
		t.Fatalf("%s: %v", refused, err)
	}
	file := filepath.Join(l.o.DataDir, layout.ACLReset)
	write := func(index int) {
		if err := os.WriteFile(file, fmt.Appendf(nil, "\ufeff%d\r\n", index), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write(index + 1)
	l.expect(403, refused, "", "PUT bootstrap", "")
	write(index)
	second := l.objectOf(l.expect(200, "", "", "PUT bootstrap", ""))
	if _, err := os.Stat(file); !os.IsNotExist(err) {
		t.Errorf("the reset file remains: %v", err)
	}
	write(index)
	l.expect(403, "no longer allowed", "", "PUT bootstrap", "")
	l.expect(200, second.AccessorID, first.SecretID, "GET tokens", "")
}

// TestObjectsRoundTrip checks what Terraform depends on: an object reads back as it was written,
// can be written back unchanged, and is reported as missing after its deletion.
func TestObjectsRoundTrip(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	const identities = `"ServiceIdentities":[{"ServiceName":"web","Datacenters":["dc2","dc1"]},{"ServiceName":"db"}],` +
		`"NodeIdentities":[{"NodeName":"n1","Datacenter":"dc1"}],` +
		`"TemplatedPolicies":[{"TemplateID":"00000000-0000-0000-0000-000000000003","TemplateName":"builtin/service","TemplateVariables":{"Name":"api"}}]`
	var paths []string
	for _, c := range []struct{ kind, key, fields string }{
		{"policy", "", `"Name":"p","Description":"d","Datacenters":["dc2","dc1"]`},
		{"policy", "", `"Rules":"# <a>\r\n  acl   = \"read\"\n"`},
		{"role", "", identities},
		{"token", "", identities + `,"Local":true,"ExpirationTime":"2030-01-03T00:00:00Z"`},
		{"auth-method", "name4", `"Type":"jwt","DisplayName":"D","MaxTokenTTL":"10m0s","TokenLocality":"global"`},
		{"binding-rule", "", `"AuthMethod":"name4","Selector":"value.s != a","BindType":"templated-policy","BindName":"builtin/node","BindVars":{"Name":"${value.s}"}`},
	} {
		body := c.fields
		if c.kind != "token" && c.kind != "binding-rule" {
			body = fmt.Sprintf(`"Name":"name%d",%s`, len(paths), body)
		}
		if c.kind == "auth-method" {
			body += `,"Config":{"JWKSURL":"https://127.0.0.1:1/keys","ClaimMappings":{"sub":"s"}}`
		}
		created := l.objectOf(l.expect(200, c.fields, root, "PUT "+c.kind, "{"+body+"}"))
		path := c.kind + "/" + created.ID + created.AccessorID + c.key
		l.expect(200, created.raw, root, "GET "+path, "")
		unchanged, _, _ := strings.Cut(created.raw, `"ModifyIndex"`)
		l.expect(200, unchanged, root, "PUT "+path, created.raw)
		paths = append(paths, path)
	}
	for _, path := range slices.Backward(paths) {
		kind, id, _ := strings.Cut(path, "/")
		if kind != "auth-method" {
			for _, malformed := range []string{id[:8], id + "/", id + "%20", "overflow"} {
				l.expect(500, "not a valid UUID", root, "DELETE "+kind+"/"+malformed, "")
			}
		}
		l.expect(200, id, root, "GET "+kind+"/"+strings.ToUpper(id), "")
		l.expect(200, "true", root, "DELETE "+kind+"/"+strings.ToUpper(id), "")
		l.expect(404, "ACL not found", root, "GET "+path, "")
		l.expect(200, "true", root, "DELETE "+path, "")
	}
}

func TestTokenWithUpperCaseAccessorIsDeletedInLowerCase(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	token := l.put("token", `{"AccessorID":"ABCDEFAB-1111-4111-8111-ABCDEFABCDEF","Policies":[{"Name":"global-management"}]}`)
	request := "DELETE token/" + strings.ToLower(token.AccessorID)
	l.expect(500, "authorization token is not permitted", token.SecretID, request, "")
	l.expect(200, "true", root, request, "")
	l.expect(403, "ACL not found", token.SecretID, "GET token/self", "")
}

func TestLinksAndFilters(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	p := l.put("policy", `{"Name":"p","Rules":"key \"a\" { policy = \"write\" }"}`)
	role := l.put("role", `{"Name":"r","Policies":[{"Name":"p"}],"ServiceIdentities":[{"ServiceName":"db"}]}`)
	direct := l.put("token", `{"Policies":[{"Name":"p"},{"ID":"`+p.ID+`"}],"ServiceIdentities":[{"ServiceName":"web"}],"ExpirationTTL":"1h"}`)
	viaRole := l.put("token", `{"Roles":[{"Name":"r"}]}`)
	for path, want := range map[string]int{
		"tokens": 4, "tokens?policy=" + p.ID: 1, "tokens?role=" + role.ID: 1, "tokens?servicename=web": 1, "tokens?authmethod=x": 0,
		"roles?policy=" + p.ID: 1, "roles?policy=" + unknownID: 0, "policies": 3,
	} {
		if got := l.count(path); got != want {
			t.Errorf("%s has %d entries, want %d", path, got, want)
		}
	}
	if !l.mayWrite(viaRole.SecretID, policy.Key, "a") || l.mayWrite(viaRole.SecretID, policy.Key, "b") {
		t.Error("the token does not have the permissions of its role")
	}
	for _, text := range []string{`"ExpandedPolicies":[{"ID":"` + p.ID, `"ExpandedRoles":[{"ID":"` + role.ID, "db-sidecar-proxy", `"ResolvedByAgent":"n1"`} {
		l.expect(200, text, viaRole.SecretID, "GET token/self?expanded=true", "")
	}
	l.put("policy/"+p.ID, `{"Name":"renamed"}`)
	l.expect(200, `"Policies":[{"ID":"`+p.ID+`","Name":"renamed"}]`, root, "GET token/"+direct.AccessorID, "")
	l.expect(200, p.ID, root, "GET policy/name/renamed", "")
	l.expect(200, role.ID, root, "GET role/name/r", "")
	l.expect(200, access.ReadOnlyPolicyID, root, "GET policy/name/builtin%252Fglobal-read-only", "")

	l.expect(200, "true", root, "DELETE policy/"+p.ID, "")
	clone := l.put("token/"+direct.AccessorID+"/clone", `{"Description":"copy"}`)
	if clone.SecretID == direct.SecretID || !strings.Contains(clone.raw, `"copy","ServiceIdentities":[{"ServiceName":"web"}],"Local":false,"ExpirationTime":"2030-01-02T04:04:05Z"`) {
		t.Errorf("the clone is %s", clone.raw)
	}
	l.now = l.now.Add(time.Hour)
	l.expect(404, "ACL not found", root, "GET token/"+clone.AccessorID, "")
	l.expect(404, "ACL not found", root, "PUT token/"+clone.AccessorID+"/clone", "")
	if got := l.count("tokens"); got != 3 {
		t.Errorf("%d tokens are listed after two of five have expired", got)
	}
}

func TestInvalidRequests(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	token, self := "token/"+l.tokenWith("p", "").AccessorID, l.objectOf(l.send(root, "GET token/self", ""))
	l.put("role", `{"Name":"r"}`)
	before := l.revision()
	for _, c := range []struct {
		status              int
		text, request, body string
	}{
		{400, "unknown field", "PUT token", `{"ExpiresTTL":"1h"}`},
		{400, "Enterprise", "PUT token", `{"Namespace":"team"}`},
		{400, "unknown field", "PUT role", `{"Name":"nested","Roles":[{"Name":"a"}]}`},
		{400, "duration", "PUT token", `{"ExpirationTTL":"soon"}`},
		{500, "less than 1m0s", "PUT token", `{"ExpirationTTL":"-1h"}`},
		{500, "less than 1m0s", "PUT token", `{"ExpirationTime":"1970-01-01T00:00:00Z"}`},
		{500, "100 years", "PUT token", `{"ExpirationTime":"9999-01-01T00:00:00Z"}`},
		{500, "both", "PUT token", `{"ExpirationTTL":"1h","ExpirationTime":"2030-01-03T00:00:00Z"}`},
		{500, "not a valid UUID", "PUT token", `{"SecretID":"password"}`},
		{500, "reserved", "PUT token", `{"AccessorID":"00000000-0000-0000-0000-000000000009"}`},
		{500, "already in use", "PUT token", `{"SecretID":"` + root + `"}`},
		{500, "outside of login", "PUT token", `{"AuthMethod":"m"}`},
		{500, "Rules cannot", "PUT token", `{"Rules":"acl = \"deny\""}`},
		{500, "No such ACL policy", "PUT token", `{"Policies":[{"Name":"none"}]}`},
		{500, "invalid name", "PUT token", `{"ServiceIdentities":[{"ServiceName":"*"}]}`},
		{500, "datacenter", "PUT token", `{"NodeIdentities":[{"NodeName":"n"}]}`},
		{500, "SecretID is not permitted", "PUT " + token, `{"SecretID":"` + unknownID + `"}`},
		{500, "local mode", "PUT " + token, `{"Local":true}`},
		{500, "expiration time", "PUT " + token, `{"ExpirationTime":"2030-01-03T00:00:00Z"}`},
		{400, "do not match", "PUT " + token, `{"AccessorID":"` + unknownID + `"}`},
		{500, "authorization token is not permitted", "DELETE token/" + self.AccessorID, ""},
		{500, "anonymous token", "DELETE token/" + access.AnonymousID, ""},
		{400, "use its AccessorID", "DELETE token/" + root, ""},
		{403, "not created via login", "POST logout", ""},
		{500, "can only filter by one of", "GET tokens?role=a&policy=b", ""},
		{500, `Invalid Policy: A Policy with Name "p" already exists`, "PUT policy", `{"Name":"p"}`},
		{500, `Invalid Role: A Role with Name "r" already exists`, "PUT role", `{"Name":"r"}`},
		{500, "Failed to parse ACL rules: line 2", "PUT policy", `{"Name":"q","Rules":"\nacl = \"all\""}`},
		{404, "ACL not found", "PUT policy/" + unknownID, `{"Name":"q"}`},
		{500, "not permitted", "PUT policy/" + access.ManagementPolicyID, `{"Name":"global-management","Rules":"acl = \"read\""}`},
		{500, "not permitted", "DELETE policy/" + access.ManagementPolicyID, ""},
		{404, "ACL not found", "GET role/name/none", ""},
		{400, "Invalid wait time", "GET roles?index=99&wait=x", ""},
		{400, "conflicting", "GET roles?stale&consistent", ""},
		{400, "filter", "GET roles?filter=a", ""},
		{405, "method POST not allowed", "POST tokens", ""},
		{410, "legacy", "PUT create", ""},
		{404, "Invalid URL path", "GET nothing", ""},
	} {
		if r := l.expect(c.status, c.text, root, c.request, c.body); strings.Contains(string(r.Body), root) {
			t.Errorf("%s reveals a secret: %s", c.request, r.Body)
		}
	}
	if after := l.revision(); after != before {
		t.Errorf("invalid requests moved the revision from %s to %s", before, after)
	}
}

func TestTemplatesAndReplication(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.expect(200, `"builtin/dns":{"TemplateName":"builtin/dns","Schema":""`, root, "GET templated-policies", "")
	l.expect(200, `node \"{{.Name}}\"`, root, "GET templated-policy/name/builtin/node", "")
	l.expect(404, "", root, "GET templated-policy/name/builtin/none", "")
	l.expect(200, `service \"web-sidecar-proxy\"`, root, "POST templated-policy/preview/builtin/service", `{"name":"web"}`)
	l.expect(200, "query_prefix", root, "POST templated-policy/preview/builtin/dns", "null")
	l.expect(400, "validation error", root, "POST templated-policy/preview/builtin/service", `{"Name":"a\" {}"}`)
	l.expect(200, "{\n    \"Enabled\": false", unknownID, "GET replication?pretty", "")
}

func TestBlockingQueries(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	reader := l.tokenWith("reader", `acl = "read"`)
	// A cluster's first deletion of a token takes two revisions, and the first would end the query.
	l.expect(200, "true", root, "DELETE token/"+l.put("token", "").AccessorID, "")
	during := func(change func()) Response {
		done, request := make(chan Response, 1), "GET roles?stale&index="+l.revision()
		go func() { done <- l.send(reader.SecretID, request, "") }()
		l.send(root, "GET tokens", "") // gives the query time to start
		change()
		return <-done
	}
	r := during(func() { l.put("role", `{"Name":"new"}`) })
	if !strings.Contains(string(r.Body), `"new"`) || r.Header["X-Consul-Index"] != l.revision() || r.Header["X-Consul-Knownleader"] != "true" {
		t.Errorf("after a change, the query returned %v %s", r.Header, r.Body)
	}
	if r := during(func() { l.expect(200, "true", root, "DELETE token/"+reader.AccessorID, "") }); r.Status != 403 {
		t.Errorf("after its token was deleted, the query returned %d %s", r.Status, r.Body)
	}
}
