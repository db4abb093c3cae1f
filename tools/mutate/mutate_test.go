package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestMutantsOfStatement(t *testing.T) {
	const prefix, suffix = "package p; func f() { ", " }"
	for statement, want := range map[string][]string{
		"x := a < b || c":      {"x := a < b && c", "x := a <= b || c"},
		"x := a + 1":           {"x := a - 1"},
		"return true":          {"return !true"},
		"if a == b { return }": {"if (a == b) && false { return }", "if a != b { return }"},
		"if a { x++ }":         {"if !(a) { x++ }", "if a { if false { x++ } }"},
		"for ; ; i++ {}":       nil,
	} {
		all, err := mutantsOf("p.go", prefix+statement+suffix)
		var got []string
		for _, m := range all {
			got = append(got, strings.TrimSuffix(strings.TrimPrefix(m.apply(), prefix), suffix))
		}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("mutants of %q = %q, %v; want %q", statement, got, err, want)
		}
	}
}

func TestSeedDeterminesOrder(t *testing.T) {
	all, err := mutantsOf("p.go", "package p; var x = 1"+strings.Repeat(" + 1", 20))
	if err != nil {
		t.Fatal(err)
	}
	shuffle(all, 1)
	first := slices.Clone(all)
	if shuffle(all, 2); slices.Equal(all, first) {
		t.Error("seeds 1 and 2 gave the same order, want different orders")
	}
	if shuffle(all, 1); !slices.Equal(all, first) {
		t.Error("seed 1 gave two different orders, want the same")
	}
}

const exampleSource = `package p
func zero(n int) bool { return n == 0 }
func positive(n int) bool { return n > 0 }
func next(n int) int { return n + 1 }
func plural(s string) string { return s + "s" }
`

// exampleModule returns a module whose only test fails if condition is true.
func exampleModule(t *testing.T, condition string) string {
	root := t.TempDir()
	for name, text := range map[string]string{
		"go.mod":    "module example.com/p\n",
		"p.go":      exampleSource,
		"p_test.go": `package p; import "testing"; func TestP(t *testing.T) { if ` + condition + ` { t.Fail() } }`,
	} {
		if err := os.WriteFile(filepath.Join(root, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return root
}

func TestRunReportsOutcomesAndScore(t *testing.T) {
	root := exampleModule(t, `!zero(0) || !positive(5) || plural("a") != "as"`)
	for flag, lines := range map[string][]string{
		"-n=10": {
			"killed    p.go:2:34:equality  TestP",
			"survived  p.go:3:38:boundary",
			"uncovered p.go:4:33:arithmetic",
			"invalid   p.go:5:41:arithmetic",
			"  p.go:3:38:boundary  func positive(n int) bool { return n > 0 }",
			"Score: 1 of 3 killed (33%)",
		},
		"-only=p.go:2:34:equality": {"Score: 1 of 1 killed (100%)"},
	} {
		var out strings.Builder
		if err := run(t.Context(), []string{"-root", root, flag, "."}, &out); err != nil {
			t.Fatal(err)
		}
		for _, want := range lines {
			if !strings.Contains(out.String(), want+"\n") {
				t.Errorf("%s printed:\n%swant the line %q", flag, &out, want)
			}
		}
	}
	if got, err := os.ReadFile(filepath.Join(root, "p.go")); err != nil || string(got) != exampleSource {
		t.Errorf("p.go = %q, %v; want it unchanged", got, err)
	}
}

func TestRunRejectsBadInput(t *testing.T) {
	root := exampleModule(t, "true")
	for flag, want := range map[string]string{
		"-n=1":                  "fail without a mutation",
		"-n=0":                  "usage",
		"-only=p.go:1:1:negate": "no mutant",
	} {
		if err := run(t.Context(), []string{"-root", root, flag, "."}, t.Output()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got error %v, want %q", flag, err, want)
		}
	}
}
