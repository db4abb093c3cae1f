package adminclient

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"syscall"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
)

// attempt is an endpoint that has not answered, and the reason.
type attempt struct {
	endpoint string
	why      error
}

// unanswered is the error of a request that no endpoint has answered.
type unanswered []attempt

// Error returns a line for each endpoint.
func (u unanswered) Error() string {
	lines := make([]string, len(u))
	for i, a := range u {
		lines[i] = fmt.Sprintf("%s: %v", a.endpoint, a.why)
	}
	return strings.Join(lines, "\n")
}

// Unwrap returns the reasons.
func (u unanswered) Unwrap() []error {
	reasons := make([]error, len(u))
	for i, a := range u {
		reasons[i] = a.why
	}
	return reasons
}

// distrusted reports whether a member is there, but client and member do not accept each other's certificates.
func (a attempt) distrusted() bool {
	var alert *net.OpError
	return errors.As(a.why, new(*tls.CertificateVerificationError)) || errors.As(a.why, &alert) && alert.Op == "remote error"
}

var (
	errNoAnswer = fault.New(fault.Unavailable, "no endpoint answered")
	errNoTrust  = fault.New(fault.Denied, "a member is there, but client and member do not accept each other's certificates")
	errRedirect = errors.New("the server redirects the request to another place")
	errNoLogin  = errors.New("--user: nobody can log in there")
)

// advise adds a hint to an error of Client.call.
func advise(path string, err error) error {
	var none unanswered
	if !errors.As(err, &none) {
		return adviseRefused(err)
	}
	if len(none) > 1 {
		err = fmt.Errorf("%w: %w", errNoAnswer, err)
	}
	hint := ""
	if path != admintypes.PathStatus && slices.ContainsFunc(none, attempt.unavailable) {
		hint = "a member runs there, but the cluster cannot do this now: `holdfast status` says what it lacks, and what to do"
	}
	for _, a := range none {
		if hint == "" {
			hint = a.hint()
		}
	}
	if hint == "" && path != admintypes.PathStatus && slices.ContainsFunc(none, attempt.late) {
		hint = "if a member runs there, `holdfast status` says what the cluster lacks, and what to do"
	}
	if slices.ContainsFunc(none, attempt.distrusted) { // a cluster that is there is not lost
		return fault.Advise(err, errNoTrust.WithHint("%s", hint))
	}
	if hint == "" {
		return err
	}
	return fault.Advise(err, errNoAnswer.WithHint("%s", hint))
}

// adviseRefused adds a hint to a refusal: which callers have the right.
func adviseRefused(err error) error {
	var refusal *fault.Error
	if errors.As(err, &refusal) && refusal.Hint == "" && (refusal.Kind == fault.Denied || errors.Is(refusal, admintypes.ErrUserEmpty)) {
		return refusal.WithHint("this needs an admin's certificate: run it as the user who started a member, or with one of `holdfast ca issue admin --name NAME`; " +
			"under `holdfast etcd` with authentication on, a user with the role root: --user NAME:PASSWORD, where the command has that")
	}
	return err
}

// unavailable reports whether the member has answered that it cannot do this now.
func (a attempt) unavailable() bool {
	var refusal *fault.Error
	return errors.As(a.why, &refusal) && refusal.Kind == fault.Unavailable && refusal.Hint == ""
}

// late reports whether the time for an answer has ended.
func (a attempt) late() bool {
	var timed interface{ Timeout() bool }
	return errors.As(a.why, &timed) && timed.Timeout()
}

// hint returns what to do about the failed attempt; empty if the error is clear enough.
func (a attempt) hint() string {
	var refusal *fault.Error
	plain, host := true, a.endpoint
	if scheme, rest, ok := strings.Cut(a.endpoint, "://"); ok {
		plain, host = scheme == "http", rest
	}
	switch text := a.why.Error(); {
	case errors.As(a.why, &refusal):
		return refusal.Hint
	case plain && (errors.Is(a.why, io.EOF) || errors.Is(a.why, syscall.ECONNRESET) || strings.Contains(text, "malformed HTTP response")):
		return "the port seems to speak TLS: try https://" + host
	case strings.Contains(text, "certificate required"):
		return "the port wants a client certificate that its members issued; is it a client port (2379 by default)?"
	case strings.Contains(text, "bad certificate"), strings.Contains(text, "unknown certificate authority"), strings.Contains(text, "expired certificate"):
		return "the member refuses this certificate: it was revoked, it has expired, or it is not of this cluster; the member's log says which"
	case errors.Is(a.why, errNoLogin):
		return "it needs etcd's JSON gateway on this port (--enable-grpc-gateway, on by default)"
	case errors.Is(a.why, errRedirect), strings.Contains(text, "Not Found"):
		return "this is no client port of a Holdfast member (2379 by default), or a Consul agent's, which knows `holdfast audit`, `holdfast backup` and `holdfast upgrade` only, or the member runs an earlier release that does not know the command: ask another one, or upgrade it"
	case errors.As(a.why, new(x509.UnknownAuthorityError)):
		return "the server there is of another cluster than the CA that this command trusts. `holdfast context list` shows the clusters that you have " +
			"certificates for, --context NAME takes one of them; for any other give its CA and a client certificate (--help has the flags)"
	case errors.As(a.why, new(x509.CertificateInvalidError)):
		return "if the certificate of the server is good, the clocks of the two hosts differ: compare them"
	case errors.Is(a.why, syscall.ECONNREFUSED):
		return "nobody listens there: is the member running, and is this its client port (2379 by default)?"
	}
	return ""
}
