package watch

import (
	"slices"

	"holdfast.dev/holdfast/internal/store/mvcc"
)

// messageBytes limits the size of a message that combines several revisions, including previous
// versions. A message with a single revision has no limit. gRPC clients accept 4 MiB by default.
// Some WebSocket clients accept only 1 MiB, and JSON encoding makes their values a third larger.
const messageBytes = 256 << 10

// backlog is a sequence of complete revisions that Recv has dequeued for a watch. The backlog is
// delivered before any other message on the stream.
type backlog struct {
	w        *watcher
	events   []*Event
	through  int64 // the watch has no other events up to this revision
	separate bool  // each revision gets its own message
}

// deliver decrypts and returns the first message in s.backlog, and leaves the remaining events in
// the backlog. If a value cannot be decrypted, deliver cancels the watch and returns a message with
// the reason.
func (s *Stream) deliver() (*Message, error) {
	b := s.backlog
	s.backlog = backlog{}
	decrypter := s.hub.source.Decrypter()
	n, err := b.nextMessageLen(s.hub.source, decrypter)
	switch {
	case err != nil && decrypter == nil:
		return nil, err
	case err != nil:
		s.hub.opt.Logger.Warn("a watch was canceled because a value cannot be decrypted", "error", err)
		s.mu.Lock()
		defer s.mu.Unlock()
		if !b.w.canceled {
			s.removeLocked(b.w)
		}
		return &Message{ID: b.w.id, Kind: Canceled, Revision: s.hub.published.Load(), Reason: err}, nil
	case n == len(b.events):
		return &Message{ID: b.w.id, Kind: Events, Events: b.events, Revision: b.through}, nil
	}
	first := slices.Clone(b.events[:n])
	clear(b.events[:n]) // release delivered events, which retain previous versions and encodings
	b.events = b.events[n:]
	s.backlog = b
	return &Message{ID: b.w.id, Kind: Events, Events: first, Revision: first[n-1].KV.ModRevision}, nil
}

// nextMessageLen returns the number of events that fit in the next message, and decrypts those
// events if decrypter is not nil. Previous versions are read on demand, because the previous
// versions for a whole queue may not fit in memory.
func (b *backlog) nextMessageLen(source Source, decrypter func(*mvcc.KV) ([]byte, error)) (int, error) {
	if decrypter == nil && !b.w.prev && b.events[0].KV.ModRevision == b.events[len(b.events)-1].KV.ModRevision {
		return len(b.events), nil
	}
	previous := previousLoader{source: source}
	defer previous.close()
	var size int64
	complete := 0 // number of events that belong to complete revisions
	for i, e := range b.events {
		if i > 0 && e.KV.ModRevision != b.events[i-1].KV.ModRevision {
			if complete = i; b.separate {
				return complete, nil
			}
		}
		size += e.size()
		if decrypter != nil {
			if err := e.decrypt(decrypter); err != nil {
				return 0, err
			}
		}
		if b.w.prev {
			prev, err := previous.load(e)
			if err != nil {
				return 0, err
			}
			if prev != nil {
				size += int64(len(prev.Key)+len(prev.Value)) + eventOverhead
			}
		}
		if size > messageBytes && complete > 0 {
			return complete, nil
		}
	}
	return len(b.events), nil
}
