package backuptypes

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// History identifies the files of a cluster that are known to be parts of one log. Its upper 24
// bits count the histories at a destination, and its lower 32 bits are random. The files of earlier
// releases belong to history 0.
type History uint64

// Next returns the ID of a history that begins after h.
func (h History) Next(random uint32) History {
	return min(h>>32+1, 1<<24-1)<<32 | History(random)
}

// String returns the ID as 14 hexadecimal digits.
func (h History) String() string { return fmt.Sprintf("%014x", uint64(h)) }

// MarshalText implements encoding.TextMarshaler.
func (h History) MarshalText() ([]byte, error) { return []byte(h.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler. Leading zeros are optional.
func (h *History) UnmarshalText(text []byte) error {
	v, err := strconv.ParseUint(string(text), 16, 56)
	if err != nil {
		return fmt.Errorf("invalid history ID %q: expected 14 hexadecimal digits", text)
	}
	*h = History(v)
	return nil
}

// Gap is a part of a history that cannot be restored, although a later file shows that it existed.
type Gap struct {
	From       time.Time `json:"from"`
	Until      time.Time `json:"until"`
	FromIndex  uint64    `json:"fromIndex"`
	UntilIndex uint64    `json:"untilIndex"`
}

// ListQuery selects how thoroughly a destination is listed.
type ListQuery struct {
	// Quick trusts the names and sizes of the incremental backups within a range, instead of opening them.
	Quick bool `query:"quick"`
}

// Listing is the view of a plan that `holdfast backup list` prints.
type Listing struct {
	Destination string          `json:"destination"`
	Checked     time.Time       `json:"checked"`           // when the destination was listed
	Current     string          `json:"current,omitempty"` // ID of the cluster that served the request, if any
	Clusters    []ListedCluster `json:"clusters"`          // oldest first
	Manual      []ListedFile    `json:"manual"`            // manual backups
	Unusable    []UnusableFile  `json:"unusable"`
	// Unopened is set if there were too many incremental backups to open them all. Those up to this
	// time are known only by their names and sizes.
	Unopened time.Time `json:"unopened,omitzero"`
}

// ListedCluster is the listing of a Cluster.
type ListedCluster struct {
	ID           string          `json:"id"`
	Histories    []ListedHistory `json:"histories"`              // oldest first
	SupersededBy string          `json:"supersededBy,omitempty"` // the cluster that is in use instead
	// Later lists the clusters whose backups a restore of this cluster also needs, for their keys and revocations.
	Later []string `json:"later,omitempty"`
}

// ListedHistory is the listing of a History.
type ListedHistory struct {
	ID     History `json:"id"`
	Files  int     `json:"files"`
	Bytes  int64   `json:"bytes"`
	Ranges []Range `json:"ranges"`
	Gaps   []Gap   `json:"gaps"`
	// Hosts are the hosts that wrote the full backups and the last file, most recent first.
	Hosts []string `json:"hosts,omitempty"`
	// Competing means that copies or relatives of the cluster ran side by side, and no admin has chosen one.
	Competing bool `json:"competing,omitempty"`
	// BlockedBy is set if a restore of the ranges is refused, although their own files are usable.
	BlockedBy *Blocker `json:"blockedBy,omitempty"`
}

// Blocker is a later backup that the destination lists but does not deliver. A restore refuses to
// undo the revocations that it may contain.
type Blocker struct {
	File   string `json:"file"`
	Reason string `json:"reason"`
	// Before is set if only the times before it are blocked.
	Before time.Time `json:"before,omitzero"`
}

// Blocks reports whether a restore of the time t is refused. b may be nil.
func (b *Blocker) Blocks(t time.Time) bool {
	return b != nil && (b.Before.IsZero() || t.Before(b.Before))
}

// HistorySummary describes a history for an admin who must choose among several.
type HistorySummary struct {
	Cluster string    `json:"cluster"`
	History History   `json:"history"`
	Until   time.Time `json:"until,omitzero"` // time of its last file; zero if not known yet
	Hosts   []string  `json:"hosts,omitempty"`
}

// MomentLayout is the format of the time of a file.
const MomentLayout = "2006-01-02T15:04:05.000Z"

// String returns the summary as a phrase.
func (s HistorySummary) String() string {
	text := fmt.Sprintf("history %s of cluster %s", s.History, s.Cluster)
	if !s.Until.IsZero() {
		text += ", which ends at " + s.Until.UTC().Format(MomentLayout)
	}
	return text + s.By()
}

// By returns a phrase that names the hosts and begins with a comma, or "" if they are unknown.
func (s HistorySummary) By() string {
	switch len(s.Hosts) {
	case 0:
		return ""
	case 1:
		return ", written by " + s.Hosts[0]
	}
	return ", last written by " + s.Hosts[0] + " and earlier by " + strings.Join(s.Hosts[1:], " and ")
}

// Describe returns several summaries as one line.
func Describe[T fmt.Stringer](summaries []T) string {
	var list []string
	for _, s := range summaries {
		list = append(list, s.String())
	}
	return strings.Join(list, "; ")
}

// Range is a part of a Span that can be restored with a single key.
type Range struct {
	From        time.Time    `json:"from"`
	Until       time.Time    `json:"until"`
	FromIndex   uint64       `json:"fromIndex"`
	UntilIndex  uint64       `json:"untilIndex"`
	Code        string       `json:"code,omitempty"` // the ID of the recovery code
	Recipients  []string     `json:"recipients,omitempty"`
	Full        []ListedFile `json:"fullBackups"`
	Incremental int          `json:"incrementalBackups"`
}

// ListedFile describes a full backup.
type ListedFile struct {
	File       string    `json:"file"`
	Cluster    string    `json:"cluster"`
	Time       time.Time `json:"time"`
	Index      uint64    `json:"index"`
	Revision   int64     `json:"revision"`
	Bytes      int64     `json:"bytes"`
	Code       string    `json:"code,omitempty"`
	Recipients []string  `json:"recipients,omitempty"`
	// SizeChecked is false if only a verification can tell whether the file is complete.
	SizeChecked bool `json:"sizeChecked"`
}

// UnusableFile is a backup file that cannot be read.
type UnusableFile struct {
	File   string `json:"file"`
	Reason string `json:"reason"`
}

// Period is a Span as a Listing describes it: each time from From to Until can be restored, unless
// BlockedBy blocks it.
type Period struct {
	Cluster     string
	History     History
	From, Until time.Time
	Ranges      []Range // oldest first; never empty
	BlockedBy   *Blocker
	Competing   bool
}

// Periods returns the periods of all clusters and histories, in the order of the listing. Ranges
// that differ only in their keys form one period.
func (l *Listing) Periods() (periods []Period) {
	for _, c := range l.Clusters {
		for _, h := range c.Histories {
			for i, r := range h.Ranges {
				if i == 0 || slices.ContainsFunc(h.Gaps, func(g Gap) bool { return g.UntilIndex == r.FromIndex }) {
					periods = append(periods, Period{Cluster: c.ID, History: h.ID, From: r.From, BlockedBy: h.BlockedBy, Competing: h.Competing})
				}
				p := &periods[len(periods)-1]
				p.Until, p.Ranges = r.Until, append(p.Ranges, r)
			}
		}
	}
	return periods
}

// Needs returns the ranges whose keys are needed to restore the time t: one range, or two if t lies
// between them. It returns nil if p does not contain t.
func (p Period) Needs(t time.Time) []Range {
	if t.After(p.Until) {
		return nil
	}
	for i, r := range slices.Backward(p.Ranges) {
		switch {
		case t.Before(r.From):
		case t.After(r.Until):
			return p.Ranges[i : i+2]
		default:
			return p.Ranges[i : i+1]
		}
	}
	return nil
}

// Codes returns the IDs of the recovery codes that a restore of the time t of p needs, oldest first.
// A restore carries over keys and revocations, so it also reads the backups after t. The ID "" stands
// for backups that only a recipient can decrypt.
func (l *Listing) Codes(p Period, t time.Time) (codes []string) {
	needed := p.Needs(t)
	if needed == nil {
		return nil
	}
	add := func(code string) {
		if !slices.Contains(codes, code) {
			codes = append(codes, code)
		}
	}

	restored := l.Cluster(p.Cluster)
	at := slices.IndexFunc(restored.Histories, func(h ListedHistory) bool { return h.ID == p.History })
	own := restored.Histories[at]
	own.Ranges = slices.DeleteFunc(slices.Clone(own.Ranges), func(r Range) bool { return r.FromIndex < needed[0].FromIndex })
	later := slices.DeleteFunc(slices.Clone(restored.Histories[at+1:]), func(h ListedHistory) bool {
		return own.Competing && h.Competing // Another copy of the cluster wrote it.
	})

	for _, id := range slices.Concat([]string{p.Cluster}, restored.Later) {
		histories := l.Cluster(id).Histories
		if id == p.Cluster {
			histories = slices.Concat([]ListedHistory{own}, later)
		}
		var until time.Time
		for _, h := range histories {
			for _, r := range h.Ranges {
				add(r.Code)
				until = r.Until
			}
		}

		// Of the manual backups, a restore reads the newest, if it follows the scheduled backups.
		for _, f := range slices.Backward(l.Manual) {
			if f.Cluster == id && f.Time.After(until) {
				add(f.Code)
				break
			}
		}
	}
	return codes
}

// Cluster returns the listing of a cluster, which is empty if the cluster has no scheduled backups.
func (l *Listing) Cluster(id string) ListedCluster {
	i := slices.IndexFunc(l.Clusters, func(c ListedCluster) bool { return c.ID == id })
	if i < 0 {
		return ListedCluster{ID: id}
	}
	return l.Clusters[i]
}
