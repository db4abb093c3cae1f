// Package s3test provides an S3 server for tests.
//
// The server keeps one bucket in memory and can imitate object stores that differ from Amazon S3 in
// ways that affect backups. It does not verify signatures and implements only part of the API. Only
// tests may import this package.
package s3test

import (
	"bytes"
	"cmp"
	"fmt"
	"html"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"
)

// S3 serves a single bucket under any name, with path-style addressing. Like a bucket with Object
// Lock, it requires Content-MD5. Set the fields before the first request.
type S3 struct {
	// Condition selects how If-None-Match is handled: "" (honor it), "ignore" or "reject".
	Condition string
	// Locked is the error code returned for overwrites and deletions. If Locked is empty,
	// overwrites and deletions are allowed.
	Locked string
	// Denied lists the actions that the credentials lack, such as "DeleteObject".
	Denied []string
	// Header is added to responses for an object.
	Header http.Header
	// LoseResponse makes the first request that creates a file fail after the file has been
	// created.
	LoseResponse bool

	mu       sync.Mutex
	files    map[string][]byte
	uploads  map[string][]byte // keyed by upload ID: the object key, a space and a number
	requests []*http.Request
	archived map[string]bool // the value is true while a restored copy exists
}

// Archive moves a file to the storage class GLACIER. It stays readable if restored is true.
func (s *S3) Archive(key string, restored bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.archived[key] = restored
}

// Files returns the keys of the files, sorted.
func (s *S3) Files() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Keys(s.files))
}

// Uploads returns the keys of the unfinished multipart uploads, sorted.
func (s *S3) Uploads() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var keys []string
	for _, id := range slices.Sorted(maps.Keys(s.uploads)) {
		keys = append(keys, keyOf(id))
	}
	return keys
}

func keyOf(uploadID string) string { return uploadID[:strings.LastIndexByte(uploadID, ' ')] }

// Requests returns the requests so far, without their bodies.
func (s *S3) Requests() []*http.Request {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.requests)
}

// ServeHTTP implements http.Handler.
func (s *S3) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := payload(r)
	if err != nil {
		fail(w, http.StatusBadRequest, "IncompleteBody")
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.files == nil {
		s.files, s.uploads, s.archived = map[string][]byte{}, map[string][]byte{}, map[string]bool{}
	}
	s.requests = append(s.requests, r)
	_, key, _ := strings.Cut(r.URL.Path[1:], "/")
	q := r.URL.Query()
	content, exists := s.files[key]
	restored, archived := s.archived[key]
	id := q.Get("uploadId")
	parts, open := s.uploads[id]
	w.Header().Set("ETag", `"e"`)
	switch action := actionOf(r, key); {
	case slices.Contains(s.Denied, action):
		fail(w, http.StatusForbidden, "AccessDenied")
	case r.Method == http.MethodPut && r.Header.Get("Content-Md5") == "":
		fail(w, http.StatusBadRequest, "InvalidRequest")
	case q.Has("uploadId") && !open:
		fail(w, http.StatusNotFound, "NoSuchUpload")
	case action == "ListBucketMultipartUploads":
		fmt.Fprint(w, "<ListMultipartUploadsResult>")
		for id := range s.uploads {
			fmt.Fprintf(w, "<Upload><Key>%s</Key><UploadId>%s</UploadId></Upload>", html.EscapeString(keyOf(id)), html.EscapeString(id))
		}
		fmt.Fprint(w, "</ListMultipartUploadsResult>")
	case action == "ListBucket":
		fmt.Fprint(w, "<ListBucketResult>")
		for _, key := range slices.Sorted(maps.Keys(s.files)) {
			class := "STANDARD"
			if _, ok := s.archived[key]; ok {
				class = "GLACIER"
			}
			if strings.HasPrefix(key, q.Get("prefix")) && key > q.Get("start-after") {
				fmt.Fprintf(w, "<Contents><Key>%s</Key><Size>%d</Size><StorageClass>%s</StorageClass></Contents>", html.EscapeString(key), len(s.files[key]), class)
			}
		}
		fmt.Fprint(w, "</ListBucketResult>")
	case action == "AbortMultipartUpload":
		delete(s.uploads, id)
		w.WriteHeader(http.StatusNoContent)
	case action == "DeleteObject" && s.Locked != "":
		fail(w, http.StatusForbidden, s.Locked)
	case action == "DeleteObject":
		delete(s.files, key)
		w.WriteHeader(http.StatusNoContent)
	case action == "GetObject" && !exists:
		fail(w, http.StatusNotFound, "NoSuchKey")
	case r.Method == http.MethodGet && archived && !restored:
		fail(w, http.StatusForbidden, "InvalidObjectState")
	case action == "GetObject":
		maps.Copy(w.Header(), s.Header)
		http.ServeContent(w, r, "", time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), bytes.NewReader(content))
	case q.Has("uploads"):
		id = fmt.Sprint(key, " ", len(s.requests))
		s.uploads[id] = nil
		fmt.Fprintf(w, "<InitiateMultipartUploadResult><UploadId>%s</UploadId></InitiateMultipartUploadResult>", html.EscapeString(id))
	case q.Has("partNumber"):
		s.uploads[id] = append(parts, body...)
	case q.Has("uploadId"):
		s.create(w, r, key, parts)
	default:
		s.create(w, r, key, body)
	}
}

func (s *S3) create(w http.ResponseWriter, r *http.Request, key string, content []byte) {
	_, exists := s.files[key]
	switch conditional := r.Header.Get("If-None-Match") == "*"; {
	case conditional && s.Condition == "reject":
		fail(w, http.StatusNotImplemented, "NotImplemented")
	case conditional && s.Condition == "" && exists:
		fail(w, http.StatusPreconditionFailed, "PreconditionFailed")
	case exists && s.Locked != "":
		fail(w, http.StatusForbidden, s.Locked)
	default:
		s.files[key] = content
		delete(s.uploads, r.URL.Query().Get("uploadId"))
		if s.LoseResponse {
			s.LoseResponse = false
			fail(w, http.StatusBadGateway, "BadGateway")
			return
		}
		maps.Copy(w.Header(), s.Header)
		fmt.Fprint(w, "<CompleteMultipartUploadResult><Bucket>b</Bucket></CompleteMultipartUploadResult>")
	}
}

// actionOf returns the permission that a request needs.
func actionOf(r *http.Request, key string) string {
	switch q := r.URL.Query(); {
	case key == "" && q.Has("uploads"):
		return "ListBucketMultipartUploads"
	case key == "":
		return "ListBucket"
	case r.Method == http.MethodDelete && q.Has("uploadId"):
		return "AbortMultipartUpload"
	}
	return cmp.Or(map[string]string{http.MethodDelete: "DeleteObject", http.MethodGet: "GetObject", http.MethodHead: "GetObject"}[r.Method], "PutObject")
}

// payload returns the body of a request with the chunk signatures removed.
func payload(r *http.Request) ([]byte, error) {
	rest, err := io.ReadAll(r.Body)
	if err != nil || !strings.HasPrefix(r.Header.Get("X-Amz-Content-Sha256"), "STREAMING") {
		return rest, err
	}
	var body []byte
	for len(rest) > 0 {
		var line []byte
		line, rest, _ = bytes.Cut(rest, []byte("\r\n"))
		var n int
		if _, err := fmt.Sscanf(string(line), "%x;", &n); err != nil {
			return nil, err
		}
		body, rest = append(body, rest[:n]...), rest[n+2:]
	}
	return body, nil
}

func fail(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code><Message>refused by the test</Message></Error>", code)
}
