package blobstore

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/base/fault"
)

const probeContent = "Holdfast wrote this file to test a backup destination. It may be deleted.\n"

// Probe tests every operation that a backup schedule needs, using a new file with the given name.
// It fails if the file cannot be written, read or listed. The file is left behind if it cannot be
// deleted.
func Probe(ctx context.Context, s Store, name string) (*backuptypes.DestinationReport, error) {
	if err := s.Put(ctx, name, strings.NewReader(probeContent)); err != nil {
		return nil, withPermissionHint(err, "s3:PutObject")
	}
	r := &backuptypes.DestinationReport{Delete: backuptypes.Allowed}
	err := withPermissionHint(Confirm(ctx, s, name, []byte(probeContent), int64(len(probeContent))), "s3:GetObject")
	if b, ok := s.(*bucket); ok && err == nil {
		r.S3, err = b.probe(ctx, name)
	} else if err == nil {
		_, err = ListAfter(ctx, s, name, "")
	}
	if removal := s.Remove(ctx, name); removal != nil && fault.From(removal).Kind == fault.Denied {
		r.Delete = backuptypes.Refused
	} else if err == nil {
		err = removal
	}
	if err != nil {
		return nil, err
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

func (b *bucket) probe(ctx context.Context, name string) (*backuptypes.BucketReport, error) {
	key := b.prefix + name
	if err := b.probeListing(ctx, key); err != nil {
		return nil, withPermissionHint(err, "s3:ListBucket")
	}
	info, err := b.client.StatObject(ctx, b.name, key, minio.StatObjectOptions{})
	if err != nil {
		return nil, withPermissionHint(b.explain(err, name), "s3:GetObject")
	}
	r := &backuptypes.BucketReport{Versioning: info.VersionID != "" && info.VersionID != "null"}
	if mode := info.Metadata.Get("X-Amz-Object-Lock-Mode"); minio.RetentionMode(mode).IsValid() {
		r.ObjectLock = mode
		r.LockedUntil, _ = time.Parse(time.RFC3339, info.Metadata.Get("X-Amz-Object-Lock-Retain-Until-Date")) // zero if the header is absent
	} else {
		r.ObjectLock, r.LockedUntil = b.defaultRetention(ctx, info.LastModified)
	}

	replace := func(o minio.PutObjectOptions) error { return b.putObject(ctx, key, []byte(probeContent), o) }
	r.ConditionalWrites = minio.ToErrorResponse(replace(ifAbsent())).StatusCode == http.StatusPreconditionFailed
	r.Overwrite = outcomeOf(replace(minio.PutObjectOptions{}))

	key += "-parts" // a retention lock may refuse an upload to an existing key
	id, err := b.startUpload(ctx, key)
	if err != nil {
		return nil, withPermissionHint(b.explain(err, name), "s3:PutObject for multipart uploads")
	}
	_, err = b.client.ListMultipartUploads(ctx, b.name, key, "", "", "", 1)
	if aborting := b.client.AbortMultipartUpload(ctx, b.name, key, id); err == nil {
		err = aborting
	}
	r.AbortUploads = outcomeOf(err)
	return r, nil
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
	case locked(r) || r.StatusCode == http.StatusForbidden:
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
