package archtest

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

var (
	code       = regexp.MustCompile("(?s)```.*?```|`[^`\n]*`")
	link       = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	fenced     = regexp.MustCompile("(?s)```.*?```")
	linkTarget = regexp.MustCompile(`\]\([^)]*\)`)
	heading    = regexp.MustCompile(`(?m)^#+ +(.+)$`)
	mention    = regexp.MustCompile(`\b(docs/[\w/.-]+\.(?:md|txt|json))\b(?:#([\w-]+))?`)
	required   = regexp.MustCompile(`(?m)^(?:require)?\s+([\w.-]+\.[\w.-]+/\S+) v\S+$`) // a line with a comment is an indirect requirement
	tool       = regexp.MustCompile(`(?m)^(?:tool)?\s+([\w.-]+\.[\w.-]+/\S+)$`)
	onPage     = regexp.MustCompile("`([\\w.-]+\\.\\w+/[^`]+)`")
)

// TestLinks: every link between pages, and every page that a source file names, leads somewhere.
func TestLinks(t *testing.T) {
	t.Parallel()
	texts := repository(t)
	anchorsOf := memoize(func(name string) []string { return anchors(texts[name]) })
	for name, text := range texts {
		if path.Ext(name) != ".md" {
			for _, m := range mention.FindAllStringSubmatch(linesWith(text, "docs/"), -1) {
				if !exists(m[1]) || m[2] != "" && !slices.Contains(anchorsOf(m[1]), m[2]) {
					t.Errorf("%s refers to %s, which does not exist", name, m[0])
				}
			}
			continue
		}
		for _, m := range link.FindAllStringSubmatch(code.ReplaceAllString(text, ""), -1) {
			if strings.Contains(m[1], "://") {
				continue
			}
			file, anchor, _ := strings.Cut(m[1], "#")
			target := name
			if file != "" {
				target = path.Join(path.Dir(name), file)
			}
			if !exists(target) {
				t.Errorf("%s links to %s, which is not there", name, m[1])
			} else if anchor != "" && !slices.Contains(anchorsOf(target), anchor) {
				t.Errorf("%s links to %s, but that page has no such heading", name, m[1])
			}
		}
	}
}

// TestArchitecturePage checks that docs/ARCHITECTURE.md lists every package, and that the files and
// packages that it names exist.
func TestArchitecturePage(t *testing.T) {
	t.Parallel()
	page := repository(t)["docs/ARCHITECTURE.md"]
	for _, s := range load(t).files {
		pkg := local(s.pkg)
		if !within(pkg, "testutil") && strings.Count(pkg, "/") < 2 && !strings.Contains(page, "`"+pkg+"`") && pkg != "cmd/holdfast" {
			t.Fatalf("docs/ARCHITECTURE.md does not list the package %s", pkg)
		}
	}
	for _, m := range regexp.MustCompile("`([a-z]+/[a-z0-9_/]+(?:\\.go)?)`").FindAllStringSubmatch(page, -1) {
		if _, layer := layerOf(m[1]); layer > 0 && !exists("internal/"+m[1]) {
			t.Errorf("docs/ARCHITECTURE.md names %s, which does not exist", m[1])
		}
	}
}

// TestRunbooks checks that every alert links to an existing section.
func TestRunbooks(t *testing.T) {
	t.Parallel()
	texts := repository(t)
	rules, err := os.ReadFile("../../../deploy/prometheus/alerts.yaml")
	if err != nil {
		t.Fatal(err)
	}
	runbooks := regexp.MustCompile(`runbook: (\S+)#(\S+)`).FindAllStringSubmatch(string(rules), -1)
	if want := strings.Count(string(rules), "- alert: "); len(runbooks) != want {
		t.Errorf("%d of %d alerts have one", len(runbooks), want)
	}
	for _, m := range runbooks {
		if !slices.Contains(anchors(texts[m[1]]), m[2]) {
			t.Errorf("an alert leads to %s#%s, which is not there", m[1], m[2])
		}
	}
}

// TestDependenciesPage: docs/development/dependencies.md has the direct requirements of the main module and of its tests, the tools, and no others.
func TestDependenciesPage(t *testing.T) {
	t.Parallel()
	texts := repository(t)
	var direct, page []string
	for _, name := range []string{"go.mod", "test/go.mod"} {
		for _, m := range required.FindAllStringSubmatch(texts[name], -1) {
			if m[1]+"/" != module {
				direct = append(direct, m[1])
			}
		}
	}
	for _, m := range tool.FindAllStringSubmatch(texts["tools/go.mod"], -1) {
		direct = append(direct, m[1])
	}
	for _, m := range onPage.FindAllStringSubmatch(texts["docs/development/dependencies.md"], -1) {
		page = append(page, m[1])
	}
	for _, m := range direct {
		if !slices.Contains(page, m) {
			t.Errorf("docs/development/dependencies.md does not say what %s is for", m)
		}
	}
	for _, m := range page {
		if !slices.Contains(direct, m) {
			t.Errorf("docs/development/dependencies.md has %s, which nothing imports", m)
		}
	}
}

// repository returns the pages, the sources and what builds them, by their paths below the root.
func repository(t *testing.T) map[string]string {
	t.Helper()
	texts, err := readRepository()
	testkit.Check(t, err)
	return texts
}

var readRepository = sync.OnceValues(func() (map[string]string, error) {
	texts := map[string]string{}
	err := fs.WalkDir(os.DirFS("../../.."), ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (name == ".git" || name == "bin" || name == "dist" || d.Name() == "testdata" || d.Name() == "node_modules"):
			return fs.SkipDir
		case d.IsDir() || !slices.Contains([]string{".md", ".go", ".mod", ".mk"}, path.Ext(name)) && name != "Makefile" &&
			!within(name, ".ci") && !within(name, "deploy") && !within(name, "tools/package/files"):
			return nil
		}
		text, err := os.ReadFile(filepath.Join("../../..", name))
		texts[name] = string(text)
		return err
	})
	return texts, err
})

// linesWith returns the lines that contain part. It is much faster than a regular expression.
func linesWith(text, part string) string {
	var found strings.Builder
	for line := range strings.Lines(text) {
		if strings.Contains(line, part) {
			found.WriteString(line)
		}
	}
	return found.String()
}

func exists(name string) bool {
	_, err := os.Stat(filepath.Join("../../..", name))
	return err == nil
}

// anchors returns the names that a page's headings get where it is shown: small letters, hyphens, nothing else but digits.
func anchors(text string) (names []string) {
	for _, m := range heading.FindAllStringSubmatch(fenced.ReplaceAllString(text, ""), -1) {
		names = append(names, strings.Map(func(r rune) rune {
			switch {
			case r == ' ':
				return '-'
			case strings.ContainsRune("-_", r) || r >= '0' && r <= '9' || r >= 'a' && r <= 'z' || r > 127 && r != '…':
				return r
			}
			return -1
		}, strings.ToLower(linkTarget.ReplaceAllString(m[1], ""))))
	}
	return names
}
