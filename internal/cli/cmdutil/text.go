package cmdutil

import (
	"strconv"
	"strings"
	"time"
)

// Printable quotes s if it contains unprintable characters, which could control a terminal or forge
// a line of output.
func Printable(s string) string {
	if strings.ContainsFunc(s, func(r rune) bool { return !strconv.IsPrint(r) || r == '\uFFFD' }) {
		return strconv.Quote(s)
	}
	return s
}

// FormatTime returns t in RFC 3339 format and UTC, or "none yet" for the zero time.
func FormatTime(t time.Time) string {
	if t.IsZero() {
		return "none yet"
	}
	return t.UTC().Format(time.RFC3339)
}

// DescribeOpened says how recently the leader has opened the files of the backup chain, which limits
// what it knows about them.
func DescribeOpened(opened time.Time) string {
	if opened.IsZero() {
		return "the leader has not yet opened every file, so one may be unreadable"
	}
	return "the leader last opened every file at " + FormatTime(opened)
}

// TokensInvalid is printed after a restore and after a failover, both of which create a new
// cluster.
const TokensInvalid = "join tokens, request tokens and cfssl auth keys of the previous cluster are invalid"
