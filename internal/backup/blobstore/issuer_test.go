package blobstore

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"holdfast.dev/holdfast/internal/base/fault"
)

// transport answers requests without a network.
type transport func(*http.Request) (*http.Response, error)

func (f transport) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// bucketVia opens a bucket whose requests, including those for credentials, all go to f.
func bucketVia(dest string, getenv func(string) string, f transport) (Store, error) {
	s, err := At(dest, getenv)
	if err == nil {
		s.(*bucket).guard.RoundTripper = f
	}
	return s, err
}

func respond(status int, body string) (*http.Response, error) {
	return &http.Response{StatusCode: status, Header: http.Header{}, Body: io.NopCloser(strings.NewReader(body))}, nil
}

// writeFile returns the path of a new executable file. It holds ForkLock, because a child that
// another test starts meanwhile would keep the file open for writing, and so prevent its execution.
func writeFile(t *testing.T, name, content string) string {
	t.Helper()
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(content), 0o700); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestInstanceMetadataIsNeverQueried(t *testing.T) {
	t.Parallel()
	home := awsHome(t, "[profile instance]\nrole_arn = r\ncredential_source = Ec2InstanceMetadata\n[profile empty]\nregion = eu-west-1\n", "")
	for _, c := range []struct {
		env  []string
		want []string // the hosts that are asked
	}{
		{nil, nil},
		{[]string{"AWS_PROFILE", "empty"}, nil},
		{[]string{"AWS_PROFILE", "instance"}, nil},
		{[]string{"AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://127.0.0.1:1", "AWS_EC2_METADATA_DISABLED", "false"}, nil},
		{[]string{containerURL, "http://127.0.0.1:1/"}, []string{"127.0.0.1:1"}},
		{[]string{identityFile, writeFile(t, "token", "jwt"), roleARN, "r", stsEndpoint, "https://sts.test"}, []string{"sts.test"}},
	} {
		var asked []string
		s, err := bucketVia("s3://backups?endpoint=https://s3.test", env(append(c.env, "HOME", home)...), func(r *http.Request) (*http.Response, error) {
			asked = append(asked, r.URL.Host)
			response, err := respond(http.StatusTemporaryRedirect, "")
			response.Header.Set("Location", "http://metadata.test/")
			return response, err
		})
		if err == nil {
			_, err = s.List(t.Context())
		}
		if !errors.Is(err, errNoCredentials) && !errors.Is(err, errNoRenewal) || !slices.Equal(asked, c.want) {
			t.Errorf("%q: asked %q and got %v, want requests to %q and an error about credentials", c.env, asked, err, c.want)
		}
	}
}

func TestTransientErrorsOfAnIssuerAreRetried(t *testing.T) {
	t.Parallel()
	web := env(identityFile, writeFile(t, "token", "jwt"), roleARN, "r", stsEndpoint, "https://sts.test")
	const xmlError, jsonError = "<ErrorResponse><Error><Code>%s</Code></Error></ErrorResponse>", `{"code":%q}`
	for _, c := range []struct {
		getenv                     func(string) string
		form, code                 string
		status, failures, requests int // status 0 is a broken connection
	}{
		{web, xmlError, "Throttling", 400, 2, 3},
		{web, xmlError, "InvalidIdentityToken", 400, 1, 2},
		{web, xmlError, "ServiceUnavailable", 503, 5, 3},
		{web, xmlError, "AccessDenied", 403, 1, 1},
		{web, xmlError, "", 0, 1, 2},
		{env(containerURL, "http://127.0.0.1:1/"), jsonError, "Busy", 429, 2, 3},
		{env(containerURL, "http://127.0.0.1:1/"), jsonError, "NoRole", 400, 1, 1},
		{env(containerURL, "http://127.0.0.1:1/"), "%s", "the token is empty", 400, 1, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, err := finder{getenv: c.getenv}.find(profile{})
			if err != nil {
				t.Fatal(err)
			}
			requests := 0
			v, err := s.obtain(&http.Client{Transport: transport(func(r *http.Request) (*http.Response, error) {
				response, err := issuer{}.RoundTrip(r) // consumes the body
				if requests++; requests > c.failures {
					return response, err
				} else if c.status == 0 {
					return nil, io.ErrUnexpectedEOF
				}
				return respond(c.status, fmt.Sprintf(c.form, c.code))
			})}, time.Minute)
			if succeeds := c.requests > c.failures; requests != c.requests || succeeds != (v.AccessKeyID != "") || !succeeds && !strings.Contains(fault.From(err).Hint, c.code) {
				t.Errorf("%d times %d %s: got %d requests and %#v, want %d requests and a key or that code", c.failures, c.status, c.code, requests, err, c.requests)
			}
		})
	}
}

func TestSilentIssuerDelaysValidCredentialsOnlyBriefly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		now := time.Now()
		r := &renewer{now: func() time.Time { return now }, last: credentials.Value{AccessKeyID: "valid", Expiration: now.Add(time.Hour)}}
		r.source = func(cc *credentials.CredContext) (credentials.Value, error) {
			select {
			case <-cc.Context.Done():
				return credentials.Value{}, cc.Context.Err()
			case <-time.After(30 * time.Second):
				return credentials.Value{AccessKeyID: "renewed"}, nil
			}
		}
		if v, err := r.RetrieveWithCredContext(&credentials.CredContext{}); v.AccessKeyID != "valid" || time.Since(now) > renewalWait {
			t.Errorf("got %q and %v after %v, want the valid key within %v", v.AccessKeyID, err, time.Since(now), renewalWait)
		}
		now = r.last.Expiration.Add(-time.Second)
		if v, err := r.RetrieveWithCredContext(&credentials.CredContext{}); v.AccessKeyID != "renewed" {
			t.Errorf("shortly before the expiry: got %q and %v, want to wait for the slow issuer", v.AccessKeyID, err)
		}
	})
}

func TestRequestsGoToTheConfiguredHosts(t *testing.T) {
	t.Parallel()
	home := awsHome(t, "[default]\nrole_arn = r\n", "[default]\naws_access_key_id = id\naws_secret_access_key = s\n")
	for _, c := range []struct{ query, own, sts, s3 string }{
		{"", "eu-west-1", "sts.eu-west-1.amazonaws.com", "backups.s3.eu-west-1.amazonaws.com"},
		{"region=us-west-2", "eu-west-1", "sts.eu-west-1.amazonaws.com", "backups.s3.us-west-2.amazonaws.com"},
		{"region=us-west-2", "", "sts.us-west-2.amazonaws.com", "backups.s3.us-west-2.amazonaws.com"},
		{"endpoint=https://s3.eu-west-1.amazonaws.com", "eu-west-1", "sts.eu-west-1.amazonaws.com", "backups.s3.eu-west-1.amazonaws.com"},
		{"endpoint=https://s3.eu-west-1.amazonaws.com", "", "sts.eu-west-1.amazonaws.com", "backups.s3.eu-west-1.amazonaws.com"},
		{"endpoint=https://s3.dualstack.eu-west-1.amazonaws.com", "eu-west-1", "sts.eu-west-1.amazonaws.com", "backups.s3.dualstack.eu-west-1.amazonaws.com"},
		{"endpoint=https://s3.test&region=chosen.test%23", "", "sts.amazonaws.com", "s3.test"},
	} {
		var asked []string
		s, err := bucketVia("s3://backups?"+c.query, env("HOME", home, regionName, c.own), func(r *http.Request) (*http.Response, error) {
			if asked = append(asked, r.URL.Host); r.Method != http.MethodPost {
				return respond(http.StatusOK, "<ListBucketResult/>")
			}
			if a := r.Header.Get("Authorization"); !strings.Contains(a, c.own+"/sts/") {
				t.Errorf("%s: STS got %q, want a signature for %s", c.query, a, c.own)
			}
			return issuer{}.RoundTrip(r)
		})
		if err == nil {
			_, err = s.List(t.Context())
		}
		if want := []string{c.sts, c.s3}; err != nil || !slices.Equal(asked, want) {
			t.Errorf("%s in the region %q: asked %q (%v), want %q", c.query, c.own, asked, err, want)
		}
	}
}

func TestCredentialProcess(t *testing.T) {
	t.Parallel()
	const echo = "#!/bin/sh\nIFS=,\n" + `printf '{"Version": 1, "AccessKeyId": "(%s)", "SecretAccessKey": "s"}' "$(echo "$*" | sed 's/"/\\"/g')"`
	plain, spaced := writeFile(t, "key", echo), writeFile(t, "print key", echo)
	for command, want := range map[string]string{
		plain:                            "()",
		`"` + spaced + `"`:               "()",
		`"` + plain + ` a"`:              "(a)",
		`"` + spaced + `" --for="a b" c`: "(--for=a b,c)",
		plain + ` 'a b' c\ d "e"`:        "(a b,c d,e)",
		plain + " $HOME | $(true) *":     "($HOME,|,$(true),*)", // a shell would interpret these
		plain + ` "a #b" 'c ;d' e#f # g`: "(a #b,c ;d,e#f)",
		plain + ` "it\"s" x ; it's`:      `(it"s,x)`,
		plain + "-missing":               "no such file",
		writeFile(t, "fails", "#!/bin/sh\necho hunter2; echo the vault is locked >&2; exit 1"): `exit status 1: "the vault is locked"`,
		writeFile(t, "garbled", "#!/bin/sh\necho '{\"Expiration\": \"hunter2\"}'"):             "malformed",
	} {
		getenv := env("HOME", awsHome(t, "[default]\ncredential_process = "+command, ""), containerURL, "http://127.0.0.1:1/")
		if got := accessKey(getenv, ""); !strings.Contains(got, want) || strings.Contains(got, "hunter2") {
			t.Errorf("%s: got %q, want %q", command, got, want)
		}
	}
}

func TestOnlyPermanentKeysOfAProcessAreKept(t *testing.T) {
	t.Parallel()
	for expiry, permanent := range map[string]bool{"": true, `,"SessionToken":"t","Expiration":"2100-01-01T00:00:00Z"`: false} {
		program := writeFile(t, "key", "#!/bin/sh\n"+`echo '{"Version":1,"AccessKeyId":"id","SecretAccessKey":"s"`+expiry+`}'`)
		getenv := env("HOME", awsHome(t, "[default]\ncredential_process = "+program, ""))
		if got, _, err := Credentials(getenv); err != nil || got.HasKeys() != permanent {
			t.Errorf("with %q, a schedule would store %v (%v), want a key: %v", expiry, got, err, permanent)
		}
		s := profile{command: program}.process()
		if _, err := s.obtain(nil, time.Minute); errors.Join(err, os.Remove(program)) != nil {
			t.Fatal("cannot run and remove the program:", err)
		}
		if _, err := s.obtain(nil, time.Minute); (err == nil) != permanent {
			t.Errorf("with %q, a renewal without the program gives %v, want the previous key: %v", expiry, err, permanent)
		}
		if got, _, err := Credentials(getenv); !errors.Is(err, errNoRenewal) {
			t.Errorf("without the program, a schedule would store %v (%v), want %v", got, err, errNoRenewal)
		}
	}
}

func TestFailedSingleSignOnIsReported(t *testing.T) {
	home := awsHome(t, "[default]\nsso_account_id = 1\nsso_role_name = r\nsso_start_url = https://sso.test\n", "")
	t.Setenv("HOME", home) // the S3 client reads these files itself
	t.Setenv("AWS_CONFIG_FILE", "")
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", "")
	if got := accessKey(env("HOME", home, containerURL, "http://127.0.0.1:1/"), ""); !strings.Contains(got, "aws sso login") {
		t.Errorf("got %q, want the advice to log in", got)
	}
}
