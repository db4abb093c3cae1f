package overview

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/console/web"
)

// Limits of the tables. `holdfast backup list` prints everything.
const (
	rowsPerPage = 50
	shownFiles  = 10
)

// backupsPage is the data of the template "backups". Its parts refresh themselves, so that a time
// such as "5m ago" is resolved only once.
type backupsPage struct {
	Status   backuptypes.Status
	Question string
	At       string // the question as an instant
	Mistake  string // why the question cannot be answered
	Zone     string
	Skip     int
}

func backupStatus(r *web.Request) (status backuptypes.Status, err error) {
	ctx, cancel := r.Brief()
	defer cancel()
	return api.BackupStatus.Call(ctx, r.Cluster, api.None{})
}

func (s *section) backups(r *web.Request) (web.View, error) {
	status, err := backupStatus(r)
	if err != nil {
		return web.View{}, err
	}
	if status.Schedule == nil {
		return web.View{Template: "backups-none", Title: "Backups", Data: status, Refresh: statusEvery}, nil
	}
	now := time.Now().Truncate(time.Second).In(r.Location)
	page := backupsPage{Status: status, Question: strings.TrimSpace(r.FormValue("at")), Zone: r.Location.String(), Skip: skipOf(r)}
	if page.Zone == "" {
		page.Zone = now.Format("UTC-07:00")
	}
	if page.Question != "" {
		switch target, err := backupplan.ParsePointInTime(page.Question, now); {
		case err != nil:
			page.Mistake = strings.Replace(err.Error(), "expected a revision, or a time", "enter a time", 1)
		case target.Revision != 0:
			page.Mistake = "a plain number is a revision, which the list of files cannot locate; enter a time such as 14:32"
		default:
			page.At = backupplan.Moment(target.Time)
		}
	}
	return web.View{Template: "backups", Title: "Backups", Data: page}, nil
}

// skipOf returns the number of rows on the previous pages.
func skipOf(r *web.Request) int {
	n, err := strconv.Atoi(r.FormValue("skip"))
	if err != nil {
		return 0
	}
	return max(n, 0)
}

func (s *section) schedule(r *web.Request) (web.View, error) {
	status, err := backupStatus(r)
	return web.View{Template: "schedule", Data: status, Refresh: backupsEvery / 2}, err
}

// interval formats a number of seconds exactly, in the largest unit that divides it.
func interval(seconds int64) string {
	switch {
	case seconds%86400 == 0:
		return web.Plural(seconds/86400, "day", "days")
	case seconds%3600 == 0:
		return web.Plural(seconds/3600, "hour", "hours")
	case seconds%60 == 0:
		return web.Plural(seconds/60, "minute", "minutes")
	}
	return web.Plural(seconds, "second", "seconds")
}

// every formats the interval of a schedule, such as "Every day" or "Every 5 seconds".
func every(seconds int64) string { return "Every " + strings.TrimPrefix(interval(seconds), "1 ") }

// timelinePart is the data of the template "timeline-part".
type timelinePart struct {
	*listing
	Drawing               *timeline
	Rows                  []row
	Sources               bool // the rows belong to several clusters or histories
	Total                 int
	First, Previous, Next string
	Full, Manual          excerpt[backuptypes.ListedFile]
	Unusable              excerpt[backuptypes.UnusableFile]
}

// excerpt is the beginning of a list of files.
type excerpt[T any] struct {
	Shown []T
	More  int
}

func firstFiles[T any](list []T) excerpt[T] {
	n := min(len(list), shownFiles)
	return excerpt[T]{list[:n], len(list) - n}
}

func newestFiles(list []backuptypes.ListedFile) excerpt[backuptypes.ListedFile] {
	return firstFiles(slices.SortedStableFunc(slices.Values(list), func(a, b backuptypes.ListedFile) int { return b.Time.Compare(a.Time) }))
}

func (s *section) timeline(r *web.Request) (web.View, error) {
	asked, _ := time.Parse(time.RFC3339, r.FormValue("at")) // without a valid time, there is no marker
	c, err := s.currentListing(r, asked)
	if err != nil {
		return web.View{}, err
	}
	return slowView(c, "The timeline", func(l *listing) web.View {
		clusters := slices.Clone(l.Clusters)
		slices.Reverse(clusters)
		slices.SortStableFunc(clusters, func(a, b backuptypes.ListedCluster) int { return l.rank(a.ID) - l.rank(b.ID) })
		rows := l.rows()
		var full []backuptypes.ListedFile
		for _, r := range rows {
			full = append(full, r.Full...)
		}
		part := timelinePart{
			listing: l, Drawing: newTimeline(l, clusters[:min(len(clusters), maxLanes)], asked, r.Location), Total: len(rows),
			Sources: slices.ContainsFunc(rows, func(r row) bool { return r.Cluster != l.Current || r.History != rows[0].History }),
			Full:    newestFiles(full), Manual: newestFiles(l.Manual), Unusable: firstFiles(l.Unusable),
		}
		skip := min(skipOf(r), len(rows))
		part.Rows = rows[skip:min(skip+rowsPerPage, len(rows))]
		if skip > 0 {
			part.First = web.URL("backups", "at", r.FormValue("at"))
			part.Previous = web.URL("backups", "at", r.FormValue("at"), "skip", strconv.Itoa(max(skip-rowsPerPage, 0)))
		}
		if next := skip + rowsPerPage; next < len(rows) {
			part.Next = web.URL("backups", "at", r.FormValue("at"), "skip", strconv.Itoa(next))
		}
		return web.View{Template: "timeline-part", Data: part, Refresh: refreshOf(c)}
	}), nil
}

// refreshOf returns the refresh interval of a timeline. An empty timeline awaits the first backup.
func refreshOf(c *call[*listing]) time.Duration {
	if len(c.value.periods) == 0 {
		return statusEvery
	}
	return backupsEvery
}

// summaryPart is the data of the template "backup-summary".
type summaryPart struct {
	Drawing     *timeline
	From, Until time.Time // zero if nothing can be restored
	Gaps        int
	BlockedBy   string // a file that prevents the restore of some times
	Listed      time.Time
}

// backupSummary shows the timeline of the current cluster on the overview.
func (s *section) backupSummary(r *web.Request) (web.View, error) {
	c, err := s.currentListing(r, time.Time{})
	if err != nil {
		return web.View{}, err
	}
	return slowView(c, "The timeline", func(l *listing) web.View {
		current := slices.DeleteFunc(slices.Clone(l.Clusters), func(c backuptypes.ListedCluster) bool { return c.ID != l.Current })
		part := summaryPart{Drawing: newTimeline(l, current, time.Time{}, r.Location), Listed: l.Checked}
		for _, r := range l.rows() {
			switch {
			case r.Cluster != l.Current:
			case r.Gap:
				part.Gaps++
			case r.BlockedBy != "":
				part.BlockedBy = r.BlockedBy
			default:
				if part.From = r.From; r.Until.After(part.Until) { // the oldest row is the last
					part.Until = r.Until
				}
			}
		}
		return web.View{Template: "backup-summary", Data: part, Refresh: refreshOf(c)}
	}), nil
}
