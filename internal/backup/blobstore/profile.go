package blobstore

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"

	"holdfast.dev/holdfast/internal/base/userfile"
)

// profile is one profile of ~/.aws/config and ~/.aws/credentials.
type profile struct {
	config.SharedConfig
	files   awsFiles
	nested  []config.Services // what the profile indents below a service's name, in each file
	unknown error             // set if the environment selects a profile that does not exist
}

// readProfile reads the profile that the environment selects, or the default profile.
func readProfile(getenv func(string) string) (p profile, err error) {
	p.files.config, err = readAWSFile(getenv, "AWS_CONFIG_FILE", "config")
	if err != nil {
		return profile{}, err
	}
	p.files.credentials, err = readAWSFile(getenv, "AWS_SHARED_CREDENTIALS_FILE", "credentials")
	if err != nil {
		return profile{}, err
	}

	selected := cmp.Or(getenv("AWS_PROFILE"), getenv("AWS_DEFAULT_PROFILE"))
	name := cmp.Or(selected, "default")
	if p.files.hasIgnoredHeading(name) {
		return profile{}, fmt.Errorf("the config file has the AWS profile %q in quotes, or as both [default] and [profile default]; remove the quotes, or merge the sections", name)
	}

	p.SharedConfig, err = p.files.profile(name)
	if _, missing := err.(config.SharedConfigProfileNotExistError); missing { // wrapped, it concerns a source_profile
		if selected != "" {
			p.unknown = errNoCredentials.WithHint("the AWS profile %q was not found in ~/.aws/credentials or ~/.aws/config; correct AWS_PROFILE", name)
		}
		return p, nil
	}
	if err != nil {
		return profile{}, errNoCredentials.WithHint("the AWS profile %q is invalid: %.500q", name, err)
	}
	if p.ServicesSectionName != "" && p.Services.ServiceValues == nil { // otherwise the profile's keys would be sent to Amazon S3
		return profile{}, fmt.Errorf("the AWS profile %q refers to the services section %q, which is missing from the config file", name, p.ServicesSectionName)
	}

	// When the SDK merges the files, it drops these endpoints, and adds another key's session token.
	if own, err := (awsFiles{credentials: p.files.credentials}).profile(name); err == nil {
		if own.ServicesSectionName != "" && own.ServicesSectionName != p.ServicesSectionName {
			return profile{}, fmt.Errorf("the AWS profile %q sets services in the credentials file; move that line to the config file", name)
		}
		p.BaseEndpoint = cmp.Or(own.BaseEndpoint, p.BaseEndpoint)
		if own.Credentials.HasKeys() {
			p.Credentials = own.Credentials
		}
	}

	for _, text := range [][]byte{p.files.credentials, p.files.config} {
		nested, err := nestedSettings(text, name)
		if err != nil {
			return profile{}, err
		}
		p.nested = append(p.nested, nested)
	}
	return p, nil
}

// endpoint returns the profile's endpoint for a service. Empty means Amazon's.
func (p profile) endpoint(service string) string {
	if aws.ToBool(p.IgnoreConfiguredEndpoints) {
		return ""
	}
	for _, s := range slices.Concat([]config.Services{p.Services}, p.nested) {
		// The SDK does not remove a comment from an indented setting.
		if words := strings.Fields(s.ServiceValues[service]["endpoint_url"]); len(words) > 0 {
			return words[0]
		}
	}
	return p.BaseEndpoint
}

// origin returns the profile at the end of the chain of source_profile settings.
func (p profile) origin() profile {
	for p.Source != nil {
		p.SharedConfig = *p.Source
	}
	return p
}

// issued reports whether the profile names a role or a session, whose credentials expire.
func (p profile) issued() bool { return p.RoleARN != "" || p.signsOn() }

// signsOn reports whether the profile uses a session that a user has begun with the AWS CLI.
func (p profile) signsOn() bool {
	return cmp.Or(p.SSOSessionName, p.SSOStartURL, p.SSORegion, p.SSOAccountID, p.SSORoleName, p.LoginSession) != ""
}

// awsFiles holds the text of the two files.
type awsFiles struct{ config, credentials []byte }

func (f awsFiles) profile(name string) (p config.SharedConfig, err error) {
	err = f.withPaths(func(configs, credentials []string) error {
		p, err = config.LoadSharedConfigProfile(context.Background(), name, func(o *config.LoadSharedConfigOptions) {
			o.ConfigFiles = configs
			o.CredentialsFiles = credentials
		})
		return err
	})
	return p, err
}

// nestedSettings returns what a profile indents below the name of a service. Providers of S3 tell
// their users to put the endpoint there, and without it the requests would go to Amazon. The SDK
// reads such settings only in a services section, so it gets the profile under that heading.
func nestedSettings(text []byte, name string) (config.Services, error) {
	text = heading(`(profile\s+)?`+regexp.QuoteMeta(name)).ReplaceAll(text, []byte("[services holdfast/nested]"))
	text = append(text, "\n[profile holdfast/nested]\nservices = holdfast/nested\n"...)

	p, err := awsFiles{config: text}.profile("holdfast/nested")
	return p.Services, err
}

// hasIgnoredHeading reports whether the SDK would skip a section of a profile, which may have its
// endpoint.
func (f awsFiles) hasIgnoredHeading(name string) bool {
	if name == "default" && heading(`default`).Match(f.config) && heading(`profile\s+default`).Match(f.config) {
		return true
	}
	return heading(`profile\s+["']` + regexp.QuoteMeta(name) + `["']`).Match(f.config)
}

func heading(pattern string) *regexp.Regexp {
	return regexp.MustCompile(`(?m)^[ \t]*\[\s*` + pattern + `\s*\]`)
}

// withPaths calls load with paths from which each text can be read once. The SDK accepts only
// paths, and would silently ignore a file that is unreadable or has a byte-order mark. The paths
// are pipes, so that no secret is written to a disk.
func (f awsFiles) withPaths(load func(configs, credentials []string) error) error {
	paths := [2][]string{{}, {}} // nil would select the SDK's default files
	for i, text := range [][]byte{f.config, f.credentials} {
		if len(text) == 0 {
			continue
		}
		r, w, err := os.Pipe()
		if err != nil {
			return err
		}
		defer r.Close()
		go func() {
			defer w.Close()
			_, _ = w.Write(text) // fails only if the SDK has stopped reading
		}()

		path := fmt.Sprintf("/dev/fd/%d", r.Fd())
		if _, err := os.Stat(path); err != nil {
			return err
		}
		paths[i] = []string{path}
	}
	return load(paths[0], paths[1])
}

// readAWSFile reads the file named by an environment variable or, if the variable is unset, the
// named file in ~/.aws. A file that is missing, or is in a home directory that this process cannot
// access, is treated as empty.
func readAWSFile(getenv func(string) string, variable, name string) ([]byte, error) {
	path := getenv(variable)
	if home := getenv("HOME"); path == "" && home != "" {
		path = filepath.Join(home, ".aws", name)
	}

	text, err := userfile.ReadConfig(path)
	inaccessible := errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.ENOTDIR)
	if errors.Is(err, fs.ErrNotExist) || (inaccessible && getenv(variable) == "") {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	// The SDK skips a line that it cannot parse. After a mistyped heading, one profile would get the
	// keys or the endpoint of the next.
	for i, line := range bytes.Split(text, []byte("\n")) {
		if !awsLine.Match(line) { // The error does not quote the line, which may contain a secret.
			return nil, fmt.Errorf("%s: line %d: expected [SECTION] or KEY = VALUE", path, i+1)
		}
	}
	return legacyRetries.ReplaceAll(text, nil), nil
}

// legacyRetries matches a setting of the AWS CLI for which the SDK would refuse the whole profile.
var legacyRetries = regexp.MustCompile(`(?m)^retry_mode *= *legacy`)

// awsLine matches an empty line, a comment, a heading, a setting, or the continuation of a value.
var awsLine = regexp.MustCompile(`^(\s*(\[[^\]]*\]\s*)?([#;].*)?$|[^\s\[#;=:][^=:]*[=:]|\s+[^\s\[])`)
