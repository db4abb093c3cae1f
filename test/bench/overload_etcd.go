package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"golang.org/x/crypto/bcrypt"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

const (
	fleetConnections         = 50
	fleetUser, fleetPassword = "app", "app"
	// grpcPort serves etcd's gRPC API apart from HTTP, which is faster and is what etcd recommends.
	grpcPort clustertest.Port = "grpc"
)

// grpcURL returns the URL of a member's gRPC API during an overload workload.
func (c *cluster) grpcURL(h *clustertest.Host) string {
	if c.server == etcdMTLS {
		return h.URL(grpcPort)
	}
	return h.URL(clustertest.Client)
}

// prepareEtcd writes the data of a workload, and connects the quiet client.
func prepareEtcd(ctx context.Context, c *cluster, leader *clustertest.Host, w workload) *overloaded {
	clients := map[*clustertest.Host]*clientv3.Client{}
	for _, h := range c.Members {
		client := c.clientOf(c.grpcURL(h))
		c.t.Cleanup(func() { client.Close() })
		clients[h] = client
	}
	client, cert := clients[leader], c.CA.Issue("fleet")
	f := fleet{Endpoint: strings.TrimPrefix(c.grpcURL(leader), "https://"), CA: c.CA.CertFile(), Cert: cert.CertFile(), Key: cert.KeyFile()}
	fill := func(prefix string, n, size, batch int, options ...clientv3.OpOption) {
		testkit.Check(c.t, inBatches(prefix, n, batch, func(keys []string) error {
			var ops []clientv3.Op
			for _, key := range keys {
				ops = append(ops, clientv3.OpPut(key, string(randomBytes(size)), options...))
			}
			_, err := client.Txn(ctx).Then(ops...).Commit()
			return err
		}))
	}
	revision := func() int64 {
		resp, err := client.Get(ctx, "quiet")
		testkit.Check(c.t, err)
		return resp.Header.Revision
	}
	grant := func(ttl int64) clientv3.LeaseID {
		resp, err := client.Grant(ctx, ttl)
		testkit.Check(c.t, err)
		return resp.ID
	}
	fill("quiet/", 10, 256, 10)
	switch w.command {
	case resumeIdle:
		fill(fleetPrefix, w.keys, w.size, 125)
		f.Revision = revision()
		fill("other/", w.total, w.size, 125)
		fill(fleetPrefix, 1, w.size, 1)
	case resumeBacklog:
		f.Revision = revision()
		fill(fleetPrefix, w.keys, w.size, 1)
	case retryLists:
		fill(fleetPrefix, w.keys, w.size, 125)
	case revoke:
		for i := range 3 {
			lease := grant(600)
			fill(fmt.Sprint(fleetPrefix, i, "/"), w.keys/3, w.size, 125, clientv3.WithLease(lease))
			f.Leases = append(f.Leases, int64(lease))
		}
	case login:
		testkit.Check(c.t, enableAuth(ctx, client))
	case startPrograms:
		testkit.Check(c.t, enableAuth(ctx, client))
		testkit.Check(c.t, allowReads(ctx, client))
	}
	_, err := c.drain(ctx)
	testkit.Check(c.t, err)
	session, err := concurrency.NewSession(client, concurrency.WithLease(grant(600)))
	testkit.Check(c.t, err)
	var leases [quietLeases]clientv3.LeaseID
	for i := range leases {
		leases[i] = grant(5)
	}
	return &overloaded{
		fleet: f,
		put: func(ctx context.Context, _ int) error {
			return errorOf(client.Put(ctx, "quiet", string(make([]byte, 256))))
		},
		get: func(ctx context.Context, _ int) error { return errorOf(client.Get(ctx, "quiet")) },
		list: func(ctx context.Context, _ int) error {
			return errorOf(client.Get(ctx, "quiet/", clientv3.WithPrefix()))
		},
		lock: func(ctx context.Context, n int) error {
			return concurrency.NewMutex(session, fmt.Sprint("lock/", n)).Lock(ctx)
		},
		renew: func(ctx context.Context, n int) error {
			return errorOf(client.KeepAliveOnce(ctx, leases[n%quietLeases]))
		},
		term: func(ctx context.Context, h *clustertest.Host) (uint64, error) {
			resp, err := pb.NewMaintenanceClient(clients[h].ActiveConnection()).Status(ctx, &pb.StatusRequest{})
			return resp.GetRaftTerm(), err
		},
		healthURL: func(h *clustertest.Host) string { return h.URL(clustertest.Client) + "/health" },
	}
}

func errorOf[T any](_ T, err error) error { return err }

func randomBytes(n int) []byte {
	b := make([]byte, n)
	rand.Read(b)
	return b
}

// enableAuth adds the fleet's user, and makes the quiet client's certificate an admin's.
func enableAuth(ctx context.Context, client *clientv3.Client) error {
	errs := []error{errorOf(client.UserAdd(ctx, fleetUser, fleetPassword)), errorOf(client.RoleAdd(ctx, "root"))}
	for _, name := range []string{"root", "client"} {
		errs = append(errs, errorOf(client.UserAddWithOptions(ctx, name, "", &clientv3.UserAddOptions{NoPassword: true})),
			errorOf(client.UserGrantRole(ctx, name, "root")))
	}
	return errors.Join(append(errs, errorOf(client.AuthEnable(ctx)))...)
}

// hashRate returns the number of password hashes per second of CPU time, at the servers' default cost.
func hashRate(t testkit.TB) float64 {
	const hashes = 8
	var before, after syscall.Rusage
	testkit.Check(t, syscall.Getrusage(syscall.RUSAGE_SELF, &before))
	for range hashes {
		testkit.Check(t, errorOf(bcrypt.GenerateFromPassword([]byte(fleetPassword), bcrypt.DefaultCost)))
	}
	testkit.Check(t, syscall.Getrusage(syscall.RUSAGE_SELF, &after))
	return hashes / time.Duration(after.Utime.Nano()-before.Utime.Nano()).Seconds()
}

// etcdClients returns the clients of a fleet. They use plain gRPC, because etcd's client library
// would merge their watches and retry their requests.
func (f fleet) etcdClients() (clients []attempt, err error) {
	config, err := testca.LoadTLS(f.CA, f.Cert, f.Key)
	if err != nil {
		return nil, err
	}
	var conns []*grpc.ClientConn
	for i := range f.Clients {
		if i < fleetConnections || f.Command == login {
			conn, err := grpc.NewClient(f.Endpoint, grpc.WithTransportCredentials(credentials.NewTLS(config)), grpc.WithNoProxy(),
				grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30)))
			if err != nil {
				return nil, err
			}
			conns = append(conns, conn)
		}
		clients = append(clients, f.etcdClient(conns[i%len(conns)]))
	}
	return clients, nil
}

func (f fleet) etcdClient(conn *grpc.ClientConn) attempt {
	key, end := []byte(fleetPrefix), []byte(clientv3.GetPrefixRangeEnd(fleetPrefix))
	switch f.Command {
	case login:
		return func(ctx context.Context) error {
			return errorOf(pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: fleetUser, Password: fleetPassword}))
		}
	case retryLists:
		return func(ctx context.Context) error {
			resp, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: key, RangeEnd: end})
			if err == nil && len(resp.Kvs) != f.Keys {
				err = fmt.Errorf("a list has %d keys, want %d", len(resp.Kvs), f.Keys)
			}
			return err
		}
	}
	watch, missing := &pb.WatchCreateRequest{Key: key, RangeEnd: end, StartRevision: f.Revision + 1}, f.Keys
	switch f.Command {
	case resumeIdle:
		missing = 1
	case revoke:
		watch.StartRevision, watch.PrevKv = 0, true
	}
	return func(ctx context.Context) error {
		stream, err := pb.NewWatchClient(conn).Watch(ctx)
		if err == nil {
			err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: watch}})
		}
		if err != nil {
			return err
		}
		for missing > 0 {
			resp, err := stream.Recv()
			switch {
			case err != nil:
				return err
			case resp.Canceled:
				return fmt.Errorf("a watch was canceled: %s", resp.CancelReason)
			case resp.Created:
				for _, id := range f.Leases { // a revocation that fails leaves events missing
					go pb.NewLeaseClient(conn).LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: id})
				}
			}
			for _, event := range resp.Events {
				missing, watch.StartRevision = missing-1, event.Kv.ModRevision+1
			}
		}
		return nil
	}
}
