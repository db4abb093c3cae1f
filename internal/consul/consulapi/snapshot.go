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

// Snapshots saves and restores the Consul state in Consul's snapshot format. LocalSnapshots
// implements it on a server, and the client in package agentapi forwards the calls to a server.
type Snapshots interface {
	// SaveSnapshot writes a snapshot to the writer that begin returns. It calls begin once, with
	// the snapshot's index, before writing any data.
	SaveSnapshot(ctx context.Context, who policy.Principal, stale bool, begin func(index uint64) io.Writer) error
	// RestoreSnapshot replaces the Consul state with the contents of a snapshot, and closes file as
	// soon as it has been read. The first line of the result lists the unsupported records that
	// were skipped, and may be empty. Each further line is a note for the caller.
	RestoreSnapshot(ctx context.Context, who policy.Principal, file io.ReadCloser) (report string, err error)
}

// stallTimeout is how long a client may stall while downloading or uploading a snapshot.
const stallTimeout = time.Minute

// snapshotSave streams a snapshot of the Consul state. If an error occurs after the first bytes
// were sent, the connection is aborted, so that the client cannot mistake a partial snapshot for a
// complete snapshot.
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
		c.api.o.Log.Warn("failed to send a snapshot; the client's copy is incomplete", "remote-addr", c.r.RemoteAddr, "error", err)
		panic(http.ErrAbortHandler)
	}
	return err
}

// snapshotWriter writes to a client, and fails if the client stops reading for stallTimeout.
type snapshotWriter struct {
	w       http.ResponseWriter
	control *http.ResponseController
	begun   bool
}

// Write implements io.Writer.
func (s *snapshotWriter) Write(b []byte) (int, error) {
	s.begun = true
	if err := s.control.SetWriteDeadline(time.Now().Add(stallTimeout)); err != nil {
		return 0, err
	}
	return s.w.Write(b)
}

// snapshotReader reads from a client, and fails if the client stops sending for stallTimeout.
type snapshotReader struct {
	r       io.Reader
	control *http.ResponseController
}

// Read implements io.Reader.
func (s *snapshotReader) Read(b []byte) (int, error) {
	if err := s.control.SetReadDeadline(time.Now().Add(stallTimeout)); err != nil {
		return 0, err
	}
	return s.r.Read(b)
}

// Close implements io.Closer. It clears the deadlines, because committing a snapshot may take
// longer than uploading it.
func (s *snapshotReader) Close() error {
	return errors.Join(s.control.SetReadDeadline(time.Time{}), s.control.SetWriteDeadline(time.Time{}))
}

// snapshotRestore replaces the Consul state with the contents of a snapshot. As in Consul, the
// response is empty, unless records were skipped or the ACLs need attention.
func (c *call) snapshotRestore() error {
	report, err := c.api.o.Snapshots.RestoreSnapshot(c.r.Context(), c.who, &snapshotReader{c.r.Body, http.NewResponseController(c.w)})
	if errors.Is(err, consulfile.ErrLarge) {
		return refuse(http.StatusRequestEntityTooLarge, "the snapshot is too large to be restored in one step: its KV entries, catalog and ACLs are limited to %d MiB in total. "+
			"Import the KV entries incrementally with `consul kv import`", limits.FirstMaxRequest>>20)
	}
	if err == nil && report != "" {
		if report[0] != '\n' {
			report = "; skipped records that Holdfast does not support: " + report
		}
		writeText(c.w, http.StatusOK, "restored"+report+"\n")
	}
	return err
}
