package backup

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// TestStatesThatFail: copies of the log that succeed do not hide that no whole state does.
func TestStatesThatFail(t *testing.T) {
	t.Parallel()
	l := newLeader(t)
	l.schedule(nil)
	l.until("the first state", func() bool { return !l.Progress().Covered.IsZero() })
	var tries atomic.Int64
	l.store.decide(func(_ context.Context, name string, _ io.Reader) error {
		if isState(name) {
			tries.Add(1)
			return errors.New("the disk is full")
		}
		return nil
	})
	l.pass(time.Hour)
	l.until("a failure", func() bool { return l.Progress().Failed != "" })
	begun := l.clock()
	l.until("ten minutes", func() bool { return l.clock().Sub(begun) > 10*time.Minute && tries.Load() > 1 })
	p := l.Progress()
	if p.Failed != "the disk is full" || l.clock().Sub(p.Since) < 9*time.Minute || l.clock().Sub(p.Covered) > time.Minute {
		t.Errorf("at %v: %+v", l.clock(), p)
	}
	if n := tries.Load(); n > 11 {
		t.Errorf("%d tries in ten minutes", n)
	}
	l.store.decide(nil)
	l.until("it works again", func() bool { return l.Progress().Failed == "" })
}

// TestLostLead: who leads no longer writes no state, pins none, and keeps no log.
func TestLostLead(t *testing.T) {
	t.Parallel()
	l := newLeader(t)
	begun, lost, ended := make(chan struct{}), make(chan struct{}), make(chan error, 1)
	l.store.decide(func(_ context.Context, name string, content io.Reader) error {
		if !isState(name) {
			return nil
		}
		close(begun)
		<-lost // the place takes nothing
		_, err := io.Copy(io.Discard, content)
		ended <- err
		return err
	})
	l.schedule(nil)
	l.RunDue(t.Context())
	<-begun
	l.log.Depose()
	l.RunDue(t.Context())
	close(lost)
	if err := <-ended; err == nil {
		t.Error("the state was written to its end")
	}
	if held := l.log.Held(); held != 0 {
		t.Errorf("the log is kept above %d", held)
	}
}

// TestPlaceThatHangs: who asks meanwhile learns that the place does not answer.
func TestPlaceThatHangs(t *testing.T) {
	t.Parallel()
	l := newLeader(t)
	l.schedule(nil)
	l.until("the first state", func() bool { return !l.Progress().Covered.IsZero() })
	begun, end := make(chan struct{}), make(chan struct{})
	l.store.decide(func(context.Context, string, io.Reader) error { close(begun); <-end; return errors.New("gone") })
	l.append(3)
	l.pass(time.Second)
	tended := make(chan struct{})
	go func() { l.RunDue(t.Context()); close(tended) }()
	<-begun
	l.pass(2 * time.Minute)
	if p := l.Progress(); p.Failed == "" || l.clock().Sub(p.Since) < 2*time.Minute {
		t.Errorf("%+v", p)
	}
	close(end)
	<-tended
}

// TestCredentialsOfAnotherPlace: a schedule without credentials does not inherit those of the one before.
func TestCredentialsOfAnotherPlace(t *testing.T) {
	t.Parallel()
	l := newLeader(t)
	l.schedule(map[string]string{"AWS_SECRET_ACCESS_KEY": "of the first place"})
	for _, want := range []string{"of the first place", ""} {
		getenv, err := l.environment(t.Context())
		if err != nil || getenv("AWS_SECRET_ACCESS_KEY") != want {
			t.Errorf("%q, %v; want %q", getenv("AWS_SECRET_ACCESS_KEY"), err, want)
		}
		l.schedule(nil)
	}
}

// TestLateRecovery: a code that nobody was told does not replace the one that was made after it.
func TestLateRecovery(t *testing.T) {
	t.Parallel()
	l := newLeader(t)
	former, err := l.space.Get(t.Context(), []byte(caspace.RecoveryRow), false)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := l.CreateRecovery(t.Context(), l.o.System); err != nil {
		t.Fatal(err)
	}
	_, code, err := seal.NewRecoveryCode()
	if err != nil {
		t.Fatal(err)
	}
	for _, late := range []*mvcc.KV{former, nil} {
		if err := (CodeChange{Service: l.Service}).replace(t.Context(), l.o.System, codeRows{recovery: late}, code); !errors.Is(err, errOtherCode) {
			t.Errorf("a late one: %v", err)
		}
	}
}

func TestCommitRecordsUnconfirmedCode(t *testing.T) {
	t.Parallel()
	l := newLeader(t)
	change := CodeChange{Service: l.Service}
	ticket, _, err := change.Prepare(t.Context(), l.o.System)
	if err != nil {
		t.Fatal(err)
	}
	code, key, err := seal.NewRecoveryCode()
	if err != nil {
		t.Fatal(err)
	}
	for _, step := range []string{"commit", "retry", "confirmation"} {
		change.Unconfirmed = step != "confirmation"
		if _, err := change.Commit(t.Context(), l.o.System, ticket, string(code.Reveal())); err != nil {
			t.Fatal(err)
		}
		s, err := l.recoveryStatus(t.Context())
		if err != nil || s.Code != key.ID() || (s.Pending == key.ID()) != change.Unconfirmed {
			t.Errorf("status after the %s: %+v, %v", step, s, err)
		}
	}
}
