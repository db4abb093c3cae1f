package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/testutil/sample"
)

// selectSample restricts the run to the tests of its sample, unless it has the full size or -run.
func (o *options) selectSample(dir string) error {
	if o.pattern != "" || sample.Full() && !o.short {
		return nil
	}

	name := o.suite + ".txt"
	if o.short {
		name = o.suite + "-short.txt"
	}
	data, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		return err
	}
	for line := range strings.Lines(string(data)) {
		line = strings.TrimSpace(line)
		if line != "" && !strings.HasPrefix(line, "#") {
			o.sampled = append(o.sampled, line)
		}
	}

	o.pattern = "^(" + strings.Join(o.sampled, "|") + ")$"
	o.minimal = true
	return nil
}

// checkSample returns an error unless every test of the sample has passed. Otherwise a test that etcd
// has renamed or begun to skip would shrink the sample unnoticed.
func (o *options) checkSample(results map[string]string) error {
	missing := slices.DeleteFunc(slices.Clone(o.sampled), func(name string) bool { return results[name] == "pass" })
	if len(missing) > 0 {
		return fmt.Errorf("these tests of the sample have not passed: %s", strings.Join(missing, ", "))
	}
	return nil
}
