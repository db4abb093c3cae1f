package services

import (
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/console/web"
)

// pageSize is the number of rows on a page.
const pageSize = 100

// pager is the data of the template "pager".
type pager struct{ Summary, First, Previous, Next string }

// with returns the URL of r with one parameter changed. An empty value removes the parameter. A
// change of any parameter other than the page number leads to the first page.
func with(r *web.Request, name, value string) string {
	query := url.Values{}
	maps.Copy(query, r.Form)
	query.Del("page")
	if query.Del(name); value != "" {
		query.Set(name, value)
	}
	return strings.TrimSuffix(strings.TrimPrefix(r.URL.Path, "/")+"?"+query.Encode(), "?")
}

// paginate returns the rows on the requested page, or on the last page if the list has shrunk.
func paginate[T any](r *web.Request, rows []T) ([]T, pager) {
	if len(rows) <= pageSize {
		return rows, pager{}
	}
	page, _ := strconv.Atoi(r.Form.Get("page")) // an invalid number selects the first page
	page = min(max(page, 1), (len(rows)-1)/pageSize+1)
	from, to := (page-1)*pageSize, min(page*pageSize, len(rows))
	p := pager{Summary: fmt.Sprintf("%s–%s of %s", web.Count(int64(from+1)), web.Count(int64(to)), web.Count(int64(len(rows))))}
	if page > 1 {
		p.First = with(r, "page", "")
		p.Previous = with(r, "page", strconv.Itoa(page-1))
	}
	if to < len(rows) {
		p.Next = with(r, "page", strconv.Itoa(page+1))
	}
	return rows[from:to], p
}

// search is the text of a filter field.
type search string

func searchOf(r *web.Request) search { return search(strings.TrimSpace(r.Form.Get("q"))) }

// matches reports whether each word of the search occurs in one of the texts, in any case.
// It ignores the end of a long search, because it is called for every row.
func (s search) matches(texts ...string) bool {
	for word := range strings.FieldsSeq(strings.ToLower(web.Truncate(string(s), 256))) {
		if !slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(strings.ToLower(text), word) }) {
			return false
		}
	}
	return true
}

// segment is one choice of the filter by state.
type segment struct {
	Title, URL string
	Count      int
	Current    bool
}

// byState returns the rows in the requested state, and the choices of the filter.
func byState[T any](r *web.Request, rows []T, stateOf func(T) state) ([]T, []segment) {
	wanted, counts := r.Form.Get("state"), map[string]int{}
	var kept []T
	for _, row := range rows {
		name := stateOf(row).param()
		if counts[name]++; wanted == "" || wanted == name {
			kept = append(kept, row)
		}
	}
	segments := []segment{{Title: "All", URL: with(r, "state", ""), Count: len(rows), Current: wanted == ""}}
	for _, s := range []state{critical, warning, maintenance, passing, unchecked} {
		if name := s.param(); counts[name] > 0 || wanted == name {
			segments = append(segments, segment{s.String(), with(r, "state", name), counts[name], wanted == name})
		}
	}
	return kept, segments
}

// listing is one page of a list with a filter by text and by state.
type listing[T any] struct {
	Rows     []T
	Query    search
	State    string
	Segments []segment
	Pager    pager
}

// list filters rows, sorts them with the worst state first and otherwise keeps their order, and
// returns the requested page.
func list[T any](r *web.Request, rows []T, stateOf func(T) state, texts func(T) []string) listing[T] {
	l := listing[T]{Query: searchOf(r), State: r.Form.Get("state")}
	rows = slices.DeleteFunc(slices.Clone(rows), func(row T) bool { return l.Query != "" && !l.Query.matches(texts(row)...) })
	rows, l.Segments = byState(r, rows, stateOf)
	slices.SortStableFunc(rows, func(a, b T) int { return int(max(stateOf(b), passing) - max(stateOf(a), passing)) })
	l.Rows, l.Pager = paginate(r, rows)
	return l
}

// firstOf returns the first n texts, and restOf the number of the others.
func firstOf(n int, texts []string) []string { return texts[:min(n, len(texts))] }

func restOf(n int, texts []string) int { return max(len(texts)-n, 0) }

// pairs returns the entries of metadata that have a value, as sorted KEY=VALUE texts.
func pairs(meta map[string]string) (texts []string) {
	for _, key := range slices.Sorted(maps.Keys(meta)) {
		if meta[key] != "" {
			texts = append(texts, key+"="+meta[key])
		}
	}
	return texts
}
