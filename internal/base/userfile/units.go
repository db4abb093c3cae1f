package userfile

import (
	"errors"
	"fmt"
	"math/big"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
	"time"
)

const maxNumber = 64 // maximum length of a number, in characters

var (
	sizePattern = regexp.MustCompile(`^([-+]?(?:[0-9][0-9_]*\.?[0-9]*|\.[0-9]+)(?:[eE][-+]?[0-9]{1,2})?) ?([A-Za-z]*)$`)
	basePattern = regexp.MustCompile(`^[-+]?0[xXoObB][0-9a-fA-F_]+$`)
	zeroPattern = regexp.MustCompile(`^[-+]?0[0-9_]+$`)
	dayPattern  = regexp.MustCompile(`^([0-9]+(?:\.[0-9]+)?)d(.*)$`)
	quadPattern = regexp.MustCompile(`^[0-9]+(\.[0-9]+){3}\.?$`)

	errSize     = errors.New("expected a size such as 8GiB, 500MB or 1048576")
	errDuration = errors.New("expected a duration such as 7d, 12h or 90s, with its unit (ms, s, m, h or d)")
	errTooLong  = errors.New("the duration is too long: the limit is 106751d")
	errWhole    = errors.New("expected a whole number")
	errRange    = errors.New("the number is too large")
	errZero     = errors.New("a leading zero can indicate an octal number; remove it")
)

// ParseSize parses a number of bytes with an optional unit. KiB, MiB, GiB, TiB and PiB (also Ki, Mi
// and so on) are powers of 1024; kB, MB, GB, TB and PB are powers of 1000. It rejects fractional
// bytes and the units K, M and G, which other programs interpret inconsistently.
func ParseSize(text string) (int64, error) {
	n, unit, err := parseNumber(text)
	if errors.Is(err, errWhole) {
		return 0, errSize
	}
	if err != nil {
		return 0, err
	}
	if unit = strings.ToUpper(unit); unit != "" && unit != "B" {
		power := int64(strings.IndexByte("KMGTP", unit[0]) + 1)
		base := map[string]int64{"IB": 1024, "I": 1024, "B": 1000}[unit[1:]]
		switch {
		case power > 0 && len(unit) == 1:
			return 0, fmt.Errorf("the unit %s is ambiguous; use %[1]siB (powers of 1024) or %[1]sB (powers of 1000)", unit)
		case power == 0 || base == 0:
			return 0, errSize
		}
		n.Mul(n, new(big.Rat).SetInt(new(big.Int).Exp(big.NewInt(base), big.NewInt(power), nil)))
	}
	switch {
	case !n.IsInt():
		return 0, errors.New("the size is not a whole number of bytes; use a whole number, with a smaller unit if necessary")
	case !n.Num().IsInt64():
		return 0, errRange
	}
	return n.Num().Int64(), nil
}

// parseWhole parses a whole number without a unit.
func parseWhole(text string) (*big.Int, error) {
	n, unit, err := parseNumber(text)
	if err != nil {
		return nil, err
	}
	if unit != "" || !n.IsInt() {
		return nil, errWhole
	}
	return n.Num(), nil
}

// parseNumber parses a number without rounding and returns it with its unit suffix.
func parseNumber(text string) (n *big.Rat, unit string, err error) {
	if text = strings.TrimSpace(text); len(text) > maxNumber {
		return nil, "", errWhole
	}
	if basePattern.MatchString(text) {
		if whole, ok := new(big.Int).SetString(text, 0); ok {
			return new(big.Rat).SetInt(whole), "", nil
		}
	}
	m := sizePattern.FindStringSubmatch(text)
	if m == nil {
		return nil, "", errWhole
	}
	n, ok := new(big.Rat).SetString(strings.ReplaceAll(m[1], "_", ""))
	if !ok {
		return nil, "", errWhole
	}
	if octal, ok := new(big.Rat).SetString("0o" + strings.TrimLeft(strings.ReplaceAll(m[1], "_", ""), "+-")); ok && zeroPattern.MatchString(m[1]) && octal.Cmp(new(big.Rat).Abs(n)) != 0 {
		return nil, "", errZero
	}
	return n, m[2], nil
}

// RoundedSize formats a number of bytes for display, with a decimal unit, such as "1.5 MB".
func RoundedSize(n int64) string {
	switch {
	case n == 1:
		return "1 byte"
	case n < 1000:
		return fmt.Sprintf("%d bytes", n)
	}
	v, units := float64(n)/1000, []string{"kB", "MB", "GB", "TB"}
	for v >= 999.95 && len(units) > 1 {
		v, units = v/1000, units[1:]
	}
	return fmt.Sprintf("%.1f %s", v, units[0])
}

// BinarySize is like RoundedSize with a binary unit, such as "1.5 MiB", as `holdfast status` uses. A
// negative size is formatted as "none".
func BinarySize(n int64) string {
	if n < 0 {
		return "none"
	}
	const unit = 1024
	if n < unit {
		return fmt.Sprintf("%d B", n)
	}
	value, i := float64(n), -1
	for value >= unit && i < 4 {
		value, i = value/unit, i+1
	}
	return fmt.Sprintf("%.1f %ciB", value, "KMGTP"[i])
}

// ExactSize formats a size in the largest binary unit that divides it evenly.
func ExactSize(n int64) string {
	unit := "bytes"
	for _, next := range []string{"KiB", "MiB", "GiB"} {
		if n == 0 || n%1024 != 0 {
			break
		}
		n, unit = n/1024, next
	}
	return strconv.FormatInt(n, 10) + " " + unit
}

// ParseDuration is like time.ParseDuration, but also accepts 24-hour days, as in 7d, 1.5d or 1d12h.
func ParseDuration(text string) (time.Duration, error) {
	text = strings.TrimSpace(text)
	unsigned, negative := strings.CutPrefix(text, "-")
	m := dayPattern.FindStringSubmatch(unsigned)
	if m == nil {
		d, err := time.ParseDuration(text)
		if err != nil {
			return 0, errDuration
		}
		return d, nil
	}
	var rest time.Duration
	if m[2] != "" {
		var err error
		if rest, err = time.ParseDuration(m[2]); err != nil || m[2][0] == '-' || m[2][0] == '+' {
			return 0, errDuration
		}
	}
	hours, err := time.ParseDuration(m[1] + "h")
	if err != nil || hours > (1<<63-1-rest)/24 {
		return 0, errTooLong
	}
	if negative {
		return -(24*hours + rest), nil
	}
	return 24*hours + rest, nil
}

// CheckHost rejects a host that resembles an IPv4 address but is not valid, such as 010.0.0.1.
// Holdfast would treat it as a DNS name, while other programs would parse it as an octal or decimal
// address. The text may also be HOST:PORT, a URL, NAME=URL, or a comma-separated list of these.
func CheckHost(text string) error {
	for item := range strings.SplitSeq(text, ",") {
		if _, rest, ok := strings.Cut(item, "://"); ok {
			item = rest
		}
		item, _, _ = strings.Cut(item, "/")
		host, _, _ := strings.Cut(item[strings.LastIndexByte(item, '@')+1:], ":")
		if err := checkQuad(strings.TrimSpace(host)); err != nil {
			return err
		}
	}
	return nil
}

func checkQuad(host string) error {
	if !quadPattern.MatchString(host) {
		return nil
	}
	host = strings.TrimSuffix(host, ".")
	if _, err := netip.ParseAddr(host); err == nil {
		return nil
	}
	parts := strings.Split(host, ".")
	for i, p := range parts {
		parts[i] = strings.TrimLeft(p[:len(p)-1], "0") + p[len(p)-1:]
	}
	if addr, err := netip.ParseAddr(strings.Join(parts, ".")); err == nil {
		return fmt.Errorf("the address %s has leading zeros, which some programs read as octal; use %s", host, addr)
	}
	return fmt.Errorf("%s is not an IP address: each of its four numbers must be between 0 and 255", host)
}
