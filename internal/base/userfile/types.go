package userfile

import (
	"errors"
	"time"
)

// Size is a setting in bytes, which a file can give with a unit.
type Size int64

// UnmarshalText accepts the syntax of ParseSize.
func (s *Size) UnmarshalText(text []byte) error {
	n, err := ParseSize(string(text))
	*s = Size(n)
	return err
}

// Duration is a setting that a file can also give in days.
type Duration time.Duration

// UnmarshalText accepts the syntax of ParseDuration.
func (d *Duration) UnmarshalText(text []byte) error {
	v, err := ParseDuration(string(text))
	*d = Duration(v)
	return err
}

// MarshalText returns the result of String.
func (d Duration) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// String formats d like a time.Duration.
func (d Duration) String() string { return time.Duration(d).String() }

// Seconds is a setting in whole seconds, which a file can also give as a duration.
type Seconds uint64

// UnmarshalText accepts a whole number, or the syntax of ParseDuration.
func (s *Seconds) UnmarshalText(text []byte) error {
	n, err := parseWhole(string(text))
	if errors.Is(err, errZero) {
		return err
	}
	if err == nil && n.IsUint64() {
		*s = Seconds(n.Uint64())
		return nil
	}

	d, err := ParseDuration(string(text))
	if err != nil || d < 0 || d%time.Second != 0 {
		return errors.New("expected whole seconds, such as 300, 5m or 1d")
	}
	*s = Seconds(d / time.Second)
	return nil
}
