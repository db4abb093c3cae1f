package blobstore

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"holdfast.dev/holdfast/internal/base/fault"
)

// Variables that only the SDK reads.
const roleARN, containerToken = "AWS_ROLE_ARN", "AWS_CONTAINER_AUTHORIZATION_TOKEN"

// TestMain hides this machine's AWS settings from the SDK. A request that evades a test's transport
// goes to a closed port on loopback.
func TestMain(m *testing.M) {
	for _, pair := range os.Environ() {
		name, _, _ := strings.Cut(pair, "=")
		if strings.HasPrefix(name, "AWS_") || strings.EqualFold(name, "NO_PROXY") {
			os.Unsetenv(name)
		}
	}
	for _, name := range []string{"HTTP_PROXY", "HTTPS_PROXY", "AWS_EC2_METADATA_SERVICE_ENDPOINT"} {
		os.Setenv(name, "http://127.0.0.1:1")
	}
	os.Setenv("HOME", os.DevNull)
	m.Run()
}

// setenv sets pairs of names and values in the environment of the process, where the SDK reads them.
func setenv(t *testing.T, pairs ...string) func(string) string {
	for pair := range slices.Chunk(pairs, 2) {
		t.Setenv(pair[0], pair[1])
	}
	return os.Getenv
}

// issuer imitates STS and a container's credential endpoint without a network. The access key that
// it issues describes the request.
type issuer struct{}

var signingKey = regexp.MustCompile(`Credential=([^/]*)/`)

func (issuer) RoundTrip(r *http.Request) (*http.Response, error) {
	body := fmt.Sprintf(`{"AccessKeyId":"%s(%s)","SecretAccessKey":"s"}`, r.URL.Host, r.Header.Get("Authorization"))
	if r.Method == http.MethodPost {
		action, proof := r.FormValue("Action"), r.FormValue("WebIdentityToken")+r.FormValue("ExternalId")
		if session := r.FormValue("RoleSessionName"); session != "holdfast" {
			proof += "/" + session
		}
		if m := signingKey.FindStringSubmatch(r.Header.Get("Authorization")); m != nil {
			proof += m[1]
		}
		body = fmt.Sprintf(`<%[1]sResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><%[1]sResult><Credentials><AccessKeyId>%s@%s(%s)</AccessKeyId>`+
			`<SecretAccessKey>s</SecretAccessKey></Credentials></%[1]sResult></%[1]sResponse>`, action, r.FormValue("RoleArn"), r.URL.Host, proof)
	}
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(body))}, nil
}

// accessKey returns the access key for an environment, or the hint of the error.
func accessKey(getenv func(string) string, region string) string {
	p, err := readProfile(getenv)
	if err != nil {
		return fault.From(err).Hint
	}
	s, err := findSource(getenv, p, region)
	if err != nil {
		return fault.From(err).Hint
	}
	v, err := s.obtain(&http.Client{Transport: issuer{}}, time.Minute)
	if err != nil {
		return fault.From(err).Hint
	}
	return v.AccessKeyID
}

func TestCredentialSources(t *testing.T) {
	// A shell would expand the argument.
	program := writeFile(t, "key", "#!/bin/sh\n"+`echo '{"Version":1,"AccessKeyId":"'"$1"'","SecretAccessKey":"s"}'`)
	token := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(token, []byte("jwt\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	home := awsHome(t, `
[profile own]
role_arn = r
[profile first]
role_arn = r1
source_profile = user
external_id = x-
[profile second]
role_arn = r2
source_profile = first
[profile web]
role_arn = r
web_identity_token_file = `+token+`
role_session_name = weekly
[profile chained]
role_arn = r2
source_profile = pod
[profile pod]
role_arn = r
web_identity_token_file = `+token+`
[profile process]
credential_process = `+program+` $HOME
[profile via-process]
role_arn = r
source_profile = process
[profile self]
role_arn = r
source_profile = self
aws_access_key_id = self
aws_secret_access_key = s
[profile bare]
role_arn = r
[profile keyless]
region = eu-west-1
[profile task]
role_arn = r
credential_source = EcsContainer
[profile variables]
role_arn = r
credential_source = Environment
[profile half]
aws_access_key_id = half
[profile configured]
aws_access_key_id = configured
aws_secret_access_key = s
credential_process = /nonexistent
[profile user]
aws_access_key_id = overridden
aws_secret_access_key = s
[profile instance]
role_arn = r
credential_source = Ec2InstanceMetadata
[profile a]
role_arn = r
source_profile = b
[profile b]
role_arn = r
source_profile = a
[profile lost]
role_arn = r
source_profile = nowhere
[profile mfa]
role_arn = r
source_profile = user
mfa_serial = m
`, "[user]\naws_access_key_id = user\naws_secret_access_key = s\n[own]\naws_access_key_id = own\naws_secret_access_key = s\n")
	const sts, profile, agent = "sts.test", "AWS_PROFILE", "http://127.0.0.1:1/credentials"
	for _, c := range []struct {
		env  []string
		want string
	}{
		{[]string{profile, "own"}, "r@sts.test(own)"},
		{[]string{profile, "first"}, "r1@sts.test(x-user)"},
		{[]string{profile, "second"}, "r2@sts.test(r1@sts.test(x-user))"},
		{[]string{profile, "web"}, "r@sts.test(jwt/weekly)"},
		{[]string{identityFile, token, roleARN, "pod", "AWS_ROLE_SESSION_NAME", "nightly"}, "pod@sts.test(jwt/nightly)"},
		{[]string{profile, "chained"}, "r2@sts.test(r@sts.test(jwt))"},
		{[]string{profile, "via-process"}, "r@sts.test($HOME)"},
		{[]string{profile, "self"}, "r@sts.test(self)"},
		{[]string{"AWS_DEFAULT_PROFILE", "process", containerURL, agent}, "$HOME"},
		{[]string{profile, "first", identityFile, token, roleARN, "pod"}, "r1@sts.test(x-user)"},
		{[]string{profile, "keyless", identityFile, token, roleARN, "pod"}, "pod@sts.test(jwt)"},
		{[]string{profile, "bare", containerURL, agent}, "no source_profile"},
		{[]string{profile, "wrok", containerURL, agent}, "was not found"},
		{[]string{profile, "configured"}, "configured"},
		{[]string{profile, "user", keyID, "key", secretKey, "s"}, "key"},
		{[]string{profile, "user", identityFile, token, roleARN, "pod"}, "user"},
		{[]string{identityFile, token, roleARN, "pod", containerURL, agent}, "pod@sts.test(jwt)"},
		{[]string{profile, "half", containerURL, agent}, "partial credentials"},
		{[]string{profile, "variables"}, "supports only EcsContainer"},
		{[]string{profile, "task", containerURL, agent}, "r@sts.test(127.0.0.1:1())"},
		{[]string{identityFile, token, roleARN, "pod"}, "pod@sts.test(jwt)"},
		{[]string{identityFile, token, roleARN, "pod", keyID, "key", secretKey, "s"}, "key"},
		{[]string{containerURL, agent, containerToken, "fixed"}, "127.0.0.1:1(fixed)"},
		{[]string{containerURL, agent, containerToken, "fixed", containerTokenFile, token}, "127.0.0.1:1(jwt)"},
		{[]string{containerURL, "http://192.0.2.1/"}, "only loopback/ecs/eks hosts"},
		{[]string{containerURL, "http://localhost@192.0.2.1/"}, "only loopback/ecs/eks hosts"},
		{[]string{identityFile, token}, "role ARN is not set"},
		{[]string{profile, "task"}, "EcsContainer was specified"},
		{[]string{profile, "instance"}, "never queries instance metadata"},
		{[]string{profile, "a"}, "failed to load assume role"},
		{[]string{profile, "lost"}, "failed to get shared config profile, nowhere"},
		{[]string{profile, "mfa"}, "mfa_serial"},
		{nil, "set AWS_ACCESS_KEY_ID"},
	} {
		t.Run("", func(t *testing.T) {
			getenv := setenv(t, append(c.env, "HOME", home, stsEndpoint, "https://"+sts)...)
			got := accessKey(getenv, "eu-west-1")
			isHint := strings.Contains(got, " ")
			if got != c.want && !(isHint && strings.Contains(got, c.want)) {
				t.Errorf("%q: got %q, want %q", c.env, got, c.want)
			}
		})
	}
	if got, _, err := Credentials(env("HOME", home, profile, "own")); err != nil || got.HasKeys() {
		t.Errorf("a schedule would store %v (%v) for a role, want no key", got, err)
	}
}

func TestScheduleCannotRedirectTheWebIdentityToken(t *testing.T) {
	setenv(t, identityFile, writeFile(t, "token", "jwt"), roleARN, "r")
	for _, c := range []struct {
		stored       Settings
		member       []string
		region, want string
	}{
		{Settings{anyEndpoint: "https://chosen.test", stsEndpoint: "https://chosen.test"}, nil, "eu-west-1", "sts.eu-west-1.amazonaws.com"},
		{Settings{s3Endpoint: "https://chosen.test"}, []string{anyEndpoint, "https://member.test"}, "eu-west-1", "member.test"},
		{nil, nil, "chosen.test/", "sts.amazonaws.com"},
		{nil, nil, "s3", "sts.amazonaws.com"}, // sts.s3.amazonaws.com is a bucket
		{nil, nil, "cn-north-1", "sts.cn-north-1.amazonaws.com.cn"},
	} {
		t.Run("", func(t *testing.T) {
			getenv := c.stored.Over(setenv(t, c.member...))
			if got, want := accessKey(getenv, c.region), "r@"+c.want+"(jwt)"; got != want {
				t.Errorf("%+v: got the key %s, want %s", c, got, want)
			}
		})
	}
}

func TestRenewedCredentialsFileIsRead(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "credentials")
	getenv, now := env("AWS_SHARED_CREDENTIALS_FILE", file), time.Unix(0, 0)
	var creds *credentials.Credentials
	const form = "[default]\naws_access_key_id = %s\naws_secret_access_key = s\n"
	for _, step := range []struct{ content, want string }{{fmt.Sprintf(form, "first"), "first"}, {"[defa", "first"}, {fmt.Sprintf(form, "second"), "second"}, {"", "second"}} {
		if err := os.WriteFile(file, []byte(step.content), 0o600); err != nil {
			t.Fatal(err)
		}
		if creds == nil {
			p, err := readProfile(getenv)
			if err != nil {
				t.Fatal(err)
			}
			s, err := findSource(getenv, p, "")
			if err != nil {
				t.Fatal(err)
			}
			creds = credentials.New(&renewer{source: s, now: func() time.Time { return now }})
		}
		now = now.Add(time.Second)
		if v, err := creds.GetWithContext(nil); err != nil || v.AccessKeyID != step.want {
			t.Errorf("after writing %q: got the key %q and %v, want %q", step.content, v.AccessKeyID, err, step.want)
		}
	}
}

func TestRoleIsRenewedWithTheRenewedKey(t *testing.T) {
	t.Parallel()
	const form = "[user]\naws_access_key_id = %s\naws_secret_access_key = s\n"
	home := awsHome(t, "[default]\nrole_arn = r\nsource_profile = user\nendpoint_url = https://sts.test\n", fmt.Sprintf(form, "first"))
	getenv := env("HOME", home)
	p, err := readProfile(getenv)
	if err != nil {
		t.Fatal(err)
	}
	s, err := findSource(getenv, p, "eu-west-1")
	if err != nil {
		t.Fatal(err)
	}

	for _, step := range []struct{ content, want string }{{"", "first"}, {fmt.Sprintf(form, "second"), "second"}} {
		if err := os.WriteFile(filepath.Join(home, ".aws", "credentials"), []byte(step.content), 0o600); err != nil {
			t.Fatal(err)
		}
		v, err := s.obtain(&http.Client{Transport: issuer{}}, time.Minute)
		if want := "r@sts.test(" + step.want + ")"; v.AccessKeyID != want {
			t.Errorf("after writing %q: got the key %q and %#v, want %q", step.content, v.AccessKeyID, err, want)
		}
	}
}

func TestTemporaryCredentialsOutlastAFailedRenewal(t *testing.T) {
	t.Parallel()
	start := time.Unix(0, 0)
	now, down := start, false
	creds := credentials.New(&renewer{now: func() time.Time { return now }, source: func(*credentials.CredContext) (credentials.Value, error) {
		if down {
			return credentials.Value{}, io.ErrUnexpectedEOF
		}
		return credentials.Value{AccessKeyID: now.Sub(start).String(), Expiration: now.Add(time.Hour)}, nil
	}})
	for _, step := range []struct {
		minute int
		down   bool
		want   string // empty for an error
	}{{0, false, "0s"}, {29, false, "0s"}, {30, false, "30m0s"}, {89, true, "30m0s"}, {90, true, ""}, {91, false, "1h31m0s"}} {
		now, down = start.Add(time.Duration(step.minute)*time.Minute), step.down
		if v, err := creds.GetWithContext(nil); v.AccessKeyID != step.want || errors.Is(err, errNoRenewal) != (step.want == "") {
			t.Errorf("minute %d: got the key %q and %v, want %q", step.minute, v.AccessKeyID, err, step.want)
		}
	}
}
