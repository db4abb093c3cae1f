// Package overview contains the console's pages for the health of the cluster and for its backups.
//
// The pages make no assessment of their own. The verdict is that of `holdfast status`, and the
// restorable times come from the restore plan. The charts sample a member's metrics whenever a
// browser asks for them, so nothing runs while no page is open.
package overview

import (
	"embed"
	"html/template"
	"strings"
	"sync/atomic"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/console/web"
)

//go:embed *.html style.css
var files embed.FS

// section holds what the tabs of a console share. All tabs act for the same user, because the
// section is not part of the console of a Consul agent.
type section struct {
	status  shared[*admintypes.Status]
	sample  shared[sample]
	listing shared[*listing]
	opened  shared[*listing] // for a question about a time, which justifies opening the incremental backups
	check   shared[*backuptypes.Checked]
	history history

	problems atomic.Value // see checkedProblems
}

// New returns the section.
func New() web.Section {
	s := new(section)
	return web.Section{
		Links: []web.Link{
			{Title: "Overview", Path: "overview", Icon: "overview", Badge: "overview/badge"},
			{Title: "Backups", Path: "backups", Icon: "backup"},
		},
		Files: files,
		Funcs: template.FuncMap{"choices": choices, "remedy": remedyOf, "moment": backupplan.Moment, "interval": interval, "every": every},
		Routes: map[string]web.Handler{
			"GET /overview":         s.overview,
			"GET /overview/badge":   s.badge,
			"GET /overview/charts":  s.charts,
			"GET /overview/expiry":  s.expiry,
			"GET /overview/backups": s.backupSummary,
			"GET /backups":          s.backups,
			"GET /backups/answer":   s.answer,
			"GET /backups/check":    s.backupCheck,
			"GET /backups/schedule": s.schedule,
			"GET /backups/timeline": s.timeline,
		},
	}
}

func choices(remedy string) []string { return strings.Split(remedy, "\n") }

// phrase is a part of a remedy.
type phrase struct {
	Text          string
	Code, Command bool
}

// remedyOf splits a remedy at its backquotes. Its commands stay within their sentences, because
// many of them are safe only under the condition that precedes them.
func remedyOf(text string) (phrases []phrase) {
	if strings.Count(text, "`")%2 != 0 {
		return []phrase{{Text: web.Capital(text)}}
	}
	for i, part := range strings.Split(web.Capital(text), "`") {
		code := i%2 == 1
		phrases = append(phrases, phrase{Text: part, Code: code, Command: code && strings.HasPrefix(part, "holdfast ")})
	}
	return phrases
}
