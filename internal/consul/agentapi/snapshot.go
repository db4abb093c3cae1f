package agentapi

import (
	"bufio"
	"context"
	"encoding/binary"
	"io"
	"net/http"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Snapshots can be of any size, so both ends pass them on as they come. A snapshot that is cut off ends in an error of the HTTP/2 stream.

// Snapshots saves and restores everything that Consul has too; see package consulapi.
type Snapshots interface {
	SaveSnapshot(ctx context.Context, who policy.Principal, stale bool, begin func(index uint64) io.Writer) error
	RestoreSnapshot(ctx context.Context, who policy.Principal, file io.ReadCloser) (leftOut string, err error)
}

var (
	errNoSnapshots = fault.New(fault.Denied, "an agent may not save or restore everything").WithHint("ask a server's own HTTP API, as an admin")
	// errNoCall is the answer of a server that runs an earlier version.
	errNoCall = fault.New(fault.Unavailable, "the server runs an earlier version, which cannot do this for an agent").WithHint("ask the server itself, or upgrade it")
)

// SaveSnapshot has a server write a snapshot to what begin returns.
func (c *Client) SaveSnapshot(ctx context.Context, who policy.Principal, stale bool, begin func(index uint64) io.Writer) error {
	if err := may(who); err != nil {
		return err
	}
	begun := false
	_, err := c.ask(ctx, question{
		path: pathSave, body: []byte{flagByte(stale)}, spent: func() bool { return begun },
		receive: func(b *bufio.Reader) error {
			index, err := binary.ReadUvarint(b)
			if err != nil {
				return err
			}
			begun = true
			_, err = io.Copy(begin(index), b)
			return err
		},
	})
	return err
}

// RestoreSnapshot has a server replace everything by what a snapshot has.
func (c *Client) RestoreSnapshot(ctx context.Context, who policy.Principal, file io.ReadCloser) (leftOut string, err error) {
	if err := may(who); err != nil {
		return "", err
	}
	f := &sentFile{ReadCloser: file}
	defer f.Close()
	body, err := c.ask(ctx, question{path: pathRestore, file: f, spent: f.begun.Load, write: true})
	return string(body), err
}

// longCall admits a call whose request or answer is passed on as it comes.
func (s *Server) longCall(r *http.Request) (from caller, release func(), err error) {
	from, _ = r.Context().Value(callerKey{}).(caller)
	switch {
	case from.who.Kind() == policy.Nobody:
		return from, nil, refusal{ErrNobody}
	case from.stopping.Err() != nil:
		return from, nil, refusal{ErrStopping}
	case s.o.Snapshots == nil:
		return from, nil, refusal{errNoSnapshots}
	}
	release, err = s.begin(s.active, "are at work")
	return from, release, err
}

func (s *Server) saveSnapshot(w http.ResponseWriter, r *http.Request) {
	from, release, err := s.longCall(r)
	if err != nil {
		s.answer(w, nil, err)
		return
	}
	defer release()
	body, err := s.readRequest(w, r)
	q := reader{wire.Reader{B: body}}
	stale := q.flag()
	if err == nil && !q.Done() {
		err = ErrMalformed
	}
	if err != nil {
		s.answer(w, nil, refusal{err})
		return
	}
	out := &longAnswer{w: w, control: http.NewResponseController(w)}
	err = s.o.Snapshots.SaveSnapshot(r.Context(), from.who, stale, func(index uint64) io.Writer {
		out.head = binary.AppendUvarint([]byte{answerDone}, index)
		return out
	})
	switch {
	case err != nil && out.begun:
		s.o.Log.Debug("a snapshot for an agent was cut off", "error", err)
		panic(http.ErrAbortHandler)
	case err != nil && from.stopping.Err() != nil:
		s.answer(w, nil, refusal{ErrStopping})
	case err != nil:
		s.answer(w, nil, err)
	}
}

func (s *Server) restoreSnapshot(w http.ResponseWriter, r *http.Request) {
	from, release, err := s.longCall(r)
	if err == nil && r.Header.Get("Content-Type") != contentType {
		release()
		err = refusal{ErrMalformed}
	}
	if err != nil {
		s.answer(w, nil, err)
		return
	}
	defer release()
	left, err := s.o.Snapshots.RestoreSnapshot(r.Context(), from.who, &longRequest{r.Body, http.NewResponseController(w)})
	s.answer(w, []byte(left), err)
}

// longAnswer is an answer that begins with the first byte of the result. The caller has answerTime for each part of it.
type longAnswer struct {
	w       http.ResponseWriter
	control *http.ResponseController
	head    []byte
	begun   bool
}

// Write implements io.Writer.
func (a *longAnswer) Write(b []byte) (int, error) {
	if err := a.control.SetWriteDeadline(time.Now().Add(answerTime)); err != nil {
		return 0, err
	}
	if !a.begun {
		a.begun = true
		a.w.Header().Set("Content-Type", contentType)
		if _, err := a.w.Write(a.head); err != nil {
			return 0, err
		}
	}
	return a.w.Write(b)
}

// longRequest is the body of a request. The caller has answerTime for each part of it.
type longRequest struct {
	body    io.Reader
	control *http.ResponseController
}

// Read implements io.Reader.
func (r *longRequest) Read(b []byte) (int, error) {
	if err := r.control.SetReadDeadline(time.Now().Add(answerTime)); err != nil {
		return 0, err
	}
	return r.body.Read(b)
}

// Close implements io.Closer. What is done with the body may take longer than its last part.
func (r *longRequest) Close() error { return r.control.SetReadDeadline(time.Time{}) }

// sentFile is a file that can be sent only once. The transport may still try to read it when the call is over.
type sentFile struct {
	io.ReadCloser
	begun, over atomic.Bool
}

// Read implements io.Reader.
func (f *sentFile) Read(b []byte) (int, error) {
	if f.over.Load() {
		return 0, io.ErrClosedPipe
	}
	f.begun.Store(true)
	return f.ReadCloser.Read(b)
}

// Close implements io.Closer. The transport also closes the file after an attempt that sent nothing.
func (f *sentFile) Close() error {
	if !f.begun.Load() || f.over.Swap(true) {
		return nil
	}
	return f.ReadCloser.Close()
}
