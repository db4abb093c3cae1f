package backend

import (
	"context"
	"errors"
	"net"
	"net/http"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/base/fault"
)

// etcdConnection is the one gRPC connection of a Cluster. The admin client dials it, so that both
// APIs use the same member and the same, current credentials.
type etcdConnection struct {
	cluster *Cluster

	creating sync.Mutex
	client   *clientv3.Client

	mu       sync.Mutex
	conn     net.Conn
	endpoint string // of conn
}

var errNoEtcd = fault.New(fault.Unsupported, "a Consul agent does not serve the etcd API")

// Etcd calls f with the client for the etcd API, and converts its error to a fault. Requests made
// with the context of f fail while the member has no leader. c is nil in the console of an agent.
func (c *Cluster) Etcd(ctx context.Context, f func(context.Context, *clientv3.Client) error) error {
	if c == nil {
		return errNoEtcd
	}
	client, err := c.etcd.open(ctx)
	if err != nil {
		return err
	}
	return c.blame(classifyEtcd(f(clientv3.WithRequireLeader(ctx), client)))
}

// open returns the client. etcd's client waits for a connection without reporting why there is
// none, so open first checks that a member is reachable, and that it is not a Consul agent.
func (e *etcdConnection) open(ctx context.Context) (client *clientv3.Client, err error) {
	e.creating.Lock()
	client = e.client
	e.creating.Unlock()
	err = e.cluster.With(func(admin *adminclient.Client) error {
		if client != nil && !e.leave(admin.Endpoint()) && client.ActiveConnection().GetState() == connectivity.Ready {
			return nil
		}
		probe, err := admin.Do(ctx, adminclient.RawRequest{Method: http.MethodGet, Target: "/version"})
		if err != nil {
			return err
		} else if fromConsul(probe) {
			return errNoEtcd
		}
		client, err = e.connect(admin)
		return err
	})
	return client, err
}

// connect creates the client, or makes the existing client reconnect immediately.
func (e *etcdConnection) connect(admin *adminclient.Client) (*clientv3.Client, error) {
	e.creating.Lock()
	defer e.creating.Unlock()
	if e.client != nil {
		e.client.ActiveConnection().ResetConnectBackoff()
		return e.client, nil
	}
	config := clientv3.Config{
		Endpoints:   []string{"http://localhost"}, // dial chooses the member and adds TLS
		DialOptions: []grpc.DialOption{grpc.WithContextDialer(e.dial)},
		DialTimeout: 5 * time.Second, DialKeepAliveTime: 30 * time.Second, DialKeepAliveTimeout: 5 * time.Second,
		MaxCallSendMsgSize: adminclient.MaxResponse, MaxCallRecvMsgSize: adminclient.MaxResponse, Logger: zap.NewNop(),
	}
	config.Username, config.Password = admin.Login()
	client, err := clientv3.New(config)
	e.client = client
	return client, classifyEtcd(err)
}

func (e *etcdConnection) dial(ctx context.Context, _ string) (conn net.Conn, err error) {
	err = e.cluster.With(func(admin *adminclient.Client) error {
		var endpoint string
		if conn, endpoint, err = admin.DialGRPC(ctx); err == nil {
			e.mu.Lock()
			defer e.mu.Unlock()
			e.conn, e.endpoint = conn, endpoint
		}
		return err
	})
	return conn, err
}

// leave closes the connection unless it leads to endpoint, and reports whether it did. The admin
// client changes its endpoint when a member fails or is cut off from the others.
func (e *etcdConnection) leave(endpoint string) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.conn == nil || e.endpoint == endpoint {
		return false
	}
	e.conn.Close()
	e.conn = nil
	return true
}

func (e *etcdConnection) close() error {
	e.creating.Lock()
	defer e.creating.Unlock()
	if e.client == nil {
		return nil
	}
	return e.client.Close()
}

// kindOfCode maps gRPC status codes to fault kinds.
var kindOfCode = map[codes.Code]fault.Kind{
	codes.InvalidArgument: fault.Invalid, codes.NotFound: fault.NotFound, codes.FailedPrecondition: fault.Conflict,
	codes.OutOfRange: fault.OutOfRange, codes.PermissionDenied: fault.Denied, codes.Unauthenticated: fault.Unauthenticated,
	codes.ResourceExhausted: fault.Exhausted, codes.Unavailable: fault.Unavailable, codes.DeadlineExceeded: fault.Unavailable,
	codes.DataLoss: fault.Corrupt, codes.Unimplemented: fault.Unsupported,
}

// classifyEtcd converts an error of etcd's client to a fault. The result wraps the errors of
// package rpctypes.
func classifyEtcd(err error) error {
	var own rpctypes.EtcdError
	code := status.Code(err)
	switch {
	case err == nil, errors.Is(err, context.Canceled), errors.As(err, new(*fault.Error)):
		return err
	case errors.Is(err, rpctypes.ErrUserEmpty):
		return errNoUser
	case errors.Is(err, context.DeadlineExceeded):
		code = codes.DeadlineExceeded
	case errors.As(err, &own):
		code = own.Code()
	case code != codes.Unknown: // the client does not know Holdfast's own errors
		err = errors.New(status.Convert(err).Message())
	}
	return fault.Advise(err, fault.New(kindOfCode[code], "the etcd API returned an error"))
}
