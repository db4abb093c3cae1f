package audit

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"time"

	"holdfast.dev/holdfast/internal/security/seal"
)

// Mark is a subscriber's read position in the audit log. The position persists across restarts.
// Files that a subscriber has not read are retained longer; see Options.MaxBytes.
type Mark struct {
	Segment  uint64    `json:"segment"` // the file that holds the next event, or an earlier file
	Seq      uint64    `json:"seq"`     // sequence number of the last event read
	Missed   uint64    `json:"missed,omitempty"`
	MissedAt time.Time `json:"missedAt,omitzero"` // when the subscriber last found that unread events had been removed
}

// markFile is the on-disk form of a Mark.
type markFile struct {
	Subscriber string `json:"subscriber"`
	Mark
}

func markPath(o Options, subscriber string) string {
	sum := sha256.Sum256([]byte(subscriber))
	return o.FS.PathJoin(o.Dir, fmt.Sprintf("sent-%x", sum[:8]))
}

// readMarks loads the marks of all subscribers. If a mark is unreadable, the subscriber starts from
// the beginning, because duplicate events are preferable to missed events.
func readMarks(o Options) map[string]Mark {
	marks := map[string]Mark{}
	for _, name := range o.Subscribers {
		var f markFile
		data, err := seal.ReadFile(o.FS, o.Ring, markPath(o, name))
		if err == nil {
			err = json.Unmarshal(data, &f)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			o.Logger.Error("failed to read the audit log export position; exporting from the beginning", "to", name, "error", err)
			f = markFile{}
		}
		marks[name] = f.Mark
	}
	return marks
}

// Mark returns a subscriber's read position.
func (r *Record) Mark(subscriber string) Mark {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.marks[subscriber]
}

// SetMark durably stores a subscriber's read position. It must not be called concurrently for the
// same subscriber.
func (r *Record) SetMark(subscriber string, m Mark) error {
	data, err := json.Marshal(markFile{subscriber, m})
	if err != nil {
		return err
	}
	if err := seal.WriteFile(r.o.FS, r.o.Ring, markPath(r.o, subscriber), data); err != nil {
		return fmt.Errorf("audit: %w", err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.marks[subscriber] = m
	return nil
}

// oldestNeededSegment returns the number of the oldest file that a subscriber still needs.
func (r *Record) oldestNeededSegment() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	oldest := uint64(math.MaxUint64)
	for _, m := range r.marks {
		oldest = min(oldest, m.Segment)
	}
	return oldest
}
