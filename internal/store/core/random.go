package core

import (
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"sync"

	"holdfast.dev/holdfast/internal/base/fault"
)

// random is a source of random bytes that is safe for concurrent use.
type random struct {
	log  *slog.Logger
	mu   sync.Mutex // leaf lock
	from io.Reader
}

// Read implements io.Reader. It fills b or fails.
func (r *random) Read(b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, err := io.ReadFull(r.from, b); err != nil {
		r.log.Error("failed to read random bytes", "error", err)
		return 0, fmt.Errorf("core: %w", fault.New(fault.Internal, "failed to read random bytes"))
	}
	return len(b), nil
}

func (r *random) number() (uint64, error) {
	var b [8]byte
	_, err := r.Read(b[:])
	return binary.BigEndian.Uint64(b[:]), err
}
