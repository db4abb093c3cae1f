package access

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/console/web"
)

// pageSize is the number of rows on a page.
const pageSize = 100

// paged is one page of a list. It has the fields that the template "pager" needs.
type paged[T any] struct {
	Rows                           []T
	Summary, First, Previous, Next string
}

// paginate returns the page of all that the query parameter param selects.
func paginate[T any](r *web.Request, param string, all []T, one, many string) paged[T] {
	number, _ := strconv.Atoi(r.Form.Get(param))
	number = max(1, min(number, (len(all)+pageSize-1)/pageSize))
	begin, end := (number-1)*pageSize, min(number*pageSize, len(all))
	p := paged[T]{Rows: all[begin:end], Summary: web.Plural(int64(len(all)), one, many)}
	link := func(number int) string {
		query := maps.Clone(r.Form)
		query.Set(param, strconv.Itoa(number))
		return strings.TrimPrefix(r.URL.Path, "/") + "?" + query.Encode()
	}
	if len(all) > pageSize {
		p.Summary = fmt.Sprintf("%s to %s of %s", web.Count(int64(begin+1)), web.Count(int64(end)), p.Summary)
	}
	if number > 1 {
		p.First = link(1)
		p.Previous = link(number - 1)
	}
	if end < len(all) {
		p.Next = link(number + 1)
	}
	return p
}

// contains reports whether any of fields contains the text of a filter, ignoring case.
func contains(filter string, fields ...string) bool {
	filter = strings.ToLower(strings.TrimSpace(filter))
	return slices.ContainsFunc(fields, func(field string) bool { return strings.Contains(strings.ToLower(field), filter) })
}

// excerpt is the beginning of a list, for a table cell.
type excerpt struct {
	Items []string
	More  int
}

// brief returns an excerpt of items.
func brief(items []string) excerpt {
	const shown = 3
	if len(items) <= shown+1 {
		return excerpt{Items: items}
	}
	return excerpt{items[:shown], len(items) - shown}
}

// operands returns the last arguments of a command, so that none of them is read as a flag.
func operands(words ...string) []string {
	if slices.ContainsFunc(words, func(word string) bool { return strings.HasPrefix(word, "-") }) {
		return append([]string{"--"}, words...)
	}
	return words
}

// flags returns the arguments for pairs of a flag and its value, without those whose value is empty.
func flags(pairs ...string) (args []string) {
	for pair := range slices.Chunk(pairs, 2) {
		if pair[1] != "" {
			args = append(args, pair...)
		}
	}
	return args
}
