package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"time"
)

// An outcome is the result of trying one mutant.
type outcome string

const (
	invalid   outcome = "invalid" // does not compile
	killed    outcome = "killed"
	survived  outcome = "survived"
	uncovered outcome = "uncovered" // survived, because no test executes it
)

// A workspace runs the go command in a module.
type workspace struct {
	root    string // absolute
	scratch string // holds overlays, profiles, and the temporary files of tests that crash
	tests   string // the argument of go test -run
}

// A target is a package under test.
type target struct {
	*workspace
	importPath string
	mutants    []mutant // not yet tried

	timeout   time.Duration      // zero until measure has run
	unreached map[string][]block // by the file's base name
}

// A block is a range of a coverage profile. Its end is exclusive.
type block struct{ line, column, endLine, endColumn int }

func (b block) contains(line, column int) bool {
	return (line > b.line || line == b.line && column >= b.column) && (line < b.endLine || line == b.endLine && column < b.endColumn)
}

// goCommand returns the standard output of the go command. The error includes all of its output.
func (w *workspace) goCommand(ctx context.Context, args ...string) ([]byte, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir, cmd.Stderr = w.root, &stderr
	cmd.Env = append(cmd.Environ(), "TMPDIR="+w.scratch)
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("go %s: %w\n%s%s", args[0], err, out, &stderr)
	}
	return out, err
}

// load returns the packages that match patterns, with all their mutants.
func (w *workspace) load(ctx context.Context, patterns []string) ([]*target, error) {
	out, err := w.goCommand(ctx, append([]string{"list", "-json=ImportPath,Dir,GoFiles"}, patterns...)...)
	if err != nil {
		return nil, err
	}
	var targets []*target
	for d := json.NewDecoder(bytes.NewReader(out)); d.More(); {
		var p struct {
			ImportPath, Dir string
			GoFiles         []string
		}
		if err := d.Decode(&p); err != nil {
			return nil, err
		}
		dir, err := filepath.Rel(w.root, p.Dir)
		if err != nil {
			return nil, err
		}
		t := &target{workspace: w, importPath: p.ImportPath}
		for _, name := range p.GoFiles {
			source, err := os.ReadFile(filepath.Join(p.Dir, name))
			if err != nil {
				return nil, err
			}
			found, err := mutantsOf(path.Join(filepath.ToSlash(dir), name), string(source))
			if err != nil {
				return nil, err
			}
			t.mutants = append(t.mutants, found...)
		}
		targets = append(targets, t)
	}
	return targets, nil
}

func (t *target) test(ctx context.Context, flags ...string) ([]byte, error) {
	args := []string{"test", t.importPath, "-count=1", "-failfast", "-vet=off", "-ldflags=-s -w", "-run=" + t.tests}
	return t.goCommand(ctx, append(args, flags...)...)
}

// measure tests the unchanged package, to learn how long that takes and which code it does not reach.
func (t *target) measure(ctx context.Context) error {
	profile, start := filepath.Join(t.scratch, "cover.out"), time.Now()
	if _, err := t.test(ctx, "-coverprofile="+profile); err != nil {
		return fmt.Errorf("the tests of %s fail without a mutation: %w", t.importPath, err)
	}
	t.timeout = 2*time.Since(start) + 20*time.Second
	data, err := os.ReadFile(profile)
	if err != nil {
		return err
	}
	t.unreached = map[string][]block{}
	for line := range strings.Lines(string(data)) {
		if !strings.HasSuffix(line, " 0\n") {
			continue
		}
		name, span, _ := strings.Cut(path.Base(line), ":")
		var b block
		if _, err := fmt.Sscanf(span, "%d.%d,%d.%d", &b.line, &b.column, &b.endLine, &b.endColumn); err != nil {
			return fmt.Errorf("coverage profile: %q: %w", line, err)
		}
		t.unreached[name] = append(t.unreached[name], b)
	}
	return nil
}

// overlay writes m to the scratch directory, and returns the flag that makes the go command use it.
func (w *workspace) overlay(m mutant) (string, error) {
	source, index := filepath.Join(w.scratch, "mutant.go"), filepath.Join(w.scratch, "overlay.json")
	if err := os.WriteFile(source, []byte(m.apply()), 0o600); err != nil {
		return "", err
	}
	data, err := json.Marshal(map[string]map[string]string{"Replace": {filepath.Join(w.root, m.start.Filename): source}})
	if err != nil {
		return "", err
	}
	return "-overlay=" + index, os.WriteFile(index, data, 0o600)
}

var (
	compileError = regexp.MustCompile(`\.go:\d+:\d+: `)
	testFailure  = regexp.MustCompile(`(?m)^(--- FAIL: \S+|(panic:|fatal error:|signal:|exit status) .*)`)
)

// try tests m. If m is killed, cause is the first failure. A failure of the go command itself is an error and kills nothing.
func (t *target) try(ctx context.Context, m mutant) (result outcome, cause string, err error) {
	if t.timeout == 0 {
		if err := t.measure(ctx); err != nil {
			return "", "", err
		}
	}
	overlay, err := t.overlay(m)
	if err != nil {
		return "", "", err
	}
	for _, b := range t.unreached[path.Base(m.start.Filename)] {
		if b.contains(m.start.Line, m.start.Column) {
			result = uncovered
		}
	}
	var out []byte
	if result == uncovered {
		_, err = t.goCommand(ctx, "build", overlay, "-o", os.DevNull, t.importPath)
	} else {
		result = survived
		out, err = t.test(ctx, overlay, "-timeout="+t.timeout.String())
	}
	switch {
	case ctx.Err() != nil:
		return "", "", ctx.Err()
	case err == nil:
		return result, "", nil
	case testFailure.Match(out):
		return killed, strings.TrimPrefix(string(testFailure.Find(out)), "--- FAIL: "), nil
	case compileError.MatchString(err.Error()):
		return invalid, "", nil
	}
	return "", "", fmt.Errorf("%s: %w", m.id(), err)
}
