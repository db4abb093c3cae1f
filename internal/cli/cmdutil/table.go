package cmdutil

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
)

// Table prints aligned columns, and quotes every value that could control a terminal or forge a
// cell or a row. All commands print their tables through it. It is deliberately not an io.Writer,
// because a writer cannot tell the layout from the values.
type Table struct{ w *tabwriter.Writer }

// NewTable returns a table with two spaces between its columns.
func NewTable(w io.Writer) *Table { return NewTableWithGap(w, 2) }

// NewTableWithGap returns a table with the given number of spaces between its columns.
func NewTableWithGap(w io.Writer, gap int) *Table {
	return &Table{tabwriter.NewWriter(w, 0, 0, gap, ' ', 0)}
}

// layout is a format in which a tab ends a cell and a newline ends a row. The type is unexported, so
// other packages can pass only constants.
type layout string

// Printf adds text to the table, and passes each formatted value through Printable.
func (t *Table) Printf(format layout, values ...any) { t.printf(string(format), values) }

// Row adds a row.
func (t *Table) Row(cells ...string) {
	safe := make([]string, len(cells))
	for i, cell := range cells {
		safe[i] = Printable(cell)
	}
	fmt.Fprintln(t.w, strings.Join(safe, "\t"))
}

// Field adds a row that consists of a label and formatted text.
func (t *Table) Field(label, format string, values ...any) {
	t.Printf("%s\t", label)
	t.printf(Printable(format)+"\n", values)
}

// Flush aligns and writes the rows that were added since the last call.
func (t *Table) Flush() error { return t.w.Flush() }

func (t *Table) printf(format string, values []any) {
	safe := make([]any, len(values))
	for i, v := range values {
		safe[i] = printableValue{v}
	}
	fmt.Fprintf(t.w, format, safe...)
}

type printableValue struct{ value any }

// Format implements fmt.Formatter.
func (p printableValue) Format(f fmt.State, verb rune) {
	fmt.Fprint(f, Printable(fmt.Sprintf(fmt.FormatString(f, verb), p.value)))
}
