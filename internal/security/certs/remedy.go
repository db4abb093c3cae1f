package certs

import (
	"errors"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/fault"
)

const (
	remedyIntro   = ". An admin can allow it: "
	remedyCommand = remedyIntro + "holdfast ca policy NAME "
)

// remedy returns a hint suffix that suggests the command to change the policy using flags. A Policy
// does not store the CA name, so WithName inserts the name later.
func remedy(flags string) string {
	if flags == "" {
		return ""
	}
	return remedyCommand + flags
}

// withoutRemedy returns the hint of err without the suggested command.
func withoutRemedy(err error) string {
	hint, _, _ := strings.Cut(fault.From(err).Hint, remedyIntro)
	return hint
}

// WithName inserts the CA's name into the command suggested by an ErrPolicy hint. An empty name
// removes the command, for CAs whose policy cannot be changed. Other errors are returned unchanged.
func WithName(err error, name string) error {
	if !errors.Is(err, ErrPolicy) {
		return err
	}
	hint := fault.From(err).Hint
	switch i := strings.LastIndex(hint, remedyCommand); {
	case i < 0:
		return err
	case name == "":
		return ErrPolicy.WithHint("%s", hint[:i])
	default:
		return ErrPolicy.WithHint("%s%sholdfast ca policy %s %s", hint[:i], remedyIntro, name, hint[i+len(remedyCommand):])
	}
}

// listFlag returns a flag that adds one value to a list. The flag replaces the whole list, so the
// result includes the current values.
func listFlag(name string, present []string, more string) string {
	return name + " " + strings.Join(append(slices.Clone(present), more), ",")
}

// sanFlags returns the flags that allow name in addition to the current patterns. It returns "" if
// no pattern would match only that name, or if a shell could misinterpret the flags.
func (p *Policy) sanFlags(name string, match func(pattern) bool) string {
	if strings.Contains(strings.TrimPrefix(name, "*."), "*") {
		return ""
	}
	for _, kind := range []string{"ip:", "dns:", "email:", "uri:"} {
		if one, err := parsePattern(kind + name); err != nil || !match(one) {
			continue
		}
		all := append(slices.Clone(p.SANs), kind+name)
		if strings.ContainsFunc(strings.Join(all, ""), func(c rune) bool { return c <= ' ' || c > '~' || c == '\'' || c == ',' }) {
			return ""
		}
		return "--san '" + strings.Join(all, "' --san '") + "'"
	}
	return ""
}
