package cmdutil

import (
	"strings"
	"time"

	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/certs"
)

// duration is a flag value such as 90d, 36h or 1m30s.
type duration time.Duration

// DurationVar defines a duration flag that also accepts days, such as 90d.
func DurationVar(f *pflag.FlagSet, p *time.Duration, name string, value time.Duration, usage string) {
	*p = value
	f.Var((*duration)(p), name, usage)
}

// Set implements pflag.Value.
func (d *duration) Set(text string) error {
	v, err := userfile.ParseDuration(text)
	if err != nil {
		return err
	}
	*d = duration(v)
	return nil
}

// String implements pflag.Value.
func (d *duration) String() string { return FormatDuration(time.Duration(*d)) }

// FormatDuration formats a duration compactly, such as 14d, 6h or 1h30m.
func FormatDuration(d time.Duration) string {
	text := certs.Duration(d).String()
	if strings.HasSuffix(text, "m0s") {
		text = strings.TrimSuffix(text, "0s")
	}
	if strings.HasSuffix(text, "h0m") {
		text = strings.TrimSuffix(text, "0m")
	}
	return text
}

// Type implements pflag.Value.
func (*duration) Type() string { return "duration" }
