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

// Mark is how far a subscriber has read the record. It is kept over restarts, and files that a subscriber has not read are removed later
// than others: see Options.MostBytes.
type Mark struct {
	Segment  uint64    `json:"segment"` // number of the file with the next event, or of an earlier one
	Seq      uint64    `json:"seq"`     // number of the last event that was read
	Missed   uint64    `json:"missed,omitempty"`
	MissedAt time.Time `json:"missedAt,omitzero"` // when events were last found missing because they had been removed
}

// markFile is the content of the file with a mark.
type markFile struct {
	Subscriber string `json:"subscriber"`
	Mark
}

func markPath(o Options, subscriber string) string {
	sum := sha256.Sum256([]byte(subscriber))
	return o.FS.PathJoin(o.Dir, fmt.Sprintf("sent-%x", sum[:8]))
}

// readMarks reads the marks of all subscribers. One that cannot be read begins anew: to get events twice is better than to miss some.
func readMarks(o Options) map[string]Mark {
	marks := map[string]Mark{}
	for _, name := range o.Subscribers {
		var f markFile
		data, err := seal.ReadFile(o.FS, o.Ring, markPath(o, name))
		if err == nil {
			err = json.Unmarshal(data, &f)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			o.Logger.Error("how far the audit record was sent cannot be read: it is sent from the beginning", "to", name, "error", err)
			f = markFile{}
		}
		marks[name] = f.Mark
	}
	return marks
}

// Mark returns how far a subscriber has read.
func (r *Record) Mark(subscriber string) Mark {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.marks[subscriber]
}

// SetMark stores how far a subscriber has read. It is durable when SetMark returns. Each subscriber calls it from one goroutine.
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

// held returns the number of the oldest file that a subscriber needs.
func (r *Record) held() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	oldest := uint64(math.MaxUint64)
	for _, m := range r.marks {
		oldest = min(oldest, m.Segment)
	}
	return oldest
}
