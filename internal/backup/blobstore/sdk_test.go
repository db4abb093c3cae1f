package blobstore

import (
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/credentials/ssocreds"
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
	metadata := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("the metadata service received %s %s", r.Method, r.URL)
	}))
	defer metadata.Close()
	home := awsHome(t, "[profile instance]\nrole_arn = r\ncredential_source = Ec2InstanceMetadata\n[profile empty]\nregion = eu-west-1\n[profile bare]\nrole_arn = r\n", "")
	setenv(t, "HOME", home, "AWS_EC2_METADATA_SERVICE_ENDPOINT", metadata.URL, "AWS_EC2_METADATA_DISABLED", "false")

	for _, c := range []struct {
		env  []string
		want []string // the hosts that are asked
	}{
		{nil, nil},
		{[]string{"AWS_PROFILE", "empty"}, nil},
		{[]string{"AWS_PROFILE", "instance"}, nil},
		{[]string{"AWS_PROFILE", "bare"}, nil},
		{[]string{containerURL, "http://127.0.0.1:1/"}, []string{"127.0.0.1:1"}},
		{[]string{containerURL, "http://127.0.0.1:1/", "AWS_DEFAULTS_MODE", "auto"}, []string{"127.0.0.1:1"}},
		{[]string{identityFile, writeFile(t, "token", "jwt"), roleARN, "r", stsEndpoint, "https://sts.test"}, []string{"sts.test"}},
	} {
		t.Run("", func(t *testing.T) {
			var asked []string
			s, err := bucketVia("s3://backups?endpoint=https://s3.test", setenv(t, c.env...), func(r *http.Request) (*http.Response, error) {
				asked = append(asked, r.URL.Host)
				response, err := respond(http.StatusTemporaryRedirect, "")
				response.Header.Set("Location", metadata.URL)
				return response, err
			})
			if err == nil {
				_, err = s.List(t.Context())
			}
			aboutCredentials := errors.Is(err, errNoCredentials) || errors.Is(err, errNoRenewal)
			if !aboutCredentials || !slices.Equal(asked, c.want) {
				t.Errorf("%q: asked %q and got %v, want requests to %q and an error about credentials", c.env, asked, err, c.want)
			}
		})
	}

	// Without another source, the SDK's chain ends at instance metadata.
	_, err := source(chain{}.source).obtain(metadata.Client(), time.Minute)
	if err == nil || !strings.Contains(fault.From(err).Hint, "access disabled") {
		t.Errorf("got %#v, want the SDK's client for instance metadata to be disabled", err)
	}
}

func TestIssuerIsVerifiedWithTheConfiguredCA(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, `{"AccessKeyId":"issued","SecretAccessKey":"s"}`)
	}))
	defer server.Close()
	bundle := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	check := func(whose string, getenv func(string) string) {
		s, err := At("s3://backups?endpoint="+server.URL, getenv)
		if err != nil {
			t.Fatalf("%s: %#v", whose, err)
		}
		if v, err := s.(*bucket).client.GetCreds(); v.AccessKeyID != "issued" {
			t.Errorf("%s: got the key %q and %#v, want the issued key", whose, v.AccessKeyID, err)
		}
	}

	check("the schedule's CA", Settings{caBundle: bundle}.Over(setenv(t, containerURL, server.URL)))
	check("the host's CA", setenv(t, caFile, writeFile(t, "ca.pem", bundle)))
	check("a CA with a byte-order mark", setenv(t, caFile, writeFile(t, "ca.pem", "\ufeff"+bundle)))
}

func TestSettingsThatTheSDKWouldRefuseAreAccepted(t *testing.T) {
	token := writeFile(t, "token", "jwt")
	for name, pairs := range map[string][]string{
		"line ends of a web identity": {identityFile, token + "\n", roleARN, "r\n", stsEndpoint, "https://sts.test"},
		"line end of a token":         {containerURL, "http://127.0.0.1:1/", containerToken, "t\n"},
		"FIPS with a custom endpoint": {identityFile, token, roleARN, "r", stsEndpoint, "https://sts.test", "AWS_USE_FIPS_ENDPOINT", "true"},
	} {
		t.Run(name, func(t *testing.T) {
			s, err := findSource(trimmed(setenv(t, pairs...)), profile{}, "")
			if err != nil {
				t.Fatalf("%#v", err)
			}
			if _, err := s.obtain(&http.Client{Transport: issuer{}}, time.Minute); err != nil {
				t.Errorf("got %#v, want credentials", err)
			}
		})
	}
}

func TestErrorsOfAnIssuerContainNoSecrets(t *testing.T) {
	web := []string{identityFile, writeFile(t, "token", "hunter2"), roleARN, "r", stsEndpoint, "https://sts.test"}
	container := []string{containerURL, "http://127.0.0.1:1/", containerToken, "hunter2"}
	for body, pairs := range map[string][]string{
		`{"SecretAccessKey":"hunter2"`:                 container,
		`{"SecretAccessKey":"hunter2"}`:                container,
		`{"SecretAccessKey":"hunter2","Expiration":1}`: container,
		"<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials><SecretAccessKey>hunter2": web,
	} {
		t.Run("", func(t *testing.T) {
			s, err := findSource(setenv(t, pairs...), profile{}, "")
			if err != nil {
				t.Fatal(err)
			}
			_, err = s.obtain(&http.Client{Transport: &fixedResponse{body: []byte(body)}}, time.Minute)
			if got := fmt.Sprintf("%#v", err); err == nil || strings.Contains(got, "hunter2") {
				t.Errorf("%s: got %s, want an error without the secret", body, got)
			}
		})
	}
}

func TestTransientErrorsOfAnIssuerAreRetried(t *testing.T) {
	web := []string{identityFile, writeFile(t, "token", "jwt"), roleARN, "r", stsEndpoint, "https://sts.test"}
	container := []string{containerURL, "http://127.0.0.1:1/"}
	const xmlError, jsonError = "<ErrorResponse><Error><Code>%s</Code></Error></ErrorResponse>", `{"code":%q}`
	for _, c := range []struct {
		env                        []string
		form, code                 string
		status, failures, requests int // status 0 is a broken connection
	}{
		{web, xmlError, "Throttling", 400, 2, 3},
		{web, xmlError, "InvalidIdentityToken", 400, 1, 2},
		{web, xmlError, "ServiceUnavailable", 503, 5, 3},
		{web, xmlError, "AccessDenied", 403, 1, 1},
		{web, xmlError, "", 0, 1, 2},
		{container, jsonError, "Busy", 429, 2, 3},
		{container, jsonError, "NoRole", 400, 1, 1},
		{container, "%s", "the token is empty", 400, 1, 1},
	} {
		t.Run(c.code, func(t *testing.T) {
			getenv := setenv(t, c.env...)
			synctest.Test(t, func(t *testing.T) {
				s, err := findSource(getenv, profile{}, "")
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

func TestRequestToAnotherProviderIsSignedForItsRegion(t *testing.T) {
	t.Parallel()
	home := awsHome(t, "[default]\nrole_arn = r\nregion = garage\nendpoint_url = https://store.test\n", "[default]\naws_access_key_id = id\naws_secret_access_key = s\n")
	var signature string
	s, err := bucketVia("s3://backups", env("HOME", home), func(r *http.Request) (*http.Response, error) {
		signature = r.Header.Get("Authorization")
		return issuer{}.RoundTrip(r)
	})
	if err == nil {
		_, err = s.(*bucket).client.GetCreds()
	}
	if err != nil || !strings.Contains(signature, "/garage/sts/") {
		t.Errorf("got %q and %#v, want a signature for the region garage", signature, err)
	}
}

func TestCredentialProcess(t *testing.T) {
	t.Parallel()
	const echo = "#!/bin/sh\nIFS=,\n" + `printf '{"Version": 1, "AccessKeyId": "(%s)", "SecretAccessKey": "s"}' "$(echo "$*" | sed 's/"/\\"/g')"`
	plain, spaced := writeFile(t, "key", echo), writeFile(t, "print key", echo)
	for command, want := range map[string]string{
		plain:                               "()",
		`"` + spaced + `"`:                  "()",
		`"` + plain + ` a"`:                 "(a)",
		`"` + spaced + `" a "b c"`:          "(a,b c)",
		`'` + spaced + `' a 'b c'`:          "(a,b c)",
		`"` + plain + `-missing" "hunter2"`: "no such file",
		`"` + spaced + `" --for="a b" c`:    "(--for=a b,c)",
		plain + ` 'a b' c\ d "e"`:           "(a b,c d,e)",
		plain + " $HOME | $(true) *":        "($HOME,|,$(true),*)", // a shell would interpret these
		plain + ` "a#b" 'c;d' e#f # g`:      "(a#b,c;d,e#f)",
		plain + ` "a #b"`:                   "quotation is not closed",
		plain + ` "it\"s" x ; it's`:         `(it"s,x)`,
		plain + "-missing":                  "no such file",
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
		s := profile{CredentialProcess: program}.process()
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

func TestSingleSignOn(t *testing.T) {
	const start = "https://sso.test"
	home := awsHome(t, "[default]\nsso_account_id = 1\nsso_role_name = r\nsso_region = eu-west-1\nsso_start_url = "+start+"\ncredential_process = /nonexistent\n", "")
	getenv := setenv(t, "HOME", home, containerURL, "http://127.0.0.1:1/", "AWS_ENDPOINT_URL_SSO", start)
	if got := accessKey(getenv, ""); !strings.Contains(got, "aws sso login") {
		t.Errorf("without a session: got %q, want the advice to log in", got)
	}
	if got, temporary, err := Credentials(getenv); err != nil || got.HasKeys() || !temporary {
		t.Errorf("a schedule would store %v (temporary: %v, %v), want no key because it is temporary", got, temporary, err)
	}

	cache, err := ssocreds.StandardCachedTokenFilepath(start)
	if err != nil {
		t.Fatal(err)
	}
	err = errors.Join(os.MkdirAll(filepath.Dir(cache), 0o700), os.WriteFile(cache, []byte(`{"accessToken":"t","expiresAt":"2100-01-01T00:00:00Z"}`), 0o600))
	if err != nil {
		t.Fatal(err)
	}
	s, err := bucketVia("s3://backups?endpoint=https://s3.test", getenv, func(*http.Request) (*http.Response, error) {
		return respond(http.StatusOK, `{"roleCredentials":{"accessKeyId":"signed-on","secretAccessKey":"s","sessionToken":"t","expiration":4102444800000}}`)
	})
	if err != nil {
		t.Fatal(err)
	}
	if v, err := s.(*bucket).client.GetCreds(); v.AccessKeyID != "signed-on" {
		t.Errorf("with a session: got the key %q and %#v, want the session's key", v.AccessKeyID, err)
	}
}
