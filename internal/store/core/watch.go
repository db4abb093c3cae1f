package core

import (
	"errors"
	"slices"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/store/watch"
)

// NewWatchStream opens a stream for who. The caller must close it.
func (c *Core) NewWatchStream(who policy.Principal, space mvcc.SpaceID) *watch.Stream {
	return c.hubs[space].NewStream(who)
}

// hubs holds one hub per space. The hubs notify watchers and lookups of changes.
type hubs [mvcc.SpaceSystem + 1]*watch.Hub

func newHubs(l *Logins, m *state.Machine, o watch.Options) *hubs {
	var h hubs
	for _, id := range mvcc.Spaces() {
		h[id] = watch.NewHub(watchedSpace{l, id}, m.Space(id).Revision(), o)
	}
	return &h
}

func spaceUnknown(id mvcc.SpaceID) bool { return !slices.Contains(mvcc.Spaces(), id) }

// watchedSpace implements watch.Source for one space.
type watchedSpace struct {
	*Logins
	id mvcc.SpaceID
}

// Events implements watch.Source.
func (s watchedSpace) Events(span storage.Span, from, to int64, maxRevs, maxBytes int) ([]mvcc.RevisionEvents, int64, error) {
	g := s.acquire()
	defer g.release()
	return g.machine.Space(s.id).Events(g.machine.Engine(), span, from, to, maxRevs, maxBytes)
}

// KeyAt implements watch.Source.
func (s watchedSpace) KeyAt(key []byte, revision int64) (mvcc.KV, bool, error) {
	g := s.acquire()
	defer g.release()
	kv, ok, err := g.machine.Space(s.id).KeyAt(g.machine.Engine(), key, revision)
	if s.id == mvcc.SpaceEtcd {
		return decryptKV(g.machine, kv, ok, err)
	}
	return kv, ok, err
}

// KeyBefore implements watch.Source.
func (s watchedSpace) KeyBefore(key []byte, revision int64) (mvcc.KV, bool, error) {
	if revision <= 1 {
		return mvcc.KV{}, false, nil
	}
	g := s.acquire()
	defer g.release()
	page, err := g.machine.Space(s.id).Read(g.machine.Engine(), mvcc.Query{Span: storage.KeySpan(key), Revision: revision - 1, Limit: 1, NoCount: true})
	if errors.Is(err, mvcc.ErrCompacted) || err == nil && len(page.KVs) == 0 {
		return mvcc.KV{}, false, nil
	}
	if err != nil {
		return mvcc.KV{}, false, err
	}
	if s.id == mvcc.SpaceEtcd {
		return decryptKV(g.machine, page.KVs[0], true, nil)
	}
	return page.KVs[0], true, nil
}

// Decrypter implements watch.Source.
func (s watchedSpace) Decrypter() func(kv *mvcc.KV) ([]byte, error) {
	if s.id != mvcc.SpaceEtcd {
		return nil
	}
	e := s.current.Load().machine.Encryption()
	if e == nil {
		return nil
	}
	return func(kv *mvcc.KV) ([]byte, error) { return decryptValue(e, kv) }
}

// Authorize implements watch.Source.
func (s watchedSpace) Authorize(who policy.Principal, span storage.Span) error {
	err := s.authorize(who, span)
	if errors.Is(err, ErrStopped) {
		return watch.ErrClosed
	}
	if err != nil {
		s.refused(who, "watch", err)
	}
	return err
}

// authorize checks permissions at the current auth revision. If authentication was enabled after
// the stream was opened, the client certificate identifies the user.
func (s watchedSpace) authorize(who policy.Principal, span storage.Span) error {
	if who.User() == "" {
		identified, err := s.Identify(who, "")
		if err != nil {
			return err
		}
		who = identified
	}
	return s.read(s.refresh(who), func(m *state.Machine, who policy.Principal) error {
		return m.AuthorizeRead(who, s.id, span)
	})
}
