package overview

import (
	"slices"
	"strings"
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

	Reason        string // why it cannot: blocked, future, pending, none, early, late or gap
	BlockedBy     *backuptypes.Blocker
	Before, After time.Time // the nearest times that can be restored; zero if there is none
}

// way is one way to restore a time. There are several if several clusters or histories contain it.
type way struct {
	period
	Other    bool     // the backups are those of another cluster
	Idle     bool     // the time is after Until, but the cluster has written nothing in between
	Codes    []string // IDs of the recovery codes that the commands need
	Identity bool     // some of the backups have no recovery code
	Unopened bool     // the listing has not opened all incremental backups that the restore reads

	Command, Drill string
}

func (s *section) answer(r *web.Request) (web.View, error) {
	at, err := time.Parse(time.RFC3339, r.FormValue("at"))
	if err != nil {
		return web.View{}, web.Invalid("the time is malformed", "enter it in the form on the Backups page")
	}
	c, err := s.currentListing(r, at)
	if err != nil {
		return web.View{}, err
	}
	return slowView(c, "The answer", func(l *listing) web.View {
		a := l.answer(at.In(r.Location), time.Now())
		if a.Reason == "pending" {
			return web.View{Template: "answer", Data: a, Refresh: statusEvery}
		}
		return web.View{Template: "answer", Data: a, Refresh: backupsEvery}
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
			if p.End.After(a.Before) && !p.BlockedBy.Blocks(p.Until) {
				a.Before = p.End
			}
		case at.Before(p.From):
			nearer := a.After.IsZero() || p.From.Before(a.After)
			if nearer && !p.BlockedBy.Blocks(p.From) {
				a.After = p.From
			}
		case p.BlockedBy.Blocks(at):
			a.BlockedBy = p.BlockedBy
		default:
			a.Ways = append(a.Ways, l.way(p, at))
		}
	}
	switch {
	case len(a.Ways) > 0:
	case a.BlockedBy != nil:
		a.Reason = "blocked"
	case at.After(now):
		a.Reason = "future"
	case awaits(&l.status, at):
		a.Reason = "pending"
	case len(l.periods) == 0:
		a.Reason = "none"
	case !slices.ContainsFunc(l.periods, func(p period) bool { return at.After(p.End) }):
		a.Reason = "early"
	case !slices.ContainsFunc(l.periods, func(p period) bool { return at.Before(p.From) }):
		a.Reason = "late"
	default:
		a.Reason = "gap"
	}
	return a
}

// way returns the commands that restore a time of p. They take no connection flags, because they
// read the destination directly.
func (l *listing) way(p period, at time.Time) way {
	w := way{period: p, Other: p.Cluster != l.Current, Idle: at.After(p.Until)}
	if w.Idle {
		at = p.Until
	}
	w.Unopened = !l.Unopened.IsZero() && !l.Unopened.Before(p.base(at))

	words := []string{"holdfast", "restore", l.source, "--at", at.Format(time.RFC3339Nano)}
	if len(l.Clusters) > 1 {
		words = append(words, "--cluster", p.Cluster)
	}
	if len(l.Cluster(p.Cluster).Histories) > 1 || p.Competing {
		words = append(words, "--history", p.History.String())
	}

	codes := l.codes(p, at)
	w.Identity = slices.Contains(codes, "")
	w.Codes = slices.DeleteFunc(codes, func(id string) bool { return id == "" })
	if w.Identity {
		words = append(words, "--identity", "identity.txt", "--signed-by", "SIGNER")
	}
	if w.Identity || len(w.Codes) > 1 { // Otherwise the command asks for the code.
		for _, id := range w.Codes {
			words = append(words, "--code-file", codeFile(id))
		}
	}

	w.Command = shell.Join(slices.Concat(words, []string{"--data-dir", "restored.data"})...)
	w.Drill = shell.Join(slices.Concat(words, []string{"--drill", "--data-dir", "drill.data"})...)
	return w
}

// base returns the time of the full backup from which a restore of the time at starts.
func (p period) base(at time.Time) time.Time {
	base := p.From
	for _, r := range p.Ranges {
		for _, f := range r.Full {
			if !f.Time.After(at) {
				base = f.Time
			}
		}
	}
	return base
}

// codeFile returns a portable file name for a recovery code. The ID comes from the destination, so it
// must not choose the directory.
func codeFile(id string) string {
	return strings.NewReplacer(":", "-", "/", "-", `\`, "-").Replace(id) + ".code"
}

// codes is like Listing.Codes, but includes a code that is too new for the listing. Its first backup
// may exist when the command runs.
func (l *listing) codes(p period, at time.Time) []string {
	codes := l.Codes(p.Period, at)
	readsCurrent := p.Cluster == l.Current || slices.Contains(l.Cluster(p.Cluster).Later, l.Current)
	if active := l.status.Recovery.Code; readsCurrent && active != "" && !slices.Contains(codes, active) {
		codes = append(codes, active)
	}
	return codes
}
