package backup

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/backup/blobstore"
)

// TestPlaceThatNeverAnswers: a schedule leaves a place that has been silent for long, and tries it again later. It goes to another place at
// once, and the member can stop.
func TestPlaceThatNeverAnswers(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		then   func(l *leader, stop context.CancelFunc)
		failed string
	}{
		"it stays silent":        {func(l *leader, _ context.CancelFunc) { l.pass(stuckAfter + time.Second) }, blobstore.ErrNoAnswer.Error()},
		"there is another place": {func(l *leader, _ context.CancelFunc) { l.schedule(nil) }, ""},
		"another one leads":      {func(l *leader, _ context.CancelFunc) { l.log.Depose() }, ""},
		"the member stops":       {func(_ *leader, stop context.CancelFunc) { stop() }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newLeader(t)
			l.schedule(nil)
			l.until("the first state", func() bool { return !l.Progress().Covered.IsZero() })
			begun := make(chan struct{})
			l.store.decide(func(ctx context.Context, name string, _ io.Reader) error {
				if strings.HasPrefix(name, probeName) {
					return nil
				}
				close(begun)
				<-ctx.Done()
				return ctx.Err()
			})
			l.append(3)
			l.pass(time.Second)
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			tended := make(chan struct{})
			go func() { l.RunDue(ctx); close(tended) }()
			<-begun
			test.then(l, stop)
			<-tended
			if p := l.Progress(); p.Failed != test.failed {
				t.Errorf("%+v, want %q", p, test.failed)
			}
			l.store.decide(nil)
			l.log.Elect()
			l.until("it goes on", func() bool { return l.Progress().Failed == "" && l.covered() })
		})
	}
}
