package blobstore

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"holdfast.dev/holdfast/internal/base/fault"
)

// Environment variables that provide temporary credentials.
const (
	identityFile       = "AWS_WEB_IDENTITY_TOKEN_FILE"
	containerPath      = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"
	containerURL       = "AWS_CONTAINER_CREDENTIALS_FULL_URI"
	containerTokenFile = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"
	stsEndpoint        = "AWS_ENDPOINT_URL_STS"
)

var (
	errNoCredentials = fault.New(fault.Unauthenticated, "no S3 credentials were found")
	errNoRenewal     = fault.New(fault.Unavailable, "cannot obtain S3 credentials")
	errMalformed     = errors.New("the response is malformed, contains no access key, or has an Expiration that is not in RFC 3339 format")
)

// source returns the current credentials of one identity.
type source func(*credentials.CredContext) (credentials.Value, error)

// valueOf converts the SDK's credentials for the S3 client.
func valueOf(c aws.Credentials) (credentials.Value, error) {
	if !c.HasKeys() {
		return credentials.Value{}, errMalformed
	}
	return credentials.Value{
		AccessKeyID: c.AccessKeyID, SecretAccessKey: c.SecretAccessKey, SessionToken: c.SessionToken,
		Expiration: c.Expires, SignerType: credentials.SignatureV4,
	}, nil
}

// findSource returns the first source that is configured. p is the selected profile, and region
// the region of STS.
func findSource(getenv func(string) string, p profile, region string) (source, error) {
	if s, err := localSource(getenv, p); s != nil || err != nil {
		return s, err
	}

	origin := p.origin()
	c := chain{profile: p, selected: p.issued(), region: region, tokenFile: getenv(containerTokenFile)}
	c.local = profileSource(getenv, origin)
	if !ignoresEndpoints(getenv) {
		c.endpoint = cmp.Or(getenv(stsEndpoint), getenv(anyEndpoint), p.endpoint("sts"))
	}

	switch {
	case !c.selected && cmp.Or(getenv(identityFile), getenv(containerPath), getenv(containerURL)) == "":
		return nil, errNoCredentials.WithHint("set %s and %s, or set AWS_PROFILE to a profile in ~/.aws/credentials", keyID, secretKey)
	case origin.CredentialSource != "" && origin.CredentialSource != "EcsContainer":
		return nil, errNoCredentials.WithHint("the AWS profile %q has credential_source = %q. Holdfast supports only EcsContainer, and never queries instance metadata; use source_profile instead", origin.Profile, origin.CredentialSource)
	case c.selected && c.local == nil && !origin.signsOn() && cmp.Or(origin.CredentialSource, origin.WebIdentityTokenFile) == "":
		return nil, errNoCredentials.WithHint("the AWS profile %q has role_arn, but no source_profile or credential_source", origin.Profile)
	}

	// A wrong setting is reported now, and not as an outage of the first request.
	if _, err := c.load(&credentials.CredContext{Context: context.Background()}, credentials.Value{}); err != nil {
		return nil, errNoCredentials.WithHint("%v", err)
	}
	return c.source, nil
}

// localSource returns the source that needs no request to an issuer, or nil if there is none. The
// key in getenv may be a schedule's, which the SDK cannot see.
func localSource(getenv func(string) string, p profile) (source, error) {
	k := aws.Credentials{AccessKeyID: getenv(keyID), SecretAccessKey: getenv(secretKey), SessionToken: getenv(sessionToken)}
	switch {
	case k.HasKeys():
		return func(*credentials.CredContext) (credentials.Value, error) { return valueOf(k) }, nil
	case k.AccessKeyID != "" || k.SecretAccessKey != "":
		return nil, errNoCredentials.WithHint("only one of %s and %s is set", keyID, secretKey)
	case p.RoleARN != "":
		return nil, nil
	}
	return profileSource(getenv, p), p.unknown
}

// profileSource returns the source for the key or process of a profile, or nil if it uses neither.
func profileSource(getenv func(string) string, p profile) source {
	if !p.Credentials.HasKeys() {
		if p.CredentialProcess == "" || p.signsOn() {
			return nil
		}
		return p.process()
	}

	k := p.Credentials
	return func(*credentials.CredContext) (credentials.Value, error) {
		// Keep the previous key while the file is being rewritten.
		if now, err := readProfile(getenv); err == nil {
			origin := now.origin()
			if origin.Profile == p.Profile && origin.Credentials.HasKeys() {
				k = origin.Credentials
			}
		}
		return valueOf(k)
	}
}

// obtain calls s with a time limit.
func (s source) obtain(client *http.Client, limit time.Duration) (credentials.Value, error) {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	v, err := s(&credentials.CredContext{Client: client, Context: ctx})
	if err != nil {
		return v, errNoRenewal.WithHint("%v", err)
	}
	return v, nil
}

// renewalWait limits a renewal while the previous credentials are valid, because all requests to S3
// wait for it.
const renewalWait = 5 * time.Second

// renewer caches the credentials of a source. The S3 client serializes the calls of its methods.
type renewer struct {
	source source
	now    func() time.Time

	last       credentials.Value
	read, next time.Time // when the source was last called, and when it is due
}

// IsExpired implements credentials.Provider.
func (r *renewer) IsExpired() bool {
	now := r.now()
	return !now.Before(r.next) || now.Before(r.read) // the clock may have been set back
}

// Retrieve implements credentials.Provider.
func (r *renewer) Retrieve() (credentials.Value, error) {
	return r.source.obtain(http.DefaultClient, time.Minute)
}

// RetrieveWithCredContext implements credentials.Provider. Temporary credentials are renewed after
// half of their lifetime, and remain in use until they expire if the renewal fails. A source that
// states no expiry is read again after a second, because another program may renew its file.
func (r *renewer) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	limit := time.Minute
	if r.now().Add(2 * renewalWait).Before(r.last.Expiration) {
		limit = renewalWait
	}
	v, err := r.source.obtain(cc.Client, limit)
	now := r.now().Round(0) // the monotonic clock stops while a virtual machine is suspended
	switch {
	case err == nil:
		r.last, r.read, r.next = v, now, now.Add(max(time.Second, v.Expiration.Sub(now)/2))
	case now.Before(r.last.Expiration):
		r.read, r.next = now, now.Add(min(time.Minute, r.last.Expiration.Sub(now)/2))
	default:
		return v, err
	}
	return r.last, nil
}
