package standby

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/server/failover"
)

// A running standby is controlled through a unix socket in its data directory, which only the
// standby's user can open.

// ErrNotRunning means that the standby that owns a data directory is not running.
var ErrNotRunning = fault.New(fault.NotFound, "the standby is not running")

var (
	errMember    = fault.New(fault.Conflict, "the data directory belongs to a member, not to a standby")
	errOtherUser = fault.New(fault.Denied, "the standby belongs to another user")
)

// notRunning returns an error that explains why no standby responds in dir.
func notRunning(dir string) error {
	if abs, err := filepath.Abs(dir); err == nil {
		dir = abs
	}
	standby, err := failover.HoldsStandby(dir)
	switch {
	case errors.Is(err, fs.ErrPermission):
		return errOtherUser.WithHint("run this command as the user that runs the standby")
	case err != nil:
		return err
	case standby:
		return ErrNotRunning.WithHint("start the standby with: holdfast standby run --data-dir '%s'", dir)
	}
	if _, err := os.Stat(filepath.Join(dir, layout.Current)); err == nil {
		return errMember.WithHint("if this is the standby's host, the failover has already happened, and `holdfast status` shows the new cluster. Otherwise, leave this member running and run the command on the standby's host")
	}
	return failover.ErrNoStandby.WithHint("%s is not a standby's data directory. Run this command on the standby's host, with the same --data-dir as `holdfast standby run`", dir)
}

// socketOf returns the address of the control socket in dir, which is valid until release is called.
func socketOf(dir string) (address string, release func(), err error) {
	address, pinned, err := authn.ShortAddress(filepath.Join(dir, layout.Socket))
	return address, func() { pinned.Close() }, err // pinned is nil for a short path, which Close accepts
}

// listenControl opens the control socket.
func listenControl(ctx context.Context, path string) (net.Listener, error) {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "unix", path)
	if err != nil {
		return nil, fmt.Errorf("opening the control socket for `holdfast standby status` and `holdfast standby promote`: %w", err)
	}
	if err := os.Chmod(path, 0o600); err != nil {
		return nil, errors.Join(err, listener.Close())
	}
	return listener, nil
}

// control serves the subcommands of `holdfast standby run` on this host until stop is called. The socket
// accepts connections when control returns.
func (f *Follower) control(ctx context.Context) (stop func()) {
	report := func(err error) {
		f.log.Error("the standby's control socket is unavailable; stop the standby before you run `holdfast standby promote`", "error", err)
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var listener net.Listener
	address, release, err := socketOf(f.o.Config.DataDir)
	if err == nil {
		listener, err = listenControl(ctx, address)
	}
	if err != nil {
		release()
		report(err)
		return cancel
	}
	var serving sync.WaitGroup
	serving.Go(func() {
		defer release()
		if err := f.serve(ctx, listener); err != nil {
			report(err)
		}
	})
	return func() {
		cancel()
		serving.Wait()
	}
}

// serve handles requests on listener until ctx is canceled.
func (f *Follower) serve(ctx context.Context, listener net.Listener) error {
	s := &http.Server{Handler: f.routes(), ReadHeaderTimeout: 10 * time.Second}
	failed := make(chan error, 1)
	go func() { failed <- s.Serve(listener) }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second) // time to send the response that ended Run
	defer cancel()
	if s.Shutdown(last) != nil {
		s.Close()
	}
	<-failed // wait until the listener has removed its file
	return nil
}

// routes serves the routes of api.Standby.
func (f *Follower) routes() *http.ServeMux {
	mux := http.NewServeMux()
	handle(mux, api.StandbyStatus, func(context.Context, api.None) (*admintypes.StandbyStatus, error) {
		s := f.assess()
		s.Advice = append(s.Advice, f.dir.AdminKeys()...)
		return &s, nil
	})
	handle(mux, api.TakeOver, f.TakeOver)
	handle(mux, api.TryTakeOver, f.DryRun)
	handle(mux, api.Reseed, func(ctx context.Context, _ api.None) (*admintypes.Reseeded, error) { return f.Reseed(ctx) })
	return mux
}

// handle registers a route of the control socket, whose responses differ from those of the admin API.
func handle[Req, Resp any](mux *http.ServeMux, route api.Route[Req, Resp], do func(context.Context, Req) (*Resp, error)) {
	mux.HandleFunc(route.Pattern(), func(w http.ResponseWriter, r *http.Request) {
		var req Req
		body, err := io.ReadAll(io.LimitReader(r.Body, route.MaxBody)) // the server detects an interrupt only after the body is read
		if err == nil && route.HasBody() {
			err = json.Unmarshal(body, &req)
		}
		var resp *Resp
		if err == nil {
			resp, err = do(r.Context(), req)
		}
		answer(w, resp, err)
	})
}

// reply is the JSON form of a response.
type reply struct {
	Value json.RawMessage `json:"value,omitempty"`
	Kind  fault.Kind      `json:"kind,omitempty"`
	Error string          `json:"error,omitempty"`
	Hint  string          `json:"hint,omitempty"`
}

func answer(w http.ResponseWriter, v any, err error) {
	r := reply{}
	if err == nil {
		r.Value, err = json.Marshal(v)
	}
	if err != nil {
		cause := fault.From(err)
		r = reply{Kind: cause.Kind, Error: err.Error(), Hint: cause.Hint}
	}
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(r)
}

// interruptWait is how long Send waits for the outcome of an interrupted request.
const interruptWait = failover.WithdrawWait + 3*time.Second

var (
	errNoOutcome = fault.New(fault.Unavailable, "interrupted before the standby reported the outcome").
			WithHint("the standby cancels the request unless it has already been promoted; run `holdfast standby status` on this host to check the result")
	errGone = fault.New(fault.Unavailable, "the standby exited before it responded").
		WithHint("restart the standby to complete or roll back the interrupted failover")
	errEarlierRelease = fault.New(fault.Unsupported, "the standby is running an earlier release").WithHint("restart the standby with this release")
)

// Control calls the routes of api.Standby on the standby that runs in the given data directory.
type Control string

// Send implements api.Caller. It returns ErrNotRunning if the standby is stopped. When ctx is
// canceled, Send withdraws a POST by half-closing the connection, and waits for the standby to report
// the outcome.
func (c Control) Send(ctx context.Context, call api.Request) error {
	dir, body, interrupt := string(c), call.Body, ctx
	if body != nil {
		var giveUp context.CancelCauseFunc
		ctx, giveUp = context.WithCancelCause(context.WithoutCancel(ctx))
		defer giveUp(nil)
		defer context.AfterFunc(interrupt, func() { time.AfterFunc(interruptWait, func() { giveUp(errNoOutcome) }) })()
	}
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) {
		address, release, err := socketOf(dir)
		if err != nil {
			return nil, err
		}
		defer release()
		c, err := new(net.Dialer).DialContext(interrupt, "unix", address)
		if unix, ok := c.(*net.UnixConn); ok {
			context.AfterFunc(interrupt, func() { unix.CloseWrite() })
		}
		return c, err
	}}}
	method, payload := http.MethodGet, io.Reader(nil)
	if body != nil {
		data, err := json.Marshal(body)
		if err != nil {
			return err
		}
		method, payload = http.MethodPost, bytes.NewReader(data)
	}
	q, err := http.NewRequestWithContext(ctx, method, "http://standby"+call.Target, payload)
	if err != nil {
		return err
	}
	resp, err := client.Do(q)
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ECONNREFUSED):
		return notRunning(dir)
	case errors.Is(err, fs.ErrPermission):
		return errOtherUser.WithHint("run this command as the user that runs the standby")
	case err != nil && body != nil && interrupt.Err() != nil:
		return errNoOutcome
	case errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET):
		return errGone
	case err != nil:
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusNotFound {
		return errEarlierRelease
	}
	var r reply
	if err := json.NewDecoder(resp.Body).Decode(&r); err != nil {
		return fmt.Errorf("decoding the standby's response: %w", err)
	}
	if r.Error != "" {
		return &fault.Error{Kind: r.Kind, Reason: r.Error, Hint: r.Hint}
	}
	return json.Unmarshal(r.Value, call.Into)
}
