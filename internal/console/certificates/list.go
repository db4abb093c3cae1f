package certificates

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/console/web"
)

// searchCalls is the number of bounded scans after which a search asks the user to continue.
const searchCalls = 4

// windowTab is a window in the list's toolbar.
type windowTab struct {
	Window pkitypes.Window
	Title  string
	Empty  string   // what the page says if the window has no certificates
	flags  []string // of `holdfast cert list`
}

func windowTabs() []windowTab {
	return []windowTab{
		{pkitypes.WindowWeek, "This week", "No certificates expire within 7 days", []string{"--expiring", "7d"}},
		{pkitypes.WindowMonth, "30 days", "No certificates expire within 30 days", []string{"--expiring", "30d"}},
		{pkitypes.WindowValid, "Valid", "No valid certificates", []string{"--status", "valid"}},
		{pkitypes.WindowExpired, "Expired", "No expired certificates", []string{"--status", "expired"}},
		{pkitypes.WindowRevoked, "Revoked", "No revoked certificates", []string{"--status", "revoked"}},
		{pkitypes.WindowAll, "All", "No certificates", nil},
	}
}

// listPage is the data of the template "list".
type listPage struct {
	pkitypes.CertificatePage
	Query   pkitypes.CertificateQuery
	Tabs    []windowTab
	Current windowTab
	CAs     []string
}

// URL returns the address of the list with the current filters and the given window and position.
func (p listPage) URL(window pkitypes.Window, from string) string {
	unrenewed := ""
	if p.Query.Unrenewed && window != pkitypes.WindowRevoked {
		unrenewed = "1"
	}
	return web.URL("certificates", "window", string(window), "ca", p.Query.Authority, "q", p.Query.Search, "unrenewed", unrenewed, "from", from)
}

// Count returns the number of certificates in a window.
func (p listPage) Count(window pkitypes.Window) pkitypes.WindowCount { return p.Counts[window] }

// Summary describes the extent of the page.
func (p listPage) Summary() string {
	shown, total := int64(len(p.Certificates)), p.Counts[p.Query.Window].All
	if p.Query.Unrenewed {
		total = p.Counts[p.Query.Window].Unrenewed
	}
	switch {
	case p.Query.Search != "" && p.Next != "":
		return web.Plural(shown, "match", "matches") + " on this page. The search continues on the next page."
	case p.Query.Search != "":
		return web.Plural(shown, "match", "matches")
	case shown < int64(total):
		return web.Count(shown) + " of " + web.Plural(int64(total), "certificate", "certificates")
	}
	return web.Plural(shown, "certificate", "certificates")
}

// Command returns the words of the equivalent command. Its --name matches only whole names, so a
// search appears in the command only if the search is a whole name of a listed certificate.
func (p listPage) Command() []string {
	words := []string{"cert", "list"}
	if p.Query.Authority != "" {
		words = append(words, p.Query.Authority)
	}
	words = append(words, p.Current.flags...)
	if name := p.Query.Search; name != "" && slices.ContainsFunc(p.Certificates, func(c pkitypes.ListedCertificate) bool {
		return c.CommonName == name || slices.Contains(c.Names, name)
	}) {
		words = append(words, "--name", name)
	}
	return words
}

// Grep returns the end of a pipeline that applies a search which Command omits.
func (p listPage) Grep() string {
	if p.Query.Search == "" || slices.Contains(p.Command(), "--name") {
		return ""
	}
	return " | " + shell.Join("grep", "-iF", "-e", p.Query.Search)
}

func list(r *web.Request) (web.View, error) {
	p := listPage{Tabs: windowTabs(), Query: pkitypes.CertificateQuery{
		Window: cmp.Or(pkitypes.Window(r.FormValue("window")), pkitypes.WindowValid), Authority: baseName(r.FormValue("ca")),
		Search: strings.TrimSpace(r.FormValue("q")), Unrenewed: r.FormValue("unrenewed") != "", From: r.FormValue("from"), Limit: pageRows,
	}}
	at := slices.IndexFunc(p.Tabs, func(t windowTab) bool { return t.Window == p.Query.Window })
	if at < 0 {
		return web.View{}, web.Invalid("the address contains an unknown window", "open Certificates from the navigation")
	}
	p.Current = p.Tabs[at]
	ctx, cancel := r.Brief()
	defer cancel()
	all, err := readAuthorities(ctx, r)
	if err != nil {
		return web.View{}, err
	}
	for _, i := range all {
		if i.Name == baseName(i.Name) {
			p.CAs = append(p.CAs, i.Name)
		}
	}
	slices.Sort(p.CAs)
	if p.CertificatePage, err = readPage(ctx, r, p.Query); err != nil {
		return web.View{}, err
	}
	v := web.View{Template: "list", Title: "Certificates", Data: p}
	switch {
	case p.Indexing != nil:
		v.Refresh = refreshIndex
	case p.Query.Search == "": // a search is a scan, which only the user repeats
		v.Refresh = refreshIdle
	}
	return v, nil
}

// readPage reads up to q.Limit certificates. A search may need several calls.
func readPage(ctx context.Context, r *web.Request, q pkitypes.CertificateQuery) (pkitypes.CertificatePage, error) {
	out := pkitypes.CertificatePage{Next: q.From}
	for range searchCalls {
		rest := q
		rest.From, rest.Limit = out.Next, q.Limit-len(out.Certificates)
		page, err := api.ListCertificates.Call(ctx, r.Cluster, rest)
		if err != nil || page.Indexing != nil {
			return page, err
		}
		out.Certificates, out.Next, out.Counts = append(out.Certificates, page.Certificates...), page.Next, page.Counts
		if out.Next == "" || len(out.Certificates) >= q.Limit {
			break
		}
	}
	return out, nil
}

// expiring serves the part of the overview that lists the next certificates that need a renewal.
func expiring(r *web.Request) (web.View, error) {
	ctx, cancel := r.Brief()
	defer cancel()
	page, err := readPage(ctx, r, pkitypes.CertificateQuery{Window: pkitypes.WindowValid, Unrenewed: true, Limit: 5})
	v := web.View{Template: "expiring", Data: page, Refresh: 3 * refreshIdle}
	if page.Indexing != nil {
		v.Refresh = refreshIndex
	}
	return v, err
}
