package keyprovider

import (
	"crypto/sha256"
	"fmt"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/userfile"
)

const (
	defaultTimeout = 10 * time.Second
	maxTimeout     = 10 * time.Minute
	maxID          = 256
)

// location is a key location without its kind. Errors about a location never quote its values,
// because a user may have written a token or password into it.
type location struct {
	target  string
	options map[string]string
	timeout time.Duration
}

// parseLocation parses TARGET?NAME=VALUE&…. It accepts the given options and timeout.
func parseLocation(text string, timeout time.Duration, names ...string) (location, error) {
	names = append(names, "timeout")
	hint := "write options as ?NAME=VALUE&NAME=VALUE; the options are " + strings.Join(names, ", ")
	target, query, _ := strings.Cut(text, "?")
	l := location{target: target, options: map[string]string{}, timeout: timeout}
	for n, option := range strings.FieldsFunc(query, func(r rune) bool { return r == '&' }) {
		name, escaped, _ := strings.Cut(option, "=")
		value, err := url.PathUnescape(escaped)
		switch {
		case !slices.Contains(names, name):
			return l, invalid(hint, "option %d is unknown", n+1)
		case l.options[name] != "":
			return l, invalid(hint, "the option %s is repeated", name)
		case err != nil:
			return l, invalid("write a percent sign as %25", "the option %s contains an invalid escape sequence", name)
		case value == "":
			return l, invalid(hint, "the option %s has no value", name)
		case strings.HasSuffix(name, "-file") && !path.IsAbs(value):
			return l, invalid("specify a path that begins with /", "the option %s is not an absolute path", name)
		}
		l.options[name] = value
	}
	if text := l.options["timeout"]; text != "" {
		var err error
		if l.timeout, err = userfile.ParseDuration(text); err != nil || l.timeout <= 0 || l.timeout > maxTimeout {
			return l, invalid("specify a positive duration of at most 10m, such as timeout=30s", "the timeout is invalid")
		}
	}
	return l, nil
}

// localPath returns the absolute path in /PATH, unix:/PATH or unix:///PATH.
func localPath(target string) (string, bool) {
	if rest, ok := strings.CutPrefix(target, "unix:"); ok {
		target = strings.TrimPrefix(rest, "//")
	}
	target = path.Clean(target)
	return target, path.IsAbs(target) && target != "/" && !strings.ContainsRune(target, 0)
}

// keyID converts text to printable ASCII without spaces, and shortens it to maxID bytes. Distinct
// texts yield distinct IDs.
func keyID(text string) string {
	var id []byte
	for _, c := range []byte(text) {
		if c <= ' ' || c > '~' || c == '%' || c == '#' {
			id = fmt.Appendf(id, "%%%02X", c)
		} else {
			id = append(id, c)
		}
	}
	if len(id) > maxID {
		sum := sha256.Sum256([]byte(text))
		id = fmt.Appendf(id[:maxID-33], "#%x", sum[:16])
	}
	return string(id)
}
