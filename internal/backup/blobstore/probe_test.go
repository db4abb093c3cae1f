package blobstore

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/blobstore/s3test"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
)

func TestProbe(t *testing.T) {
	t.Parallel()
	until := time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)
	for name, c := range map[string]struct {
		server *s3test.S3
		delete backuptypes.Outcome
		want   backuptypes.BucketReport
	}{
		"plain":   {&s3test.S3{}, backuptypes.Allowed, backuptypes.BucketReport{ConditionalWrites: true, Overwrite: backuptypes.Allowed, AbortUploads: backuptypes.Allowed}},
		"ignores": {&s3test.S3{Condition: "ignore"}, backuptypes.Allowed, backuptypes.BucketReport{Overwrite: backuptypes.Allowed, AbortUploads: backuptypes.Allowed}},
		"retention policy": {
			&s3test.S3{Condition: "reject", Locked: "RetentionPolicyNotMet"}, backuptypes.Refused, backuptypes.BucketReport{Overwrite: backuptypes.Refused, AbortUploads: backuptypes.Allowed},
		},
		"write but not delete": {
			&s3test.S3{Denied: []string{"DeleteObject", "ListBucketMultipartUploads"}}, backuptypes.Refused,
			backuptypes.BucketReport{ConditionalWrites: true, Overwrite: backuptypes.Allowed, AbortUploads: backuptypes.Refused},
		},
		"Object Lock": {
			&s3test.S3{Header: http.Header{
				"X-Amz-Version-Id": {"v"}, "X-Amz-Object-Lock-Mode": {"COMPLIANCE"}, "X-Amz-Object-Lock-Retain-Until-Date": {"2030-01-02T03:04:05.000Z"},
			}}, backuptypes.Allowed,
			backuptypes.BucketReport{ConditionalWrites: true, Overwrite: backuptypes.Allowed, Versioning: true, ObjectLock: "COMPLIANCE", LockedUntil: until, AbortUploads: backuptypes.Allowed},
		},
	} {
		r, err := Probe(t.Context(), serve(t, c.server), "probe")
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if r.Delete != c.delete || *r.S3 != c.want {
			t.Errorf("%s: delete %s, %+v; want %s, %+v", name, r.Delete, *r.S3, c.delete, c.want)
		}
		if len(c.server.Uploads()) > 0 || c.delete == backuptypes.Allowed && len(c.server.Files()) > 0 {
			t.Errorf("%s: left %q and %q", name, c.server.Files(), c.server.Uploads())
		}
	}
}

func TestProbeOfASlowStore(t *testing.T) {
	t.Parallel()
	const allowed, unknown = backuptypes.Allowed, backuptypes.Unknown
	for write, want := range map[time.Duration][]backuptypes.Outcome{ // overwrite, abort, delete; nil for an error
		1500 * time.Millisecond: {allowed, allowed, allowed},
		2 * time.Second:         {allowed, allowed, unknown},
		5 * time.Second:         {unknown, unknown, unknown},
		8 * time.Second:         nil,
	} {
		synctest.Test(t, func(t *testing.T) {
			server := &s3test.S3{}
			s, err := bucketVia("s3://backups?endpoint=https://s3.test", env(keyID, "id", secretKey, "s"), func(r *http.Request) (*http.Response, error) {
				delay, w := write, httptest.NewRecorder()
				if r.Method == http.MethodGet || r.Method == http.MethodHead {
					delay = 200 * time.Millisecond
				}
				r = r.Clone(r.Context())
				if r.Body == nil {
					r.Body = http.NoBody
				}
				server.ServeHTTP(w, r)
				if !wait.For(r.Context(), delay) {
					return nil, r.Context().Err()
				}
				return w.Result(), nil
			})
			if err != nil {
				t.Fatal(err)
			}
			const limit = 7 * time.Second
			begun := time.Now()
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			var got []backuptypes.Outcome
			r, err := Probe(ctx, s, "probe")
			if err == nil {
				got = []backuptypes.Outcome{r.S3.Overwrite, r.S3.AbortUploads, r.Delete}
			}
			if !slices.Equal(got, want) || time.Since(begun) > limit {
				t.Errorf("%v for a write: got %q (%v) after %v, want %q within %v", write, got, err, time.Since(begun), want, limit)
			}
			wait.For(t.Context(), 2*optionalWait)
			if left := append(server.Files(), server.Uploads()...); len(left) > 0 {
				t.Errorf("%v for a write: %q remain, want nothing", write, left)
			}
		})
	}
}

func TestProbeNamesMissingPermission(t *testing.T) {
	t.Parallel()
	for _, action := range []string{"PutObject", "GetObject", "ListBucket"} {
		s := &s3test.S3{Denied: []string{action}}
		_, err := Probe(t.Context(), serve(t, s), "probe")
		if !errors.Is(err, ErrRefused) || !strings.Contains(fault.From(err).Hint, "s3:"+action) || len(s.Files()) > 0 {
			t.Errorf("without %s: %#v; left %q", action, err, s.Files())
		}
	}
}

func TestConfirm(t *testing.T) {
	t.Parallel()
	for _, store := range []Store{directory{path: t.TempDir(), calls: &calls{}}, serve(t, &s3test.S3{})} {
		mustPut(t, store, "file", "content")
		for _, c := range []struct {
			name, head string
			size       int64
			want       error
		}{{"file", "con", 7, nil}, {"file", "con", 8, ErrDiffers}, {"file", "bon", 7, ErrDiffers}, {"other", "con", 7, ErrNotFound}} {
			if err := Confirm(t.Context(), store, c.name, []byte(c.head), c.size); !errors.Is(err, c.want) {
				t.Errorf("%T, %+v: %v", store, c, err)
			}
		}
	}
}
