package blobstore

import (
	"encoding/binary"
	"errors"
	"maps"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	"holdfast.dev/holdfast/internal/backup/blobstore/s3test"
)

const awsConfig = `# written by aws configure
[default]
region = eu-west-1

[profile work]
region=eu-central-1 ; Frankfurt
endpoint_url = https://any.example
aws_session_token = of-another-identity

[profile nested]
endpoint_url = https://any.example
services = local

[services local]
dynamodb =
  endpoint_url = https://dynamodb.example
s3 =
  endpoint_url = https://s3.example

[profile dangling]
services = Local

[profile keyless]
region = ap-south-1

[profile split]
endpoint_url = https://overridden.example

[profile indented]
endpoint_url = https://overridden.example
s3 =
  endpoint_url = https://indented.example # as providers write it

[profile legacy]
retry_mode = legacy
region = us-west-2
`

const awsCredentials = `[work]
aws_access_key_id = id
aws_secret_access_key = secret
[nested]
aws_access_key_id = id
aws_secret_access_key = secret
aws_session_token = token
[split]
aws_access_key_id = id
aws_secret_access_key = secret
endpoint_url = https://own.example
[indented]
s3 =
  signature_version = s3v4
`

// awsHome returns a home directory with the two files of AWS.
func awsHome(t *testing.T, config, credentials string) string {
	t.Helper()
	home := t.TempDir()
	dir := filepath.Join(home, ".aws")
	err := errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(filepath.Join(dir, "config"), []byte(config), 0o600),
		os.WriteFile(filepath.Join(dir, "credentials"), []byte(credentials), 0o600))
	if err != nil {
		t.Fatal(err)
	}
	return home
}

func TestCredentials(t *testing.T) {
	t.Parallel()
	windows := func(text string) string { return "\ufeff" + strings.ReplaceAll(text, "\n", " \r\n") }
	wide := func(text string) string {
		b, _ := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune(windows(text))))
		return string(b)
	}
	for _, encode := range []func(string) string{strings.Clone, windows, wide} {
		home := awsHome(t, encode(awsConfig), encode(awsCredentials))
		for name, c := range map[string]struct {
			env  []string
			want Settings // nil: an error
		}{
			"profile": {
				[]string{"AWS_PROFILE", "work", sessionToken, "of-a-third-identity"},
				Settings{keyID: "id", secretKey: "secret", regionName: "eu-central-1", s3Endpoint: "https://any.example"},
			},
			"services section": {
				[]string{"AWS_PROFILE", "nested"},
				Settings{s3Endpoint: "https://s3.example"}, // its key has a session token
			},
			"endpoint in the credentials file": {
				[]string{"AWS_PROFILE", "split"},
				Settings{keyID: "id", secretKey: "secret", s3Endpoint: "https://own.example"},
			},
			"endpoint below the service": {
				[]string{"AWS_PROFILE", "indented", keyID, "a", secretKey, "b"},
				Settings{keyID: "a", secretKey: "b", s3Endpoint: "https://indented.example"},
			},
			"retry mode of the AWS CLI": {
				[]string{"AWS_PROFILE", "legacy", keyID, "a", secretKey, "b"},
				Settings{keyID: "a", secretKey: "b", regionName: "us-west-2"},
			},
			"variables override the profile": {
				[]string{"AWS_PROFILE", "nested", keyID, "a", secretKey, "b", defaultRegion, "r", anyEndpoint, "https://e"},
				Settings{keyID: "a", secretKey: "b", regionName: "r", s3Endpoint: "https://e"},
			},
			"line ends": {
				[]string{keyID, "a\n", secretKey, "b\r\n", regionName, "r\n", anyEndpoint, "https://e\n"},
				Settings{keyID: "a", secretKey: "b", regionName: "r", s3Endpoint: "https://e"},
			},
			"session token":         {[]string{keyID, "a", secretKey, "b", sessionToken, "t"}, Settings{regionName: "eu-west-1"}},
			"ID of a temporary key": {[]string{keyID, "ASIAEXAMPLE", secretKey, "b"}, Settings{regionName: "eu-west-1"}},
			"default profile":       {[]string{keyID, "a", secretKey, "b"}, Settings{keyID: "a", secretKey: "b", regionName: "eu-west-1"}},
			"no keys":               {[]string{"AWS_PROFILE", "keyless", "AWS_SHARED_CREDENTIALS_FILE", filepath.Join(home, "none")}, Settings{}},
			"unknown profile":       {env: []string{"AWS_PROFILE", "wrok"}},
			"unknown services":      {env: []string{"AWS_PROFILE", "dangling", keyID, "a", secretKey, "b"}},
			"unreadable file":       {env: []string{"AWS_CONFIG_FILE", home, keyID, "a", secretKey, "b"}},
			"half a key":            {env: []string{"AWS_PROFILE", "work", keyID, "a"}},
			"missing bundle":        {env: []string{keyID, "a", secretKey, "b", caFile, filepath.Join(home, "none")}},
		} {
			got, _, err := Credentials(env(append(c.env, "HOME", home)...))
			if (err != nil) != (c.want == nil) || !maps.Equal(got, c.want) {
				t.Errorf("%s: %v, %v; want %v", name, got, err, c.want)
			}
		}
	}
}

func TestEndpointIsNeverDroppedSilently(t *testing.T) {
	t.Parallel()
	const endpoint, key = "endpoint_url = https://own.example\n", "aws_access_key_id = a\naws_secret_access_key = b\n"
	for _, c := range []struct{ name, config, credentials string }{
		{"p", "[profile \"p\"]\n" + endpoint, "[p]\n" + key},
		{"default", "[default]\n" + endpoint + "[profile default]\nregion = r\n", "[default]\n" + key},
		{"p", "[profile p]\nregion = r\n[services s]\ns3 =\n  " + endpoint, "[p]\nservices = s\n" + key},
	} {
		got, _, err := Credentials(env("HOME", awsHome(t, c.config, c.credentials), "AWS_PROFILE", c.name))
		if err == nil && got[s3Endpoint] != "https://own.example" {
			t.Errorf("%q: got the endpoint %q, want the profile's or an error", c.config, got[s3Endpoint])
		}
	}
}

func TestMalformedProfileIsNamedButNotQuoted(t *testing.T) {
	t.Parallel()
	for _, line := range []string{"aws_secret_access_key hunter2", "[hunter2", " [hunter2", "[hunter2] x", "= hunter2"} {
		_, _, err := Credentials(env("HOME", awsHome(t, "", "[default]\n"+line+"\n")))
		if err == nil || !strings.Contains(err.Error(), "credentials: line 2") || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q: got %v, want the line's number without its text", line, err)
		}
	}
}

// TestIdentityOnTheWire checks which key, token and region a request has.
func TestIdentityOnTheWire(t *testing.T) {
	t.Parallel()
	s := &s3test.S3{}
	server := httptest.NewServer(s)
	defer server.Close()
	home := awsHome(t, "[default]\nregion = of-profile\nendpoint_url = "+server.URL, "[default]\naws_access_key_id = profile\naws_secret_access_key = s")
	member := env(keyID, "member", secretKey, "s", sessionToken, "of-member", s3Endpoint, server.URL+"/wrong", regionName, "of-member", "HOME", home)
	stored := Settings{keyID: "stored", secretKey: "s", anyEndpoint: server.URL, defaultRegion: "of-schedule"}
	for _, c := range []struct {
		getenv             func(string) string
		key, token, region string
	}{
		{stored.Over(member), "stored", "", "of-schedule"},
		{stored.WithoutKeys().Over(member), "member", "of-member", "of-schedule"},
		{env("HOME", home, sessionToken, "stray"), "profile", "", "of-profile"},
	} {
		store, err := At("s3://backups/x", c.getenv)
		if err != nil {
			t.Fatal(err)
		}
		mustPut(t, store, c.key, "content")
		requests := s.Requests()
		h := requests[len(requests)-1].Header
		if a := h.Get("Authorization"); !strings.Contains(a, "="+c.key+"/") || !strings.Contains(a, "/"+c.region+"/") || h.Get("X-Amz-Security-Token") != c.token {
			t.Errorf("got %s with the token %q, want %s, %q, %s", a, h.Get("X-Amz-Security-Token"), c.key, c.token, c.region)
		}
	}
}

func TestPinnedEndpoint(t *testing.T) {
	t.Parallel()
	for _, endpoint := range []string{"", "https://first.example"} {
		s := Settings{keyID: "a", secretKey: "b"}.Pinned("s3://b/x", env(anyEndpoint, endpoint))
		if got := s.Endpoint("s3://b/x", env(s3Endpoint, "https://later.example")); got != endpoint {
			t.Errorf("a key for %q goes to %q", endpoint, got)
		}
	}
	if home := (Settings{keyID: "a", secretKey: "b"}).Over(env("HOME", "/root"))("HOME"); home != "" {
		t.Error("a member's profile can choose the endpoint of a stored key")
	}
}

func TestUpdateSettings(t *testing.T) {
	t.Parallel()
	const from = "s3://b/x"
	stored := Settings{keyID: "a", secretKey: "b", sessionToken: "t", s3Endpoint: "https://one", regionName: "r", caBundle: "ca"}
	fresh := Settings{keyID: "c", secretKey: "d"}
	for name, c := range map[string]struct {
		to          string
		given, want Settings
		err         error
	}{
		"nothing given":         {to: from, want: stored},
		"another bucket":        {to: "s3://c/y", want: stored},
		"same endpoint in URL":  {to: from + "?endpoint=https://ONE/", want: stored},
		"new key":               {to: from, given: fresh, want: Settings{keyID: "c", secretKey: "d", s3Endpoint: "https://one", regionName: "r", caBundle: "ca"}},
		"new key and bucket":    {to: "s3://c/y", given: fresh, want: fresh},
		"new key and endpoint":  {to: from + "?endpoint=https://two", given: fresh, want: fresh},
		"endpoint in URL":       {to: from + "?endpoint=https://two", err: ErrOtherEndpoint},
		"endpoint in variable":  {to: from, given: Settings{anyEndpoint: "https://two"}, err: ErrOtherEndpoint},
		"same host without TLS": {to: from + "?endpoint=http://one", err: ErrOtherEndpoint},
		"directory":             {to: "/mnt"},
	} {
		if got, err := stored.Update(from, c.to, c.given, env()); !errors.Is(err, c.err) || !maps.Equal(got, c.want) {
			t.Errorf("%s: %v, %v; want %v, %v", name, got, err, c.want, c.err)
		}
	}
	if _, err := fresh.Update(from+"?endpoint=https://one", from, nil, env()); !errors.Is(err, ErrOtherEndpoint) {
		t.Errorf("from another store to Amazon S3: %v", err)
	}
}

func TestBucketIgnoresLineEndsInTheEnvironment(t *testing.T) {
	t.Parallel()
	values := map[string]string{keyID: "a\n", secretKey: "b\n", anyEndpoint: "https://s3.example\n"}
	store, err := At("s3://backups/a", func(name string) string { return values[name] })
	if err != nil {
		t.Fatal(err)
	}
	if v, err := store.(*bucket).client.GetCreds(); err != nil || v.AccessKeyID != "a" || v.SecretAccessKey != "b" {
		t.Errorf("got %q, %q and %v, want the keys a and b", v.AccessKeyID, v.SecretAccessKey, err)
	}
}
