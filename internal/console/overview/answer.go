package overview

import (
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/console/web"
)

// answer tells whether a time can be restored.
type answer struct {
	Local, UTC string // the time in question
	Checked    time.Time
	Ways       []way // empty if the time cannot be restored; the first is preferred

	Reason        string    // why it cannot: future, none, early, late or gap
	Before, After time.Time // the nearest times that can be restored; zero if there is none
}

// way is one way to restore a time. There are several if several clusters or histories contain it.
type way struct {
	period
	Other   bool // the backups are those of another cluster
	Idle    bool // the time is after Until, but the cluster has written nothing in between
	Codes   []string
	Command string
}

func (s *section) answer(r *web.Request) (web.View, error) {
	at, err := time.Parse(time.RFC3339, r.FormValue("at"))
	if err != nil {
		return web.View{}, web.Invalid("the time is malformed", "enter it in the form on the Backups page")
	}
	return slowView(s.currentListing(r, at), "The answer", func(l *listing) web.View {
		return web.View{Template: "answer", Data: l.answer(at.In(r.Location), time.Now())}
	}), nil
}

func (l *listing) answer(at, now time.Time) answer {
	const clock = "15:04:05.999"
	a := answer{Local: at.Format("Monday, 2 January 2006, " + clock + " MST"), Checked: l.Checked}
	if _, offset := at.Zone(); offset != 0 {
		a.UTC = at.UTC().Format("2006-01-02 " + clock + " UTC")
	}
	for _, p := range l.periods {
		switch {
		case at.After(p.End):
			if p.End.After(a.Before) {
				a.Before = p.End
			}
		case at.Before(p.From):
			if a.After.IsZero() || p.From.Before(a.After) {
				a.After = p.From
			}
		default:
			a.Ways = append(a.Ways, l.way(p, at))
		}
	}
	switch {
	case len(a.Ways) > 0:
	case at.After(now):
		a.Reason = "future"
	case len(l.periods) == 0:
		a.Reason = "none"
	case a.Before.IsZero():
		a.Reason = "early"
	case a.After.IsZero():
		a.Reason = "late"
	default:
		a.Reason = "gap"
	}
	return a
}

// way returns the command that restores a time of p. The command takes no connection flags, because
// it reads the destination directly.
func (l *listing) way(p period, at time.Time) way {
	w := way{period: p, Other: p.Cluster != l.Current, Idle: at.After(p.Until)}
	if w.Idle {
		at = p.Until
	}
	words := []string{"holdfast", "restore", l.source, "--at", at.Format(time.RFC3339Nano)}
	if len(l.Clusters) > 1 {
		words = append(words, "--cluster", p.Cluster)
	}
	if slices.ContainsFunc(l.Clusters, func(c backuptypes.ListedCluster) bool { return c.ID == p.Cluster && len(c.Histories) > 1 }) {
		words = append(words, "--history", p.History.String())
	}
	w.Command = shell.Join(append(words, "--data-dir", "restored.data")...)
	for _, r := range p.Needs(at) {
		if r.Code != "" && !slices.Contains(w.Codes, r.Code) {
			w.Codes = append(w.Codes, r.Code)
		}
	}
	return w
}
