package blobstore

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials/endpointcreds"
	"github.com/aws/aws-sdk-go-v2/credentials/stscreds"
	"github.com/aws/aws-sdk-go-v2/feature/ec2/imds"
	"github.com/aws/aws-sdk-go-v2/service/sts"
	"github.com/aws/smithy-go/logging"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"holdfast.dev/holdfast/internal/base/userfile"
)

// sessionName identifies Holdfast in the audit trail of a role.
const sessionName = "holdfast"

// unusedCA keeps the SDK from reading AWS_CA_BUNDLE, which it would refuse in some forms that the S3
// client accepts. It is never trusted, because sendWith replaces the SDK's HTTP client.
const unusedCA = `-----BEGIN CERTIFICATE-----
MIHIMHwCAQEwBQYDK2VwMBExDzANBgNVBAMMBnVudXNlZDAeFw0yNzAxMTAwOTE1
NDVaFw0yNzAxMTEwOTE1NDVaMBExDzANBgNVBAMMBnVudXNlZDAqMAUGAytlcAMh
ALcYKmgr9q/1Z4abI/BtxPWsP5afxG712d/gLtrGCEppMAUGAytlcANBAGlLgjsG
xNSsCCI41kVZqc/hB2y19WYvuvb3i3EaTduOTn3bSSP4/htgqWpwxGBWlVUVBxMt
fgKsZvSb53RHLQo=
-----END CERTIFICATE-----
`

var amazonRegion = regexp.MustCompile(`^[a-z]{2}(-[a-z]+)+-[0-9]+$`)

// chain obtains temporary credentials through the AWS SDK, which reads the environment of the
// process.
type chain struct {
	profile profile
	// selected makes the profile precede a web identity in the environment.
	selected bool
	// local replaces the SDK's provider for the key or process with which a role is assumed.
	local            source
	region, endpoint string // of STS
	tokenFile        string // of a container's endpoint
}

// source loads the SDK's configuration for each renewal, because the SDK's own cache would return
// the previous credentials.
func (c chain) source(cc *credentials.CredContext) (v credentials.Value, err error) {
	var caller credentials.Value
	if c.local != nil {
		caller, err = c.local(cc)
		if err != nil {
			return v, err
		}
	}

	provider, err := c.load(cc, caller)
	if err != nil {
		return v, err
	}

	issued, err := provider.Retrieve(cc.Context)
	if err != nil && c.profile.origin().signsOn() {
		return v, fmt.Errorf("%.500q; if the session has expired, run `aws sso login` or `aws login`", err)
	}
	if err != nil {
		return v, fmt.Errorf("%.500q", err) // it contains the issuer's text
	}
	return valueOf(issued)
}

// load returns the provider that the SDK chooses. It sends no request.
func (c chain) load(cc *credentials.CredContext, caller credentials.Value) (aws.CredentialsProvider, error) {
	// The region may come from a destination's URL, which must not be able to send a token to a host
	// of its choice.
	region := "aws-global"
	if amazonRegion.MatchString(c.region) {
		region = c.region
	}

	options := []func(*config.LoadOptions) error{
		config.WithEC2IMDSClientEnableState(imds.ClientDisabled),
		config.WithRegion(region),
		config.WithLogger(logging.Nop{}),
		config.WithCustomCABundle(strings.NewReader(unusedCA)),
		config.WithAPIOptions([]func(*middleware.Stack) error{sendWith(cc)}),
		config.WithAssumeRoleCredentialOptions(func(o *stscreds.AssumeRoleOptions) { c.assumeRole(o, caller) }),
		config.WithWebIdentityRoleCredentialOptions(func(o *stscreds.WebIdentityRoleOptions) {
			o.RoleARN = withoutLineEnd(o.RoleARN)
			o.RoleSessionName = cmp.Or(withoutLineEnd(o.RoleSessionName), sessionName)
			if name, ok := o.TokenRetriever.(stscreds.IdentityTokenFile); ok {
				o.TokenRetriever = tokenFile(withoutLineEnd(string(name)))
			}
			if client, ok := o.Client.(*sts.Client); ok {
				o.Client = sts.New(c.stsOptions(client))
			}
		}),
		config.WithEndpointCredentialOptions(func(o *endpointcreds.Options) {
			o.AuthorizationToken = withoutLineEnd(o.AuthorizationToken)
			if c.tokenFile != "" {
				o.AuthorizationTokenProvider = tokenFile(c.tokenFile)
			}
		}),
	}
	if c.selected {
		options = append(options, config.WithSharedConfigProfile(c.profile.Profile))
	}

	var loaded aws.Config
	err := c.profile.files.withPaths(func(configs, credentials []string) (err error) {
		options = append(options, config.WithSharedConfigFiles(configs), config.WithSharedCredentialsFiles(credentials))
		loaded, err = config.LoadDefaultConfig(cc.Context, options...)
		return err
	})
	if errors.As(err, new(config.AssumeRoleTokenProviderNotSetError)) {
		return nil, errors.New("the AWS profile has mfa_serial, but Holdfast cannot prompt for a code; export the role's temporary credentials instead")
	}
	return loaded.Credentials, err
}

// assumeRole adjusts the request for one role of the chain. If caller has a key, it signs the
// request for the first role.
func (c chain) assumeRole(o *stscreds.AssumeRoleOptions, caller credentials.Value) {
	o.RoleSessionName = cmp.Or(o.RoleSessionName, sessionName)
	client, ok := o.Client.(*sts.Client)
	if !ok {
		return // the SDK only validates the options
	}

	options := c.stsOptions(client)
	first := !aws.IsCredentialsProvider(options.Credentials, (*stscreds.AssumeRoleProvider)(nil))
	if first && c.local != nil {
		options.Credentials = aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: caller.AccessKeyID, SecretAccessKey: caller.SecretAccessKey, SessionToken: caller.SessionToken}, nil
		})
	}
	o.Client = sts.New(options)
}

// stsOptions returns the client's options with the configured endpoint. The SDK's chain ignores
// AWS_ENDPOINT_URL and a profile's endpoint_url, and would send another provider's token to Amazon.
func (c chain) stsOptions(client *sts.Client) sts.Options {
	options := client.Options()
	if c.endpoint != "" {
		options.BaseEndpoint = &c.endpoint
		options.Region = cmp.Or(c.region, options.Region) // other providers have their own names

		// The SDK refuses a custom endpoint together with these choices among Amazon's.
		options.EndpointOptions.UseFIPSEndpoint = aws.FIPSEndpointStateDisabled
		options.EndpointOptions.UseDualStackEndpoint = aws.DualStackEndpointStateDisabled
	}
	return options
}

// tokenFile is a file with a token. Unlike the SDK, it removes the line end.
type tokenFile string

// GetToken implements endpointcreds.AuthTokenProvider.
func (f tokenFile) GetToken() (string, error) { return userfile.ReadSecret(string(f)) }

// GetIdentityToken implements stscreds.IdentityTokenRetriever.
func (f tokenFile) GetIdentityToken() ([]byte, error) {
	token, err := f.GetToken()
	return []byte(token), err
}

// sendWith makes the SDK send its requests with the S3 client's HTTP client, which trusts the
// configured CAs and follows no redirect. config.WithHTTPClient fails if AWS_CA_BUNDLE is set.
func sendWith(cc *credentials.CredContext) func(*middleware.Stack) error {
	client := smithyhttp.NewClientHandlerWithOptions(smithyhttp.ClientDoFunc(func(r *http.Request) (*http.Response, error) {
		response, err := cc.Client.Do(r.WithContext(cc.Context)) // the SDK's cache drops the deadline
		if err != nil {
			return nil, err
		}
		defer response.Body.Close()

		body, err := io.ReadAll(io.LimitReader(response.Body, userfile.MaxSecret))
		if err != nil {
			return nil, err
		}
		if bytes.HasPrefix(bytes.TrimSpace(body), []byte("null")) {
			body = nil // the SDK would panic, in a goroutine of its own
		}
		response.Body = io.NopCloser(bytes.NewReader(body))
		return response, nil
	}))

	send := middleware.DeserializeMiddlewareFunc("Holdfast", func(ctx context.Context, in middleware.DeserializeInput, _ middleware.DeserializeHandler) (middleware.DeserializeOutput, middleware.Metadata, error) {
		response, metadata, err := client.Handle(ctx, in.Request)
		return middleware.DeserializeOutput{RawResponse: response}, metadata, err
	})
	return func(s *middleware.Stack) error { return s.Deserialize.Add(send, middleware.After) }
}
