package blobstore

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/base/fault"
)

const probeContent = "Holdfast wrote this file to test a backup destination. It may be deleted.\n"

// optionalWait limits the optional tests of a probe, and then the deletion of its file.
const optionalWait = 30 * time.Second

// findings holds the results of a probe's optional tests, which may outlast Probe.
type findings struct {
	sync.Mutex
	delete backuptypes.Outcome
	s3     backuptypes.BucketReport
	err    error
}

func (f *findings) note(change func()) {
	f.Lock()
	defer f.Unlock()
	change()
}

// Probe tests every operation that a backup schedule needs, using a new file with the given name.
// It fails if the file cannot be written, read or listed before ctx is done. Other tests that have
// not finished by then are reported as unknown. They continue, so that the file is still deleted.
func Probe(ctx context.Context, s Store, name string) (*backuptypes.DestinationReport, error) {
	err := withPermissionHint(s.Put(ctx, name, strings.NewReader(probeContent)), "s3:PutObject")
	if err != nil && ctx.Err() == nil { // an interrupted write may have created the file
		return nil, err
	} else if err == nil {
		err = withPermissionHint(Confirm(ctx, s, name, []byte(probeContent), int64(len(probeContent))), "s3:GetObject")
	}
	b, isBucket := s.(*bucket)
	if err == nil && isBucket {
		err = withPermissionHint(b.probeListing(ctx, b.prefix+name), "s3:ListBucket")
	} else if err == nil {
		_, err = ListAfter(ctx, s, name, "")
	}
	f := findings{delete: backuptypes.Unknown, s3: backuptypes.BucketReport{Overwrite: backuptypes.Unknown, AbortUploads: backuptypes.Unknown}, err: err}
	waiting, finished := context.WithCancel(ctx)
	go func() {
		defer finished()
		if err == nil && isBucket {
			b.probe(context.WithoutCancel(ctx), name, &f)
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), optionalWait)
		defer cancel()
		removal := s.Remove(ctx, name)
		f.note(func() {
			if f.delete = outcomeOf(removal); f.delete == backuptypes.Unknown {
				f.err = cmp.Or(f.err, removal)
			}
		})
	}()
	<-waiting.Done()
	f.Lock()
	defer f.Unlock()
	if f.err != nil {
		return nil, f.err
	}
	r := &backuptypes.DestinationReport{Delete: f.delete}
	if isBucket {
		r.S3 = new(f.s3)
	}
	return r, nil
}

// withPermissionHint adds the name of the required permission to the hint of an ErrRefused error.
func withPermissionHint(err error, permission string) error {
	if errors.Is(err, ErrRefused) {
		return ErrRefused.WithHint("%s (this step needs %s)", fault.From(err).Hint, permission)
	}
	return err
}

// probe runs the optional tests of a bucket.
func (b *bucket) probe(ctx context.Context, name string, f *findings) {
	ctx, cancel := context.WithTimeout(ctx, optionalWait)
	defer cancel()
	var tests sync.WaitGroup
	defer tests.Wait()
	key := b.prefix + name
	tests.Go(func() {
		key := key + "-parts" // a retention lock may refuse an upload to an existing key
		id, err := b.startUpload(ctx, key)
		if err != nil {
			f.note(func() { f.err = withPermissionHint(b.explain(err, name), "s3:PutObject for multipart uploads") })
			return
		}
		_, err = b.client.ListMultipartUploads(ctx, b.name, key, "", "", "", 1)
		err = cmp.Or(err, b.client.AbortMultipartUpload(ctx, b.name, key, id))
		f.note(func() { f.s3.AbortUploads = outcomeOf(err) })
	})
	info, err := b.client.StatObject(ctx, b.name, key, minio.StatObjectOptions{})
	if err != nil {
		return
	}
	f.note(func() { f.s3.Versioning = info.VersionID != "" && info.VersionID != "null" })
	tests.Go(func() {
		mode := info.Metadata.Get("X-Amz-Object-Lock-Mode")
		until, _ := time.Parse(time.RFC3339, info.Metadata.Get("X-Amz-Object-Lock-Retain-Until-Date")) // zero if the header is absent
		if !minio.RetentionMode(mode).IsValid() {
			mode, until = b.defaultRetention(ctx, info.LastModified)
		}
		f.note(func() { f.s3.ObjectLock, f.s3.LockedUntil = mode, until })
	})
	// Concurrent writes of one key would conflict with each other.
	err = b.putObject(ctx, key, []byte(probeContent), ifAbsent())
	f.note(func() {
		f.s3.ConditionalWrites = minio.ToErrorResponse(err).StatusCode == http.StatusPreconditionFailed
	})
	err = b.putObject(ctx, key, []byte(probeContent), minio.PutObjectOptions{})
	f.note(func() { f.s3.Overwrite = outcomeOf(err) })
}

// defaultRetention returns the bucket's default retention mode and the time until which it locks a
// file written at the given time. It returns zero values if there is no default.
func (b *bucket) defaultRetention(ctx context.Context, written time.Time) (string, time.Time) {
	_, mode, period, unit, err := b.client.GetObjectLockConfig(ctx, b.name)
	switch {
	case err != nil || mode == nil || !mode.IsValid() || period == nil || unit == nil:
		return "", time.Time{}
	case *unit == minio.Years:
		return mode.String(), written.AddDate(int(*period), 0, 0)
	}
	return mode.String(), written.AddDate(0, 0, int(*period))
}

// probeListing lists one key, because a listing of all backups can take minutes.
func (b *bucket) probeListing(ctx context.Context, key string) error {
	for o := range b.client.ListObjectsIter(ctx, b.name, minio.ListObjectsOptions{Prefix: key}) {
		if o.Err != nil || o.Key == key {
			return b.explain(o.Err, "")
		}
	}
	return errors.New("a file that was just written does not appear in the listing")
}

func outcomeOf(err error) backuptypes.Outcome {
	switch r := minio.ToErrorResponse(err); {
	case err == nil:
		return backuptypes.Allowed
	case locked(r) || r.StatusCode == http.StatusForbidden || fault.From(err).Kind == fault.Denied:
		return backuptypes.Refused
	}
	return backuptypes.Unknown
}

// ErrDiffers means that a stored file does not match the data that was written.
var ErrDiffers = fault.New(fault.Conflict, "the file at the backup destination does not match the data that was written")

// Confirm verifies that a file starts with head and has the given size.
func Confirm(ctx context.Context, s Store, name string, head []byte, size int64) error {
	f, err := OpenHead(ctx, s, name, int64(len(head)))
	if err != nil {
		return err
	}
	defer f.Close()
	got, err := io.ReadAll(io.LimitReader(f, int64(len(head))))
	if err != nil {
		return err
	}
	rest := int64(-1)
	if f, ok := f.(interface{ unread() int64 }); ok {
		rest = f.unread()
	}
	if rest < 0 {
		if rest, err = io.Copy(io.Discard, f); err != nil {
			return err
		}
	}
	if found := int64(len(got)) + rest; found != size {
		return ErrDiffers.WithHint("%q has %d bytes instead of %d", name, found, size)
	}
	if !bytes.Equal(got, head) {
		return ErrDiffers.WithHint("%q has different content", name)
	}
	return nil
}
