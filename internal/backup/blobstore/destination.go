package blobstore

import (
	"fmt"
	"net/url"
	"path/filepath"
	"regexp"
	"strings"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/shell"
)

// ErrDestination means that a destination is neither a path nor a valid S3 URL.
var ErrDestination = fault.New(fault.Invalid, "invalid backup destination")

var (
	// s3Like matches s3:// with mistyped slashes, colon or case, as well as s3a://, s3n:// and
	// bucket ARNs.
	s3Like = regexp.MustCompile(`(?is)^\s*(?:s3[an]?(?:[:;][/\\]*|//+)|arn:aws[a-z-]*:s3:::)(.*)$`)
	// gsLike matches Google Cloud Storage URLs.
	gsLike = regexp.MustCompile(`(?is)^\s*gc?s:/*(.*)$`)
	// amazonHost matches an Amazon S3 address. It captures the bucket (if it is part of the host
	// name), the region and the path.
	amazonHost = regexp.MustCompile(`(?i)^(?:https?:/+)?(?:([a-z0-9.-]+)\.)?s3(?:[.-]dualstack)?(?:[.-]([a-z0-9-]+))?\.amazonaws\.com(?:/([^?]*).*)?$`)
	// remote matches HOST:PATH and SCHEME:REST, but not a name that contains a time of day.
	remote = regexp.MustCompile(`^[^/]*(?:[^/0-9]:|:[^0-9]|:$)`)
)

// CheckDestination validates a destination entered by a user. It returns an error with a suggestion
// if text is neither a path nor an S3 URL, or is a path that was probably meant as a URL. Text that
// begins with / or ./ is always treated as a path.
func CheckDestination(text string) error {
	hint := suggest(text)
	if hint == "" {
		return nil
	}
	if !IsURL(text) && strings.TrimSpace(text) != "" {
		hint += " (for a local path of that name, use " + shell.Quote("./"+text) + ")"
	}
	return ErrDestination.WithHint("%s", hint)
}

// suggest returns a hint on how to correct text, or "" if text is valid.
func suggest(text string) string {
	const forms = "specify a local path or s3://BUCKET/PREFIX"
	meant := func(dest string) string { return "did you mean " + shell.Quote(dest) + "?" }
	u, err := url.Parse(text)
	switch {
	case strings.TrimSpace(text) == "":
		return "the destination is empty: " + forms
	case IsURL(text) && strings.Contains(text, "@") && (err != nil || u.User != nil): // do not echo a password
		return forms + ", without a user or a password. S3 credentials come from the environment or from a profile"
	case strings.HasPrefix(text, "s3://") && err == nil && u.Host != "":
		return ""
	case text[0] == '~' && (len(text) == 1 || text[1] == '/'):
		return "the shell did not expand ~; use the full path"
	}
	if m := s3Like.FindStringSubmatch(text); m != nil {
		if dest := "s3://" + m[1]; dest != text && m[1] != "" {
			return meant(dest)
		}
		return fmt.Sprintf("%q does not have the form s3://BUCKET/PREFIX", text)
	}
	if m := gsLike.FindStringSubmatch(text); m != nil {
		return "Google Cloud Storage is supported through its S3 API with an HMAC key; " + meant("s3://"+m[1]+"?endpoint=https://storage.googleapis.com")
	}
	if m := amazonHost.FindStringSubmatch(text); m != nil && m[1]+m[3] != "" {
		dest := "s3://" + strings.Trim(m[1]+"/"+m[3], "/")
		if m[2] != "" {
			dest += "?region=" + m[2]
		}
		return meant(dest)
	}
	switch {
	case err == nil && u.Scheme == "file" && u.Path != "":
		return meant(u.Host + u.Path)
	case err == nil && (u.Scheme == "http" || u.Scheme == "https") && u.Host != "" && len(u.Path) > 1:
		return "if this is an S3 endpoint followed by a bucket, " + meant("s3:/"+u.EscapedPath()+"?endpoint="+u.Scheme+"://"+u.Host)
	case IsURL(text) || remote.MatchString(text):
		return fmt.Sprintf("%q looks like a path on another host. Mount it and specify the mount point, or use s3://BUCKET/PREFIX?endpoint=https://HOST", text)
	}
	return ""
}

// Join is the inverse of Split.
func Join(dest, name string) string {
	if !IsURL(dest) {
		return filepath.Join(dest, name)
	}
	head, query, hasQuery := strings.Cut(dest, "?")
	file := strings.TrimSuffix(head, "/") + "/" + name
	if hasQuery {
		file += "?" + query
	}
	return file
}
