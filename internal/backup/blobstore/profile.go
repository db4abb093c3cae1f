package blobstore

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"

	"holdfast.dev/holdfast/internal/base/userfile"
)

// profile is one profile of ~/.aws/config and ~/.aws/credentials.
type profile struct {
	name                  string
	exists                bool
	region, caBundle      string
	endpoint, stsEndpoint string
	keys                  keys
	inCredentialsFile     bool // that file alone provides keys
	singleSignOn          bool
	command               string // credential_process
	role                  role
}

// role holds the settings with which a profile assumes an IAM role.
type role struct {
	arn, session, externalID, seconds             string
	sourceProfile, credentialSource, identityFile string
	mfa                                           bool
}

// readProfile reads the profile that AWS_PROFILE selects, or the default profile.
func readProfile(getenv func(string) string) (profile, error) {
	return readNamedProfile(getenv, cmp.Or(getenv("AWS_PROFILE"), "default"))
}

func readNamedProfile(getenv func(string) string, name string) (profile, error) {
	config, err := readAWSFile(getenv, "AWS_CONFIG_FILE", "config")
	if err != nil {
		return profile{}, err
	}
	credentials, err := readAWSFile(getenv, "AWS_SHARED_CREDENTIALS_FILE", "credentials")
	if err != nil {
		return profile{}, err
	}
	own, settings := credentials[name], map[string]string{}
	if name == "default" {
		maps.Copy(settings, config[name])
	}
	maps.Copy(settings, config["profile "+name])
	maps.Copy(settings, own)
	if s := settings["services"]; s != "" && config["services "+s] == nil { // otherwise the profile's keys would be sent to Amazon S3
		return profile{}, fmt.Errorf("the AWS profile %q refers to the services section %q, which is missing from the config file", name, s)
	}
	keysOf := func(s map[string]string) keys {
		return keys{s["aws_access_key_id"], s["aws_secret_access_key"], s["aws_session_token"]}
	}
	p := profile{
		name: name, exists: len(settings) > 0 || config["profile "+name] != nil || own != nil, region: settings["region"], caBundle: settings["ca_bundle"],
		keys: keysOf(settings), inCredentialsFile: keysOf(own).complete(),
		singleSignOn: settings["sso_role_name"]+settings["sso_account_id"]+settings["sso_session"]+settings["sso_start_url"] != "", command: settings["credential_process"],
		role: role{
			arn: settings["role_arn"], session: settings["role_session_name"], externalID: settings["external_id"], seconds: settings["duration_seconds"],
			sourceProfile: settings["source_profile"], credentialSource: settings["credential_source"], identityFile: settings["web_identity_token_file"],
			mfa: settings["mfa_serial"] != "",
		},
	}
	if p.inCredentialsFile { // a session token in the config file belongs to another key
		p.keys = keysOf(own)
	}
	if !strings.EqualFold(settings["ignore_configured_endpoint_urls"], "true") {
		p.endpoint = cmp.Or(config["services "+settings["services"]]["s3.endpoint_url"], settings["s3.endpoint_url"], settings["endpoint_url"])
		p.stsEndpoint = cmp.Or(config["services "+settings["services"]]["sts.endpoint_url"], settings["endpoint_url"])
	}
	return p, nil
}

// readAWSFile reads the file named by an environment variable or, if the variable is unset, the
// named file in ~/.aws. A file that is missing, or is in a home directory that this process cannot
// access, is treated as empty.
func readAWSFile(getenv func(string) string, variable, name string) (sections, error) {
	path := getenv(variable)
	if home := getenv("HOME"); path == "" && home != "" {
		path = filepath.Join(home, ".aws", name)
	}
	text, err := userfile.ReadConfig(path)
	if errors.Is(err, fs.ErrNotExist) || getenv(variable) == "" && (errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.ENOTDIR)) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	s, err := parseAWSFile(string(text))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return s, nil
}

// sections maps section names to keys and values. A key that is indented below a key without a
// value is named PARENT.KEY.
type sections map[string]map[string]string

// parseAWSFile parses the AWS dialect of INI. Errors never quote the file's content, which includes
// secrets.
func parseAWSFile(text string) (sections, error) {
	out := sections{}
	section := map[string]string{} // collects keys that precede the first section
	parent, parentIndent := "", 0
	for i, raw := range strings.Split(text, "\n") {
		line := strings.TrimSpace(raw)
		if line == "" || line[0] == '#' || line[0] == ';' {
			continue
		}
		if line[0] == '[' {
			name, _, closed := strings.Cut(line[1:], "]")
			if !closed {
				return nil, fmt.Errorf("line %d: the section name has no closing bracket", i+1)
			}
			name = strings.Join(strings.Fields(strings.ReplaceAll(name, `"`, "")), " ")
			if out[name] == nil {
				out[name] = map[string]string{}
			}
			section, parent = out[name], ""
			continue
		}
		indent := strings.Index(raw, line)
		at := strings.IndexAny(line, "=:")
		if at < 0 && indent > 0 { // continuation of a value that is not needed here
			continue
		} else if at < 0 {
			return nil, fmt.Errorf("line %d: expected KEY = VALUE", i+1)
		}
		key, value := strings.ToLower(strings.TrimSpace(line[:at])), awsValue(line[at+1:])
		switch {
		case parent != "" && indent > parentIndent:
			section[parent+"."+key] = value
		case value == "":
			parent, parentIndent = key, indent
		default:
			section[key], parent = value, ""
		}
	}
	return out, nil
}

// beforeComment matches up to the first # or ; that follows a space outside quotes.
var beforeComment = regexp.MustCompile(`^(?:\s*(?:"(?:\\.|[^"])*"|'[^']*'|[^\s#;])|[#;])*`)

// awsValue removes a trailing comment, spaces and enclosing quotes.
func awsValue(text string) string {
	text = strings.TrimSpace(beforeComment.FindString(text))
	if inner := strings.Trim(text, `"'`); !strings.ContainsAny(inner, `"'`) {
		return inner
	}
	return text // a command with quoted words
}
