package web

import (
	"html/template"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"golang.org/x/net/html"

	"holdfast.dev/holdfast/internal/security/policy"
)

// Need returns the permissions without which an address is of no use. query is that of the address,
// and r is the request for the page that offers it.
type Need func(r *Request, query url.Values) Requirement

// Requirement is met if the user has all permissions in All, and one of those in Any, if it has any.
type Requirement struct{ All, Any []policy.Question }

// Needs maps a method and a path, such as "GET keys/edit", to its Need. A path that ends with a slash
// applies to all paths below it that have no entry.
type Needs map[string]Need

// For returns the Need of a path, or nil.
func (n Needs) For(method, path string) Need {
	need := n[method+" "+path]
	for need == nil {
		var ok bool
		if path, _, ok = strings.CutLast(path, "/"); !ok {
			break
		}
		need = n[method+" "+path+"/"]
	}
	return need
}

// address is a request that the user can make from a page. The URL is relative to the console's root.
type address struct{ method, url string }

// Offers reports whether the console would offer a link to the user.
func (r *Request) Offers(link string) bool {
	return len(r.beyond([]address{{http.MethodGet, link}})) == 0
}

// beyond returns the addresses that the user may not use, with the reasons.
func (r *Request) beyond(addresses []address) map[address]string {
	required := map[address]Requirement{}
	var questions []policy.Question
	for _, a := range addresses {
		path, rawQuery, _ := strings.Cut(a.url, "?")
		need := r.site.o.Needs.For(a.method, path)
		if _, seen := required[a]; seen || need == nil {
			continue
		}
		query, _ := url.ParseQuery(rawQuery) // the address reports a malformed query when it is used
		required[a] = need(r, query)
		questions = append(questions, required[a].All...)
		questions = append(questions, required[a].Any...)
	}

	refused := r.refusals(questions)
	isRefused := func(q policy.Question) bool { return refused[q] }
	isAllowed := func(q policy.Question) bool { return !refused[q] }

	reasons := map[address]string{}
	for a, need := range required {
		if i := slices.IndexFunc(need.All, isRefused); i >= 0 {
			reasons[a] = reasonFor(need.All[i])
		} else if len(need.Any) > 0 && !slices.ContainsFunc(need.Any, isAllowed) {
			reasons[a] = reasonFor(need.Any[0])
		}
	}
	return reasons
}

// piece is a token of a rendered view.
type piece struct {
	html.Token // empty for text
	raw        string
}

func (p piece) attribute(name string) (value string, ok bool) {
	for _, a := range p.Attr {
		if a.Key == name {
			return a.Val, true
		}
	}
	return "", false
}

func (p piece) hasClass(name string) bool {
	classes, _ := p.attribute("class")
	return slices.Contains(strings.Fields(classes), name)
}

// target returns the address that an element offers, or the zero address.
func (p piece) target() address {
	if method, _ := p.attribute("method"); method == "post" {
		action, _ := p.attribute("action")
		return address{http.MethodPost, action}
	}

	for _, name := range []string{"href", "data-src", "data-load", "data-download"} {
		if to, ok := p.attribute(name); ok {
			return address{http.MethodGet, to}
		}
	}
	return address{}
}

func piecesOf(markup string) (pieces []piece) {
	tokens := html.NewTokenizer(strings.NewReader(markup))
	for kind := tokens.Next(); kind != html.ErrorToken; kind = tokens.Next() {
		p := piece{raw: string(tokens.Raw())}
		if kind == html.StartTagToken || kind == html.EndTagToken {
			p.Token = tokens.Token()
		}
		pieces = append(pieces, p)
	}
	return pieces
}

// endOf returns the index of the tag that ends the element at the index start.
func endOf(pieces []piece, start int) int {
	depth := 0
	for i := start; i < len(pieces); i++ {
		switch p := pieces[i]; {
		case p.Data != pieces[start].Data:
		case p.Type == html.StartTagToken:
			depth++
		case depth == 1:
			return i
		default:
			depth--
		}
	}
	return start
}

// restrict removes from a rendered view what the user may not use, so that no template has to check
// permissions. Buttons, tabs and parts disappear. Other links keep their text, and a form keeps its fields,
// and both state the reason. This is a courtesy: only the cluster enforces permissions.
func (r *Request) restrict(markup string) string {
	pieces := piecesOf(markup)
	page := address{r.Method, strings.TrimPrefix(r.URL.RequestURI(), "/")}
	var offered []address
	for _, p := range pieces {
		if to := p.target(); to != (address{}) {
			offered = append(offered, to, page)
		}
	}
	reasons := r.beyond(offered)
	if len(reasons) == 0 {
		return markup
	}

	var out strings.Builder
	tabsEnd, formEnd := 0, 0 // of the latest tab bar, and of the latest form that the user may not submit
	for i := 0; i < len(pieces); i++ {
		p := pieces[i]
		if p.hasClass("tabs") {
			tabsEnd = endOf(pieces, i)
		}
		to := p.target()
		reason := reasons[to]
		if reason == "" && to.method == http.MethodPost {
			reason = reasons[page] // The page's address may say more than the form's.
		}
		if _, isPart := p.attribute("data-src"); isPart && reasons[page] != "" {
			reason = "" // The user has typed the page's address, and its parts explain the refusal.
		}
		reason = template.HTMLEscapeString(reason)

		switch {
		case i < formEnd && p.Type == html.StartTagToken && p.Data == "button":
			i = endOf(pieces, i)
		case reason == "":
			out.WriteString(p.raw)
		case to.method == http.MethodPost:
			formEnd = endOf(pieces, i)
			out.WriteString(p.raw)
			out.WriteString(`<p class="note" data-state="not-permitted">` + string(icon("lock")) + "<span>" + reason + "</span></p>")
		case p.Data == "a" && !p.hasClass("button") && i >= tabsEnd:
			classes, _ := p.attribute("class")
			out.WriteString(`<a class="` + template.HTMLEscapeString(classes) + `" aria-disabled="true" title="` + reason + `">`)
		default:
			i = endOf(pieces, i)
		}
	}
	return out.String()
}
