package consulrun

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/wait"
)

// Consul's client marks lock and semaphore entries with these flags.
const (
	mutexFlags     = 0x2ddccbc058a50c18
	semaphoreFlags = 0xe0f69a2baa414de0
)

// ErrNotAcquired means that the timeout expired or the context was canceled before the lock became
// available.
var ErrNotAcquired = errors.New("the lock was not acquired")

var errLockLost = errors.New("the session no longer holds the lock")

// LockOptions describes a lock.
type LockOptions struct {
	Prefix         string
	Limit          int           // maximum number of holders; a value above 1 selects a semaphore
	Name           string        // session name
	Timeout        time.Duration // maximum wait, or 0 for no limit; at least one attempt is always made
	MonitorRetries int           // consecutive server errors to tolerate before the lock counts as lost
}

// Key returns the key of the lock's main entry.
func (o LockOptions) Key() string { return path.Join(strings.Trim(o.Prefix, "/"), ".lock") }

// protocol abstracts the differences between a mutex and a semaphore. Its methods operate on the
// lock's KV entries, which the caller has read.
type protocol interface {
	// state reports whether this session holds the lock and whether a slot is free. It returns an
	// error if the entries belong to a different kind of lock.
	state(entries []consultypes.KVEntry) (held, free bool, err error)
	// tryAcquire makes one attempt to acquire the lock.
	tryAcquire(ctx context.Context, entries []consultypes.KVEntry) (bool, error)
	// giveUp releases this session's slot, if it holds one.
	giveUp(ctx context.Context) error
	// unused reports whether the lock has no holder.
	unused(entries []consultypes.KVEntry) bool
}

// Lock is a held mutex or semaphore slot, together with its session.
type Lock struct {
	agent   consulclient.Client
	o       LockOptions
	session string
	kind    protocol

	alive context.Context // ends when the lock is lost or released
	lose  context.CancelCauseFunc
	owned sync.WaitGroup
}

// Acquire blocks until it acquires the lock. On success, the caller must call Release. On error,
// there is nothing to release.
func Acquire(ctx context.Context, agent consulclient.Client, o LockOptions) (*Lock, error) {
	session, err := createSession(ctx, agent, o.Name)
	if err != nil {
		return nil, err
	}
	l := &Lock{agent: agent, o: o, session: session}
	l.kind = mutex{l}
	if o.Limit > 1 {
		l.kind = semaphore{l}
	}
	l.alive, l.lose = context.WithCancelCause(context.WithoutCancel(ctx))
	l.owned.Go(func() { l.lose(keepSession(l.alive, agent, session)) })

	waiting, stop := context.WithCancel(ctx)
	defer stop()
	defer context.AfterFunc(l.alive, stop)()
	switch err = l.await(waiting); {
	case ctx.Err() != nil:
		err = ErrNotAcquired
	case l.alive.Err() != nil:
		err = l.Cause()
	case err == nil:
		l.owned.Go(func() { l.lose(l.monitor(l.alive)) })
		return l, nil
	}
	_ = l.Release(ctx) // anything left over expires with the session
	return nil, err
}

func (l *Lock) await(ctx context.Context) error {
	deadline := time.Now().Add(l.o.Timeout)
	var index uint64
	for wait := longWait; ; {
		entries, next, err := l.entries(ctx, index, wait)
		if err != nil {
			return err
		}
		held, free, err := l.kind.state(entries)
		if err == nil && !held && free {
			held, err = l.kind.tryAcquire(ctx, entries)
		}
		if err != nil || held {
			return err
		}
		index, wait = next, longWait
		if free { // another contender won, or a lock-delay is in effect, whose expiry does not wake a blocking query
			wait = retryPause
		}
		if l.o.Timeout > 0 {
			if wait = min(wait, time.Until(deadline)); wait <= 0 {
				return ErrNotAcquired
			}
		}
	}
}

// monitor returns when the lock is lost.
func (l *Lock) monitor(ctx context.Context) error {
	var index uint64
	for failures := 0; ; {
		entries, next, err := l.entries(ctx, index, longWait)
		if err != nil {
			temporary := consulclient.StatusOf(err) >= http.StatusInternalServerError || errors.Is(err, context.DeadlineExceeded)
			if failures++; !temporary || failures > l.o.MonitorRetries || !wait.For(ctx, retryPause) {
				return err
			}
			index = 0
			continue
		}
		if held, _, _ := l.kind.state(entries); !held {
			return errLockLost
		}
		index, failures = next, 0
	}
}

// entries reads the main entry and, for a semaphore, the contender entries.
func (l *Lock) entries(ctx context.Context, index uint64, wait time.Duration) ([]consultypes.KVEntry, uint64, error) {
	key, q := l.o.Key(), url.Values{"consistent": {""}}
	if l.o.Limit > 1 {
		key, _ = path.Split(key)
		q.Set("recurse", "")
	}
	body, next, err := get(ctx, l.agent, consulclient.KVPath(key), q, index, wait)
	if err != nil {
		return nil, 0, err
	}
	entries, err := consulclient.Decode[[]consultypes.KVEntry](body)
	return entries, next, err
}

// main returns the main entry. If the entry does not exist, its ModifyIndex is 0.
func (l *Lock) main(entries []consultypes.KVEntry) consultypes.KVEntry {
	if i := slices.IndexFunc(entries, func(p consultypes.KVEntry) bool { return p.Key == l.o.Key() }); i >= 0 {
		return entries[i]
	}
	return consultypes.KVEntry{}
}

// put writes an entry conditionally. The condition is acquire, release or cas.
func (l *Lock) put(ctx context.Context, key string, flags uint64, condition, operand string, value []byte) (bool, error) {
	return write[bool](ctx, l.agent, http.MethodPut, consulclient.KVPath(key), url.Values{"flags": {strconv.FormatUint(flags, 10)}, condition: {operand}}, value)
}

// Lost returns a channel that is closed when the lock is lost or can no longer be confirmed.
func (l *Lock) Lost() <-chan struct{} { return l.alive.Done() }

// Cause returns the reason why the lock was lost.
func (l *Lock) Cause() error { return context.Cause(l.alive) }

// Release releases the lock and destroys its session. It ignores cancellation of ctx.
func (l *Lock) Release(ctx context.Context) error {
	ctx = context.WithoutCancel(ctx)
	l.lose(nil)
	l.owned.Wait()
	err := l.kind.giveUp(ctx) // release first: destroying a session that holds a lock triggers the lock-delay
	_, ended := write[bool](ctx, l.agent, http.MethodPut, "/v1/session/destroy/"+url.PathEscape(l.session), nil, nil)
	if err != nil {
		return err
	}
	return ended
}

// Remove deletes the main entry after Release. It returns false if the lock has other holders.
func (l *Lock) Remove(ctx context.Context) (bool, error) {
	entries, _, err := l.entries(context.WithoutCancel(ctx), 0, 0)
	main := l.main(entries)
	if err != nil || main.ModifyIndex == 0 {
		return err == nil, err
	}
	if !l.kind.unused(entries) {
		return false, nil
	}
	return write[bool](ctx, l.agent, http.MethodDelete, consulclient.KVPath(main.Key), url.Values{"cas": {strconv.FormatUint(main.ModifyIndex, 10)}}, nil)
}

// mutex is a lock with one holder: the session that has acquired the main entry.
type mutex struct{ *Lock }

func (m mutex) state(entries []consultypes.KVEntry) (held, free bool, err error) {
	main := m.main(entries)
	if main.ModifyIndex != 0 && main.Flags != mutexFlags && main.Session != m.session {
		//lint:ignore ST1005 Consul's text
		return false, false, errors.New("Existing key does not match lock use")
	}
	return main.Session == m.session, main.Session == "", nil
}

func (m mutex) tryAcquire(ctx context.Context, _ []consultypes.KVEntry) (bool, error) {
	return m.put(ctx, m.o.Key(), mutexFlags, "acquire", m.session, nil)
}

func (m mutex) giveUp(ctx context.Context) error {
	_, err := m.put(ctx, m.o.Key(), mutexFlags, "release", m.session, nil)
	return err
}

func (m mutex) unused(entries []consultypes.KVEntry) bool {
	_, free, _ := m.state(entries)
	return free
}
