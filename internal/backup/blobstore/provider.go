package blobstore

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// Environment variables that provide temporary credentials.
const (
	identityFile, roleARN              = "AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"
	containerPath, containerURL        = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "AWS_CONTAINER_CREDENTIALS_FULL_URI"
	containerToken, containerTokenFile = "AWS_CONTAINER_AUTHORIZATION_TOKEN", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"
	stsEndpoint                        = "AWS_ENDPOINT_URL_STS"
)

var (
	errNoCredentials = fault.New(fault.Unauthenticated, "no S3 credentials were found")
	errNoRenewal     = fault.New(fault.Unavailable, "cannot obtain S3 credentials")
)

// source returns the current credentials of one identity.
type source func(*credentials.CredContext) (credentials.Value, error)

func (k keys) source(*credentials.CredContext) (credentials.Value, error) {
	return credentials.Value{AccessKeyID: k.id, SecretAccessKey: k.secret, SessionToken: k.token, SignerType: credentials.SignatureV4}, nil
}

// finder looks for credentials in the same locations as the AWS tools, except that it never queries
// the instance metadata service.
type finder struct {
	getenv func(string) string
	region string // of STS
}

// find returns the first source that is configured. p is the selected profile.
func (f finder) find(p profile) (source, error) {
	if s, err := f.environmentKeys(); s != nil || err != nil {
		return s, err
	}
	if s, err := f.profile(p, nil); s != nil || err != nil {
		return s, err
	}
	if name := f.getenv("AWS_PROFILE"); name != "" && !p.exists {
		return nil, unknownProfile("AWS_PROFILE", name)
	}
	if file := f.getenv(identityFile); file != "" {
		if f.getenv(roleARN) == "" {
			return nil, errNoCredentials.WithHint("%s requires %s", identityFile, roleARN)
		}
		return f.webIdentity(p, role{arn: f.getenv(roleARN), session: f.getenv("AWS_ROLE_SESSION_NAME"), identityFile: file}), nil
	}
	if s, err := f.container(); s != nil || err != nil {
		return s, err
	}
	return nil, errNoCredentials.WithHint("set %s and %s, or set AWS_PROFILE to a profile in ~/.aws/credentials", keyID, secretKey)
}

func unknownProfile(setting, name string) error {
	return errNoCredentials.WithHint("%s specifies the profile %q, which was not found in ~/.aws/credentials or ~/.aws/config", setting, name)
}

// environmentKeys returns the access key in the environment, or nil if there is none.
func (f finder) environmentKeys() (source, error) {
	k := keys{f.getenv(keyID), f.getenv(secretKey), f.getenv(sessionToken)}
	switch {
	case (k.id == "") != (k.secret == ""):
		return nil, errNoCredentials.WithHint("only one of %s and %s is set", keyID, secretKey)
	case k.id == "":
		return nil, nil
	}
	return k.source, nil
}

// profileKeys returns the source of a profile without regard to its role, or nil if it has none.
func (f finder) profileKeys(p profile) (source, error) {
	switch {
	case p.keys.complete():
		return func(cc *credentials.CredContext) (credentials.Value, error) {
			// Keep the previous key while the file is being rewritten.
			if now, err := readNamedProfile(f.getenv, p.name); err == nil && now.keys.complete() {
				p = now
			}
			return p.keys.source(cc)
		}, nil
	case p.keys.id != "" || p.keys.secret != "":
		return nil, errNoCredentials.WithHint("the AWS profile %q has only one of aws_access_key_id and aws_secret_access_key", p.name)
	case p.singleSignOn:
		return (&credentials.FileAWSCredentials{Profile: p.name}).RetrieveWithCredContext, nil
	case p.command != "":
		return p.process(), nil
	}
	return nil, nil
}

// profile returns the source of a profile, or nil if it has none. chain has the names of the
// profiles that lead to p through source_profile.
func (f finder) profile(p profile, chain []string) (_ source, err error) {
	var base source
	r := p.role
	switch {
	case r.arn == "" || len(chain) > 0 && p.inCredentialsFile:
		return f.profileKeys(p)
	case r.mfa:
		return nil, errNoCredentials.WithHint("the AWS profile %q has mfa_serial, but Holdfast cannot prompt for a code; export the role's temporary credentials instead", p.name)
	case r.identityFile != "":
		return f.webIdentity(p, r), nil
	case r.credentialSource == "EcsContainer":
		base, err = f.container()
	case r.credentialSource != "":
		return nil, errNoCredentials.WithHint("the AWS profile %q has credential_source = %q. Holdfast supports only EcsContainer, and never queries instance metadata; use source_profile instead", p.name, r.credentialSource)
	case r.sourceProfile == "" || r.sourceProfile == p.name:
		base, err = f.profileKeys(p)
	case slices.Contains(chain, r.sourceProfile):
		return nil, errNoCredentials.WithHint("the source_profile of the AWS profile %q leads back to that profile", p.name)
	default:
		next, readErr := readNamedProfile(f.getenv, r.sourceProfile)
		if readErr != nil || !next.exists {
			return nil, cmp.Or(readErr, unknownProfile("source_profile", r.sourceProfile))
		}
		base, err = f.profile(next, append(chain, p.name))
	}
	if base == nil {
		return nil, cmp.Or(err, error(errNoCredentials.WithHint("the AWS profile %q has role_arn, but its source_profile or credential_source provides no credentials", p.name)))
	}
	seconds, err := strconv.Atoi(cmp.Or(r.seconds, "3600"))
	if err != nil {
		return nil, errNoCredentials.WithHint("duration_seconds in the AWS profile %q must be a number", p.name)
	}
	form := url.Values{"Action": {"AssumeRole"}, "DurationSeconds": {strconv.Itoa(seconds)}}
	if r.externalID != "" {
		form.Set("ExternalId", r.externalID)
	}
	return func(cc *credentials.CredContext) (credentials.Value, error) {
		v, err := base(cc)
		if err != nil {
			return v, err
		}
		return f.assume(cc, f.sts(p), r, form, v)
	}, nil
}

// webIdentity reads the token for each renewal, because Kubernetes replaces the file.
func (f finder) webIdentity(p profile, r role) source {
	return func(cc *credentials.CredContext) (v credentials.Value, err error) {
		token, err := userfile.ReadSecret(r.identityFile)
		if err != nil {
			return v, err
		}
		return f.assume(cc, f.sts(p), r, url.Values{"Action": {"AssumeRoleWithWebIdentity"}, "WebIdentityToken": {token}}, v)
	}
}

var amazonRegion = regexp.MustCompile(`^[a-z]{2}(-[a-z]+)+-[0-9]+$`)

// sts returns the endpoint of the Security Token Service. The region may come from a destination's
// URL, which must not be able to send a token to a host of its choice.
func (f finder) sts(p profile) string {
	if e := cmp.Or(f.getenv(stsEndpoint), f.getenv(anyEndpoint), p.stsEndpoint); e != "" && !ignoresEndpoints(f.getenv) {
		return e
	}
	switch {
	case !amazonRegion.MatchString(f.region):
		return credentials.DefaultSTSRoleEndpoint
	case strings.HasPrefix(f.region, "cn-"):
		return "https://sts." + f.region + ".amazonaws.com.cn"
	}
	return "https://sts." + f.region + ".amazonaws.com"
}

// containerHosts are the addresses of the credential agents of Amazon ECS and EKS Pod Identity.
var containerHosts = []string{"169.254.170.2", "169.254.170.23", "fd00:ec2::23"}

// container returns the source for the credential endpoint of a container, or nil if there is none.
func (f finder) container() (source, error) {
	endpoint := f.getenv(containerURL)
	if path := f.getenv(containerPath); path != "" {
		endpoint = credentials.DefaultECSRoleEndpoint + "/" + strings.TrimPrefix(path, "/")
	}
	if endpoint == "" {
		return nil, nil
	}
	u, err := url.Parse(endpoint)
	if err != nil || u.Scheme != "https" && (u.Scheme != "http" ||
		u.Hostname() != "localhost" && !net.ParseIP(u.Hostname()).IsLoopback() && !slices.Contains(containerHosts, u.Hostname())) {
		return nil, errNoCredentials.WithHint("%s must use HTTPS, a loopback address, or the address of the ECS or EKS agent", containerURL)
	}
	// The S3 client's IAM provider is not used, because it can fall back to instance metadata.
	return func(cc *credentials.CredContext) (v credentials.Value, err error) {
		token := f.getenv(containerToken)
		if file := f.getenv(containerTokenFile); file != "" {
			if token, err = userfile.ReadSecret(file); err != nil {
				return v, err
			}
		}
		r := &http.Request{Method: http.MethodGet, URL: u, Header: http.Header{}}
		if token != "" {
			r.Header.Set("Authorization", token)
		}
		body, err := fetch(cc, r, "")
		if err != nil {
			return v, fmt.Errorf("container credentials from %s: %w", u.Host, err)
		}
		return decodeIssued(body)
	}, nil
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
