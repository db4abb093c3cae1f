package etcdflags

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/config"
)

// binding is a flag's value. It converts between text and a field of a Config.
type binding interface {
	String() string
	Set(string) error
	target() any // the pointer to the field of the Config; nil if the flag has none
}

// field binds a Config field with a parser and a printer.
type field[T any] struct {
	ptr    *T
	parse  func(string) (T, error)
	print  func(T) string
	bool   bool
	number bool          // its text is printed as a number
	unit   time.Duration // unit of a plain number in a configuration file; 0: the value is not a duration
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
	*f.ptr = v
	return nil
}

func (f field[T]) isNumber() bool          { return f.number }
func (f field[T]) target() any             { return f.ptr }
func (f field[T]) IsBoolFlag() bool        { return f.bool }
func (f field[T]) bareUnit() time.Duration { return f.unit }

func text(p *string) binding {
	return field[string]{ptr: p, parse: func(s string) (string, error) { return s, nil }, print: func(s string) string { return s }}
}

func boolean(p *bool) binding {
	return field[bool]{ptr: p, parse: strconv.ParseBool, print: strconv.FormatBool, bool: true}
}

func number[T ~int | ~int64 | ~uint | ~uint32 | ~uint64](p *T) binding {
	parse := func(s string) (T, error) {
		var zero T
		if zero--; zero > 0 { // unsigned
			n, err := strconv.ParseUint(s, 0, 64)
			if err == nil && uint64(T(n)) != n {
				err = strconv.ErrRange
			}
			return T(n), err
		}
		n, err := strconv.ParseInt(s, 0, 64)
		if err == nil && int64(T(n)) != n {
			err = strconv.ErrRange
		}
		return T(n), err
	}
	return field[T]{ptr: p, parse: parse, print: func(n T) string { return fmt.Sprint(n) }}
}

func duration(p *time.Duration) binding {
	return field[time.Duration]{ptr: p, parse: time.ParseDuration, print: time.Duration.String, unit: time.Nanosecond}
}

// shownAs binds a duration whose default is 0, where etcd's default is shown.
func shownAs(p *time.Duration, shown time.Duration) binding {
	return field[time.Duration]{ptr: p, parse: time.ParseDuration, print: func(d time.Duration) string { return cmp.Or(d, shown).String() }, unit: time.Nanosecond}
}

// milliseconds binds a duration that etcd's flag has as a number of milliseconds.
func milliseconds(p *time.Duration) binding {
	return field[time.Duration]{
		ptr: p,
		parse: func(s string) (time.Duration, error) {
			n, err := strconv.ParseUint(s, 0, 32)
			return time.Duration(n) * time.Millisecond, err
		},
		print: func(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) },
	}
}

// entries binds a number of log entries. Without the flag, etcd's default is shown, but the field stays 0 and only sizes in bytes matter. If
// negative is set, etcd accepts a negative number, which means the default.
func entries(p *uint64, shown uint64, negative bool) binding {
	return field[uint64]{
		ptr: p, parse: func(s string) (uint64, error) {
			if n, err := strconv.ParseInt(s, 0, 64); err == nil && n < 0 && negative {
				return 0, nil
			}
			return strconv.ParseUint(s, 0, 64)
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
	if _, err := strconv.ParseBool(s); err != nil {
		return fmt.Errorf("parse error")
	}
	return nil
}

func numeric(s string) error {
	if _, err := strconv.ParseInt(s, 0, 64); err != nil {
		return fmt.Errorf("parse error")
	}
	return nil
}

func isDuration(s string) error {
	if _, err := time.ParseDuration(s); err != nil {
		return fmt.Errorf("parse error")
	}
	return nil
}
