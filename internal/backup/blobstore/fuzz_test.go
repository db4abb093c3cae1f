package blobstore

import (
	"bytes"
	"crypto/x509"
	"encoding/json"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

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

// fixedResponse answers every request with the same body, without a network.
type fixedResponse struct {
	body      []byte
	requested *url.URL
}

func (f *fixedResponse) RoundTrip(r *http.Request) (*http.Response, error) {
	f.requested = r.URL
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(bytes.NewReader(f.body))}, nil
}

// FuzzContainerCredentials checks that a token travels in plain text only to this host or its agent.
func FuzzContainerCredentials(f *testing.F) {
	const issued = `{"AccessKeyId":"id","SecretAccessKey":"s","Token":"t","Expiration":"2030-01-01T00:00:00Z"}`
	for _, endpoint := range []string{"https://other.test/", "http://[::1]:1/", "http://localhost@other.test/", "http://127.0.0.1.other.test/", "%"} {
		f.Add(endpoint, []byte(issued))
	}
	for _, body := range []string{issued[:30], `{"Expiration":1}`, "null", ""} {
		f.Add("http://localhost:1/", []byte(body))
	}
	var trusted []netip.Prefix // the loopback networks, and the agents of ECS and EKS
	for _, network := range []string{"127.0.0.0/8", "::1/128", "169.254.170.2/32", "169.254.170.23/32", "fd00:ec2::23/128"} {
		trusted = append(trusted, netip.MustParsePrefix(network))
	}
	f.Fuzz(func(t *testing.T, endpoint string, body []byte) {
		fuzztest.Limit(t, len(endpoint)+len(body))
		fetch, err := finder{getenv: env(containerURL, endpoint, containerToken, "token")}.container()
		if fetch == nil || err != nil {
			return
		}
		agent := &fixedResponse{body: body}
		_, err = fetch.obtain(&http.Client{Transport: agent}, time.Minute)
		if err == nil && json.NewDecoder(bytes.NewReader(body)).Decode(new(map[string]json.RawMessage)) != nil {
			t.Errorf("the response %q is accepted, want an error", body)
		}
		if u := agent.requested; u != nil && u.Scheme != "https" && u.Hostname() != "localhost" {
			ip, _ := netip.ParseAddr(u.Hostname())
			if !slices.ContainsFunc(trusted, func(p netip.Prefix) bool { return p.Contains(ip.Unmap()) }) {
				t.Errorf("%q sends the token to %s", endpoint, u)
			}
		}
	})
}

// FuzzSTSResponse checks that a response of STS yields either a whole key or an error.
func FuzzSTSResponse(f *testing.F) {
	const issued = `<R><Result><Credentials><AccessKeyId>id</AccessKeyId><SecretAccessKey>s</SecretAccessKey></Credentials></Result><Metadata/></R>`
	for _, body := range []string{issued, issued[:60], "<R/>", ""} {
		f.Add([]byte(body))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		fuzztest.Limit(t, len(body))
		cc := &credentials.CredContext{Context: t.Context(), Client: &http.Client{Transport: &fixedResponse{body: body}}}
		v, err := finder{}.assume(cc, "https://sts.test", role{}, nil, credentials.Value{})
		if (err == nil) != (v.AccessKeyID != "" && v.SecretAccessKey != "") || err != nil && string(body) == issued {
			t.Errorf("%q: got %+v and %v, want a whole key or an error", body, v, err)
		}
	})
}
