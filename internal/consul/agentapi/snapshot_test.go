package agentapi

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
)

// snapshots has a snapshot of several buffers, and keeps what it is given.
type snapshots struct {
	saved    []byte
	save     error // at the end, or at the beginning if nothing is saved
	restored []byte
	restore  error // without reading the file
}

func (s *snapshots) SaveSnapshot(_ context.Context, _ policy.Principal, _ bool, begin func(uint64) io.Writer) error {
	if len(s.saved) > 0 {
		if _, err := begin(300).Write(s.saved); err != nil {
			return err
		}
	}
	return s.save
}

func (s *snapshots) RestoreSnapshot(_ context.Context, _ policy.Principal, file io.ReadCloser) (string, error) {
	if s.restore != nil {
		return "", s.restore
	}
	var err error
	s.restored, err = io.ReadAll(file)
	return "queries (1)", errors.Join(err, file.Close())
}

// closing tells when it is closed.
type closing struct {
	io.Reader
	closed bool
}

func (c *closing) Close() error { c.closed = true; return nil }

func TestSnapshots(t *testing.T) {
	t.Parallel()
	large := bytes.Repeat([]byte("0123456789abcdef"), 1<<20)
	s := &snapshots{saved: large}
	old := http.Server{Handler: http.NotFoundHandler(), Protocols: new(http.Protocols)} // an earlier version
	old.Protocols.SetUnencryptedHTTP2(true)
	l := listen(t)
	go old.Serve(l)
	t.Cleanup(func() { old.Close() })
	address, _ := serve(t, listen(t), ServerOptions{Directory: &directory{}, Principal: open, Snapshots: s})
	c := client(t, inOrder(options(l.Addr().String(), address)))

	save := func() (index uint64, got []byte, err error) {
		var b bytes.Buffer
		err = c.SaveSnapshot(t.Context(), anybody, false, func(i uint64) io.Writer { index = i; return &b })
		return index, b.Bytes(), err
	}
	if index, got, err := save(); err != nil || index != 300 || !bytes.Equal(got, large) {
		t.Fatalf("index %d, %d bytes, %v", index, len(got), err)
	}
	s.save = errors.New("the disk is gone")
	if _, got, err := save(); err == nil {
		t.Errorf("a snapshot that was cut off after %d bytes looks whole", len(got))
	}
	s.saved, s.save = nil, fault.New(fault.Exhausted, "too many copies")
	if _, got, err := save(); !errors.Is(err, s.save) || len(got) > 0 {
		t.Errorf("a refusal: %v and %d bytes", err, len(got))
	}

	file := &closing{Reader: bytes.NewReader(large)}
	if left, err := c.RestoreSnapshot(t.Context(), anybody, file); err != nil || left != "queries (1)" || !bytes.Equal(s.restored, large) || !file.closed {
		t.Errorf("%q left out, %d bytes restored, closed %v, %v", left, len(s.restored), file.closed, err)
	}
	s.restore = fault.New(fault.Invalid, "this is no snapshot")
	if _, err := c.RestoreSnapshot(t.Context(), anybody, &closing{Reader: bytes.NewReader(large)}); !errors.Is(err, s.restore) {
		t.Errorf("refused without reading: %v", err)
	}

	only := client(t, impatient(options(l.Addr().String())))
	_, err := only.RestoreSnapshot(t.Context(), anybody, &closing{Reader: strings.NewReader("x")})
	mustFail(t, "a server of an earlier version", err, errUnknownCall)
	closed, _ := serve(t, listen(t), ServerOptions{Directory: &directory{}, Principal: open})
	mustFail(t, "a server that does not do it", client(t, options(closed)).SaveSnapshot(t.Context(), anybody, false, nil), errNoSnapshots)
}
