package blobstore

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials/processcreds"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

// process returns the source for a profile's credential_process. The SDK's provider needs a shell,
// which a container image may lack, and quotes the program's output, with its secrets, in errors.
func (p profile) process() source {
	var last credentials.Value
	return func(cc *credentials.CredContext) (credentials.Value, error) {
		if last.AccessKeyID != "" && last.Expiration.IsZero() { // a permanent key
			return last, nil
		}

		v, err := runProcess(cc.Context, p.CredentialProcess)
		if err != nil {
			return v, fmt.Errorf("the credential_process of the AWS profile %q: %w", p.Profile, err)
		}
		last = v
		return v, nil
	}
}

func runProcess(ctx context.Context, command string) (credentials.Value, error) {
	args, err := splitCommand(command)
	if err != nil {
		return credentials.Value{}, err
	}

	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.WaitDelay = time.Second // the program's children may keep its output open
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		text := strings.TrimSpace(string(exit.Stderr)) // a traceback ends with the cause
		return credentials.Value{}, fmt.Errorf("%w: %q", cmp.Or(ctx.Err(), err), text[max(0, len(text)-300):])
	}
	if err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		return credentials.Value{}, err
	}
	return decodeProcessOutput(out)
}

func decodeProcessOutput(out []byte) (credentials.Value, error) {
	var r processcreds.CredentialProcessResponse
	if json.Unmarshal(out, &r) != nil {
		return credentials.Value{}, errMalformed
	}
	return valueOf(aws.Credentials{
		AccessKeyID: r.AccessKeyID, SecretAccessKey: r.SecretAccessKey, SessionToken: r.SessionToken,
		Expires: aws.ToTime(r.Expiration),
	})
}

var (
	commandWord = regexp.MustCompile(`(?:"(?:\\.|[^"])*"|'[^']*'|\\.|[^\s"'])+`)
	quotedPart  = regexp.MustCompile(`"((?:\\.|[^"])*)"|'([^']*)'|\\(.)`)
	unescape    = strings.NewReplacer(`\"`, `"`, `\\`, `\`) // within double quotes
)

// splitCommand returns the words of a command, as the AWS CLI finds them. The SDK has removed the
// quotes from a value that begins and ends with one, so the reading that names a program applies.
func splitCommand(command string) ([]string, error) {
	var failure error
	for _, quote := range []string{"", `"`, `'`} {
		text := quote + command + quote
		args := commandWord.FindAllString(text, -1)
		if args == nil || strings.ContainsAny(commandWord.ReplaceAllString(text, ""), `"'`) {
			failure = cmp.Or(failure, errors.New("a quotation is not closed; a # or ; after a space begins a comment, also within quotes"))
			continue
		}

		for i := range args {
			args[i] = quotedPart.ReplaceAllStringFunc(args[i], func(part string) string {
				m := quotedPart.FindStringSubmatch(part)
				return unescape.Replace(m[1]) + m[2] + m[3]
			})
		}
		_, err := exec.LookPath(args[0])
		if err == nil {
			return args, nil
		}
		// The name is omitted, because a wrong reading makes the arguments part of it.
		for errors.Unwrap(err) != nil {
			err = errors.Unwrap(err)
		}
		failure = cmp.Or(failure, err)
	}
	return nil, failure
}
