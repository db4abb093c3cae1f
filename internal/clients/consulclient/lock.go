package consulclient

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

	"holdfast.dev/holdfast/internal/base/wait"
)

// The flags with which Consul's client marks the entries of a lock and of a semaphore.
const (
	mutexFlags     = 0x2ddccbc058a50c18
	semaphoreFlags = 0xe0f69a2baa414de0
)

// ErrNotAcquired means that the timeout has passed or the context has ended before the lock was free.
var ErrNotAcquired = errors.New("the lock was not acquired")

var errTaken = errors.New("the session does not hold it any more")

// LockOptions describe a lock.
type LockOptions struct {
	Prefix         string
	Limit          int           // number of holders; above 1 the lock is a semaphore
	Name           string        // of the session
	Timeout        time.Duration // for the wait; 0: none. One attempt is always made
	MonitorRetries int           // server errors in a row that do not count as the loss of the lock
}

// Key returns the key of the lock's main entry.
func (o LockOptions) Key() string { return path.Join(strings.Trim(o.Prefix, "/"), ".lock") }

// protocol is the difference between a mutex and a semaphore. Its methods decide on entries, which were read from the lock.
type protocol interface {
	// held reports whether this session is a holder, and whether there is room for another. An error means that the entries are not those
	// of this kind of lock.
	held(entries []Pair) (held, free bool, err error)
	// take tries once to become a holder.
	take(ctx context.Context, entries []Pair) (bool, error)
	// give gives up this session's place, if it has one.
	give(ctx context.Context) error
	// unused reports whether the lock has no holder.
	unused(entries []Pair) bool
}

// Lock is a mutex or a place in a semaphore, with its session.
type Lock struct {
	agent   Agent
	o       LockOptions
	session string
	kind    protocol

	alive context.Context //nolint:containedctx // ends when the lock is lost or released
	lose  context.CancelCauseFunc
	owned sync.WaitGroup
}

// Acquire waits for a lock. The caller has to call Release. After an error nothing is left to release.
func Acquire(ctx context.Context, agent Agent, o LockOptions) (*Lock, error) {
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
	_ = l.Release(ctx) // what remains ends with the session's TTL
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
		held, free, err := l.kind.held(entries)
		if err == nil && !held && free {
			held, err = l.kind.take(ctx, entries)
		}
		if err != nil || held {
			return err
		}
		index, wait = next, longWait
		if free { // another contender was faster, or the lock-delay of an ended session runs: its end changes no entry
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
			status, answered := errors.AsType[*StatusError](err)
			temporary := answered && status.Code >= http.StatusInternalServerError || errors.Is(err, context.DeadlineExceeded)
			if failures++; !temporary || failures > l.o.MonitorRetries || !wait.For(ctx, retryPause) {
				return err
			}
			index = 0
			continue
		}
		if held, _, _ := l.kind.held(entries); !held {
			return errTaken
		}
		index, failures = next, 0
	}
}

// entries reads the main entry and, for a semaphore, the entries of the contenders beside it.
func (l *Lock) entries(ctx context.Context, index uint64, wait time.Duration) ([]Pair, uint64, error) {
	key, q := l.o.Key(), url.Values{"consistent": {""}}
	if l.o.Limit > 1 {
		key, _ = path.Split(key)
		q.Set("recurse", "")
	}
	a, err := get(ctx, l.agent, KVPath(key), q, index, wait)
	if err != nil {
		return nil, 0, err
	}
	entries, err := Decode[[]Pair](a.Body)
	return entries, a.Index, err
}

// main returns the main entry. Its ModifyIndex is 0 if it does not exist.
func (l *Lock) main(entries []Pair) Pair {
	if i := slices.IndexFunc(entries, func(p Pair) bool { return p.Key == l.o.Key() }); i >= 0 {
		return entries[i]
	}
	return Pair{}
}

// put writes an entry under a condition: acquire, release or cas.
func (l *Lock) put(ctx context.Context, key string, flags uint64, condition, operand string, value []byte) (bool, error) {
	return write[bool](ctx, l.agent, http.MethodPut, KVPath(key), url.Values{"flags": {strconv.FormatUint(flags, 10)}, condition: {operand}}, value)
}

// Lost is closed when the lock is lost, or can no longer be confirmed.
func (l *Lock) Lost() <-chan struct{} { return l.alive.Done() }

// Cause returns why Lost was closed.
func (l *Lock) Cause() error { return context.Cause(l.alive) }

// Release gives the lock up and ends its session. It is not interrupted when ctx ends.
func (l *Lock) Release(ctx context.Context) error {
	ctx = context.WithoutCancel(ctx)
	l.lose(nil)
	l.owned.Wait()
	err := l.kind.give(ctx) // first, because a session that ends with a lock blocks the key for its lock-delay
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
	return write[bool](ctx, l.agent, http.MethodDelete, KVPath(main.Key), url.Values{"cas": {strconv.FormatUint(main.ModifyIndex, 10)}}, nil)
}

// mutex is a lock with one holder: the session that has acquired the main entry.
type mutex struct{ *Lock }

func (m mutex) held(entries []Pair) (held, free bool, err error) {
	main := m.main(entries)
	if main.ModifyIndex != 0 && main.Flags != mutexFlags && main.Session != m.session {
		//lint:ignore ST1005 Consul's text
		return false, false, errors.New("Existing key does not match lock use")
	}
	return main.Session == m.session, main.Session == "", nil
}

func (m mutex) take(ctx context.Context, _ []Pair) (bool, error) {
	return m.put(ctx, m.o.Key(), mutexFlags, "acquire", m.session, nil)
}

func (m mutex) give(ctx context.Context) error {
	_, err := m.put(ctx, m.o.Key(), mutexFlags, "release", m.session, nil)
	return err
}

func (m mutex) unused(entries []Pair) bool {
	_, free, _ := m.held(entries)
	return free
}
