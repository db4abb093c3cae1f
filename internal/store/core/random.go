package core

import (
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"sync"

	"holdfast.dev/holdfast/internal/base/fault"
)

// random is the source of random bytes for any goroutine.
type random struct {
	log  *slog.Logger
	mu   sync.Mutex // a leaf
	from io.Reader
}

// Read implements io.Reader. It fills b or fails.
func (r *random) Read(b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, err := io.ReadFull(r.from, b); err != nil {
		r.log.Error("no randomness", "error", err)
		return 0, fmt.Errorf("core: randomness: %w", fault.New(fault.Internal, "no randomness"))
	}
	return len(b), nil
}

func (r *random) number() (uint64, error) {
	var b [8]byte
	_, err := r.Read(b[:])
	return binary.BigEndian.Uint64(b[:]), err
}
