package cmdutil

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/backup/blobstore"
)

// Printable quotes a text that would do something to a terminal, or look like another line.
func Printable(s string) string {
	if strings.ContainsFunc(s, func(r rune) bool { return !strconv.IsPrint(r) || r == '\uFFFD' }) {
		return strconv.Quote(s)
	}
	return s
}

// ShellQuote quotes what a shell would not take as it is.
func ShellQuote(text string) string { return blobstore.Quote(text) }

// FormatTime returns t in RFC 3339 format and UTC, or "none yet" for the zero time.
func FormatTime(t time.Time) string {
	if t.IsZero() {
		return "none yet"
	}
	return t.UTC().Format(time.RFC3339)
}

// FormatSize returns a number of bytes as text.
func FormatSize(n int64) string {
	units := []string{"bytes", "kB", "MB", "GB", "TB"}
	v, u := float64(n), 0
	for v >= 1000 && u < len(units)-1 {
		v, u = v/1000, u+1
	}
	if u == 0 {
		return fmt.Sprintf("%d bytes", n)
	}
	return fmt.Sprintf("%.1f %s", v, units[u])
}

// TokensInvalid is printed after a restore and after a failover, both of which create a new cluster.
const TokensInvalid = "join tokens, request tokens and cfssl auth keys of the former cluster are invalid"
