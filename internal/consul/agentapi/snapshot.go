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

// Snapshots can be of any size, so both sides stream them. A truncated snapshot results in an
// HTTP/2 stream error.

// Snapshots saves and restores snapshots of the Consul state; see package consulapi.
type Snapshots interface {
	SaveSnapshot(ctx context.Context, who policy.Principal, stale bool, begin func(index uint64) io.Writer) error
	RestoreSnapshot(ctx context.Context, who policy.Principal, file io.ReadCloser) (leftOut string, err error)
}

var (
	errNoSnapshots = fault.New(fault.Denied, "an agent is not allowed to save or restore snapshots").WithHint("use a server's HTTP API as an admin")
	// errUnknownCall means that the server runs an earlier version that lacks the call.
	errUnknownCall = fault.New(fault.Unavailable, "the server runs an earlier version that does not support this request from an agent").WithHint("send the request directly to the server, or upgrade the server")
)

// SaveSnapshot streams a snapshot from a server to the writer that begin returns.
func (c *Client) SaveSnapshot(ctx context.Context, who policy.Principal, stale bool, begin func(index uint64) io.Writer) error {
	if err := requireForwardable(who); err != nil {
		return err
	}
	begun := false
	_, err := c.invoke(ctx, rpcRequest{
		path: pathSave, who: who, body: []byte{flagByte(stale)}, nonRetryable: func() bool { return begun },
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

// RestoreSnapshot uploads a snapshot to a server, which replaces the Consul state with it.
func (c *Client) RestoreSnapshot(ctx context.Context, who policy.Principal, file io.ReadCloser) (skipped string, err error) {
	if err := requireForwardable(who); err != nil {
		return "", err
	}
	f := &sentFile{ReadCloser: file}
	defer f.Close()
	body, err := c.invoke(ctx, rpcRequest{path: pathRestore, who: who, file: f, nonRetryable: f.begun.Load, write: true})
	return string(body), err
}

// admitStream admits a call with a streamed request or response.
func (s *Server) admitStream(r *http.Request) (from caller, release func(), err error) {
	from = s.callerOf(r)
	switch {
	case from.who.Kind() == policy.Nobody:
		return from, nil, refusal{ErrUnauthenticated}
	case from.stopping.Err() != nil:
		return from, nil, refusal{ErrStopping}
	case s.o.Snapshots == nil:
		return from, nil, refusal{errNoSnapshots}
	}
	release, err = s.begin(s.active, "are running")
	return from, release, err
}

func (s *Server) saveSnapshot(w http.ResponseWriter, r *http.Request) {
	from, release, err := s.admitStream(r)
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
	out := &streamResponse{w: w, control: http.NewResponseController(w)}
	err = s.o.Snapshots.SaveSnapshot(r.Context(), from.who, stale, func(index uint64) io.Writer {
		out.head = binary.AppendUvarint([]byte{answerDone}, index)
		return out
	})
	switch {
	case err != nil && out.begun:
		s.o.Log.Debug("snapshot stream to an agent was interrupted", "error", err)
		panic(http.ErrAbortHandler)
	case err != nil && from.stopping.Err() != nil:
		s.answer(w, nil, refusal{ErrStopping})
	case err != nil:
		s.answer(w, nil, err)
	}
}

func (s *Server) restoreSnapshot(w http.ResponseWriter, r *http.Request) {
	from, release, err := s.admitStream(r)
	if err == nil && r.Header.Get("Content-Type") != contentType {
		release()
		err = refusal{ErrMalformed}
	}
	if err != nil {
		s.answer(w, nil, err)
		return
	}
	defer release()
	left, err := s.o.Snapshots.RestoreSnapshot(r.Context(), from.who, &streamRequest{r.Body, http.NewResponseController(w)})
	s.answer(w, []byte(left), err)
}

// streamResponse is a streamed response whose header is sent with the first byte of the result.
// Each write must complete within responseTimeout.
type streamResponse struct {
	w       http.ResponseWriter
	control *http.ResponseController
	head    []byte
	begun   bool
}

// Write implements io.Writer.
func (a *streamResponse) Write(b []byte) (int, error) {
	if err := a.control.SetWriteDeadline(time.Now().Add(responseTimeout)); err != nil {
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

// streamRequest is a streamed request body. Each read must complete within responseTimeout.
type streamRequest struct {
	body    io.Reader
	control *http.ResponseController
}

// Read implements io.Reader.
func (r *streamRequest) Read(b []byte) (int, error) {
	if err := r.control.SetReadDeadline(time.Now().Add(responseTimeout)); err != nil {
		return 0, err
	}
	return r.body.Read(b)
}

// Close implements io.Closer. It clears the read deadline, because processing the body may take
// longer than a single read.
func (r *streamRequest) Close() error { return r.control.SetReadDeadline(time.Time{}) }

// sentFile is a file that can be sent only once. The transport may still try to read the file after
// the call has returned.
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

// Close implements io.Closer. The transport also closes the file after an attempt that sent
// nothing.
func (f *sentFile) Close() error {
	if !f.begun.Load() || f.over.Swap(true) {
		return nil
	}
	return f.ReadCloser.Close()
}
