package keys

import (
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/console/web"
)

// Limits of a diff.
const (
	diffInput   = 2 << 20 // bytes of each version
	diffCells   = 1 << 20 // product of the numbers of lines that are aligned
	diffLines   = 500     // lines that are shown
	diffWidth   = 2000    // bytes that are shown of a line
	diffContext = 3
)

// line is a line of a diff.
type line struct {
	Kind     string // same, removed, added, or skipped for a run of omitted lines
	Old, New int    // line numbers; 0 if the line is not in that version
	Text     string
}

// difference is a line diff of two values.
type difference struct {
	Lines          []line
	Format         string
	Added, Removed int
	Equal          bool // the values are identical
	Coarse         bool // too many lines differ to align them
	Truncated      bool
}

// compareValues compares two values in their common default format. It compares the plain text if
// that format would hide the difference.
func compareValues(before, after string) difference {
	if before == after {
		return difference{Equal: true}
	}
	a, b, format := documentOf(before), documentOf(after), asText
	if a.formats[0] == b.formats[0] || after == "" {
		format = a.formats[0]
	} else if before == "" {
		format = b.formats[0]
	}
	render := func(format string) (string, string, bool) {
		x, moreX := a.render(a.choose(format), diffInput)
		y, moreY := b.render(b.choose(format), diffInput)
		return x, y, moreX || moreY
	}
	x, y, more := render(format)
	if x == y {
		format = asText
		x, y, more = render(format)
	}
	d := compareLines(slices.Collect(strings.Lines(x)), slices.Collect(strings.Lines(y)))
	d.Format, d.Truncated = format, d.Truncated || more
	return d
}

// compareLines compares lines that include their line endings.
func compareLines(a, b []string) (d difference) {
	head, tail := 0, 0
	for head < min(len(a), len(b)) && a[head] == b[head] {
		head++
	}
	for tail < min(len(a), len(b))-head && a[len(a)-1-tail] == b[len(b)-1-tail] {
		tail++
	}
	x, y := a[head:len(a)-tail], b[head:len(b)-tail]
	var middle []byte
	if d.Coarse = len(x)*len(y) > diffCells; d.Coarse {
		middle = []byte(strings.Repeat("-", len(x)) + strings.Repeat("+", len(y)))
	} else {
		middle = align(x, y)
	}
	script := strings.Repeat("=", head) + string(middle) + strings.Repeat("=", tail)
	d.Added, d.Removed = strings.Count(script, "+"), strings.Count(script, "-")
	for at, i, j := 0, 0, 0; at < len(script); at++ {
		var l line
		switch script[at] {
		case '-':
			l, i = line{"removed", i + 1, 0, a[i]}, i+1
		case '+':
			l, j = line{"added", 0, j + 1, b[j]}, j+1
		default:
			l, i, j = line{"same", i + 1, j + 1, a[i]}, i+1, j+1
		}
		if !strings.ContainsAny(script[max(at-diffContext, 0):min(at+diffContext+1, len(script))], "+-") {
			if n := len(d.Lines); n > 0 && d.Lines[n-1].Kind == "skipped" {
				continue
			}
			l = line{Kind: "skipped"}
		}
		if d.Truncated = len(d.Lines) == diffLines; d.Truncated {
			break
		}
		l.Text = web.Shorten(diffWidth, strings.TrimSuffix(l.Text, "\n"))
		d.Lines = append(d.Lines, l)
	}
	return d
}

// align returns the shortest script that turns a into b: = keeps, - removes and + adds a line.
func align(a, b []string) (script []byte) {
	width := len(b) + 1
	common := make([]int32, (len(a)+1)*width) // length of the longest common subsequence of a[i:] and b[j:]
	for i := len(a) - 1; i >= 0; i-- {
		for j := len(b) - 1; j >= 0; j-- {
			if at := i*width + j; a[i] == b[j] {
				common[at] = common[at+width+1] + 1
			} else {
				common[at] = max(common[at+width], common[at+1])
			}
		}
	}
	for i, j := 0, 0; i < len(a) || j < len(b); {
		switch {
		case i < len(a) && j < len(b) && a[i] == b[j]:
			script, i, j = append(script, '='), i+1, j+1
		case j == len(b) || i < len(a) && common[(i+1)*width+j] >= common[i*width+j+1]:
			script, i = append(script, '-'), i+1
		default:
			script, j = append(script, '+'), j+1
		}
	}
	return script
}
