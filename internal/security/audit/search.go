package audit

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/security/seal"
)

// Values of Filter.Outcome. The first two are also values of Event.Outcome.
const (
	Asked   = "asked"
	Done    = "done"
	Refused = "refused"
)

// Filter selects events. The zero value selects all events.
type Filter struct {
	Actor   string    `query:"actor"`   // the principal, its holder, the user or the accessor ID
	Action  string    `query:"action"`  // begins at any word of the action
	Outcome string    `query:"outcome"` // Asked, Done or Refused
	Text    string    `query:"text"`    // occurs in any field, in any case, or is a key in the subject's range
	Since   time.Time `query:"since"`   // inclusive
	Until   time.Time `query:"until"`   // exclusive
}

// ValidOutcome reports whether outcome is a value of Filter.Outcome.
func ValidOutcome(outcome string) bool {
	return slices.Contains([]string{"", Asked, Done, Refused}, outcome)
}

// Result returns Refused if e is a refusal, and otherwise the outcome of e.
func (e Event) Result() string {
	if e.isRefusal() {
		return Refused
	}
	return e.Outcome
}

// Match reports whether f selects e. It ignores space around the texts of f, which a paste often adds.
func (f Filter) Match(e Event) bool {
	f.Actor = strings.TrimSpace(f.Actor)
	f.Action = strings.Join(strings.Fields(f.Action), " ")
	f.Text = strings.TrimSpace(f.Text)

	switch {
	case f.Actor != "" && !e.hasActor(f.Actor),
		f.Action != "" && !e.hasAction(f.Action),
		f.Outcome != "" && f.Outcome != e.Result(),
		e.Time.Before(f.Since),
		!f.Until.IsZero() && !e.Time.Before(f.Until):
		return false
	case f.Text == "", rangeContains(e.Subject, f.Text), containsEscaped(e.Subject, f.Text):
		return true
	}
	text := strings.ToLower(f.Text)
	return slices.ContainsFunc([]string{e.Subject, e.Action, e.Who, e.User, e.Outcome, e.Token, e.Certificate}, func(field string) bool {
		return strings.Contains(strings.ToLower(field), text)
	})
}

// containsEscaped reports whether subject contains text with the escapes of a quoted key.
func containsEscaped(subject, text string) bool {
	if !strings.Contains(subject, `\`) {
		return false
	}
	quoted := strconv.Quote(text)
	return strings.Contains(strings.ToLower(subject), strings.ToLower(quoted[1:len(quoted)-1]))
}

// keyRange matches a subject that begins with a range of keys, or that summarizes many keys.
var keyRange = regexp.MustCompile(`^(?:\d+ more keys from )?("(?:[^"\\]|\\.)*") (?:to|through) ("(?:[^"\\]|\\.)*")`)

// rangeContains reports whether subject names a range of keys that contains key. A search for a prefix
// therefore finds the deletion of a shorter prefix.
func rangeContains(subject, key string) bool {
	m := keyRange.FindStringSubmatch(subject)
	if m == nil {
		return false
	}
	start, errStart := strconv.Unquote(m[1])
	end, errEnd := strconv.Unquote(m[2])
	unbounded := end == "" || end == "\x00"
	return errStart == nil && errEnd == nil && start <= key && (unbounded || key < end)
}

// Query is a request for the newest events that match a filter.
type Query struct {
	Filter
	// After and Before are exclusive bounds of the sequence numbers. 0 means no bound.
	After  uint64 `query:"after"`
	Before uint64 `query:"before"`
	Limit  int    `query:"limit" default:"100"` // maximum number of events to return
}

// Found is the result of a search.
type Found struct {
	Events []Event `json:"events"` // newest first
	// Next is the Query.Before that continues the search, or 0 if no older event can match.
	Next uint64 `json:"next,omitempty"`
	// Reached is the time of the event at which the search continues.
	Reached time.Time `json:"reached,omitzero"`
}

// search is the state of Record.Search.
type search struct {
	Query
	found  Found
	budget int    // number of events that may still be examined
	oldest uint64 // sequence number of the event that was decoded last
}

// Search reads the log backward, and stops when it has found q.Limit events or has examined budget
// events. It authenticates every file from which it returns events, and reads only the first frame
// of the files that are too new for q. Like ReaderFrom, it assumes that times ascend from one file
// to the next.
func (r *Record) Search(ctx context.Context, q Query, budget int) (Found, error) {
	end, last := r.newest()
	if q.Before == 0 || q.Before > last {
		q.Before = last + 1
	}
	s := search{Query: q, budget: budget}
	for more := q.Before-1 > q.After; more; {
		file, err := r.openSegment(end.Segment)
		if err != nil {
			if r.rotatedAway(end.Segment) {
				break
			}
			return Found{}, fmt.Errorf("audit: %w", err)
		}
		if err = file.EndAt(end); err == nil {
			more, err = s.file(ctx, file)
		}
		end = file.Prev()
		if err := errors.Join(err, file.Close()); err != nil {
			return Found{}, fmt.Errorf("audit: %w", err)
		}
		more = more && end.Segment != 0
	}
	return s.found, nil
}

// rotatedAway reports whether a file is older than all files that remain.
func (r *Record) rotatedAway(number uint64) bool {
	return errors.Is(r.missingFileError(number), ErrRotated)
}

// file searches one file, and reports whether the search continues in the previous file.
func (s *search) file(ctx context.Context, file *seal.StreamReader) (more bool, _ error) {
	var first Event
	var frames []seal.FrameRef // only the locations, because refusals can make a file very large
	for {
		frame, ref, err := file.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return false, err
		}
		if frames = append(frames, ref); len(frames) > 1 {
			continue
		}
		list, err := decodeAll(frame)
		if err != nil {
			return false, err
		}
		if first = list[0]; first.Seq >= s.Before || !s.Until.IsZero() && !first.Time.Before(s.Until) {
			s.oldest = 0
			return first.Seq-1 > s.After, ctx.Err()
		}
	}
	frames, err := s.trim(file, frames)
	if err != nil {
		return false, err
	}
	for _, ref := range slices.Backward(frames) {
		list, err := readFrame(file, ref)
		if err = errors.Join(err, ctx.Err()); err != nil {
			return false, err
		}
		for _, e := range slices.Backward(list) {
			if s.oldest != 0 && e.Seq != s.oldest-1 {
				return false, fmt.Errorf("%w: event %d follows event %d", ErrGap, s.oldest, e.Seq)
			}
			if s.oldest = e.Seq; e.Seq < s.Before && !s.examine(e) {
				return false, nil
			}
		}
	}
	return len(frames) == 0 || !first.Time.Before(s.Since), nil
}

// trim removes the frames that begin at or after s.Before.
func (s *search) trim(file *seal.StreamReader, frames []seal.FrameRef) (_ []seal.FrameRef, failed error) {
	n, _ := slices.BinarySearchFunc(frames, s.Before, func(ref seal.FrameRef, before uint64) int {
		list, err := readFrame(file, ref)
		if failed = errors.Join(failed, err); err == nil && list[0].Seq < before {
			return -1
		}
		return 1
	})
	return frames[:n], failed
}

// examine adds e to the result if it matches, and reports whether the search continues. A full
// result ends the search only at the next match, so that Next rarely leads to an empty page.
func (s *search) examine(e Event) bool {
	if e.Seq <= s.After {
		return false
	}
	match := s.Match(e)
	if s.budget--; s.budget < 0 || match && len(s.found.Events) == s.Limit {
		s.found.Next, s.found.Reached = e.Seq+1, e.Time
		return false
	}
	if match {
		s.found.Events = append(s.found.Events, e)
	}
	return true
}

func readFrame(file *seal.StreamReader, ref seal.FrameRef) ([]Event, error) {
	frame, err := file.ReadFrame(ref)
	if err != nil {
		return nil, err
	}
	return decodeAll(frame)
}

// decodeAll returns the events of a frame, of which there is at least one.
func decodeAll(frame []byte) (list []Event, err error) {
	err = decode(frame, func(e Event) error {
		list = append(list, e)
		return nil
	})
	if err == nil && len(list) == 0 {
		err = errFrame
	}
	return list, err
}
