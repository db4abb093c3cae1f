package consulrun

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"path"
	"slices"
	"strconv"

	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/api/consultypes"
)

// semaphore is a lock with several holders. Its main entry lists the holders and is updated with
// check-and-set. Each holder also acquires an entry named after its session, so that other
// contenders can detect when the session is invalidated.
type semaphore struct{ *Lock }

func (s semaphore) contender() string { return path.Join(path.Dir(s.o.Key()), s.session) }

// holders returns the value of the main entry, omitting holders whose sessions were invalidated.
func (s semaphore) holders(entries []consultypes.KVEntry) (consultypes.Semaphore, error) {
	main, h := s.main(entries), consultypes.Semaphore{Limit: s.o.Limit}
	if main.ModifyIndex != 0 && main.Flags != semaphoreFlags {
		//lint:ignore ST1005 Consul's text
		return h, errors.New("Existing key does not match semaphore use")
	}
	if len(main.Value) > 0 {
		var err error
		if h, err = consulclient.Decode[consultypes.Semaphore](main.Value); err != nil {
			return h, fmt.Errorf("%s does not contain a valid semaphore: %w", main.Key, err)
		}
	}
	if h.Limit != s.o.Limit {
		return h, fmt.Errorf("semaphore limit conflict (lock: %d, local: %d)", h.Limit, s.o.Limit)
	}
	if h.Holders == nil {
		h.Holders = map[string]bool{}
	}
	maps.DeleteFunc(h.Holders, func(session string, _ bool) bool {
		return !slices.ContainsFunc(entries, func(p consultypes.KVEntry) bool { return p.Session == session })
	})
	return h, nil
}

// store replaces the main entry, unless it has changed since entries were read.
func (s semaphore) store(ctx context.Context, entries []consultypes.KVEntry, h consultypes.Semaphore) (bool, error) {
	value, err := json.Marshal(h)
	if err != nil {
		return false, err
	}
	return s.put(ctx, s.o.Key(), semaphoreFlags, "cas", strconv.FormatUint(s.main(entries).ModifyIndex, 10), value)
}

func (s semaphore) state(entries []consultypes.KVEntry) (held, free bool, err error) {
	h, err := s.holders(entries)
	return err == nil && h.Holders[s.session], err == nil && len(h.Holders) < h.Limit, err
}

func (s semaphore) tryAcquire(ctx context.Context, entries []consultypes.KVEntry) (bool, error) {
	if ok, err := s.put(ctx, s.contender(), semaphoreFlags, "acquire", s.session, nil); !ok {
		return false, err
	}
	for { // a failed check-and-set means that another contender has made progress
		h, err := s.holders(entries)
		if err != nil || len(h.Holders) >= h.Limit {
			return false, err
		}
		h.Holders[s.session] = true
		if ok, err := s.store(ctx, entries, h); ok || err != nil {
			return ok, err
		}
		if entries, _, err = s.entries(ctx, 0, 0); err != nil {
			return false, err
		}
	}
}

func (s semaphore) giveUp(ctx context.Context) error {
	for done := false; !done; {
		entries, _, err := s.entries(ctx, 0, 0)
		if err != nil {
			return err
		}
		h, err := s.holders(entries)
		if err != nil || !h.Holders[s.session] {
			break
		}
		delete(h.Holders, s.session)
		if done, err = s.store(ctx, entries, h); err != nil {
			return err
		}
	}
	_, err := write[bool](ctx, s.agent, http.MethodDelete, consulclient.KVPath(s.contender()), nil, nil)
	return err
}

func (s semaphore) unused(entries []consultypes.KVEntry) bool {
	h, err := s.holders(entries)
	return err == nil && len(h.Holders) == 0
}
