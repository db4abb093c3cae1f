package authn

import (
	"context"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"net"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"holdfast.dev/holdfast/internal/security/policy"
)

// AuthInfo is the value of peer.Peer.AuthInfo in gRPC handlers.
type AuthInfo struct {
	credentials.CommonAuthInfo
	Principal policy.Principal
	encrypted bool
	conn      *conn
}

// AuthType returns the name of the transport security protocol.
func (a AuthInfo) AuthType() string {
	if a.encrypted {
		return "tls"
	}
	return "insecure"
}

type (
	principalKey struct{}
	subjectKey   struct{}
	connKey      struct{}
)

// Reader is the connection on which the client reads a response.
type Reader interface {
	Close() error // closes the connection and aborts all its requests
	Closed() bool
}

// ReaderFromContext returns the connection of a request. ReaderFromContext returns nil outside the
// handlers that PrincipalFromContext supports.
func ReaderFromContext(ctx context.Context) Reader {
	if c, ok := ctx.Value(connKey{}).(*conn); ok {
		return c
	}
	if p, ok := peer.FromContext(ctx); ok {
		if info, ok := p.AuthInfo.(AuthInfo); ok && info.conn != nil {
			return info.conn
		}
	}
	return nil
}

// SubjectFromContext returns the subject of the client certificate of a request on the signing
// side. On other sides ok is false.
func SubjectFromContext(ctx context.Context) (name pkix.Name, ok bool) {
	name, ok = ctx.Value(subjectKey{}).(pkix.Name)
	return name, ok
}

// UnverifiedCertFromContext returns the certificate that the client presented on the public side,
// or nil. The client has proved possession of the key, but the certificate has not been verified.
// The caller must verify the certificate before use.
func UnverifiedCertFromContext(ctx context.Context) *x509.Certificate {
	if c, ok := ctx.Value(connKey{}).(*conn); ok {
		return c.unverifiedCert
	}
	return nil
}

// ConnContext adds the connection's principal to the context of its requests. Use it as
// http.Server.ConnContext.
func ConnContext(ctx context.Context, c net.Conn) context.Context {
	if own, ok := underlying(c); ok {
		ctx = context.WithValue(ctx, principalKey{}, own.live.Principal)
		ctx = context.WithValue(ctx, connKey{}, own)
		if own.live.Side == SigningSide { // only the signing side uses the subject
			ctx = context.WithValue(ctx, subjectKey{}, own.live.Subject)
		}
	}
	return ctx
}

// PrincipalFromContext returns the caller's principal in the handlers of a gRPC server that uses
// Credentials or an HTTP server that uses ConnContext. In any other context, PrincipalFromContext
// returns the zero Principal, which has no permissions.
func PrincipalFromContext(ctx context.Context) policy.Principal {
	if p, ok := ctx.Value(principalKey{}).(policy.Principal); ok {
		return p
	}
	if p, ok := peer.FromContext(ctx); ok {
		if info, ok := p.AuthInfo.(AuthInfo); ok {
			return info.Principal
		}
	}
	return policy.Principal{}
}

// Credentials returns the transport credentials for a gRPC server behind a gate. The credentials
// reuse the result of the gate's handshake and reject connections that did not come through a gate.
func Credentials() credentials.TransportCredentials { return gateCredentials{} }

type gateCredentials struct{}

var errNotThroughGate = errors.New("the connection was not accepted by an authenticating listener")

func (gateCredentials) ServerHandshake(c net.Conn) (net.Conn, credentials.AuthInfo, error) {
	own, ok := underlying(c)
	if !ok {
		return nil, nil, errNotThroughGate
	}
	level := credentials.NoSecurity
	if own.encrypted {
		level = credentials.PrivacyAndIntegrity
	}
	return newYieldingConn(coalesceWrites(c, own)), AuthInfo{
		SecurityLevel: level,
		Principal:     own.live.Principal,
		encrypted:     own.encrypted,
		conn:          own,
	}, nil
}

func (gateCredentials) ClientHandshake(context.Context, string, net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return nil, nil, errors.New("these credentials can be used only by servers")
}

func (gateCredentials) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: "tls"}
}

func (gateCredentials) Clone() credentials.TransportCredentials { return gateCredentials{} }

func (gateCredentials) OverrideServerName(string) error { return nil }
