package blobstore

import (
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"holdfast.dev/holdfast/internal/backup/blobstore/s3test"
	"holdfast.dev/holdfast/internal/base/fault"
)

// TestPrivateCA: a member trusts the bundle of the host where the schedule was set, without having its file.
func TestPrivateCA(t *testing.T) {
	t.Parallel()
	server := httptest.NewTLSServer(&s3test.S3{})
	defer server.Close()
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	file := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	env := map[string]string{"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret", "AWS_ENDPOINT_URL": server.URL}
	put := func(env map[string]string) error {
		store, err := At("s3://backups/x", func(name string) string { return env[name] })
		if err != nil {
			return err
		}
		return store.Put(t.Context(), "file", strings.NewReader("content"))
	}
	if err := put(env); err == nil {
		t.Error("an unknown authority is trusted")
	}
	env["AWS_CA_BUNDLE"] = file
	carried, _, err := Credentials(func(name string) string { return env[name] })
	if err = errors.Join(err, os.Remove(file), put(carried)); err != nil {
		t.Error(err)
	}
}

// TestStyles: some stores want the bucket's name in the host, others in the path.
func TestStyles(t *testing.T) {
	t.Parallel()
	getenv := func(string) string { return "id" }
	for style, want := range map[string]string{"": "s3.example", "path": "s3.example", "virtual": "backups.s3.example", "other": ""} {
		store, err := At("s3://backups/x?region=r&endpoint=https://s3.example&style="+style, getenvWithout(getenv, "AWS_CA_BUNDLE", caBundle))
		if want == "" {
			if err == nil {
				t.Errorf("%s: no error", style)
			}
			continue
		}
		if err != nil {
			t.Fatal(err)
		}
		u, err := store.(*bucket).client.PresignedGetObject(t.Context(), "backups", "x", time.Hour, nil)
		if err != nil || u.Host != want {
			t.Errorf("%s: %v, %v; want %s", style, u, err, want)
		}
	}
}

func getenvWithout(getenv func(string) string, names ...string) func(string) string {
	return func(name string) string {
		if slices.Contains(names, name) {
			return ""
		}
		return getenv(name)
	}
}

// TestAnswers: what S3 refuses says what to do.
func TestAnswers(t *testing.T) {
	t.Parallel()
	for code, want := range map[string]string{"ExpiredToken": "--member-credentials", "RequestTimeTooSkewed": "clock", "AccessDenied": "the reason", "NoSuchBucket": "create the bucket"} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusForbidden)
			fmt.Fprintf(w, "<Error><Code>%s</Code><Message>the reason</Message></Error>", code)
		}))
		defer server.Close()
		store, err := At("s3://backups/x?region=r&endpoint="+server.URL, getenvWithout(func(string) string { return "id" }, "AWS_CA_BUNDLE", caBundle))
		if err != nil {
			t.Fatal(err)
		}
		if err := store.Put(t.Context(), "file", strings.NewReader("content")); !strings.Contains(fault.From(err).Hint, want) {
			t.Errorf("%s: %v, %q; want %q", code, err, fault.From(err).Hint, want)
		}
	}
}

// TestOutageIsNotTheFile checks that a failing store is told apart from a corrupt file, which a
// restore would skip.
func TestOutageIsNotTheFile(t *testing.T) {
	t.Parallel()
	for status, want := range map[int]bool{500: false, 502: true, 503: true, 429: true, 403: false, 404: false} {
		err := serve(t, nil).explain(minio.ErrorResponse{StatusCode: status}, "file")
		if got := fault.From(err).Kind == fault.Unavailable; got != want {
			t.Errorf("status %d: %v", status, err)
		}
	}
}

func TestSSEKMSIsRequestedForEveryNewObject(t *testing.T) {
	t.Parallel()
	const key = "arn:aws:kms:eu-west-1:111122223333:key/1234abcd"
	s := &s3test.S3{}
	server := httptest.NewServer(s)
	defer server.Close()
	getenv := env(keyID, "id", secretKey, "secret", anyEndpoint, server.URL)
	store, err := At("s3://backups/x?sse-kms-key-id="+key, getenv)
	if err != nil {
		t.Fatal(err)
	}
	store.(*bucket).partBytes = 8
	mustPut(t, store, "whole", "small")
	mustPut(t, store, "parts", "this content has several parts")
	if _, err := Probe(t.Context(), store, "probe"); err != nil {
		t.Fatal(err)
	}
	for _, r := range s.Requests() {
		q, want := r.URL.Query(), " "
		if r.Method == http.MethodPut && !q.Has("partNumber") || r.Method == http.MethodPost && q.Has("uploads") {
			want = "aws:kms " + key
		}
		if got := r.Header.Get("X-Amz-Server-Side-Encryption") + " " + r.Header.Get("X-Amz-Server-Side-Encryption-Aws-Kms-Key-Id"); got != want {
			t.Errorf("%s %s requests the encryption %q, want %q", r.Method, r.URL, got, want)
		}
	}
	for _, bad := range []string{"", "a%0Ab"} {
		if _, err := At("s3://backups/x?sse-kms-key-id="+bad, getenv); !errors.Is(err, ErrDestination) {
			t.Errorf("the key %q: got %v, want %v", bad, err, ErrDestination)
		}
	}
}
