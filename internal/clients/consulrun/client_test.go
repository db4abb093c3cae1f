package consulrun

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

func agentFunc(f func(ctx context.Context, path string, query url.Values) (consulclient.Response, error)) consulclient.Client {
	return func(ctx context.Context, r consulclient.Request) (consulclient.Response, error) {
		return f(ctx, r.Path, r.Query)
	}
}

func ok(body string) (consulclient.Response, error) {
	return consulclient.Response{Status: http.StatusOK, Header: http.Header{"X-Consul-Index": {"7"}}, Body: []byte(body)}, nil
}

// TestLockInDoubtIsLost: the agent grants the lock, and then fails in some way.
func TestLockInDoubtIsLost(t *testing.T) {
	t.Parallel()
	hang := func(ctx context.Context) (consulclient.Response, error) {
		<-ctx.Done()
		return consulclient.Response{}, ctx.Err()
	}
	status := func(code int) func(context.Context) (consulclient.Response, error) {
		return func(context.Context) (consulclient.Response, error) { return consulclient.Response{Status: code}, nil }
	}
	refuse := func(context.Context) (consulclient.Response, error) {
		return consulclient.Response{}, syscall.ECONNREFUSED
	}
	for name, c := range map[string]struct {
		renew, monitor func(context.Context) (consulclient.Response, error)
		failures       int32         // of monitor; afterwards it hangs
		lost           time.Duration // an hour: never
	}{
		"agent hangs":         {hang, hang, 0, sessionTTL},
		"session ended":       {status(404), hang, 0, sessionTTL / 3},
		"renewals fail":       {status(500), hang, 0, sessionTTL},
		"agent is gone":       {refuse, refuse, 1, 0},
		"entry deleted":       {status(200), status(404), 1, 0},
		"three server errors": {status(200), status(500), 3, time.Hour},
		"four server errors":  {status(200), status(500), 4, 3 * retryPause},
	} {
		synctest.Test(t, func(t *testing.T) {
			var reads atomic.Int32
			l, err := Acquire(t.Context(), agentFunc(func(ctx context.Context, path string, q url.Values) (consulclient.Response, error) {
				switch {
				case path == "/v1/session/create":
					return ok(`{"ID":"s"}`)
				case path == "/v1/session/renew/s":
					return c.renew(ctx)
				case !q.Has("consistent"):
					return ok("true")
				}
				switch n := reads.Add(1); {
				case n == 1:
					return status(404)(ctx)
				case n-1 <= c.failures:
					return c.monitor(ctx)
				case q.Has("index"):
					return hang(ctx)
				}
				return ok(`[{"Key":"p/.lock","ModifyIndex":7,"Session":"s"}]`)
			}), LockOptions{Prefix: "p", Limit: 1, MonitorRetries: 3})
			if err != nil {
				t.Fatal(err)
			}
			start := time.Now()
			select {
			case <-l.Lost():
			case <-time.After(time.Hour):
			}
			if after := time.Since(start); after != c.lost {
				t.Errorf("%s: lost after %v, want %v: %v", name, after, c.lost, l.Cause())
			}
			if err := l.Release(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestWatchSkipsWhatItHasShown(t *testing.T) {
	t.Parallel()
	for kind, c := range map[string]struct{ answers, want string }{
		"event":    {`[] [{"ID":"a"}] [{"ID":"a"}] ! [{"ID":"a"},{"ID":"b"},{"ID":"c"}] [{"ID":"d"}]`, `[] [{"ID":"a"}] [{"ID":"b"},{"ID":"c"}] [{"ID":"d"}]`},
		"services": {`{} {} ! {} {"a":[]} {}`, `{} {"a":[]} {}`},
	} {
		synctest.Test(t, func(t *testing.T) {
			answers := strings.Fields(c.answers)
			agent := agentFunc(func(context.Context, string, url.Values) (consulclient.Response, error) {
				if len(answers) == 0 {
					return consulclient.Response{Status: http.StatusForbidden}, nil
				}
				next := answers[0]
				if answers = answers[1:]; next == "!" {
					return consulclient.Response{Status: http.StatusInternalServerError}, nil
				}
				return ok(next)
			})
			w, err := NewWatch(kind, nil)
			var got []string
			for err == nil {
				var view []byte
				if view, _, err = w.Next(t.Context(), agent, func(error, time.Duration) {}); err == nil {
					got = append(got, string(view))
				}
			}
			if _, refused := errors.AsType[*consulclient.StatusError](err); !refused || strings.Join(got, " ") != c.want {
				t.Errorf("%s: %s, want %s; %v", kind, got, c.want, err)
			}
		})
	}
}

// TestStop: the output closes only when no process of the family is left.
func TestStop(t *testing.T) {
	t.Parallel()
	if runtime.GOOS != "linux" {
		t.Skip("descendants are found in /proc")
	}
	for script, grace := range map[string]time.Duration{
		`sh -c 'echo up; exec sleep 900'; true`:               time.Hour,
		`trap "" TERM; sh -c 'echo up; exec sleep 900'; true`: time.Millisecond,
	} {
		r, w, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		child, err := Command{Args: []string{"/bin/sh", "-c", script}, Stdout: w}.Start("A=b")
		if err = errors.Join(err, w.Close()); err != nil {
			t.Fatal(err)
		}
		if _, err := bufio.NewReader(r).ReadString('\n'); err != nil {
			t.Fatal(err)
		}
		child.Stop(syscall.SIGTERM, grace)
		if _, err := io.ReadAll(r); err != nil || child.Wait() == nil {
			t.Errorf("%s: %v, %v", script, err, child.Wait())
		}
	}
}

// FuzzAnswers: no answer of an agent crashes a watch or a semaphore.
func FuzzAnswers(f *testing.F) {
	f.Add([]byte(`[{"ID":"a"},{"ID":"b"}]`))
	f.Add(fmt.Appendf(nil, `[{"Key":".lock","ModifyIndex":1,"Flags":%d,"Value":"eyJMaW1pdCI6Mn0="}]`, uint64(semaphoreFlags)))
	f.Fuzz(func(t *testing.T, body []byte) {
		fuzztest.Limit(t, len(body))
		for _, kind := range []string{"key", "keyprefix", "event", "nodes"} {
			_, _ = (&Watch{kind: kind}).view(body)
		}
		entries, _ := consulclient.Decode[[]consultypes.KVEntry](body)
		if held, _, _ := (semaphore{&Lock{o: LockOptions{Limit: 2}, session: "s"}}).state(entries); held && len(entries) == 0 {
			t.Error("a semaphore without entries is held")
		}
	})
}
