package blobstore

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/backup/blobstore/s3test"
	"holdfast.dev/holdfast/internal/base/wait"
)

// Contents that a bucket from serve writes in one request, in parts, and in parts that are all full.
var contents = []string{"small", "this content has several parts", "sixteen bytes..."}

func env(pairs ...string) func(string) string {
	return func(name string) string {
		if i := slices.Index(pairs, name); i >= 0 {
			return pairs[i+1]
		}
		return ""
	}
}

// serve returns a store below the prefix x of a server's bucket, with parts of 8 bytes.
func serve(t *testing.T, h http.Handler) *bucket {
	t.Helper()
	server := httptest.NewServer(h)
	t.Cleanup(server.Close)
	store, err := At("s3://backups/x?endpoint="+server.URL, env("AWS_ACCESS_KEY_ID", "id", "AWS_SECRET_ACCESS_KEY", "secret"))
	if err != nil {
		t.Fatal(err)
	}
	b := store.(*bucket)
	b.partBytes, b.backoff = 8, wait.Backoff{First: time.Millisecond, Limit: time.Millisecond}
	return b
}

func mustPut(t *testing.T, s Store, name, content string) {
	t.Helper()
	if err := s.Put(t.Context(), name, strings.NewReader(content)); err != nil {
		t.Fatalf("Put(%q): %v", name, err)
	}
}

func wantContent(t *testing.T, s Store, name, want string) {
	t.Helper()
	f, err := s.Open(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if got, err := io.ReadAll(f); err != nil || string(got) != want {
		t.Errorf("%s contains %.40q, %v; want %.40q", name, got, err, want)
	}
}

// atEnd is an empty reader that calls a function.
type atEnd func()

func (f atEnd) Read([]byte) (int, error) { f(); return 0, io.EOF }

func TestPutNeverOverwrites(t *testing.T) {
	t.Parallel()
	for name, store := range map[string]Store{
		"directory":             directory{path: t.TempDir(), calls: &calls{}},
		"S3":                    serve(t, &s3test.S3{}),
		"ignores If-None-Match": serve(t, &s3test.S3{Condition: "ignore"}),
		"rejects If-None-Match": serve(t, &s3test.S3{Condition: "reject"}),
		"retention lock":        serve(t, &s3test.S3{Condition: "ignore", Locked: "RetentionPolicyNotMet"}),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for _, content := range contents {
				mustPut(t, store, content, content)
				if err := store.Put(t.Context(), content, strings.NewReader(strings.ToUpper(content))); !errors.Is(err, ErrExists) {
					t.Errorf("second Put: %v", err)
				}
				wantContent(t, store, content, content)
			}
		})
	}
}

// TestPutLosesRace has another writer take the name after Put has found it free.
func TestPutLosesRace(t *testing.T) {
	t.Parallel()
	for i, s := range []*s3test.S3{nil, {}, {Denied: []string{"GetObject"}}, {Condition: "ignore", Locked: "ObjectLockedByBucketPolicy"}} {
		var store Store = directory{path: t.TempDir(), calls: &calls{}}
		if s != nil {
			store = serve(t, s)
		}
		for _, content := range contents {
			err := store.Put(t.Context(), content, io.MultiReader(strings.NewReader(content), atEnd(func() { mustPut(t, store, content, "other") })))
			if !errors.Is(err, ErrExists) {
				t.Errorf("store %d, %q: %v", i, content, err)
			}
			if s == nil || s.Denied == nil {
				wantContent(t, store, content, "other")
			}
		}
	}
}

func TestPutWhoseResponseIsLost(t *testing.T) {
	t.Parallel()
	for _, content := range contents {
		store := serve(t, &s3test.S3{LoseResponse: true})
		mustPut(t, store, "file", content)
		wantContent(t, store, "file", content)
	}
}

func TestPutOfContentThatBreaksOff(t *testing.T) {
	t.Parallel()
	s := &s3test.S3{}
	store := serve(t, s)
	for _, content := range contents {
		err := store.Put(t.Context(), "file", io.MultiReader(strings.NewReader(content), failing{io.ErrUnexpectedEOF}))
		if err == nil || len(s.Files())+len(s.Uploads()) > 0 {
			t.Errorf("%q: %v; files %q, uploads %q", content, err, s.Files(), s.Uploads())
		}
	}
}

func TestRemoveUnfinishedUploads(t *testing.T) {
	t.Parallel()
	s := &s3test.S3{}
	store := serve(t, s)
	for _, key := range []string{"x/ours", "x/theirs", "x/below/ours", "y/ours"} {
		if _, err := store.client.NewMultipartUpload(t.Context(), "backups", key, ifAbsent()); err != nil {
			t.Fatal(err)
		}
	}
	n, err := RemoveUnfinished(t.Context(), store, func(o Object) bool { return strings.HasSuffix(o.Name, "ours") })
	if want := []string{"x/below/ours", "x/theirs", "y/ours"}; n != 1 || err != nil || !slices.Equal(s.Uploads(), want) {
		t.Errorf("%d, %v; left %q, want %q", n, err, s.Uploads(), want)
	}
}

func TestOpenAndListAfter(t *testing.T) {
	t.Parallel()
	s := &s3test.S3{}
	b := serve(t, s)
	b.partBytes = partBytes
	large := strings.Repeat("0123456789", 60_000)
	for _, store := range []Store{directory{path: t.TempDir(), calls: &calls{}}, b} {
		for _, name := range []string{"c", "a", "b"} {
			mustPut(t, store, name, large)
		}
		if _, err := store.Open(t.Context(), "d"); !errors.Is(err, ErrNotFound) {
			t.Errorf("%T: Open of a missing file: %v", store, err)
		}
		if list, err := ListAfter(t.Context(), store, "b", "a"); err != nil || len(list) != 1 || list[0].Name != "b" {
			t.Errorf("%T: ListAfter with a prefix = %v, %v", store, list, err)
		}
		list, err := ListAfter(t.Context(), store, "", "a")
		if err != nil || len(list) != 2 || list[0].Name != "b" || list[1].Name != "c" {
			t.Errorf("%T: ListAfter = %v, %v", store, list, err)
		}
		wantContent(t, store, "a", large)
	}
	requests := s.Requests()
	if r := requests[len(requests)-2]; r.URL.Query().Get("start-after") != "x/a" {
		t.Errorf("the request before the only one of Open is %s %s, want the listing after x/a", r.Method, r.URL)
	}
}

func TestRemoveRefused(t *testing.T) {
	t.Parallel()
	for code, want := range map[string]bool{"RetentionPolicyNotMet": true, "ObjectLockedByBucketPolicy": true, "AccessDenied": true, "InvalidAccessKeyId": false} {
		err := serve(t, &s3test.S3{Locked: code}).Remove(t.Context(), "file")
		if err == nil || errors.Is(err, ErrProtected) != want {
			t.Errorf("%s: %v", code, err)
		}
	}
}
