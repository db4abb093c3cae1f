package main

import (
	"context"
	"errors"
	"net"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"holdfast.dev/holdfast/internal/testutil/testca"
)

// allowReads lets the fleet's user read the fleet's keys.
func allowReads(ctx context.Context, client *clientv3.Client) error {
	const role = "reader"
	end := clientv3.GetPrefixRangeEnd(fleetPrefix)
	return errors.Join(
		errorOf(client.RoleAdd(ctx, role)),
		errorOf(client.RoleGrantPermission(ctx, role, fleetPrefix, end, clientv3.PermissionType(clientv3.PermRead))),
		errorOf(client.UserGrantRole(ctx, fleetUser, role)),
	)
}

// programs returns clients that behave like programs on separate hosts. Each has its own loopback
// address, and each attempt needs a handshake, a login and a read through etcd's client library.
func (f fleet) programs() (clients []attempt, err error) {
	config, err := testca.LoadTLS(f.CA, f.Cert, f.Key)
	if err != nil {
		return nil, err
	}

	for i := range f.Clients {
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 1, byte(i/250), byte(1+i%250))}}
		dial := grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			return dialer.DialContext(ctx, "tcp", address)
		})

		clients = append(clients, func(ctx context.Context) error {
			client, err := clientv3.New(clientv3.Config{
				Context: ctx, Endpoints: []string{f.Endpoint}, TLS: config, DialOptions: []grpc.DialOption{dial},
				Username: fleetUser, Password: fleetPassword, Logger: zap.NewNop(),
			})
			if err != nil {
				return err
			}
			defer client.Close()
			return errorOf(client.Get(ctx, fleetPrefix+"config"))
		})
	}
	return clients, nil
}

// usefulShare returns the share of the member's CPU time that the hashes of served clients need.
func usefulShare(s sample) float64 { return quotient(quotient(answers(s), s.HashRate), s.CPUSeconds) }
