package httpapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// volatile lists the text that differs between runs, in the order of replacement.
var volatile = []struct {
	pattern *regexp.Regexp
	with    string
}{
	{regexp.MustCompile(`(?s)-----BEGIN ([A-Z ]+)-----.*?-----END [A-Z ]+-----\n`), "<$1>"},
	{regexp.MustCompile(`\d{4}-\d\d-\d\d([T ][\d:.]+(Z| UTC|[+-]\d\d:\d\d)?)?|\w{3}, \d\d \w{3} \d{4} [\d:]+ GMT`), "<time>"},
	{regexp.MustCompile(`(^|[\s:'"(])/[\w./-]*/holdfast\d+[\w./-]*`), "$1<path>"},
	{regexp.MustCompile(`^[\w+/-]{40,}=*$|^[\w+/]{14,}=+$`), "<id>"},
	{regexp.MustCompile(`127\.0\.0\.1:\d+`), "<address>"},
	{regexp.MustCompile(`\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b|[\w-]{40,}|\b[0-9a-f]{8,}\b`), "<id>"},
	{regexp.MustCompile(`local:(\S+ \(uid \d+\)|uid \d+)`), "local:<user>"},
	{regexp.MustCompile(`feature level \d+`), "feature level #"},
	{regexp.MustCompile(`^(GET|POST) /\S+ is not available`), "<route> is not available"},
}

var (
	// stableNumbers lists the numeric fields whose values are recorded.
	stableNumbers = strings.Fields("kind generation every log keep uses records done checked min-rsa-bits version")
	// randomFields lists the fields whose text is random, or depends on the build or the host.
	randomFields = strings.Fields("code index ticket nonce checkpoint version protects")
	// lateFields lists the fields that a background task adds.
	lateFields = strings.Fields("lastUsed indexing progress crl delta")
)

func normalizeText(text string) string {
	for _, v := range volatile {
		text = v.pattern.ReplaceAllString(text, v.with)
	}
	return text
}

// normalize returns the status, the headers and the body on one line, without volatile values.
func (r response) normalize(caller string, omit []string) string {
	if r.status == 0 {
		return "no response"
	}
	words := []string{strconv.Itoa(r.status)}
	for _, name := range slices.Sorted(maps.Keys(r.header)) {
		switch value := r.header.Get(name); name {
		case "Date", "Content-Length", "X-Content-Type-Options":
		case "Content-Type":
			words = append(words, strings.NewReplacer("application/", "", "/plain; charset=utf-8", "").Replace(value))
		case "Allow", "Cache-Control", "Holdfast-Current":
			words = append(words, "["+name+": "+value+"]")
		default:
			words = append(words, "["+name+"]")
		}
	}
	body := normalizeBody(r, omit)
	if r.status != http.StatusOK { // callers that are refused for the same reason share a line
		body = strings.ReplaceAll(body, "'"+caller+"'", "<caller>")
	}
	return strings.TrimSpace(strings.Join(append(words, body), " "))
}

func normalizeBody(r response, omit []string) string {
	var values []string
	decoder := json.NewDecoder(bytes.NewReader(r.body))
	decoder.UseNumber()
	for text := bytes.TrimSpace(r.body); len(text) > 1 && (text[0] == '{' || text[0] == '['); {
		var v any
		if decoder.Decode(&v) != nil {
			return strings.Join(values, " ")
		}
		values = append(values, normalizeJSON("", v, omit))
	}
	if media := r.header.Get("Content-Type"); len(r.body) > 0 && (media == "application/octet-stream" || !utf8.Valid(r.body)) {
		return "<binary>"
	}
	return strings.Join(strings.Fields(normalizeText(string(r.body))), " ")
}

// normalizeJSON sorts arrays and removes their duplicates, because most are ordered by random IDs.
func normalizeJSON(field string, v any, omit []string) string {
	var parts []string
	switch v := v.(type) {
	case map[string]any:
		for name, value := range v {
			if !slices.Contains(omit, name) && !slices.Contains(lateFields, name) {
				parts = append(parts, normalizeText(name)+":"+normalizeJSON(name, value, omit))
			}
		}
		slices.Sort(parts)
		return "{" + strings.Join(slices.Compact(parts), " ") + "}"
	case []any:
		for _, value := range v {
			parts = append(parts, normalizeJSON(field, value, omit))
		}
		slices.Sort(parts)
		return "[" + strings.Join(slices.Compact(parts), " ") + "]"
	case string:
		if v != "" && slices.Contains(randomFields, field) {
			return `"<id>"`
		}
		return strconv.Quote(normalizeText(v))
	case json.Number:
		if !slices.Contains(stableNumbers, field) {
			return "#"
		}
	case nil:
		return "null"
	}
	return fmt.Sprint(v)
}
