package keyprovider

import (
	"errors"
	"fmt"
	"strings"
	"unicode"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/seal"
)

var errLocation = fault.New(fault.Invalid, "invalid key provider location")

// A refusal means that the provider responded but did not decrypt. The cause is either a wrong key
// or an outage behind the provider. The hint applies to a wrong key.
type refusal struct{ hint, text string }

func (r refusal) Error() string { return printable(r.text) }

func invalid(hint, format string, args ...any) error {
	return advise(errLocation, hint, format, args...)
}

func unavailable(hint, format string, args ...any) error {
	return advise(seal.ErrUnavailable, hint, format, args...)
}

func wrongKey(hint, format string, args ...any) error {
	return advise(seal.ErrWrongKEK, hint, format, args...)
}

func corrupt(format string, args ...any) error {
	return advise(seal.ErrCorrupt, "open the directory with another key slot, such as a recovery code", format, args...)
}

func advise(kind *fault.Error, hint, format string, args ...any) error {
	return fault.Advise(errors.New(printable(fmt.Sprintf(format, args...))), kind.WithHint("%s", printable(hint)))
}

// printable returns text as a single line of limited length without control characters, because
// messages contain text from providers.
func printable(text string) string {
	const limit = 1500
	if len(text) > limit {
		text = text[:limit] + "…"
	}
	return strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return '?'
	}, strings.Join(strings.Fields(text), " "))
}
