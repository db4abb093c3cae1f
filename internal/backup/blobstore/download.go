package blobstore

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strconv"
	"strings"

	"github.com/minio/minio-go/v7"
)

// Open implements Store.
func (b *bucket) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	return b.openHead(ctx, name, 0)
}

// openHead requests only the first bytes of a file, or the whole file if bytes is 0.
func (b *bucket) openHead(ctx context.Context, name string, bytes int64) (io.ReadCloser, error) {
	d := &download{ctx: ctx, bucket: b, name: name}
	if err := b.retry(ctx, b.attempts, func() error { return d.request(bytes) }); err != nil {
		return nil, err
	}
	return d, nil
}

// download reads one object. If a response ends before the object does, it requests the rest.
type download struct {
	ctx    context.Context // context of the Open call
	bucket *bucket
	name   string

	etag   string
	size   int64         // negative if unknown
	offset int64         // bytes returned so far
	body   io.ReadCloser // nil between two responses
	end    int64         // offset at which body ends; negative if unknown
	err    error         // returned by all further reads
}

// request asks for the object from the offset on. If limit is not 0, it asks for that many bytes.
func (d *download) request(limit int64) error {
	var o minio.GetObjectOptions
	if limit > 0 {
		_ = o.SetRange(d.offset, d.offset+limit-1) // the range is valid
	} else if d.offset > 0 {
		_ = o.SetRange(d.offset, 0)
	}
	if d.offset > 0 && d.etag != "" {
		_ = o.SetMatchETag(d.etag) // fails only for an empty tag
	}
	b := d.bucket
	body, info, header, err := b.client.GetObject(d.ctx, b.name, b.prefix+d.name, o)
	switch status := minio.ToErrorResponse(err).StatusCode; {
	case status == http.StatusRequestedRangeNotSatisfiable && d.offset == 0: // the object is empty
		d.body, d.size, d.end = http.NoBody, 0, 0
		return nil
	case status == http.StatusPreconditionFailed:
		return errReplaced.WithHint("%s: try again", b.url(d.name))
	case err != nil:
		return b.explainRead(err, d.name)
	}
	first, size := contentRange(header.Get("Content-Range"), info.Size)
	if d.offset > 0 && (info.ETag != d.etag || d.size >= 0 && size >= 0 && size != d.size) || first > d.offset {
		_ = body.Close()
		return errReplaced.WithHint("%s: try again", b.url(d.name))
	}
	if _, err := io.CopyN(io.Discard, body, d.offset-first); err != nil { // some stores ignore Range
		_ = body.Close()
		return connectionCut(err)
	}
	if info.Size >= 0 && first+info.Size <= d.offset && size > d.offset {
		_ = body.Close()
		return connectionCut(io.ErrUnexpectedEOF)
	}
	d.body, d.etag, d.size, d.end = body, info.ETag, size, -1
	if info.Size >= 0 {
		d.end = first + info.Size
	}
	return nil
}

// contentRange returns the offset of a response's first byte and the size of the whole object.
// length is the length of the response. A negative size or length is unknown.
func contentRange(header string, length int64) (first, size int64) {
	span, total, ok := strings.Cut(strings.TrimPrefix(header, "bytes "), "/")
	from, _, _ := strings.Cut(span, "-")
	first, err := strconv.ParseInt(from, 10, 64)
	if !ok || err != nil {
		return 0, length
	}
	if size, err = strconv.ParseInt(total, 10, 64); err != nil {
		size = -1
	}
	return first, size
}

// Read implements io.Reader. The attempts are counted for each call, so a download continues for
// as long as it makes progress.
func (d *download) Read(p []byte) (n int, err error) {
	if d.err != nil || len(p) == 0 {
		return 0, d.err
	}
	d.err = d.bucket.retry(d.ctx, manyAttempts, func() error {
		for n == 0 {
			if d.body == nil && d.offset == d.size {
				return io.EOF
			} else if d.body == nil {
				if err := d.request(0); err != nil {
					return err
				}
			}
			var err error
			n, err = d.body.Read(p)
			if d.offset += int64(n); err == nil {
				continue
			}
			_ = d.body.Close()
			d.body = nil
			switch {
			case err == io.EOF && d.size < 0:
				d.size = d.offset
			case n == 0 && d.offset != d.size && (err != io.EOF || d.offset != d.end):
				return connectionCut(err)
			}
		}
		return nil
	})
	return n, d.err
}

// connectionCut returns the error for a response that has ended early.
func connectionCut(cause error) error {
	if errors.Is(cause, errStalled) {
		return cause
	}
	// Do not wrap the cause, because a caller would mistake an EOF for a truncated file.
	return errConnectionCut.WithHint("%v; try again", cause)
}

// unread returns how many bytes are left, or a negative number if that is unknown.
func (d *download) unread() int64 { return d.size - d.offset }

// Close implements io.Closer. It drains a short remainder of the response, which is cheaper than
// opening a new connection.
func (d *download) Close() error {
	if d.body == nil {
		return nil
	}
	if d.end >= 0 && d.end-d.offset <= 64<<10 {
		_, _ = io.Copy(io.Discard, d.body) // after an error the connection is not reused
	}
	return d.body.Close()
}
