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
	"syscall"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"

	"holdfast.dev/holdfast/internal/base/userfile"
)

// profile is one profile of ~/.aws/config and ~/.aws/credentials.
type profile struct {
	config.SharedConfig
	files   awsFiles
	nested  config.Services // the settings that the profile itself indents below a service's name
	unknown error           // set if the environment selects a profile that does not exist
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

	// When the SDK merges the files, it drops this endpoint, and adds another key's session token.
	if own, err := (awsFiles{credentials: p.files.credentials}).profile(name); err == nil {
		p.BaseEndpoint = cmp.Or(own.BaseEndpoint, p.BaseEndpoint)
		if own.Credentials.HasKeys() {
			p.Credentials = own.Credentials
		}
	}

	p.nested, err = p.files.nestedSettings(name)
	return p, err
}

// endpoint returns the profile's endpoint for a service. Empty means Amazon's.
func (p profile) endpoint(service string) string {
	if aws.ToBool(p.IgnoreConfiguredEndpoints) {
		return ""
	}
	const key = "endpoint_url"
	return cmp.Or(p.Services.ServiceValues[service][key], p.nested.ServiceValues[service][key], p.BaseEndpoint)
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
func (f awsFiles) nestedSettings(name string) (config.Services, error) {
	heading := regexp.MustCompile(`(?m)^[ \t]*\[[ \t]*(profile[ \t]+)?` + regexp.QuoteMeta(name) + `[ \t]*\]`)
	text := slices.Concat(f.config, []byte("\n"), f.credentials)
	text = heading.ReplaceAll(text, []byte("[services holdfast/nested]"))
	text = append(text, "\n[profile holdfast/nested]\nservices = holdfast/nested\n"...)

	p, err := awsFiles{config: text}.profile("holdfast/nested")
	return p.Services, err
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
	return text, nil
}

// awsLine matches an empty line, a comment, a heading, a setting, or the continuation of a value.
var awsLine = regexp.MustCompile(`^(\s*(\[[^\]]*\]\s*)?([#;].*)?$|[^\s\[#;=:][^=:]*[=:]|\s+[^\s\[])`)
