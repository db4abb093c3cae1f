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

// AuthInfo is the AuthInfo in the peer.Peer of gRPC handlers.
type AuthInfo struct {
	credentials.CommonAuthInfo
	Principal policy.Principal
	encrypted bool
	conn      *conn
}

// AuthType names the protocol below gRPC.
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

// Reader is the connection over which an answer is sent.
type Reader interface {
	Close() error // closes the connection, with all its requests
	Closed() bool
}

// ReaderFromContext returns the connection of a request, in the same handlers as PrincipalFromContext; nil elsewhere.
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

// SubjectFromContext returns the subject of the client certificate of a request on the signing side. On other sides ok is false.
func SubjectFromContext(ctx context.Context) (name pkix.Name, ok bool) {
	name, ok = ctx.Value(subjectKey{}).(pkix.Name)
	return name, ok
}

// ShownFromContext returns the certificate that the client of a request has shown on the public side; nil if there is none. The client has its key, and
// nothing else is known of it: whoever uses it has to verify it.
func ShownFromContext(ctx context.Context) *x509.Certificate {
	if c, ok := ctx.Value(connKey{}).(*conn); ok {
		return c.shown
	}
	return nil
}

// ConnContext puts the connection's principal into the context of its requests: it is an http.Server's ConnContext.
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

// PrincipalFromContext returns the caller's principal, in handlers of a gRPC server with Credentials or of an HTTP server with
// ConnContext. Elsewhere it returns the zero Principal, which is Nobody.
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

// Credentials returns the transport credentials of a gRPC server behind a gate. They use the result of the gate's handshake, and refuse
// every other connection.
func Credentials() credentials.TransportCredentials { return adopted{} }

type adopted struct{}

var errNotThroughGate = errors.New("the connection did not come through a gate")

func (adopted) ServerHandshake(c net.Conn) (net.Conn, credentials.AuthInfo, error) {
	own, ok := underlying(c)
	if !ok {
		return nil, nil, errNotThroughGate
	}
	level := credentials.NoSecurity
	if own.encrypted {
		level = credentials.PrivacyAndIntegrity
	}
	return takeTurns(gather(c, own)), AuthInfo{
		CommonAuthInfo: credentials.CommonAuthInfo{SecurityLevel: level},
		Principal:      own.live.Principal,
		encrypted:      own.encrypted,
		conn:           own,
	}, nil
}

func (adopted) ClientHandshake(context.Context, string, net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return nil, nil, errors.New("these credentials are for servers")
}

func (adopted) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: "tls"}
}

func (adopted) Clone() credentials.TransportCredentials { return adopted{} }

func (adopted) OverrideServerName(string) error { return nil }
