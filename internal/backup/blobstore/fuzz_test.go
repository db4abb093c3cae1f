package blobstore

import (
	"crypto/x509"
	"reflect"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// FuzzAt: what an admin names is a directory, a bucket, or refused, and the names of files come out of places as they went in.
func FuzzAt(f *testing.F) {
	for _, dest := range []string{
		"backups", "/mnt/backups/x", "s3://backups/x?endpoint=http://127.0.0.1:9000&region=eu", "s3://backups", "s3://user@backups/x", "s3://b/x?endpoint=ftp://h",
		"s3://b/x?acl=public", "http://backups", "s3://%", "s3://b/x?endpoint=%zz",
	} {
		f.Add(dest)
	}
	env := map[string]string{"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"}
	_, _ = x509.SystemCertPool() // is loaded once, which must not count against an input
	f.Fuzz(func(t *testing.T, dest string) {
		fuzztest.Limit(t, len(dest))
		store, err := At(dest, func(name string) string { return env[name] })
		if (store == nil) != (err != nil) {
			t.Fatalf("%v, %v", store, err)
		}
		if _, local := store.(directory); err == nil && local == IsURL(dest) {
			t.Errorf("%T for %q", store, dest)
		}
		if bucket, _ := bucketOf(dest); err == nil && (bucket != "") != IsURL(dest) {
			t.Errorf("%q is a %T, but its credentials are for the bucket %q", dest, store, bucket)
		}
		if strings.ContainsAny(dest, "?") {
			return
		}
		if in, name := Split(strings.TrimSuffix(dest, "/") + "/file"); name != "file" || !strings.HasPrefix(dest+"/", in) {
			t.Errorf("%q is %q in %q", dest, name, in)
		}
	})
}

// FuzzCheckDestination checks that ./ makes a path of everything but a URL.
func FuzzCheckDestination(f *testing.F) {
	for text := range destinations {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Limit(t, len(text))
		if CheckDestination(text) == nil && IsURL(text) && !strings.HasPrefix(text, "s3://") {
			t.Errorf("%q is accepted", text)
		}
		if err := CheckDestination("./" + text); err != nil && !IsURL(text) {
			t.Errorf("./%s is refused", text)
		}
	})
}

// FuzzAWSFile checks that line ends do not matter.
func FuzzAWSFile(f *testing.F) {
	for _, text := range []string{awsConfig, awsCredentials, "[a", "[a]\nb\n", " x\ns3 =\n y: z"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Limit(t, len(text))
		text = strings.ReplaceAll(text, "\r", "")
		unix, err := parseAWSFile(text)
		windows, windowsErr := parseAWSFile(strings.ReplaceAll(text, "\n", "\r\n"))
		if (err == nil) != (windowsErr == nil) || !reflect.DeepEqual(unix, windows) {
			t.Errorf("%v, %v; with CRLF %v, %v", unix, err, windows, windowsErr)
		}
	})
}
