package web

import (
	"context"
	"html/template"
	"net/http"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
)

// shellData is the data of the template "shell". It must not contain anything from the cluster,
// because the shell is served without authentication.
type shellData struct {
	Base   string
	Agent  bool
	Groups []linkGroup
}

type linkGroup struct {
	Title string
	Links []Link
}

func newShell(o Options) shellData {
	d := shellData{Base: o.Base, Agent: o.Agent}
	for _, s := range o.Sections {
		for _, l := range s.Links {
			if n := len(d.Groups); n == 0 || d.Groups[n-1].Title != l.Group {
				d.Groups = append(d.Groups, linkGroup{Title: l.Group})
			}
			last := &d.Groups[len(d.Groups)-1]
			last.Links = append(last.Links, l)
		}
	}
	return d
}

// Delays until the navigation follows a change of permissions.
const (
	navigationRefresh = 10 * time.Second
	rejectedRefresh   = time.Minute // each use of an invalid token is an audit event
)

// entry is a link of the navigation, as one user sees it.
type entry struct {
	Path    string
	Offered bool
}

// navigation returns the entries of the navigation in their order.
func (s *Site) navigation(r *Request) []entry {
	var addresses []address
	for _, section := range s.o.Sections {
		for _, l := range section.Links {
			addresses = append(addresses, address{http.MethodGet, l.Path})
		}
	}

	reasons := r.beyond(addresses)
	entries := make([]entry, len(addresses))
	for i, a := range addresses {
		entries[i] = entry{Path: a.url, Offered: reasons[a] == ""}
	}
	return entries
}

// home leads to the first page that the user may use, or else to the first page.
func (s *Site) home(r *Request) (View, error) {
	entries := s.navigation(r)
	for _, e := range entries {
		if e.Offered {
			return View{Redirect: e.Path}, nil
		}
	}
	return View{Redirect: entries[0].Path}, nil
}

// identity serves the parts of the shell that depend on the user.
func (s *Site) identity(r *Request) (View, error) {
	data := struct {
		Options
		Entries []entry
	}{s.o, s.navigation(r)}

	v := View{Template: "identity", Data: data, Refresh: navigationRefresh}
	if r.rejected {
		v.Refresh = rejectedRefresh
	}
	return v, nil
}

// checkToken refuses a token that the agent does not know. It accepts one that the agent cannot check,
// so that an outage prevents no login.
func checkToken(r *Request) (View, error) {
	ctx, cancel := context.WithTimeout(r.Context(), askTimeout)
	defer cancel()

	_, err := r.Consul.Get(ctx, "/v1/holdfast/permitted", nil, new([]bool))
	if err != nil && strings.HasPrefix(fault.From(err).Reason, "ACL not found") {
		return View{}, Invalid("the ACL token does not exist, or has expired", "enter a token's secret ID, not its accessor ID")
	}
	return View{}, nil
}

// icons maps names to the outlines of icons on a grid of 16 by 16.
var icons = map[string]string{
	"overview":    "M1.5 8.5h3l2-5.5 3 10 2-4.5h3",
	"backup":      "M2.5 8a5.5 5.5 0 1 0 1.7-4L2.5 5.6M2.5 2.6v3h3M8 5.2V8l2 1.3",
	"usage":       "M3 13.5V8.5M8 13.5v-11M13 13.5V6",
	"store":       "M2.5 4c0-2.7 11-2.7 11 0s-11 2.7-11 0v8c0 2.7 11 2.7 11 0V4M2.5 8c0 2.7 11 2.7 11 0",
	"list":        "M2.5 3.5h2M2.5 8h2M2.5 12.5h2M7 3.5h6.5M7 8h6.5M7 12.5h6.5",
	"service":     "M8 1.8l5.5 3.1v6.2L8 14.2l-5.5-3.1V4.9zM2.7 5L8 8l5.3-3M8 8v6",
	"node":        "M2 3h12v4H2zM2 9h12v4H2zM4.5 5h.5M4.5 11h.5",
	"lock":        "M3.5 7h9v6.5h-9zM5.5 7V5a2.5 2.5 0 0 1 5 0v2",
	"certificate": "M8 2a3.8 3.8 0 1 0 0 7.6A3.8 3.8 0 0 0 8 2M5.6 9l-.8 5L8 12.4l3.2 1.6-.8-5",
	"tree":        "M6 2h4v3.5H6zM2 10.5h4V14H2zM10 10.5h4V14h-4zM8 5.5V8M4 10.5V8h8v2.5",
	"user":        "M8 2.2a2.7 2.7 0 1 0 0 5.4 2.7 2.7 0 0 0 0-5.4M2.8 13.8c.4-5 10-5 10.4 0",
	"log":         "M3.5 1.8h6l3 3v9.4h-9zM6 8h4M6 11h4",
	"folder":      "M1.8 3.5h4.4l1.5 1.7h6.5v7.5H1.8z",
	"file":        "M3.5 1.8h6l3 3v9.4h-9zM9.5 1.8v3h3",
	"search":      "M7 2.5a4.5 4.5 0 1 0 0 9 4.5 4.5 0 0 0 0-9M10.4 10.4L14 14",
	"copy":        "M5.5 5.5h8v8h-8zM10.5 3.2v-.7h-8v8h.7",
	"ok":          "M8 1.8a6.2 6.2 0 1 0 0 12.4A6.2 6.2 0 0 0 8 1.8M5.3 8.2l1.9 1.9 3.5-4",
	"warn":        "M8 2l6.5 11.5h-13zM8 6.5v3M8 11.4v.2",
	"bad":         "M8 1.8a6.2 6.2 0 1 0 0 12.4A6.2 6.2 0 0 0 8 1.8M5.8 5.8l4.4 4.4M10.2 5.8l-4.4 4.4",
	"info":        "M8 1.8a6.2 6.2 0 1 0 0 12.4A6.2 6.2 0 0 0 8 1.8M8 7.5V11M8 5v.2",
	"empty":       "M2 9l2-6h8l2 6v4H2zM2 9h3.5l1 1.8h3l1-1.8H14",
	"theme":       "M8 1.8a6.2 6.2 0 1 0 0 12.4A6.2 6.2 0 0 0 8 1.8v12.4M8 5.5h5.5M8 8h6M8 10.5h5.5",
}

// icon returns a decorative icon.
func icon(name string) template.HTML {
	return template.HTML(`<svg class="icon" viewBox="0 0 16 16" aria-hidden="true"><path d="` + icons[name] + `"/></svg>`)
}
