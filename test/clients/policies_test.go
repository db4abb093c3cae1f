package clients

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/test/e2e/fixture"
)

const page = "../../docs/security/consul-acl-policies.md"

// program is a section of the page.
type program struct {
	name string
	// run uses the program with a token. It returns an error if the program does not do its job.
	run func(s *site, token string) error
	// symptoms maps the kind of each rule to a pattern for the error that results without the rule.
	symptoms map[string]string
}

var programs = []program{
	{"consul-template", renderTemplate, map[string]string{
		"key_prefix": `kv\.block\(config/web/greeting\).*403`, "service": `rendered "hello;size;"`, "node_prefix": `rendered "hello;size;"`,
	}},
	{"Patroni", failOverPatroni, map[string]string{
		"key_prefix": `(?s)touch_member.*Permission denied`, "session": `(?s)refresh_session.*Permission denied`, "service": `is not registered`,
	}},
	{"python3-consul", runPython, map[string]string{
		"key_prefix": `the put was refused: .*Permission denied`, "service": `the registration was refused: .*Permission denied`,
		"node": `the discovery has failed`, "event": `the event was refused: .*Permission denied`,
	}},
	{"OpenTofu", applyOpenTofu, map[string]string{
		"key_prefix": `(?s)tofu init.*403`, "session": `(?s)Error acquiring the state lock.*403`,
	}},
}

// documentedRules returns the rules in the section of a program. The page has one rule per line.
func documentedRules(t *testing.T, p program) []string {
	text, err := os.ReadFile(page)
	check(t, err)
	match := regexp.MustCompile("(?s)\n## " + p.name + "\n.*?```hcl\n(.*?)\n```").FindSubmatch(text)
	if match == nil {
		t.Fatalf("%s has no policy for %s", page, p.name)
	}
	return strings.Split(string(match[1]), "\n")
}

func kindOf(rule string) string { return strings.Fields(rule)[0] }

func TestEveryRuleHasASymptom(t *testing.T) {
	t.Parallel()
	for _, p := range programs {
		rules := documentedRules(t, p)
		if len(rules) != len(p.symptoms) || slices.ContainsFunc(rules, func(rule string) bool { return p.symptoms[kindOf(rule)] == "" }) {
			t.Errorf("%s has the rules %q, but the symptoms %q", p.name, rules, p.symptoms)
		}
	}
}

// TestPolicies runs each program with its policy, and without each of its rules.
func TestPolicies(t *testing.T) {
	needsRealPrograms(t)
	fixture.Require(t, "consul-template", "patroni", "tofu")
	for _, p := range programs {
		rules := documentedRules(t, p)
		attempt := func(t *testing.T, rules []string) error {
			s := newSite(t)
			return p.run(s, s.token("program", rules))
		}
		t.Run(p.name+"/complete", func(t *testing.T) {
			t.Parallel()
			check(t, attempt(t, rules))
		})
		for i, rule := range rules {
			t.Run(p.name+"/without-"+kindOf(rule), func(t *testing.T) {
				t.Parallel()
				symptom := regexp.MustCompile(p.symptoms[kindOf(rule)])
				if err := attempt(t, slices.Delete(slices.Clone(rules), i, i+1)); err == nil || !symptom.MatchString(err.Error()) {
					t.Errorf("want an error that matches %s, got %v", symptom, err)
				}
			})
		}
	}
}
