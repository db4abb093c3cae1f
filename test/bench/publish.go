package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
)

// The pages with generated sections, relative to the root of the repository.
const (
	benchmarksPage  = "docs/reference/benchmarks.md"
	performancePage = "docs/development/performance.md"
	readme          = "README.md"
)

// publish replaces the generated sections and the chart if the run is complete. It returns a sentence
// that says what it did.
func (b *bench) publish() (string, error) {
	if reason := b.partial(); reason != "" {
		return "The pages are unchanged, because " + reason + ".", nil
	}

	// A missing marker must not leave the pages with the figures of different runs.
	files := map[string][]byte{}
	for name, section := range b.results.sections() {
		page, err := b.results.page(filepath.Join(b.root, name), section)
		if err != nil {
			return "", err
		}
		files[name] = page
	}
	if name, chart := b.results.chart(); chart != "" {
		files[filepath.Join(filepath.Dir(benchmarksPage), name)] = []byte(chart)
	}

	for name, data := range files {
		if err := os.WriteFile(filepath.Join(b.root, name), data, 0o644); err != nil {
			return "", err
		}
	}
	return "This run has replaced the figures in " + benchmarksPage + ".", nil
}

// partial returns the reason why the run must not replace the published figures, or "" if it is
// complete. A missed target or a failed round is no such reason, because the pages must show it.
func (b *bench) partial() string {
	switch {
	case b.rows != "":
		return "the run selected workloads"
	case b.baseline != "":
		return "the run compared two builds"
	case b.scale != 1:
		return "the run scaled its measurements"
	case b.profile != "":
		return "a profile slows the leader down"
	case b.long && (b.keys < defaultKeys || b.compactInterval < defaultCompactInterval):
		return "the run had fewer keys or a shorter compaction interval than the default"
	case !b.long && b.results.Rounds < leastRounds:
		return fmt.Sprintf("the run had fewer than %d rounds", leastRounds)
	}

	for _, w := range b.results.workloads() {
		for _, server := range defaultServers {
			if w.runsOn(server) && len(b.results.samples(w.name, server)) == 0 {
				return fmt.Sprintf("%s has no figures for %s", w.name, server)
			}
		}
	}
	return ""
}

// sections returns the generated section of each page.
func (r *results) sections() map[string]string {
	if r.Confined {
		return map[string]string{benchmarksPage: r.section()}
	}
	return map[string]string{benchmarksPage: r.section(), performancePage: r.targets(), readme: r.highlights()}
}

// page returns the named page with its generated section replaced.
func (r *results) page(name, section string) ([]byte, error) {
	old, err := os.ReadFile(name)
	if err != nil {
		return nil, err
	}

	begin := "<!-- " + r.kind() + ": generated from here -->"
	end := "<!-- " + r.kind() + ": generated to here -->"
	head, rest, found := bytes.Cut(old, []byte(begin))
	_, tail, closed := bytes.Cut(rest, []byte(end))
	if !found || !closed {
		return nil, fmt.Errorf("%s: the markers %q and %q are missing", name, begin, end)
	}
	return fmt.Appendf(nil, "%s%s\n\n%s\n%s%s", head, begin, section, end, tail), nil
}
