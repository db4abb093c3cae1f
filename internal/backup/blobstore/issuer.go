package blobstore

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/signer"

	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/base/wait"
)

// issued holds the credentials from STS, a container's endpoint or a credential process.
type issued struct {
	AccessKeyID                          string `xml:"AccessKeyId"`
	SecretAccessKey, SessionToken, Token string
	Expiration                           time.Time
}

// value returns i, unless decoding it has failed. That error is not quoted, as it may hold secrets.
func (i *issued) value(decoding error) (credentials.Value, error) {
	k := keys{i.AccessKeyID, i.SecretAccessKey, cmp.Or(i.SessionToken, i.Token)}
	if decoding != nil || !k.complete() {
		return credentials.Value{}, errors.New("the response is malformed, contains no access key, or has an Expiration that is not in RFC 3339 format")
	}
	v, err := k.source(nil)
	v.Expiration = i.Expiration
	return v, err
}

func decodeIssued(text []byte) (credentials.Value, error) {
	var i issued
	return i.value(json.Unmarshal(text, &i))
}

var (
	commandWord = regexp.MustCompile(`(?:"(?:\\.|[^"])*"|'[^']*'|\\.|\S)+`)
	quotedPart  = regexp.MustCompile(`"((?:\\.|[^"])*)"|'([^']*)'|\\(.)`)
	unescape    = strings.NewReplacer(`\"`, `"`, `\\`, `\`) // within double quotes
)

// process returns the source for a profile's credential_process. Like the AWS CLI, it uses no
// shell, which a container image may lack.
func (p profile) process() source {
	args := commandWord.FindAllString(p.command, -1)
	for i := range args {
		args[i] = quotedPart.ReplaceAllStringFunc(args[i], func(part string) string {
			m := quotedPart.FindStringSubmatch(part)
			return unescape.Replace(m[1]) + m[2] + m[3]
		})
	}
	if _, err := exec.LookPath(p.command); err == nil || args == nil { // awsValue unquotes a lone path
		args = []string{p.command}
	}
	var last credentials.Value
	return func(cc *credentials.CredContext) (credentials.Value, error) {
		if last.AccessKeyID != "" && last.Expiration.IsZero() { // a permanent key
			return last, nil
		}
		cmd := exec.CommandContext(cc.Context, args[0], args[1:]...)
		cmd.WaitDelay = time.Second // the program's children may keep its output open
		out, err := cmd.Output()
		if exit, ok := errors.AsType[*exec.ExitError](err); ok {
			text := strings.TrimSpace(string(exit.Stderr)) // a traceback ends with the cause
			err = fmt.Errorf("%w: %q", cmp.Or(cc.Context.Err(), err), text[max(0, len(text)-300):])
		} else if err == nil || errors.Is(err, exec.ErrWaitDelay) {
			last, err = decodeIssued(out)
		}
		if err != nil {
			return last, fmt.Errorf("the credential_process of the AWS profile %q: %w", p.name, err)
		}
		return last, nil
	}
}

// assume asks STS for the credentials of a role. The request is signed if caller has a key.
func (f finder) assume(cc *credentials.CredContext, endpoint string, r role, form url.Values, caller credentials.Value) (v credentials.Value, err error) {
	text := form.Encode() + "&" + url.Values{"Version": {credentials.STSVersion}, "RoleArn": {r.arn}, "RoleSessionName": {cmp.Or(r.session, "holdfast")}}.Encode()
	request, err := http.NewRequest(http.MethodPost, endpoint, strings.NewReader(text))
	if err != nil {
		return v, err
	}
	request.URL.Path = cmp.Or(request.URL.Path, "/") // the signature covers the path
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	request.Header.Set("X-Amz-Content-Sha256", fmt.Sprintf("%x", sha256.Sum256([]byte(text))))
	if caller.SessionToken != "" {
		request.Header.Set("X-Amz-Security-Token", caller.SessionToken)
	}
	body, err := fetch(cc, signer.SignV4STS(*request, caller.AccessKeyID, caller.SecretAccessKey, f.region), text)
	if err != nil {
		return v, fmt.Errorf("role %q: %w", r.arn, err)
	}
	var response struct {
		Result struct{ Credentials issued } `xml:",any"` // the element is named after the action
	}
	return response.Result.Credentials.value(xml.Unmarshal(body, &response))
}

// transientCodes are the errors of STS that the AWS SDK retries although their status is 400. STS
// returns InvalidIdentityToken if it cannot reach the identity provider.
var transientCodes = []string{"Throttling", "ThrottlingException", "RequestLimitExceeded", "RequestTimeout", "IDPCommunicationError", "InvalidIdentityToken"}

// fetch sends a request for credentials up to three times, and returns the body of the response.
func fetch(cc *credentials.CredContext, r *http.Request, content string) (body []byte, err error) {
	for n := 0; ; n++ {
		attempt := r.WithContext(cc.Context)
		if content != "" {
			attempt.Body = io.NopCloser(strings.NewReader(content))
		}
		response, err := cc.Client.Do(attempt)
		if err == nil {
			body, err = io.ReadAll(io.LimitReader(response.Body, userfile.MaxSecret))
			response.Body.Close()
		}
		if err == nil && response.StatusCode != http.StatusOK {
			var e struct {
				Code    string `xml:"Error>Code"`
				Message string `xml:"Error>Message"`
			}
			if err = fmt.Errorf("status %d", response.StatusCode); xml.Unmarshal(body, &e) == nil || json.Unmarshal(body, &e) == nil {
				err = fmt.Errorf("%w: %.500q", err, e.Code+": "+e.Message)
			} else if r.Method == http.MethodGet && len(body) > 0 { // the EKS agent answers in plain text
				err = fmt.Errorf("%w: %.200q", err, body)
			}
			if response.StatusCode < 500 && response.StatusCode != http.StatusTooManyRequests && !slices.Contains(transientCodes, e.Code) {
				return nil, err
			}
		}
		if err == nil || n == 2 || !wait.For(cc.Context, wait.Backoff{First: 500 * time.Millisecond, Limit: time.Second}.Jittered(n, rand.IntN)) {
			return body, err
		}
	}
}
