package blobstore

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// Environment variables that configure S3.
const (
	keyID, secretKey, sessionToken = "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"
	s3Endpoint, anyEndpoint        = "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"
	amazonEndpoint                 = "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS"
	regionName, defaultRegion      = "AWS_REGION", "AWS_DEFAULT_REGION"
	caFile                         = "AWS_CA_BUNDLE"
	// caBundle holds the content of caFile, because that file exists only on the host where the
	// command ran.
	caBundle = "HOLDFAST_S3_CA_BUNDLE"
)

// The variables in a group form one setting, so they are always taken from the same source.
var (
	keyGroup      = []string{keyID, secretKey, sessionToken}
	endpointGroup = []string{s3Endpoint, anyEndpoint, amazonEndpoint}
	groups        = [][]string{keyGroup, endpointGroup, {regionName, defaultRegion}, {caBundle, caFile}}
)

// trimmed returns getenv without trailing line ends, which the values of a Kubernetes Secret often
// have.
func trimmed(getenv func(string) string) func(string) string {
	return func(name string) string { return withoutLineEnd(getenv(name)) }
}

func withoutLineEnd(value string) string { return strings.TrimRight(value, "\r\n") }

func ignoresEndpoints(getenv func(string) string) bool {
	return strings.EqualFold(getenv(amazonEndpoint), "true")
}

// endpointOf returns the endpoint for a URL with the query q. Empty means Amazon S3.
func endpointOf(q url.Values, getenv func(string) string, p profile) string {
	if ignoresEndpoints(getenv) {
		return q.Get("endpoint")
	}
	return cmp.Or(q.Get("endpoint"), getenv(s3Endpoint), getenv(anyEndpoint), p.endpoint("s3"))
}

// Settings are the S3 settings that a backup schedule stores, as environment variables.
type Settings map[string]string

// Credentials returns the S3 settings of an environment, for use on other hosts. A profile is used
// only if an access key is found, because its region may not apply to a member's own credentials.
// A key that expires is not returned, because other hosts could not renew it. temporary reports
// whether the environment has such a key.
func Credentials(getenv func(string) string) (settings Settings, temporary bool, err error) {
	getenv = trimmed(getenv)
	p, err := readProfile(getenv)
	if err != nil {
		return nil, false, err
	}

	found, err := localSource(getenv, p)
	if err != nil {
		return nil, false, err
	}
	var v credentials.Value
	if found != nil {
		v, err = found.obtain(http.DefaultClient, time.Minute)
		if err != nil {
			return nil, false, err
		}
	}

	temporary = !v.Expiration.IsZero()
	if found == nil {
		temporary = p.issued()
	}
	if found == nil || !v.Expiration.IsZero() {
		v, p = credentials.Value{}, profile{}
	}
	out := Settings{
		keyID: v.AccessKeyID, secretKey: v.SecretAccessKey, sessionToken: v.SessionToken,
		s3Endpoint: endpointOf(nil, getenv, p), regionName: cmp.Or(getenv(regionName), getenv(defaultRegion), p.Region),
	}
	if file := cmp.Or(getenv(caFile), p.CustomCABundle); file != "" {
		text, err := userfile.ReadFile(file, userfile.MaxConfig)
		if err != nil {
			return nil, false, fmt.Errorf("%s: %w", caFile, err)
		}
		out[caBundle] = string(userfile.TextOrBinary(text))
	}
	maps.DeleteFunc(out, func(_, value string) bool { return value == "" })
	if out.Temporary() {
		return out.WithoutKeys(), true, nil
	}
	return out, temporary, nil
}

// HasKeys reports whether s contains an access key.
func (s Settings) HasKeys() bool { return s.has(keyGroup) }

// Temporary reports whether the access key expires. Amazon gives such keys the prefix ASIA.
func (s Settings) Temporary() bool {
	return s[sessionToken] != "" || strings.HasPrefix(s[keyID], "ASIA")
}

func (s Settings) has(group []string) bool {
	return slices.ContainsFunc(group, func(name string) bool { return s[name] != "" })
}

// Over returns an environment in which s overrides getenv, one group of variables at a time. A
// stored access key is therefore never combined with the host's session token or with settings from
// the host's profiles. A stored endpoint applies only to S3, so it never receives the host's web
// identity token.
func (s Settings) Over(getenv func(string) string) func(string) string {
	return func(name string) string {
		if s.has(endpointGroup) {
			switch name {
			case s3Endpoint:
				return cmp.Or(s[s3Endpoint], s[anyEndpoint])
			case anyEndpoint:
				return ""
			case stsEndpoint:
				return cmp.Or(getenv(stsEndpoint), getenv(anyEndpoint))
			}
		}
		for _, group := range groups {
			if slices.Contains(group, name) {
				if s.has(group) {
					return s[name]
				}
				return getenv(name)
			}
		}
		if s.HasKeys() { // the other variables locate profiles
			return ""
		}
		return getenv(name)
	}
}

// WithoutKeys returns s without the access key.
func (s Settings) WithoutKeys() Settings {
	out := maps.Clone(s)
	maps.DeleteFunc(out, func(name, _ string) bool { return slices.Contains(keyGroup, name) })
	return out
}

// Pinned returns s with the endpoint set to the value that getenv currently yields for the
// destination. Pinning prevents the stored key from being sent to another endpoint if a member's
// environment changes.
func (s Settings) Pinned(dest string, getenv func(string) string) Settings {
	if _, q := bucketOf(dest); !s.HasKeys() || s.has(endpointGroup) || q.Get("endpoint") != "" {
		return s
	}
	out := maps.Clone(s)
	if endpoint := s.Endpoint(dest, getenv); endpoint != "" {
		out[s3Endpoint] = endpoint
	} else {
		out[amazonEndpoint] = "true"
	}
	return out
}

// Endpoint returns the endpoint of a destination without consulting profiles. Empty means Amazon
// S3.
func (s Settings) Endpoint(dest string, getenv func(string) string) string {
	_, q := bucketOf(dest)
	return strings.ToLower(strings.TrimRight(endpointOf(q, trimmed(s.Over(getenv)), profile{}), "/"))
}

// Resolve returns the destination URL with the endpoint and region of s added to its query, unless
// the query already sets them. The result identifies the same destination in any environment.
func (s Settings) Resolve(dest string) string {
	_, q := bucketOf(dest)
	summary := s.Summary()
	for _, p := range [][2]string{{"endpoint", summary.Endpoint}, {"region", summary.Region}} {
		if q == nil || q.Has(p[0]) || p[1] == "" {
			continue
		}
		separator := "?"
		if strings.Contains(dest, "?") {
			separator = "&"
		}
		dest += separator + p[0] + "=" + strings.NewReplacer("%3A", ":", "%2F", "/").Replace(url.QueryEscape(p[1]))
	}
	return dest
}

// ErrOtherEndpoint means that a stored access key would be sent to an endpoint that it was not
// stored for.
var ErrOtherEndpoint = fault.New(fault.Invalid, "the stored credentials are for another S3 endpoint")

// Update returns the settings to use when the destination changes from from to to, where s holds
// the settings stored for from. The settings in given replace the stored settings. Stored settings
// are never reused for a different endpoint.
func (s Settings) Update(from, to string, given Settings, getenv func(string) string) (Settings, error) {
	oldBucket, _ := bucketOf(from)
	newBucket, _ := bucketOf(to)
	if newBucket == "" {
		return nil, nil
	}
	// A new key for a different bucket may not be intended for the stored endpoint.
	if oldBucket == "" || given.HasKeys() && newBucket != oldBucket && !given.has(endpointGroup) {
		return given, nil
	}
	out := Settings{}
	for _, group := range groups {
		source := s
		if given.has(group) {
			source = given
		}
		for _, name := range group {
			if source[name] != "" {
				out[name] = source[name]
			}
		}
	}
	was, is := s.Endpoint(from, getenv), out.Endpoint(to, getenv)
	switch {
	case was == is:
		return out, nil
	case s.HasKeys() && !given.HasKeys():
		return nil, ErrOtherEndpoint.WithHint("the credentials are for %q, not for %q. Set %s and %s for the new endpoint, or use --member-credentials",
			cmp.Or(was, "Amazon S3"), cmp.Or(is, "Amazon S3"), keyID, secretKey)
	}
	return given, nil
}

// Summary returns a description of s that is safe to display.
func (s Settings) Summary() backuptypes.S3Summary {
	out := backuptypes.S3Summary{Endpoint: cmp.Or(s[s3Endpoint], s[anyEndpoint]), Region: cmp.Or(s[regionName], s[defaultRegion])}
	if id := s[keyID]; s.HasKeys() {
		out.Key = "..." + id[max(0, len(id)-4):]
	}
	if s[caBundle] != "" {
		out.CA = fmt.Sprintf("sha256:%.4x", sha256.Sum256([]byte(s[caBundle])))
	}
	return out
}

// SameKeys reports whether s and other have the same access key, secret and session token.
func (s Settings) SameKeys(other Settings) bool {
	return !slices.ContainsFunc(keyGroup, func(name string) bool { return s[name] != other[name] })
}

// bucketOf returns the bucket and query of an S3 URL, or zero values for any other destination.
func bucketOf(dest string) (string, url.Values) {
	u, err := url.Parse(dest)
	if err != nil || u.Scheme != "s3" {
		return "", nil
	}
	return u.Host, u.Query()
}
