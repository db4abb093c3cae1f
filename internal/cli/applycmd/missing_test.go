package applycmd

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// recordingState has the subjects a, b, c and d, and no records.
func recordingState() *state {
	s := &state{now: sampleState().now, declarations: map[string][]admintypes.DeclaringFile{}}
	for _, name := range []string{"a", "b", "c", "d"} {
		s.access.Identities = append(s.access.Identities, admintypes.Identity{Name: name, Managed: true})
	}
	return s
}

// missingAfter stores the records of a run in s, and returns its missing entries.
func missingAfter(t *testing.T, s *state, o options, text string) string {
	t.Helper()
	f, err := parse(o.file, []byte(text))
	testkit.Check(t, err)
	missing, change := s.compareDeclarations(f, o.source())
	for _, d := range change.Entries {
		s.declarations[d.Entry] = d.Files
	}
	for _, entry := range change.Delete {
		delete(s.declarations, entry)
	}

	again, change := s.compareDeclarations(f, o.source())
	if len(again) != len(missing) || len(change.Entries)+len(change.Delete) > 0 {
		t.Errorf("a second run of %s reports %v instead of %v, and records %+v", o.file, again, missing, change)
	}

	var names []string
	for _, i := range missing {
		names = append(names, strings.TrimPrefix(i.Entry, admintypes.SubjectEntry))
	}
	return strings.Join(names, " ")
}

func TestDeletedEntryIsMissing(t *testing.T) {
	t.Parallel()
	type run struct {
		options
		subjects, missing string
	}
	one, two, stdin := options{file: "one.yaml"}, options{file: "two.yaml"}, options{file: "-"}
	chart := options{file: "/config/one.yaml", watch: true}
	for name, runs := range map[string][]run{
		"deleted and declared again": {{one, "a, b", ""}, {one, "a", "b"}, {one, "a, b", ""}},
		"marked as absent":           {{one, "a, b", ""}, {one, "a", "b"}, {one, "a, b: {absent: true}", ""}},
		"truncated":                  {{one, "a, b", ""}, {one, "", "a b"}},
		"another directory":          {{one, "a", ""}, {options{file: "/checkout/one.yaml"}, "", "a"}},
		"renamed":                    {{one, "a, b", ""}, {two, "a", "b"}},
		"renamed earlier":            {{one, "a, b", ""}, {two, "a, b", ""}, {two, "a", "b"}},
		"piped":                      {{stdin, "a", ""}, {one, "a, b", ""}, {stdin, "a", "b"}},
		"copied":                     {{one, "a, b", ""}, {two, "a, b", ""}, {one, "a", "b"}},
		"two files":                  {{one, "a, b", ""}, {two, "c", ""}, {one, "a", "b"}, {two, "c", ""}, {one, "a", "b"}},
		"declared by another file":   {{one, "a, b", ""}, {two, "c", ""}, {one, "a", "b"}, {two, "b, c", ""}, {one, "a", "b"}},
		"outdated export":            {{one, "a, b", ""}, {one, "a", "b"}, {two, "a, b", ""}, {one, "a", "b"}},
		"outdated piped export":      {{one, "a, b", ""}, {one, "a", "b"}, {stdin, "a, b", ""}, {one, "a", "b"}},
		"outdated checkout":          {{one, "a, b", ""}, {one, "a", "b"}, {options{file: "/old/one.yaml"}, "a, b", ""}, {one, "a", "b"}},
		"outdated previous name":     {{one, "a, b", ""}, {two, "a", "b"}, {one, "a, b", ""}, {two, "a", "b"}},
		"only a removal":             {{one, "a, b", ""}, {stdin, "b: {absent: true}", ""}},
		"explicit names":             {{stdin, "a, b", ""}, {options{file: "-", name: "x"}, "b, c", ""}, {options{file: "-", name: "x"}, "b", "c"}},
		"the chart's file":           {{one, "a", ""}, {chart, "", ""}, {chart, "b", ""}, {one, "a", ""}, {options{file: chart.file}, "a", "b"}},
	} {
		s := recordingState()
		for i, r := range runs {
			if got := missingAfter(t, s, r.options, "subjects: {"+r.subjects+"}"); got != r.missing {
				t.Errorf("%s, run %d: %q is missing, want %q", name, i+1, got, r.missing)
			}
		}
	}
}

func TestRemovedSubjectLosesItsRecord(t *testing.T) {
	t.Parallel()
	s, o := recordingState(), options{file: "f.yaml"}
	missingAfter(t, s, o, "subjects: {a, b}")

	s.access.Identities = slices.Delete(s.access.Identities, 1, 2)

	if got := missingAfter(t, s, o, "subjects: {a}"); got != "" || len(s.declarations) != 1 {
		t.Errorf("%q is missing, and the records are %v; want only the record of a", got, s.declarations)
	}
}

func TestRecordsStaySmallIfEveryRunHasANewName(t *testing.T) {
	t.Parallel()
	s := recordingState()
	missingAfter(t, s, options{file: "first"}, "subjects: {a, b}")
	for i := range 3 * maxFiles {
		if got := missingAfter(t, s, options{file: fmt.Sprint("tmp", i)}, "subjects: {a}"); got != "b" {
			t.Fatalf("run %d: %q is missing, want b", i, got)
		}
	}
	if n := len(s.declarations["subjects.b"]); n > maxFiles {
		t.Errorf("the record has %d files", n)
	}
}

func TestManyOtherFilesDoNotDisplaceAMissingEntry(t *testing.T) {
	t.Parallel()
	s, o := recordingState(), options{file: "f.yaml"}
	missingAfter(t, s, o, "subjects: {a, b}")
	missingAfter(t, s, o, "subjects: {a}")

	for i := range 3 * maxFiles {
		missingAfter(t, s, options{file: fmt.Sprint("export", i)}, "subjects: {b}")
	}

	if got := missingAfter(t, s, o, "subjects: {a}"); got != "b" {
		t.Errorf("%q is missing, want b", got)
	}
}

func TestForgottenEntryCanMove(t *testing.T) {
	t.Parallel()
	s, one, two := recordingState(), options{file: "one.yaml"}, options{file: "two.yaml"}
	missingAfter(t, s, one, "subjects: {a, b}")
	missingAfter(t, s, two, "subjects: {c}")
	missingAfter(t, s, one, "subjects: {a}")

	s.declarations["subjects.b"] = nil // as --forget records it
	missingAfter(t, s, two, "subjects: {b, c}")

	if got := missingAfter(t, s, one, "subjects: {a}"); got != "" {
		t.Errorf("%q is missing from the first file, want nothing", got)
	}
	if got := missingAfter(t, s, two, "subjects: {c}"); got != "b" {
		t.Errorf("%q is missing from the second file, want b", got)
	}
}

func TestGrantOfAnEarlierReleaseIsMissing(t *testing.T) {
	t.Parallel()
	s, o := recordingState(), options{file: "f.yaml"}
	expires := s.now.AddDate(0, 0, 1)
	s.grants = map[string]pkitypes.Grant{
		pkitypes.GrantID("used"):    {Name: "used", Expires: expires, Uses: 1, Used: 1},
		pkitypes.GrantID("expired"): {Name: "expired", Expires: s.now},
		pkitypes.GrantID("revoked"): {Name: "revoked", Expires: expires, Revoked: &s.now},
		"0123456789abcdef":          {Expires: expires}, // from `holdfast ca grant`
	}

	if got := missingAfter(t, s, o, "subjects: {a}"); got != "grants.used" {
		t.Errorf("%q is missing, want grants.used", got)
	}
}
