package core

import (
	"errors"
	"slices"

	"holdfast.dev/holdfast/internal/base/turns"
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
		o.OnWatch = nil
		if id == mvcc.SpaceEtcd && l.data.enabled() {
			o.OnWatch = l.data.noteWatch
		}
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
func (s watchedSpace) Events(work *turns.Work, span storage.Span, from, to int64, maxRevs, maxBytes int) ([]mvcc.RevisionEvents, int64, error) {
	g := s.acquire()
	defer g.release()
	if s.stopped.Load() { // the stream may have waited for its turn until after Release
		return nil, 0, watch.ErrClosed
	}
	return g.machine.Space(s.id).Events(storage.Metered(g.machine.Engine(), work), span, from, to, maxRevs, maxBytes)
}

// CompactRevision implements watch.Source.
func (s watchedSpace) CompactRevision() int64 {
	return s.current.Load().machine.Space(s.id).CompactRevision()
}

// Versions implements watch.Source.
func (s watchedSpace) Versions(work *turns.Work) (watch.Versions, error) {
	g := s.acquire()
	if s.stopped.Load() {
		g.release()
		return nil, watch.ErrClosed
	}
	v, err := g.machine.Space(s.id).Versions(storage.Metered(g.machine.Engine(), work))
	if err != nil {
		g.release()
		return nil, err
	}
	return decryptedVersions{v, g, s.id}, nil
}

// decryptedVersions implements watch.Versions. It holds its generation until it is closed.
type decryptedVersions struct {
	versions *mvcc.Versions
	g        *generation
	id       mvcc.SpaceID
}

// Previous implements watch.Versions.
func (v decryptedVersions) Previous(e *mvcc.Event) (mvcc.KV, bool, error) {
	kv, ok, err := v.versions.Previous(e)
	if v.id == mvcc.SpaceEtcd {
		return decryptKV(v.g.machine, kv, ok, err)
	}
	return kv, ok, err
}

// Close implements watch.Versions.
func (v decryptedVersions) Close() error {
	defer v.g.release()
	return v.versions.Close()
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
