package programs

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestS3BackupsCanBeRestored keeps backups in a real store that speaks S3: by hand, by a schedule, and back again; and meets one that refuses.
func TestS3BackupsCanBeRestored(t *testing.T) {
	t.Parallel()
	server := fixture.Program(t, "versitygw")
	store, port := t.TempDir(), testkit.FreePort(t)
	testkit.Check(t, os.Mkdir(filepath.Join(store, "backups"), 0o700))
	gateway := exec.Command(server, "--access", "someone", "--secret", "something-secret", "--port", fmt.Sprintf("127.0.0.1:%d", port), "posix", "--versioning-dir", t.TempDir(), store)
	gateway.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + store}
	testkit.Spawn(t, gateway)

	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1))
	place := fmt.Sprintf("s3://backups/prod?endpoint=http://127.0.0.1:%d", port)
	as := func(id, secret string) []string {
		return []string{"AWS_ACCESS_KEY_ID=" + id, "AWS_SECRET_ACCESS_KEY=" + secret}
	}
	run := func(env []string, args ...string) (string, error) {
		cmd := s.Admin.Command(args...)
		cmd.Env = append(cmd.Env, env...)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	good := as("someone", "something-secret")
	must := func(args ...string) string {
		t.Helper()
		out, err := run(good, args...)
		if err != nil {
			t.Fatalf("%v: %v\n%s", args, err, out)
		}
		return out
	}
	code := s.Path("code")
	testkit.Check(t, os.WriteFile(code, []byte(s.Must("backup", "recovery", "create")), 0o600))
	s.Must("ctl", "put", "k", "by hand")
	testkit.Eventually(t, "the S3 server accepts a backup", func() error {
		if out, err := run(good, "backup", "create", place); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	for want, try := range map[string]func() (string, error){
		"S3 rejected the credentials":  func() (string, error) { return run(as("someone", "wrong"), "backup", "create", place) },
		"no S3 credentials were found": func() (string, error) { return run(nil, "backup", "create", place) },
		"the S3 bucket does not exist": func() (string, error) {
			return run(good, "backup", "create", strings.Replace(place, "backups", "nothing", 1))
		},
		"S3 rejected the credentials ": func() (string, error) {
			out, err := run(as("someone", "wrong"), "backup", "schedule", place)
			return out + " ", err
		},
	} {
		if out, err := try(); err == nil || !strings.Contains(out+" ", strings.TrimSpace(want)) {
			t.Errorf("want %q: %v\n%s", want, err, out)
		}
	}
	probed := strings.Join(strings.Fields(must("backup", "schedule", place, "--keep", "90d")), " ")
	for _, want := range []string{"delete allowed", "If-None-Match honoured", "overwrite allowed", "abort uploads allowed"} {
		if !strings.Contains(probed, want) {
			t.Errorf("the probe does not report %q: %s", want, probed)
		}
	}
	// The stored credentials remain.
	if out, err := run(nil, "backup", "schedule", place, "--log-every", "1s"); err != nil || !strings.Contains(out, "log-every from 5s to 1s") || !strings.Contains(out, "90d") {
		t.Errorf("scheduling again: %v\n%s", err, out)
	}
	checkLargeFile(t, strings.Replace(place, "prod", "large", 1))
	checkLockedBucket(t, port, must)
	s.Must("ctl", "put", "k", "by the schedule")
	written := time.Now().UTC()
	testkit.Until(t, "the backups cover the write", func() bool { return fixture.BackupsCover(s.Must("backup", "status"), written) })
	s.Members[0].Kill()
	files, err := filepath.Glob(filepath.Join(store, "backups", "prod", "*"))
	testkit.Check(t, err)
	for _, f := range files {
		if data, err := os.ReadFile(f); err == nil && (strings.Contains(string(data), "by hand") || strings.Contains(string(data), "by the schedule")) {
			t.Errorf("%s is readable", f)
		}
	}
	next := s.Path("restored")
	must("restore", place, "--name", "m0", "--code-file", code, "--data-dir", next, "--advertise-host", "127.0.0.1")
	must("backup", "verify", place, "--code-file", code)
	s.Admin.DataDir = next
	s.Admin.Start()
	if out := s.Must("ctl", "get", "k"); !strings.Contains(out, "by the schedule") {
		t.Errorf("got %q, want the value of the scheduled backup", out)
	}
}

// checkLargeFile writes a file in parts, and has another writer take its name first.
func checkLargeFile(t *testing.T, place string) {
	t.Helper()
	store, err := blobstore.At(place, func(name string) string {
		return map[string]string{"AWS_ACCESS_KEY_ID": "someone", "AWS_SECRET_ACCESS_KEY": "something-secret"}[name]
	})
	testkit.Check(t, err)
	content := bytes.Repeat([]byte("0123456789"), 4<<20)
	testkit.Check(t, store.Put(t.Context(), "file", bytes.NewReader(content)))
	testkit.Check(t, blobstore.Confirm(t.Context(), store, "file", content, int64(len(content))))

	out, in := io.Pipe()
	done := make(chan error, 1)
	go func() { done <- store.Put(t.Context(), "contested", out); out.Close() }()
	_, err = in.Write(content) // returns after the first part was sent
	testkit.Check(t, err)
	if n, err := blobstore.RemoveUnfinished(t.Context(), store, func(o blobstore.Object) bool { return o.Name != "contested" }); n != 0 || err != nil {
		t.Errorf("removed %d uploads (%v), want 0", n, err)
	}
	testkit.Check(t, store.Put(t.Context(), "contested", strings.NewReader("first")))
	in.Close()
	if err := <-done; !errors.Is(err, blobstore.ErrExists) {
		t.Errorf("the second writer: got %v, want ErrExists", err)
	}
	testkit.Check(t, blobstore.Confirm(t.Context(), store, "contested", []byte("first"), 5))
	if n, err := blobstore.RemoveUnfinished(t.Context(), store, func(blobstore.Object) bool { return true }); n != 0 || err != nil {
		t.Errorf("the second writer left %d uploads, %v", n, err)
	}
}

// checkLockedBucket backs up to a bucket with Object Lock, and returns to the previous destination.
func checkLockedBucket(t *testing.T, port int, must func(...string) string) {
	t.Helper()
	endpoint := fmt.Sprintf("127.0.0.1:%d", port)
	admin, err := minio.New(endpoint, &minio.Options{Creds: credentials.NewStaticV4("someone", "something-secret", ""), Region: "us-east-1"})
	testkit.Check(t, err)
	testkit.Check(t, admin.MakeBucket(t.Context(), "locked", minio.MakeBucketOptions{ObjectLocking: true}))
	testkit.Check(t, admin.SetObjectLockConfig(t.Context(), "locked", new(minio.Governance), new(uint(1)), new(minio.Days)))
	place := "s3://locked/prod?endpoint=http://" + endpoint
	must("backup", "create", place)
	for range 2 {
		if out := must("backup", "schedule", place); !strings.Contains(out, "noncurrent versions") || !strings.Contains(out, "GOVERNANCE until") {
			t.Errorf("the probe does not report versioning and Object Lock:\n%s", out)
		}
	}
	must("backup", "schedule", strings.Replace(place, "locked", "backups", 1))
}
