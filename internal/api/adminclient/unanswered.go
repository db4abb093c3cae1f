package adminclient

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"slices"
	"strings"
	"syscall"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
)

// attempt records an endpoint that failed, and its error.
type attempt struct {
	endpoint string
	why      error
}

// endpointErrors is returned when a request failed on every endpoint.
type endpointErrors []attempt

// Error returns one line per endpoint.
func (u endpointErrors) Error() string {
	lines := make([]string, len(u))
	for i, a := range u {
		lines[i] = fmt.Sprintf("%s: %v", a.endpoint, a.why)
	}
	return strings.Join(lines, "\n")
}

// Unwrap returns the error of each endpoint.
func (u endpointErrors) Unwrap() []error {
	reasons := make([]error, len(u))
	for i, a := range u {
		reasons[i] = a.why
	}
	return reasons
}

// certificateRejected reports whether the member was reachable but either side rejected the other's
// certificate.
func (a attempt) certificateRejected() bool {
	var alert *net.OpError
	return errors.As(a.why, new(*tls.CertificateVerificationError)) || errors.As(a.why, &alert) && alert.Op == "remote error"
}

var (
	errNoAnswer = fault.New(fault.Unavailable, "no endpoint answered")
	errNoTrust  = fault.New(fault.Denied, "the member is reachable, but TLS certificate verification failed")
	errRedirect = errors.New("the server responded with a redirect")
	errNoLogin  = errors.New("--user: the endpoint does not support login")
)

// advise adds a hint to an error returned by Client.call.
func advise(path string, err error) error {
	var none endpointErrors
	if !errors.As(err, &none) {
		return adviseRefused(err)
	}
	if len(none) > 1 {
		err = fmt.Errorf("%w: %w", errNoAnswer, err)
	}
	hint := ""
	if path != api.Status.Path && slices.ContainsFunc(none, attempt.unavailable) {
		hint = "the member is running, but the cluster is temporarily unable to serve this request; run `holdfast status` for details"
	}
	for _, a := range none {
		if hint == "" {
			hint = a.hint()
		}
	}
	if hint == "" && path != api.Status.Path && slices.ContainsFunc(none, attempt.timedOut) {
		hint = "if a member is running at this endpoint, run `holdfast status` for details"
	}
	if slices.ContainsFunc(none, attempt.certificateRejected) { // the cluster is reachable, so do not report it as unavailable
		return fault.Advise(err, errNoTrust.WithHint("%s", hint))
	}
	if hint == "" {
		return err
	}
	return fault.Advise(err, errNoAnswer.WithHint("%s", hint))
}

// adviseRefused explains which credentials a refused request requires, or that it needs a newer member.
func adviseRefused(err error) error {
	var refusal *fault.Error
	if !errors.As(err, &refusal) {
		return err
	}
	if field, ok := strings.CutPrefix(refusal.Hint, "invalid request body: json: unknown field "); ok {
		return refusal.WithHint("the member runs an earlier release that does not support %s; upgrade the cluster before you run the command again", field)
	}
	if refusal.Hint == "" && (refusal.Kind == fault.Denied || errors.Is(refusal, fault.ErrUserEmpty)) {
		return refusal.WithHint("this operation requires an admin certificate: run the command as the user who started a member, or use one from `holdfast cert issue admin --name NAME`. " +
			"Under `holdfast etcd` with authentication, pass --user NAME:PASSWORD with the root role, if the command supports it")
	}
	return err
}

// unavailable reports whether the member responded that it is temporarily unable to serve the
// request.
func (a attempt) unavailable() bool {
	var refusal *fault.Error
	return errors.As(a.why, &refusal) && refusal.Kind == fault.Unavailable && refusal.Hint == ""
}

// timedOut reports whether the attempt timed out.
func (a attempt) timedOut() bool {
	var timed interface{ Timeout() bool }
	return errors.As(a.why, &timed) && timed.Timeout()
}

// SocketHint returns advice for a failed connection to a Unix socket, or "" if there is none.
func SocketHint(err error) string {
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ECONNREFUSED):
		return "no member is listening on this socket: check that the member is running. To reach the other members while it is down, " +
			"use a certificate from `holdfast cert issue admin --name NAME --out DIR`, or run the command on another member's host"
	case errors.Is(err, fs.ErrPermission), errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE):
		return "an admin socket accepts only root, the member's user and the group in listen.admin-group: run the command with sudo. Otherwise, check whether the member has stopped"
	}
	return ""
}

// hint returns advice for the failed attempt, or "" if the error needs no explanation.
func (a attempt) hint() string {
	var refusal *fault.Error
	var mode admintypes.ModeError
	plain, host := true, a.endpoint
	if scheme, rest, ok := strings.Cut(a.endpoint, "://"); ok {
		plain, host = scheme == "http", rest
	}
	switch text := a.why.Error(); {
	case errors.As(a.why, &refusal):
		return refusal.Hint
	case errors.As(a.why, &mode):
		return mode.Hint
	case strings.HasPrefix(a.endpoint, "unix://") && SocketHint(a.why) != "":
		return SocketHint(a.why)
	case plain && (errors.Is(a.why, io.EOF) || errors.Is(a.why, syscall.ECONNRESET) || strings.Contains(text, "malformed HTTP response")):
		return "the port appears to use TLS: try https://" + host
	case strings.Contains(text, "certificate required"):
		return "the port requires a client certificate issued by its cluster; check that it is a client port (2379 by default)"
	case strings.Contains(text, "bad certificate"), strings.Contains(text, "unknown certificate authority"), strings.Contains(text, "expired certificate"):
		return "the member rejected this certificate because it is revoked, expired or from another cluster; check the member's log for the reason"
	case errors.Is(a.why, errNoLogin):
		return "logging in requires etcd's JSON gateway on this port (--enable-grpc-gateway, on by default)"
	case errors.Is(a.why, errRedirect), strings.Contains(text, "Not Found"):
		return "check that this is the client port of a Holdfast member (2379 by default). If the member runs an earlier release that lacks this command, use another member or upgrade it"
	case errors.As(a.why, new(x509.UnknownAuthorityError)):
		return "the server is a member of another cluster, whose CA this command does not trust. Find that cluster with `holdfast context list` " +
			"and pass --context NAME, or specify its CA and a client certificate (see --help)"
	case errors.As(a.why, new(x509.CertificateInvalidError)):
		return "if the server's certificate is valid, check for clock skew between the two hosts. " +
			"If the cluster's own CA has expired, run `holdfast status --endpoints unix://SOCKET` on a member's host for the command that renews it (docs/security/local-administration.md)"
	case errors.Is(a.why, syscall.ECONNREFUSED):
		return "nothing is listening at this address: check that the member is running and that this is its client port (2379 by default)"
	}
	return ""
}
