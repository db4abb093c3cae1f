package cmdutil

import (
	"errors"
	"strconv"
	"strings"
	"testing"
)

func TestTableQuotesUnprintableValues(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"a\x1b[2Kb", "a\nforged", "a\tb", "a\rb", "a\xffb", "a\u202eb", "a\u009bb", "a\fb"} {
		var out strings.Builder
		table := NewTable(&out)
		table.Row("row", name)
		table.Field("field", "%s, %02d", name, 7)
		table.Printf("%s\t%v\n", "Zoë", errors.New(name))
		want := strings.ReplaceAll("row    NAME\nfield  NAME, 07\nZoë    NAME\n", "NAME", strconv.Quote(name))
		if err := table.Flush(); err != nil || out.String() != want {
			t.Errorf("got %q, %v; want %q", &out, err, want)
		}
	}
}
