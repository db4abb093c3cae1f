package etcdapi

import (
	"context"
	"crypto/sha256"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/etcd/etcdfile"
	"holdfast.dev/holdfast/internal/store/state"
)

// blobBytes is the number of file bytes in each snapshot message, as in etcd.
const blobBytes = 32 << 10

// pieceBytes is the number of file bytes that are read while the previous ones are hashed and sent.
const pieceBytes = 8 * blobBytes

// piece is a part of the snapshot file.
type piece struct {
	data []byte
	left int64 // file bytes after data
}

var errSnapshotStalled = fault.New(fault.Unavailable, "timed out waiting for the client to read the snapshot")

// Snapshot streams the store as an etcd database file, followed by the file's SHA-256 digest.
func (s maintenanceServer) Snapshot(_ *pb.SnapshotRequest, ss pb.Maintenance_SnapshotServer) error {
	ctx, cancel := context.WithCancel(ss.Context())
	defer cancel()
	who, err := s.identify(ctx)
	if err != nil {
		return err
	}
	// Read the store in a separate goroutine, so that the store can be released when the state is
	// replaced even if the client has stopped reading.
	pieces := make(chan piece, 2)
	ended := s.receive(snapshotMethod, func() error {
		defer close(pieces)
		return s.core.Copies.CopyStore(ctx, who, func(ctx context.Context, store *state.StoreCopy) error {
			w := &blobWriter{ctx: ctx, out: pieces, stallTimeout: s.o.SnapshotStallTimeout}
			return s.writeStore(ctx, store, w)
		})
	})
	var sent atomic.Int64
	defer wait.Meanwhile(ctx, wait.ProgressPeriod, func() { s.log.Info("still writing a snapshot in etcd's format", "sent-bytes", sent.Load()) })()
	digest := sha256.New()
	for p := range pieces {
		digest.Write(p.data)
		left := uint64(p.left) + uint64(len(p.data))
		for blob := range slices.Chunk(p.data, blobBytes) {
			left -= uint64(len(blob))
			if err := ss.Send(&pb.SnapshotResponse{RemainingBytes: left, Blob: blob, Version: StorageVersion}); err != nil {
				return err
			}
		}
		sent.Add(int64(len(p.data)))
	}
	if err := <-ended; err != nil {
		return err
	}
	return ss.Send(&pb.SnapshotResponse{Blob: digest.Sum(nil), Version: StorageVersion})
}

func (s maintenanceServer) writeStore(ctx context.Context, store *state.StoreCopy, w *blobWriter) error {
	buckets, err := storeBuckets(ctx, store)
	if err != nil {
		return err
	}
	file, err := etcdfile.New(buckets)
	if err != nil {
		return err
	}
	w.left = file.Size()
	s.log.Info("sending a snapshot in etcd's format", "revision", store.Revision, "bytes", w.left)
	return file.Write(w)
}

// blobWriter splits the file into pieces.
type blobWriter struct {
	ctx          context.Context
	out          chan<- piece
	stallTimeout time.Duration
	left         int64 // file bytes not yet sent
	blob         []byte
}

// Write implements io.Writer.
func (w *blobWriter) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0; {
		if w.blob == nil {
			w.blob = make([]byte, 0, min(pieceBytes, w.left)) // do not reuse the buffer, because the sender may still be using it
		}
		n := min(len(rest), cap(w.blob)-len(w.blob))
		w.blob, rest = append(w.blob, rest[:n]...), rest[n:]
		if len(w.blob) == cap(w.blob) {
			w.left -= int64(len(w.blob))
			if err := w.send(w.blob); err != nil {
				return 0, err
			}
			w.blob = nil
		}
	}
	return len(p), nil
}

func (w *blobWriter) send(blob []byte) error {
	unread := time.NewTimer(w.stallTimeout)
	defer unread.Stop()
	select {
	case w.out <- piece{blob, w.left}:
		return nil
	case <-w.ctx.Done():
		return context.Cause(w.ctx)
	case <-unread.C:
		return errSnapshotStalled
	}
}
