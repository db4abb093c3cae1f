package agentapi

import (
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/store/catalog"
)

// headerPage asks for one page of a KV listing. A server that ignores the header returns the
// complete listing, from which the agent cuts the same page.
const headerPage = "Holdfast-Page"

// maxPageHeader keeps a request within the server's limit for headers.
const maxPageHeader = 8 << 10

// encodePage returns the value of headerPage, or "" if the request is sent without the header.
func encodePage(q *catalog.Query) string {
	if !q.Paged() {
		return ""
	}
	if value := strconv.Itoa(q.Limit) + ":" + url.QueryEscape(q.From); len(value) <= maxPageHeader {
		return value
	}
	return ""
}

// decodePage is the inverse of encodePage. The limit is 0 if the header is absent or invalid.
func decodePage(h http.Header) (limit int, from string) {
	number, escaped, ok := strings.Cut(h.Get(headerPage), ":")
	if !ok {
		return 0, ""
	}
	limit, _ = strconv.Atoi(number)
	from, err := url.QueryUnescape(escaped)
	if err != nil || limit < 1 || limit > catalog.MaxLimit {
		return 0, ""
	}
	return limit, from
}
