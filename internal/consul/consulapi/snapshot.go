package consulapi

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"holdfast.dev/holdfast/internal/base/limits"
	"holdfast.dev/holdfast/internal/consul/consulfile"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Snapshots saves and restores everything that Consul has too, as files in Consul's format. LocalSnapshots does it on a server; the client of
// package agentapi asks one.
type Snapshots interface {
	// SaveSnapshot writes a snapshot to what begin returns. It calls begin once, with the snapshot's index, before the first byte.
	SaveSnapshot(ctx context.Context, who policy.Principal, stale bool, begin func(index uint64) io.Writer) error
	// RestoreSnapshot replaces everything by what a snapshot has, and closes file as soon as it is read. It returns what was left out because
	// Holdfast does not have it.
	RestoreSnapshot(ctx context.Context, who policy.Principal, file io.ReadCloser) (leftOut string, err error)
}

// stuckAfter is how long a client may stop reading or sending a snapshot.
const stuckAfter = time.Minute

// snapshotSave sends everything that Consul has too. If an error occurs after the first bytes were sent, it cuts the connection, so that the
// client does not take an incomplete snapshot for a complete one.
func (c *call) snapshotSave() error {
	stale, err := c.flag("stale")
	if err != nil {
		return err
	}
	out := &snapshotWriter{w: c.w, control: http.NewResponseController(c.w)}
	err = c.api.o.Snapshots.SaveSnapshot(c.r.Context(), c.who, stale, func(index uint64) io.Writer {
		c.metaOf(index, true, 0)
		c.w.Header().Set("Content-Type", "application/x-gzip")
		return out
	})
	if err != nil && out.begun {
		c.api.o.Log.Warn("a snapshot is incomplete: sending it failed", "remote-addr", c.r.RemoteAddr, "error", err)
		panic(http.ErrAbortHandler)
	}
	return err
}

// snapshotWriter writes to a client until that stops reading for stuckAfter.
type snapshotWriter struct {
	w       http.ResponseWriter
	control *http.ResponseController
	begun   bool
}

// Write implements io.Writer.
func (s *snapshotWriter) Write(b []byte) (int, error) {
	s.begun = true
	if err := s.control.SetWriteDeadline(time.Now().Add(stuckAfter)); err != nil {
		return 0, err
	}
	return s.w.Write(b)
}

// snapshotReader reads from a client until that stops sending for stuckAfter.
type snapshotReader struct {
	r       io.Reader
	control *http.ResponseController
}

// Read implements io.Reader.
func (s *snapshotReader) Read(b []byte) (int, error) {
	if err := s.control.SetReadDeadline(time.Now().Add(stuckAfter)); err != nil {
		return 0, err
	}
	return s.r.Read(b)
}

// Close implements io.Closer. Deciding a snapshot may take longer than the client has taken to send it.
func (s *snapshotReader) Close() error {
	return errors.Join(s.control.SetReadDeadline(time.Time{}), s.control.SetWriteDeadline(time.Time{}))
}

// snapshotRestore replaces everything by what a snapshot has. The answer is empty as Consul's, unless something was left out.
func (c *call) snapshotRestore() error {
	left, err := c.api.o.Snapshots.RestoreSnapshot(c.r.Context(), c.who, &snapshotReader{c.r.Body, http.NewResponseController(c.w)})
	if errors.Is(err, consulfile.ErrLarge) {
		return refuse(http.StatusRequestEntityTooLarge, "the snapshot is too large to be restored in one step: its pairs and its catalog may take %d MiB. "+
			"Pairs go in piece by piece with `consul kv import`", limits.FirstMaxRequest>>20)
	}
	if err == nil && left != "" {
		writeText(c.w, http.StatusOK, "restored, without what Holdfast does not have: "+left+"\n")
	}
	return err
}
