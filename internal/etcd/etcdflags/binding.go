package etcdflags

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// binding is a flag's value. It converts between text and a field of a Config.
type binding interface {
	String() string
	Set(string) error
	target() any // pointer to the Config field, or nil if the flag has none
}

// field binds a Config field with a parser and a printer.
type field[T any] struct {
	ptr    *T
	parse  func(string) (T, error)
	print  func(T) string
	bool   bool
	number bool          // the value is printed as a number
	given  *string       // for an integer, the original text of the value
	unit   time.Duration // unit of a plain number in a configuration file; 0 if the value is not a duration
}

func (f field[T]) String() string {
	if f.ptr == nil {
		return ""
	}
	return f.print(*f.ptr)
}

func (f field[T]) Set(s string) error {
	v, err := f.parse(s)
	if err != nil {
		return err
	}
	if *f.ptr = v; f.given != nil {
		*f.given = s
	}
	return nil
}

// octal reports whether a leading zero changed the value by making it an octal number.
func (f field[T]) octal() bool {
	if f.given == nil {
		return false
	}
	decimal, err := strconv.ParseInt(*f.given, 10, 64)
	read, _ := strconv.ParseInt(*f.given, 0, 64)
	return err == nil && decimal != read && strconv.FormatInt(read, 10) == f.String()
}

func (f field[T]) isNumber() bool          { return f.number }
func (f field[T]) target() any             { return f.ptr }
func (f field[T]) IsBoolFlag() bool        { return f.bool }
func (f field[T]) bareUnit() time.Duration { return f.unit }

func text(p *string) binding {
	return field[string]{ptr: p, parse: func(s string) (string, error) { return s, nil }, print: func(s string) string { return s }}
}

func boolean(p *bool) binding {
	return field[bool]{ptr: p, parse: parseBool, print: strconv.FormatBool, bool: true}
}

func parseBool(s string) (bool, error) {
	b, err := strconv.ParseBool(s)
	if err != nil {
		return false, errors.New("parse error: expected true or false")
	}
	return b, nil
}

type integer interface {
	~int | ~int64 | ~uint | ~uint32 | ~uint64
}

// parseInteger parses an integer as etcd does. If s is not a plain integer and withUnit is not nil,
// withUnit parses it instead.
func parseInteger[T integer](s string, withUnit func(string) (int64, error)) (T, error) {
	unsigned := T(0)-1 > 0
	if n, err := strconv.ParseUint(s, 0, 64); err == nil && unsigned && uint64(T(n)) == n {
		return T(n), nil
	}
	n, err := strconv.ParseInt(s, 0, 64)
	switch {
	case errors.Is(err, strconv.ErrSyntax) && withUnit == nil:
		return 0, errors.New("parse error: expected an integer")
	case errors.Is(err, strconv.ErrSyntax):
		if n, err = withUnit(s); err != nil {
			return 0, err
		}
	}
	if err != nil || int64(T(n)) != n || unsigned && n < 0 {
		return 0, fmt.Errorf("value out of range: expected %s", userfile.Expected(reflect.TypeFor[T]()))
	}
	return T(n), nil
}

func measured[T integer](p *T, withUnit func(string) (int64, error)) binding {
	return field[T]{
		ptr: p, given: new(string), print: func(n T) string { return fmt.Sprint(n) },
		parse: func(s string) (T, error) { return parseInteger[T](s, withUnit) },
	}
}

func number[T integer](p *T) binding { return measured(p, nil) }

// size binds a number of bytes, which may also have a unit.
func size[T integer](p *T) binding { return measured(p, userfile.ParseSize) }

// seconds binds a number of seconds, which may also be written as a duration.
func seconds(p *userfile.Seconds) binding { return measured(p, whole(time.Second, "seconds")) }

// whole returns a parser that converts a duration to a whole number of units.
func whole(unit time.Duration, name string) func(string) (int64, error) {
	return func(s string) (int64, error) {
		d, err := userfile.ParseDuration(s)
		if err != nil || d%unit != 0 {
			return 0, fmt.Errorf("expected a whole number of %s or a duration such as 5s", name)
		}
		return int64(d / unit), nil
	}
}

func duration[T ~int64](p *T) binding { return shownAs(p, 0) }

// shownAs binds a duration that defaults to 0 but displays etcd's default.
func shownAs[T ~int64](p *T, shown time.Duration) binding {
	return field[T]{
		ptr: p, unit: time.Nanosecond,
		parse: func(s string) (T, error) {
			d, err := userfile.ParseDuration(s)
			return T(d), err
		},
		print: func(d T) string { return cmp.Or(time.Duration(d), shown).String() },
	}
}

// milliseconds binds a duration that etcd's flag expresses in milliseconds.
func milliseconds(p *userfile.Duration) binding {
	return field[userfile.Duration]{
		ptr: p, given: new(string),
		parse: func(s string) (userfile.Duration, error) {
			n, err := parseInteger[uint32](s, whole(time.Millisecond, "milliseconds"))
			return userfile.Duration(time.Duration(n) * time.Millisecond), err
		},
		print: func(d userfile.Duration) string { return strconv.FormatInt(time.Duration(d).Milliseconds(), 10) },
	}
}

// entries binds a number of log entries. If the flag is not set, etcd's default is displayed, but
// the field remains 0 and only the byte limits apply. If negative is true, a negative number is
// accepted and selects the default, as in etcd.
func entries(p *uint64, shown uint64, negative bool) binding {
	return field[uint64]{
		ptr: p, given: new(string), parse: func(s string) (uint64, error) {
			if n, err := strconv.ParseInt(s, 0, 64); err == nil && n < 0 && negative {
				return 0, nil
			}
			return parseInteger[uint64](s, nil)
		},
		print: func(n uint64) string {
			if n == 0 {
				n = shown
			}
			return strconv.FormatUint(n, 10)
		},
		number: true,
	}
}

func urlList(p *config.URLs) binding {
	return field[config.URLs]{ptr: p, parse: func(s string) (config.URLs, error) { return config.ParseURLs(bareURLs(s)) }, print: config.URLs.String}
}

func list(p *[]string) binding {
	return field[[]string]{ptr: p, print: func(l []string) string { return strings.Join(l, ",") }, parse: func(s string) ([]string, error) {
		var out []string
		for _, v := range strings.Split(s, ",") {
			if v = strings.TrimSpace(v); v != "" {
				out = append(out, v)
			}
		}
		return out, nil
	}}
}

// choice binds a flag that must be one of words.
func choice(p *string, words ...string) binding {
	return field[string]{ptr: p, print: func(s string) string { return s }, parse: func(s string) (string, error) {
		if !slices.Contains(words, s) {
			return "", fmt.Errorf("invalid value %q", s)
		}
		return s, nil
	}}
}

// unbound is the value of a flag without a field. Its text is stored only for printing.
type unbound struct {
	value string
	check func(string) error
	bool  bool
}

func (u *unbound) String() string { return u.value }

func (u *unbound) Set(s string) error {
	if u.check != nil {
		if err := u.check(s); err != nil {
			return err
		}
	}
	u.value = s
	return nil
}

func (u *unbound) target() any      { return nil }
func (u *unbound) IsBoolFlag() bool { return u.bool }

func isBool(s string) error {
	_, err := parseBool(s)
	return err
}

func numeric(s string) error {
	_, err := parseInteger[int64](s, nil)
	return err
}

func isDuration(s string) error {
	if _, err := userfile.ParseDuration(s); err != nil {
		return fmt.Errorf("parse error: %w", err)
	}
	return nil
}
