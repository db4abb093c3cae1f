package seal

import (
	"crypto/rand"
	"maps"
	"slices"
	"sync"
)

// openFiles tracks the sealed files that this process has open, by place. Its maps are guarded by
// Keyring.mu.
type openFiles struct {
	writing map[string]int // Scrub and Reencrypt skip these files
	writers map[uint32]int // number of files that are being written, by generation
	streams map[string]*streamFile
	readers map[*readFile]string // tables that stay open
}

func newOpenFiles() openFiles {
	return openFiles{writing: map[string]int{}, writers: map[uint32]int{}, streams: map[string]*streamFile{}, readers: map[*readFile]string{}}
}

// beginWriting returns the header of a file that is about to be written. The header's generation is
// not destroyed until release has been called, which may happen more than once.
func (k *Keyring) beginWriting(place string, format uint8, c class, number uint64) (h header, release func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	h = header{format: format, class: c, generation: k.file.active, store: k.file.store, incarnation: k.file.incarnation, number: number}
	if format == formatObject {
		h.number = k.file.sequence
	}
	_, _ = rand.Read(h.file[:])
	k.open.writing[place]++
	k.open.writers[h.generation]++
	return h, sync.OnceFunc(func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		decrement(k.open.writing, place)
		decrement(k.open.writers, h.generation)
	})
}

func decrement[K comparable](counts map[K]int, key K) {
	if counts[key]--; counts[key] <= 0 {
		delete(counts, key)
	}
}

func (k *Keyring) isWriting(place string) bool {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.open.writing[place] > 0
}

// writesBefore reports whether a file of a generation below the given one is being written.
func (k *Keyring) writesBefore(generation uint32) bool {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return slices.ContainsFunc(slices.Collect(maps.Keys(k.open.writers)), func(g uint32) bool { return g < generation })
}

// track calls edit with the open files locked.
func (k *Keyring) track(edit func(*openFiles)) {
	k.mu.Lock()
	defer k.mu.Unlock()
	edit(&k.open)
}

// liveStream returns the stream that Pebble is writing at place, or nil.
func (k *Keyring) liveStream(place string) *streamFile {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.open.streams[place]
}

func (k *Keyring) readersOf(place string) (files []*readFile) {
	k.mu.RLock()
	defer k.mu.RUnlock()
	for f, at := range k.open.readers {
		if at == place {
			files = append(files, f)
		}
	}
	return files
}
