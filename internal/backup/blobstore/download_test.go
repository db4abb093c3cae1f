package blobstore

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/backup/blobstore/s3test"
	"holdfast.dev/holdfast/internal/base/fault"
)

// breaking returns a handler that sends at most limit(n) bytes of the response to the nth GET
// request, and then calls after and closes the connection.
func breaking(s http.Handler, limit func(n int64) int, after func(*http.Request)) http.Handler {
	var gets atomic.Int64
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		whole := httptest.NewRecorder()
		s.ServeHTTP(whole, r)
		body := whole.Body.Bytes()
		maps.Copy(w.Header(), whole.Header())
		n := len(body)
		if r.Method == http.MethodGet {
			w.Header().Set("Content-Length", fmt.Sprint(n))
			n = min(n, limit(gets.Add(1)))
		}
		w.WriteHeader(whole.Code)
		_, _ = w.Write(body[:n])
		if n < len(body) {
			w.(http.Flusher).Flush()
			after(r)
			panic(http.ErrAbortHandler)
		}
	})
}

const alphabet = "abcdefghijklmnopqrstuvwxyz"

func TestDownloadResumes(t *testing.T) {
	t.Parallel()
	three := func(int64) int { return 3 } // more cuts than attempts
	ignoringRange := func(s http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { r.Header.Del("Range"); s.ServeHTTP(w, r) })
	}
	for name, h := range map[string]http.Handler{
		"cut":            breaking(&s3test.S3{}, three, func(*http.Request) {}),
		"cut at once":    breaking(&s3test.S3{}, func(n int64) int { return int(n) / 3 * 100 }, func(*http.Request) {}),
		"without ranges": breaking(ignoringRange(&s3test.S3{}), func(n int64) int { return int(n) * 10 }, func(*http.Request) {}),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := serve(t, h)
			mustPut(t, b, "file", alphabet)
			wantContent(t, b, "file", alphabet)
		})
	}
}

func TestStalledResponseIsGivenUp(t *testing.T) {
	t.Parallel()
	b := serve(t, breaking(&s3test.S3{}, func(int64) int { return 0 }, func(r *http.Request) { <-r.Context().Done() }))
	mustPut(t, b, "file", alphabet)
	b.guard.limit = time.Millisecond
	f, err := b.Open(t.Context(), "file")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := io.ReadAll(f); !errors.Is(err, errStalled) {
		t.Errorf("the download ends with %v, want %v", err, errStalled)
	}
	if _, err := b.List(t.Context()); !errors.Is(err, errStalled) {
		t.Errorf("the listing ends with %v, want %v", err, errStalled)
	}
}

func TestFailedDownloadDoesNotLookLikeATruncatedFile(t *testing.T) {
	t.Parallel()
	s := &s3test.S3{}
	replaced := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("If-Match") != "" {
			r.Header.Set("If-Match", `"previous"`)
		}
		s.ServeHTTP(w, r)
	})
	for want, h := range map[error]http.Handler{
		errConnectionCut: breaking(&s3test.S3{}, func(n int64) int { return int(3 / (n * n)) }, func(*http.Request) {}),
		errReplaced:      breaking(replaced, func(int64) int { return 3 }, func(*http.Request) {}),
	} {
		b := serve(t, h)
		mustPut(t, b, "file", alphabet)
		f, err := b.Open(t.Context(), "file")
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(f)
		if string(got) != "abc" || !errors.Is(err, want) || fault.From(err).Kind != fault.Unavailable || errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("got %q and %v, want abc and %v", got, err, want)
		}
	}
}

func TestOpenHeadRequestsTheRestOnlyIfItIsRead(t *testing.T) {
	t.Parallel()
	s := &s3test.S3{}
	b := serve(t, s)
	for _, content := range []string{"", "abc", "abcd", alphabet} {
		name := fmt.Sprint(len(content))
		mustPut(t, b, name, content)
		before := len(s.Requests())
		f, err := OpenHead(t.Context(), b, name, 4)
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(f)
		var ranges []string
		for _, r := range s.Requests()[before:] {
			ranges = append(ranges, r.Header.Get("Range"))
		}
		want := []string{"bytes=0-3"}
		if len(content) > 4 {
			want = append(want, "bytes=4-")
		}
		if err != nil || string(got) != content || !slices.Equal(ranges, want) {
			t.Errorf("got %q and %v with the ranges %q, want %q with %q", got, err, ranges, content, want)
		}
	}
}

func TestListingContinuesAfterABrokenPage(t *testing.T) {
	t.Parallel()
	var pages atomic.Int64
	b := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		next := strings.Index(alphabet[:7], strings.TrimPrefix(max(q.Get("start-after"), q.Get("continuation-token"), "x/0"), "x/")) + 1
		page := fmt.Sprintf("<ListBucketResult><IsTruncated>%t</IsTruncated><NextContinuationToken>x/%c</NextContinuationToken>"+
			"<Contents><Key>x/%[2]c</Key></Contents></ListBucketResult>", next < 6, alphabet[next])
		w.Header().Set("Content-Length", fmt.Sprint(len(page)))
		if pages.Add(1)%2 == 0 {
			page = page[:20]
		}
		_, _ = io.WriteString(w, page)
	}))
	list, err := b.List(t.Context())
	got := ""
	for _, o := range list {
		got += o.Name
	}
	if err != nil || got != alphabet[:7] {
		t.Errorf("listed %q and %v, want %q", got, err, alphabet[:7])
	}
}

func TestRetriesBeyondThoseOfTheClient(t *testing.T) {
	t.Parallel()
	s := &s3test.S3{}
	var refusals atomic.Int64
	b := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		status, code := http.StatusServiceUnavailable, "SlowDown"
		if r.Method == http.MethodPut {
			status, code = http.StatusConflict, "ConditionalRequestConflict"
		}
		if r.Method == http.MethodHead || refusals.Add(-1) < 0 {
			s.ServeHTTP(w, r)
			return
		}
		w.WriteHeader(status)
		fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", code)
	}))
	refusals.Store(1)
	mustPut(t, b, "file", "small")
	refusals.Store(10)
	wantContent(t, Persistent(b), "file", "small")
}
