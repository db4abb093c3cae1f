package blobstore

import (
	"bytes"
	"crypto/x509"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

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

// FuzzAWSFile checks that no profile makes the SDK panic or loop.
func FuzzAWSFile(f *testing.F) {
	const cycle = "[profile work]\nrole_arn = r\nsource_profile = b\n[profile b]\nrole_arn = r\nsource_profile = work"
	for _, text := range []string{awsConfig, awsCredentials, cycle, "[a", "[a]\nb\n", " x\ns3 =\n y: z", strings.Repeat("# longer than a pipe's buffer\n", 5000)} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Limit(t, len(text))
		p, err := awsFiles{config: []byte(text), credentials: []byte(text)}.profile("work")
		if err == nil && p.Profile != "work" {
			t.Errorf("got the profile %q, want work", p.Profile)
		}
	})
}

// FuzzCredentialProcess checks that a command has a program, and that its output yields either a
// whole key or an error.
func FuzzCredentialProcess(f *testing.F) {
	f.Add(`sh "a b" c\ d`, []byte(`{"Version":1,"AccessKeyId":"id","SecretAccessKey":"s"}`))
	f.Add(`sh" "a`, []byte("null"))
	f.Add(" ", []byte(`{"Expiration":1}`))
	f.Fuzz(func(t *testing.T, command string, out []byte) {
		fuzztest.Limit(t, len(command)+len(out))
		if args, err := splitCommand(command); (err == nil) != (len(args) > 0) {
			t.Errorf("%q: got %q and %v, want words or an error", command, args, err)
		}
		if v, err := decodeProcessOutput(out); (err == nil) != (v.AccessKeyID != "" && v.SecretAccessKey != "") {
			t.Errorf("%q: got %+v and %v, want a whole key or an error", out, v, err)
		}
	})
}

// fixedResponse answers every request with the same body, without a network.
type fixedResponse struct{ body []byte }

func (f *fixedResponse) RoundTrip(*http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(bytes.NewReader(f.body))}, nil
}

// FuzzIssuerResponse checks that a response of STS or of a container's endpoint yields either a
// whole key or an error.
func FuzzIssuerResponse(f *testing.F) {
	const (
		container = `{"AccessKeyId":"id","SecretAccessKey":"s","Token":"t","Expiration":"2100-01-01T00:00:00Z"}`
		role      = `<AssumeRoleResponse><AssumeRoleResult><Credentials><AccessKeyId>id</AccessKeyId><SecretAccessKey>s</SecretAccessKey></Credentials></AssumeRoleResult></AssumeRoleResponse>`
	)
	for _, body := range []string{container, container[:30], `{"Expiration":1}`, "null", " null x", "", role, role[:60], "<R/>"} {
		f.Add([]byte(body))
	}

	f.Setenv(containerURL, "http://127.0.0.1:1/")
	f.Setenv("AWS_MAX_ATTEMPTS", "1")
	files := awsFiles{config: []byte("[default]\nrole_arn = r\naws_access_key_id = id\naws_secret_access_key = s")}
	sources := map[string]source{
		container: chain{}.source,
		role:      chain{profile: profile{files: files}, endpoint: "https://sts.test"}.source,
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		fuzztest.Limit(t, len(body))
		for valid, s := range sources {
			v, err := s.obtain(&http.Client{Transport: &fixedResponse{body: body}}, time.Minute)
			whole := v.AccessKeyID != "" && v.SecretAccessKey != ""
			if (err == nil) != whole || (err != nil && string(body) == valid) {
				t.Errorf("%q: got %+v and %#v, want a whole key or an error", body, v, err)
			}
		}
	})
}
