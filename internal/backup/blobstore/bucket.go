package blobstore

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/encrypt"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/authn"
)

// bucket is a Store backed by a prefix in an S3 bucket.
type bucket struct {
	client *minio.Core
	name   string
	prefix string // empty, or ends with a slash
	// unconditional is set once the store has rejected If-None-Match.
	unconditional atomic.Bool
	partBytes     int
	encryption    encrypt.ServerSide // nil for the bucket's default

	attempts int // for opening a file or starting a listing; see Persistent
	backoff  wait.Backoff
	guard    *stallGuard
}

// lookups maps the style parameter to path-style or virtual-hosted-style addressing. By default,
// the style depends on the endpoint.
var lookups = map[string]minio.BucketLookupType{"": minio.BucketLookupAuto, "path": minio.BucketLookupPath, "virtual": minio.BucketLookupDNS}

// kmsKey is the URL parameter that requests server-side encryption with a key in AWS KMS.
const kmsKey = "sse-kms-key-id"

var kmsKeyForm = regexp.MustCompile(`^[\w:/.-]{1,1000}$`)

// UsesKMS reports whether a destination requests server-side encryption, which releases below
// feature level 11 reject.
func UsesKMS(dest string) bool {
	_, q := bucketOf(dest)
	return q.Has(kmsKey)
}

// newBucket returns the store for s3://BUCKET/PREFIX?endpoint=URL&region=REGION&style=STYLE.
// Settings that the URL omits are taken from the standard AWS environment variables.
func newBucket(u *url.URL, getenv func(string) string) (Store, error) {
	q := u.Query()
	if err := CheckParameters(q); err != nil {
		return nil, err
	}
	if u.Host == "" || u.User != nil {
		return nil, badDestination("use s3://BUCKET/PREFIX, and provide the credentials in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY or in an AWS profile")
	}
	getenv = trimmed(getenv)
	p, err := readProfile(getenv)
	if err != nil {
		return nil, err
	}
	ownRegion := cmp.Or(getenv(regionName), getenv(defaultRegion), p.Region)
	region := cmp.Or(q.Get("region"), ownRegion)
	endpoint := cmp.Or(endpointOf(q, getenv, p), "https://s3."+cmp.Or(region, "us-east-1")+".amazonaws.com")
	at, err := url.Parse(endpoint)
	if err != nil || at.Host == "" || at.Scheme != "https" && at.Scheme != "http" || strings.Trim(at.Path, "/") != "" {
		return nil, badDestination("the endpoint %q must have the form https://HOST:PORT", endpoint)
	}
	region = cmp.Or(region, s3utils.GetRegionFromURL(*at), "us-east-1")
	found, err := findSource(getenv, p, cmp.Or(ownRegion, region))
	if err != nil {
		return nil, err
	}
	transport, err := newTransport(getenv, p)
	if err != nil {
		return nil, err
	}
	transport.MaxIdleConnsPerHost = 64 // a restore reads many files in parallel
	creds, guard := credentials.New(&renewer{source: found, now: time.Now}), &stallGuard{RoundTripper: transport, limit: stallLimit}
	client, err := minio.NewCore(at.Host, &minio.Options{Creds: creds, Secure: at.Scheme == "https", Region: region, Transport: guard, BucketLookup: lookups[q.Get("style")]})
	if err != nil {
		return nil, badDestination("%v", err)
	}
	client.SetS3EnableDualstack(strings.Contains(at.Host, "dualstack")) // many VPCs cannot reach that name
	prefix := strings.Trim(u.Path, "/")
	if prefix != "" {
		prefix += "/"
	}
	b := &bucket{client: client, name: u.Host, prefix: prefix, partBytes: partBytes, attempts: 1, backoff: wait.Backoff{First: time.Second, Limit: 20 * time.Second}, guard: guard}
	if q.Has(kmsKey) {
		b.encryption, err = encrypt.NewSSEKMS(q.Get(kmsKey), nil)
	}
	return b, err
}

// CheckParameters validates the query of an S3 URL.
func CheckParameters(q url.Values) error {
	for key := range q {
		if key != "endpoint" && key != "region" && key != "style" && key != kmsKey {
			return badDestination("unknown URL parameter %q; use endpoint, region, style or %s", key, kmsKey)
		}
	}
	if q.Has(kmsKey) && !kmsKeyForm.MatchString(q.Get(kmsKey)) {
		return badDestination("%s must be the ID, ARN or alias of a KMS key, such as alias/aws/s3", kmsKey)
	}
	if _, ok := lookups[q.Get("style")]; !ok {
		return badDestination("style must be path (HOST/BUCKET) or virtual (BUCKET.HOST), not %q", q.Get("style"))
	}
	return nil
}

func badDestination(format string, args ...any) error {
	return ErrDestination.WithHint(format, args...)
}

func newTransport(getenv func(string) string, p profile) (*http.Transport, error) {
	t, err := minio.DefaultTransport(true)
	trusted := authn.Outbound{CAFile: cmp.Or(getenv(caFile), p.CustomCABundle)}
	if text := getenv(caBundle); text != "" { // the schedule's CA bundle takes precedence over this host's
		trusted = authn.Outbound{CAs: []byte(text)}
	}
	if err != nil || trusted.CAFile == "" && trusted.CAs == nil {
		return t, err
	}
	t.TLSClientConfig, err = authn.OutboundConfig(trusted, authn.Env{Now: time.Now, Rand: rand.Reader, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		return nil, fmt.Errorf("AWS_CA_BUNDLE: %w", err)
	}
	return t, nil
}

// List implements Store.
func (b *bucket) List(ctx context.Context) ([]Object, error) { return b.listAfter(ctx, "", "") }

// listAfter continues a broken listing after the last name that it has received.
func (b *bucket) listAfter(ctx context.Context, prefix, after string) ([]Object, error) {
	var out []Object
	first := after
	byName := func(a, b Object) int { return cmp.Compare(a.Name, b.Name) }
	for attempts, done := b.attempts, false; !done; attempts = manyAttempts {
		err := b.retry(ctx, attempts, func() (err error) {
			had := len(out)
			if had > 0 {
				after = out[had-1].Name
			}
			out, err = b.appendListing(ctx, out, prefix, after)
			if done = err == nil; !done && !slices.IsSortedFunc(out, byName) {
				out, after = nil, first // some stores do not list in order
			}
			if len(out) > had {
				return nil // progress resets the attempts
			}
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	slices.SortFunc(out, byName)
	return out, nil
}

// appendListing appends the files that it has received to out, even if it fails.
func (b *bucket) appendListing(ctx context.Context, out []Object, prefix, after string) ([]Object, error) {
	options := minio.ListObjectsOptions{Prefix: b.prefix + prefix, FetchOwner: new(bool)}
	if after != "" {
		options.StartAfter = b.prefix + after
	}
	for o := range b.client.ListObjectsIter(ctx, b.name, options) {
		if o.Err != nil {
			return out, b.explain(o.Err, "")
		}
		if name, ok := b.nameOf(o.Key); ok && name > after {
			out = append(out, Object{Name: name, Bytes: o.Size, Modified: o.LastModified, Cold: o.StorageClass == "GLACIER" || o.StorageClass == "DEEP_ARCHIVE"})
		}
	}
	return out, context.Cause(ctx) // the iterator stops without an error
}

// nameOf returns the name of the file with the given key, if it is directly below the prefix.
func (b *bucket) nameOf(key string) (string, bool) {
	name, ok := strings.CutPrefix(key, b.prefix)
	return name, ok && name != "" && !strings.Contains(name, "/")
}

// Remove implements Store.
func (b *bucket) Remove(ctx context.Context, name string) error {
	err := b.client.RemoveObject(ctx, b.name, b.prefix+name, minio.RemoveObjectOptions{})
	switch r := minio.ToErrorResponse(err); {
	case r.Code == "NoSuchKey": // Google Cloud Storage; S3 reports success
		return nil
	case r.Code == "AccessDenied" || locked(r):
		return ErrProtected.WithHint("%s: %s: %q", b.url(name), r.Code, r.Message)
	}
	return b.explain(err, name)
}

// locked reports whether a request failed because of a retention lock.
func locked(r minio.ErrorResponse) bool {
	switch r.Code {
	case "RetentionPolicyNotMet", "ObjectUnderActiveHold", // Google Cloud Storage
		"ObjectLockedByBucketPolicy", // Cloudflare R2
		"FileImmutable",              // Alibaba OSS
		"ObjectLocked":
		return true
	}
	return r.Code == "InvalidRequest" && strings.Contains(r.Message, "WORM") // MinIO
}

func (b *bucket) url(name string) string { return "s3://" + b.name + "/" + b.prefix + name }

// explainRead is like explain, but marks the errors that Withheld recognizes.
func (b *bucket) explainRead(err error, name string) error {
	if err = b.explain(err, name); errors.Is(err, ErrNotFound) {
		return err
	}
	return withheld{err}
}

// explain converts an S3 error response into an error with a hint.
func (b *bucket) explain(err error, name string) error {
	if err == nil {
		return nil
	}
	r := minio.ToErrorResponse(err)
	where := b.url(name)
	switch r.Code {
	case "NoSuchKey":
		return ErrNotFound.WithHint("%s", where)
	case "InvalidObjectState":
		return ErrArchived.WithHint("restore %s from its storage class, for example with `aws s3api restore-object`, and try again", where)
	case "ConditionalRequestConflict":
		return errConcurrent.WithHint("%s: try again", where)
	case "NoSuchBucket":
		return fault.New(fault.NotFound, "the S3 bucket does not exist").WithHint("create the bucket %s first", b.name)
	case "ExpiredToken", "ExpiredTokenException", "TokenRefreshRequired":
		return fault.New(fault.Denied, "the S3 credentials have expired").
			WithHint("the credentials were temporary (AWS_SESSION_TOKEN). Renew them. For a schedule, use permanent credentials, or --member-credentials with a role or a credentials file that is renewed")
	case "RequestTimeTooSkewed":
		return fault.New(fault.Denied, "S3 rejected the request because of clock skew").WithHint("the clocks of this host and %s differ by more than 15 minutes; correct this host's clock", b.client.EndpointURL().Host)
	case "AuthorizationHeaderMalformed", "PermanentRedirect", "IllegalLocationConstraintException":
		if r.Region != "" {
			return fault.New(fault.Invalid, "the bucket is in another region").WithHint("add the query parameter region=%s to the URL", url.QueryEscape(r.Region))
		}
	case "AccessDenied", "InvalidAccessKeyId", "SignatureDoesNotMatch", "InvalidToken", "Unauthorized":
		return ErrRefused.WithHint("%s: %s", where, r.Message)
	case "SlowDownRead": // MinIO returns this with status 503 for a single unreadable object
		return err
	}
	switch r.StatusCode {
	case http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return errOverloaded.WithHint("%s: status %d: %q", where, r.StatusCode, r.Message)
	}
	if errors.Is(err, io.ErrUnexpectedEOF) || errors.As(err, new(*net.OpError)) && !errors.As(err, new(*url.Error)) { // while reading a response
		return connectionCut(err)
	}
	return err
}
