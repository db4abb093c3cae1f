package blobstore

import (
	"fmt"
	"net/url"
	"path/filepath"
	"regexp"
	"strings"

	"holdfast.dev/holdfast/internal/base/fault"
)

// ErrDestination says that a text is neither a path nor an S3 URL.
var ErrDestination = fault.New(fault.Invalid, "this is no place for files")

var (
	// s3Like matches s3:// with its slashes, colon or case wrong, its variants, and a bucket's ARN.
	s3Like = regexp.MustCompile(`(?is)^\s*(?:s3[an]?(?:[:;][/\\]*|//+)|arn:aws[a-z-]*:s3:::)(.*)$`)
	// gsLike does the same for Google Cloud Storage.
	gsLike = regexp.MustCompile(`(?is)^\s*gc?s:/*(.*)$`)
	// amazonHost matches an address of Amazon S3: the bucket if it is in the host, the region, the path.
	amazonHost = regexp.MustCompile(`(?i)^(?:https?:/+)?(?:([a-z0-9.-]+)\.)?s3(?:[.-]dualstack)?(?:[.-]([a-z0-9-]+))?\.amazonaws\.com(?:/([^?]*).*)?$`)
	// remote matches HOST:PATH and SCHEME:REST, but not a name that contains a time of day.
	remote    = regexp.MustCompile(`^[^/]*(?:[^/0-9]:|:[^0-9]|:$)`)
	plainWord = regexp.MustCompile(`^[\pL\pN_@%+=:,./-]+$`)
)

// CheckDestination returns an error with a suggestion if a text that a user typed is neither a path
// nor an S3 URL, or is a path that was probably meant as a URL. A path that begins with / or ./ is
// always a path.
func CheckDestination(text string) error {
	hint := suggest(text)
	if hint == "" {
		return nil
	}
	if !IsURL(text) && strings.TrimSpace(text) != "" {
		hint += " (for a local path of that name, write " + Quote("./"+text) + ")"
	}
	return ErrDestination.WithHint("%s", hint)
}

// suggest returns what to write instead of text, or nothing if text is fine.
func suggest(text string) string {
	const forms = "name a local path or s3://BUCKET/PREFIX"
	meant := func(place string) string { return "did you mean " + Quote(place) + "?" }
	u, err := url.Parse(text)
	switch {
	case strings.TrimSpace(text) == "":
		return "the destination is empty: " + forms
	case IsURL(text) && strings.Contains(text, "@") && (err != nil || u.User != nil): // do not repeat a password
		return forms + ", without a user or a password. S3 credentials come from the environment or from a profile"
	case strings.HasPrefix(text, "s3://") && err == nil && u.Host != "":
		return ""
	case text[0] == '~' && (len(text) == 1 || text[1] == '/'):
		return "the shell did not expand ~: write the full path"
	}
	if m := s3Like.FindStringSubmatch(text); m != nil {
		if place := "s3://" + m[1]; place != text && m[1] != "" {
			return meant(place)
		}
		return fmt.Sprintf("%q is not s3://BUCKET/PREFIX", text)
	}
	if m := gsLike.FindStringSubmatch(text); m != nil {
		return "Google Cloud Storage is used through its S3 API, with an HMAC key: " + meant("s3://"+m[1]+"?endpoint=https://storage.googleapis.com")
	}
	if m := amazonHost.FindStringSubmatch(text); m != nil && m[1]+m[3] != "" {
		place := "s3://" + strings.Trim(m[1]+"/"+m[3], "/")
		if m[2] != "" {
			place += "?region=" + m[2]
		}
		return meant(place)
	}
	switch {
	case err == nil && u.Scheme == "file" && u.Path != "":
		return meant(u.Host + u.Path)
	case err == nil && (u.Scheme == "http" || u.Scheme == "https") && u.Host != "" && len(u.Path) > 1:
		return "if that is an S3 endpoint and a bucket: " + meant("s3:/"+u.EscapedPath()+"?endpoint="+u.Scheme+"://"+u.Host)
	case IsURL(text) || remote.MatchString(text):
		return fmt.Sprintf("%q looks like another host. Mount it and name the mount point, or use s3://BUCKET/PREFIX?endpoint=https://HOST", text)
	}
	return ""
}

// Quote returns text as one word of a shell command.
func Quote(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}

// Join is the inverse of Split.
func Join(place, name string) string {
	if !IsURL(place) {
		return filepath.Join(place, name)
	}
	head, query, hasQuery := strings.Cut(place, "?")
	file := strings.TrimSuffix(head, "/") + "/" + name
	if hasQuery {
		file += "?" + query
	}
	return file
}
