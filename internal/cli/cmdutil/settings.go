package cmdutil

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
)

// A command that changes stored settings changes only the settings whose flags were given, and
// prints the difference with PrintChanges.

// Setting is a stored setting, formatted for display. An empty value is shown as "none". The value
// never contains a secret.
type Setting struct{ Name, Value string }

// SettingChanges returns a line for each setting whose value differs.
func SettingChanges(before, after []Setting) (lines []string) {
	value := func(in []Setting, name string) string {
		if i := slices.IndexFunc(in, func(s Setting) bool { return s.Name == name }); i >= 0 {
			return cmp.Or(in[i].Value, "none")
		}
		return "none"
	}
	seen := map[string]bool{}
	for _, s := range slices.Concat(after, before) {
		if was, is := value(before, s.Name), value(after, s.Name); was != is && !seen[s.Name] {
			lines = append(lines, fmt.Sprintf("%s from %s to %s", s.Name, was, is))
		}
		seen[s.Name] = true
	}
	return lines
}

// PrintChanges prints the lines that SettingChanges returned. The what parameter describes the
// settings, such as "the backup schedule". With --output json, w is standard error.
func PrintChanges(w io.Writer, what string, lines []string) {
	if len(lines) == 0 {
		fmt.Fprintf(w, "nothing changed in %s\n", what)
		return
	}
	fmt.Fprintf(w, "changed in %s:\n  %s\n", what, strings.Join(lines, "\n  "))
}

// ListFromFlag converts the values of a repeatable flag into the list that replaces the stored
// list. A single value that is empty or "none" clears the stored list.
func ListFromFlag(flag string, values []string) ([]string, error) {
	if !slices.Contains(values, "") && !slices.Contains(values, "none") {
		return append([]string{}, values...), nil
	}
	if len(values) > 1 {
		return nil, UsageError(fmt.Errorf("--%s none clears the list and cannot be combined with other values", flag))
	}
	return []string{}, nil
}

// OnOff formats a boolean setting as "on" or "off".
func OnOff(on bool) string {
	if on {
		return "on"
	}
	return "off"
}
