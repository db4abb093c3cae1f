package blobstore

import (
	"bytes"
	"context"
	"crypto/md5" // S3's checksum against corruption in transit
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"hash"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
)

// partBytes is the size of an upload part, which is buffered in memory. S3 allows 10,000 parts, so
// a file can be up to 312 GiB.
const partBytes = 32 << 20

// abortWait is the timeout for aborting a failed upload. The abort runs even if the caller's
// context is done.
const abortWait = 5 * time.Second

// Put implements Store. Some stores ignore If-None-Match, so Put also checks first whether the file
// exists. Every request carries Content-MD5, which buckets with Object Lock require.
func (b *bucket) Put(ctx context.Context, name string, content io.Reader) error {
	if err := b.checkFree(ctx, name); err != nil {
		return err
	}
	u := upload{bucket: b, file: name, content: content, sent: sha256.New()}
	if err := u.next(); err != nil {
		return err
	}
	if !u.last {
		return u.inParts(ctx)
	}
	put := func() error {
		return u.commit(ctx, func(o minio.PutObjectOptions) error { return b.putObject(ctx, b.prefix+name, u.part.Bytes(), o) })
	}
	err := put()
	if errors.Is(err, errConcurrent) { // the S3 client does not repeat such a request
		err = b.retry(ctx, manyAttempts, put)
	}
	return err
}

func (b *bucket) putObject(ctx context.Context, key string, content []byte, o minio.PutObjectOptions) error {
	o.ServerSideEncryption = b.encryption
	_, err := b.client.PutObject(ctx, b.name, key, bytes.NewReader(content), int64(len(content)), contentMD5(content), "", o)
	return err
}

func (b *bucket) startUpload(ctx context.Context, key string) (id string, err error) {
	return b.client.NewMultipartUpload(ctx, b.name, key, minio.PutObjectOptions{ServerSideEncryption: b.encryption})
}

// checkFree returns ErrExists if the file exists. With write-only credentials this check is not
// possible, and only If-None-Match protects the file.
func (b *bucket) checkFree(ctx context.Context, name string) error {
	_, err := b.client.StatObject(ctx, b.name, b.prefix+name, minio.StatObjectOptions{})
	if err == nil {
		return ErrExists.WithHint("%s", b.url(name))
	}
	// A HEAD response has no body. If the problem also affects writes, the PUT returns a more
	// useful error.
	if status := minio.ToErrorResponse(err).StatusCode; status >= 300 && status < 500 && status != http.StatusTooManyRequests {
		return nil
	}
	return b.explain(err, name)
}

// upload holds the state of one Put call.
type upload struct {
	*bucket
	file    string
	content io.Reader

	part bytes.Buffer
	last bool      // part is the last part
	sent hash.Hash // SHA-256 of all parts so far
	size int64
}

// next reads the next part. Only io.EOF marks the end of the content; a dropped connection yields
// io.ErrUnexpectedEOF.
func (u *upload) next() error {
	u.part.Reset()
	n, err := u.part.ReadFrom(io.LimitReader(u.content, int64(u.partBytes)))
	u.last = n < int64(u.partBytes)
	u.sent.Write(u.part.Bytes())
	u.size += n
	return err
}

func contentMD5(content []byte) string {
	sum := md5.Sum(content)
	return base64.StdEncoding.EncodeToString(sum[:])
}

// inParts sends the content as a multipart upload, and aborts the upload if that fails.
func (u *upload) inParts(ctx context.Context) (err error) {
	key := u.prefix + u.file
	id, err := u.startUpload(ctx, key)
	if err != nil {
		return u.explain(err, u.file)
	}
	defer func() {
		if err != nil {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortWait)
			defer cancel()
			_ = u.client.AbortMultipartUpload(ctx, u.name, key, id) // RemoveUnfinished cleans up if this fails
		}
	}()
	var parts []minio.CompletePart
	for u.part.Len() > 0 {
		number := len(parts) + 1
		var p minio.ObjectPart
		err := u.retry(ctx, manyAttempts, func() (err error) {
			p, err = u.client.PutObjectPart(ctx, u.name, key, id, number, bytes.NewReader(u.part.Bytes()), int64(u.part.Len()),
				minio.PutObjectPartOptions{Md5Base64: contentMD5(u.part.Bytes())})
			return u.explain(err, u.file)
		})
		if err != nil {
			return err
		}
		parts = append(parts, minio.CompletePart{PartNumber: number, ETag: p.ETag})
		if u.last {
			break
		}
		if err := u.next(); err != nil {
			return err
		}
	}
	if err := u.checkFree(ctx, u.file); err != nil { // the first check may be hours old
		return err
	}
	return u.commit(ctx, func(o minio.PutObjectOptions) error {
		_, err := u.client.CompleteMultipartUpload(ctx, u.name, key, id, parts, o)
		return err
	})
}

// commit sends the request that creates the file.
func (u *upload) commit(ctx context.Context, send func(minio.PutObjectOptions) error) error {
	err := u.conditionally(send)
	r := minio.ToErrorResponse(err)
	taken := r.StatusCode == http.StatusPreconditionFailed || r.Code == "PreconditionFailed" || locked(r)
	// The client retries a request whose response was lost, and the retry then conflicts with the
	// first attempt.
	if (taken || r.Code == "NoSuchUpload" || r.Code == "AccessDenied" || r.StatusCode == http.StatusConflict) && u.arrived(ctx) {
		return nil
	}
	if taken {
		return ErrExists.WithHint("%s", u.url(u.file))
	}
	return u.explain(err, u.file)
}

// conditionally calls send with If-None-Match, and without it if the store rejects the header.
func (b *bucket) conditionally(send func(minio.PutObjectOptions) error) error {
	if !b.unconditional.Load() {
		err := send(ifAbsent())
		if !rejectsCondition(err) {
			return err
		}
	}
	err := send(minio.PutObjectOptions{})
	if err == nil {
		b.unconditional.Store(true)
	}
	return err
}

func ifAbsent() (o minio.PutObjectOptions) {
	o.SetMatchETagExcept("*")
	return o
}

// rejectsCondition reports whether err indicates that the store does not support conditional
// writes.
func rejectsCondition(err error) bool {
	r := minio.ToErrorResponse(err)
	return r.StatusCode == http.StatusNotImplemented || r.Code == "NotImplemented" ||
		r.StatusCode == http.StatusBadRequest && (r.Code == "InvalidArgument" || r.Code == "UnsupportedHeader" ||
			strings.Contains(strings.ToLower(r.Message), "if-none-match"))
}

// arrived reports whether the file at the destination has the content of this upload.
func (u *upload) arrived(ctx context.Context) bool {
	body, info, _, err := u.client.GetObject(ctx, u.name, u.prefix+u.file, minio.GetObjectOptions{})
	if err != nil {
		return false
	}
	defer body.Close()
	if info.Size >= 0 && info.Size != u.size {
		return false
	}
	found := sha256.New()
	_, err = io.Copy(found, body)
	return err == nil && bytes.Equal(found.Sum(nil), u.sent.Sum(nil))
}

func (b *bucket) removeUnfinished(ctx context.Context, abandoned func(Object) bool) (removed int, err error) {
	var keyMarker, idMarker string
	for {
		page, err := b.client.ListMultipartUploads(ctx, b.name, b.prefix, keyMarker, idMarker, "", 1000)
		if err != nil {
			return removed, b.explain(err, "")
		}
		for _, u := range page.Uploads {
			if name, ok := b.nameOf(u.Key); ok && abandoned(Object{Name: name, Modified: u.Initiated}) {
				err := b.client.AbortMultipartUpload(ctx, b.name, u.Key, u.UploadID)
				if err != nil && minio.ToErrorResponse(err).Code != "NoSuchUpload" {
					return removed, b.explain(err, name)
				}
				removed++
			}
		}
		if !page.IsTruncated {
			return removed, nil
		}
		if page.NextKeyMarker == keyMarker && page.NextUploadIDMarker == idMarker {
			return removed, errors.New("the listing of multipart uploads returned the same page twice")
		}
		keyMarker, idMarker = page.NextKeyMarker, page.NextUploadIDMarker
	}
}
