package agent

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"net/url"
	"strings"

	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/egress"
)

// A member of `holdfast server` holds all keys of the cluster, so the permission to register a
// service must not give access to the member's host. See Options.ConfineChecks.

// registrant states who has registered a check on a member. The values are stored in the index.
type registrant string

const (
	byUnknown registrant = "" // stored by a release that did not record it
	byAdmin   registrant = "admin"
	bySubject registrant = "subject"
)

const blockedTarget = "a member does not check loopback, link-local or metadata addresses for a subject"

var errBlockedTarget = fault.New(fault.Denied, blockedTarget).
	WithHint("check the service's network address, use a TTL check, or let an admin register the check")

// confine records who registers a check, and refuses a target that the check could never reach.
// Names and redirects are decided when the check connects.
func (a *Agent) confine(by Requester, def *CheckDefinition) error {
	if !a.o.ConfineChecks {
		return nil
	}
	if by.IsAdmin() {
		def.registrant = byAdmin
		return nil
	}

	def.registrant = bySubject
	if to, ok := def.literalTarget(); ok && !egress.Reachable(to) {
		return errBlockedTarget
	}
	return nil
}

// literalTarget returns the address that a check connects to, if that needs no name resolution.
func (c *CheckDefinition) literalTarget() (_ netip.Addr, ok bool) {
	var host string
	switch c.kind() {
	case typeHTTP:
		u, err := url.Parse(c.HTTP)
		if err != nil {
			return netip.Addr{}, false
		}
		host = u.Hostname()
	case typeTCP, typeUDP, typeGRPC:
		address, _, _ := strings.Cut(c.TCP+c.UDP+c.GRPC, "/")
		host, _, _ = net.SplitHostPort(address) // validateTarget reports a malformed address
	default:
		return netip.Addr{}, false
	}

	if host == "" || ascii.Lower(host) == "localhost" {
		return netip.IPv6Loopback(), true
	}
	to, err := netip.ParseAddr(host)
	return to.Unmap(), err == nil
}

// confined reports whether a check has limited targets, and an output without the target's data.
func (a *Agent) confined(def *CheckDefinition) bool {
	return a.o.ConfineChecks && def.registrant != byAdmin
}

// dialer returns the dialer for all connections of a check.
func (a *Agent) dialer(def *CheckDefinition) *net.Dialer {
	if !a.confined(def) {
		return &net.Dialer{}
	}

	// An admin may have registered this check, and an upgrade must not take its service out of use.
	if to, ok := def.literalTarget(); ok && isLocalHost(to) && def.registrant == byUnknown {
		return &net.Dialer{ControlContext: egress.Guard(isLocalHost)}
	}

	reachable := a.o.reachable
	if reachable == nil {
		reachable = egress.Reachable
	}
	return &net.Dialer{ControlContext: egress.Guard(reachable)}
}

func isLocalHost(to netip.Addr) bool { return to.IsLoopback() || to.IsUnspecified() }

// failure returns the output of a check that has failed with err. The text of an error can quote a
// banner, a redirect or a certificate, so a confined check gets only a description.
func (a *Agent) failure(def *CheckDefinition, err error) string {
	_, unverified := errors.AsType[*tls.CertificateVerificationError](err)
	switch {
	case !a.confined(def):
		return err.Error()
	case errors.Is(err, egress.ErrBlocked):
		return blockedTarget
	case errors.Is(err, context.DeadlineExceeded):
		return "no response within the check's timeout"
	case unverified:
		return "the host's certificate cannot be verified"
	}
	return egress.Describe(err)
}
