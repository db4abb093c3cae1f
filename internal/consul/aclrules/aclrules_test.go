package aclrules

import (
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

func format(rules []policy.Rule) string {
	lines := make([]string, len(rules))
	for i, r := range rules {
		lines[i] = r.String()
	}
	return strings.Join(lines, "\n")
}

const denyA = `key "a" { policy = "deny" }`

// accepted maps rules to their canonical form.
var accepted = map[string]string{
	"":                                    "",
	"# a comment\r\n":                     "",
	"{}":                                  "",
	`acl = ""`:                            "",
	denyA:                                 denyA,
	"\r\n" + denyA:                        denyA,
	`KEY a { Policy = "DENY" }`:           denyA,
	`key = { "a" = { policy = "deny" } }`: denyA,
	`key = [{ "a" = [{ policy = "deny" }] }]`:                         denyA,
	`key "a" { policy = "write" policy = "deny" }`:                    denyA,
	`key "a" { policy = "deny", note = "text" }`:                      denyA,
	`{"key":{"a":{"policy":"deny"}}}`:                                 denyA,
	` {"key":[{"a":[{"policy":"deny",},]},],"node":null,}`:            denyA,
	`{"key":{"a":{"policy":"deny"}},"key":{"a,}":{"policy":"read"}}}`: denyA + "\n" + `key "a,}" { policy = "read" }`,
	`key_prefix "" { policy = "list" }`:                               `key_prefix "" { policy = "list" }`,
	`service "web" { policy = "write" intentions = "deny" }`:          `service "web" { policy = "write" }`,
	`identity_prefix "" { policy = "read" intentions = "read" }`:      "",
	`query_prefix "q" { policy = "read" }`:                            `query_prefix "q" { policy = "read" }`,
	`mesh = "write" peering = "read" acl = "deny" acl = "deny"`:       "mesh = \"write\"\npeering = \"read\"\nacl = \"deny\"",
	`key_prefix { policy = "write" }`:                                 "",
	`services "web" { policy = "write" }`:                             "",
}

// rejected maps rules to a part of the error.
var rejected = map[string]string{
	"\nkey_prefx \"a\" { policy = \"deny\" }":              `line 2: "key_prefx" is not a known key`,
	"{\n\"keys\": {\"a\": {\"policy\": \"read\"}}}":        `line 2: "keys" is not a known key`,
	`namespace "n" { acl = "read" }`:                       "Consul Enterprise",
	"key \"a\" {\npolicy = \"write\"\npolcy = \"deny\" }":  `line 3: "polcy"`,
	"key \"a\" { policy = \"deny\"\npolicy = \"write\" }":  `line 1: "policy" is set again on line 2`,
	`operator = "deny" operator = "write"`:                 "is set again",
	`{"acl":"read","acl":""}`:                              "is set again",
	`key "a" { policy = "write" sentinel { code = "x" } }`: "Sentinel",
	`key "a" { policy = "write" "b" { policy = "deny" } }`: `"b" is not a known key`,
	`key "a" {}`:                                         "has no policy",
	`key "a" "b" { policy = "deny" }`:                    "has no policy",
	`key { policy = "deny" }`:                            "has no label",
	`key = "deny"`:                                       `expected key "NAME"`,
	`{"key":{"a":[]}}`:                                   `expected key "NAME"`,
	`key "a" { policy = "none" }`:                        `invalid policy "none"`,
	`node "a" { policy = "list" }`:                       `"list" applies only`,
	`service "a" { policy = "read" intentions = "all" }`: "invalid intentions",
	`acl "a" { policy = "read" }`:                        "takes no label",
	"acl = \"read\"\noperator =":                         "line 2: the rule is incomplete",
	`key "a" { policy = "write" deny = } }`:              "incomplete",
	"\n\nkey \"a\" { policy = deny }":                    "line 3",
	"{\"acl\":\"read\"\n\"operator\":\"deny\"}":          "line 2",
	`{"acl":"read"} {"acl":"deny"}`:                      "line 1",
	"a = " + strings.Repeat("[", 200):                    "nesting",
	`{"a":` + strings.Repeat("[", 200):                   "nesting",
}

func TestParse(t *testing.T) {
	t.Parallel()
	for text, want := range accepted {
		if rules, err := Parse(text); err != nil || format(rules) != want {
			t.Errorf("Parse(%q) = %q, %v; want %q", text, format(rules), err, want)
		}
	}
	for text, want := range rejected {
		if rules, err := Parse(text); err == nil || rules != nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Parse(%q) = %q, %v; want an error with %q", text, format(rules), err, want)
		}
	}
	if _, err := Parse(strings.Repeat(" ", MaxBytes+1)); err == nil {
		t.Error("Parse accepted rules above the size limit")
	}
}

func TestParseStoredReportsWhatConsulIgnores(t *testing.T) {
	t.Parallel()
	rules, omitted, err := ParseStored("keys \"b\" { policy = \"deny\" }\nnote = 1\n" + denyA)
	if err != nil || format(rules) != denyA || len(omitted) != 2 || !omitted[0].Restricts || omitted[1].Restricts || omitted[1].Line != 2 {
		t.Errorf("ParseStored = %q, %+v, %v", format(rules), omitted, err)
	}
}

// FuzzParse checks that accepted rules can be stored, and that they survive formatting.
func FuzzParse(f *testing.F) {
	for _, cases := range []map[string]string{accepted, rejected} {
		for text := range cases {
			f.Add(text)
		}
	}
	f.Fuzz(func(t *testing.T, text string) {
		var rules []policy.Rule
		fuzztest.Bounded(t, len(text), func() { rules, _ = Parse(text) })
		if slices.ContainsFunc(rules, func(r policy.Rule) bool { return !r.Valid() || !r.Space.IsConsul() }) {
			t.Fatalf("%q has an invalid rule: %v", text, rules)
		}
		// Rule.String shortens long names, and HCL does not unescape the text after "${".
		if slices.ContainsFunc(rules, func(r policy.Rule) bool { return len(r.Name) > 512 || strings.Contains(r.Name, "${") }) {
			return
		}
		if again, err := Parse(format(rules)); err != nil || !slices.Equal(again, rules) {
			t.Fatalf("%q gives %v, but its canonical form gives %v, %v", text, rules, again, err)
		}
	})
}
