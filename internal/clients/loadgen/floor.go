package loadgen

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"holdfast.dev/holdfast/internal/base/limits"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

// ServeFloor runs a KV server that responds without doing any work, which shows the minimum cost of
// any server built on grpc-go. It stores nothing, and every range returns one key with a value of
// valueSize bytes. It serves on l until ctx is done, and uses TLS if config is not nil.
func ServeFloor(ctx context.Context, l net.Listener, config *tls.Config, valueSize int) error {
	opts := []grpc.ServerOption{
		grpc.NumStreamWorkers(limits.CallWorkers), grpc.StaticStreamWindowSize(limits.StreamWindow), grpc.StaticConnWindowSize(limits.ConnectionWindow),
		grpc.WriteBufferSize(limits.WriteBuffer),
	}
	if config != nil {
		opts = append(opts, grpc.Creds(credentials.NewTLS(config)))
	}
	s := grpc.NewServer(opts...)
	header := &pb.ResponseHeader{ClusterId: 1, MemberId: 1, Revision: 1, RaftTerm: 1}
	kv := &mvccpb.KeyValue{Key: []byte("key"), Value: make([]byte, valueSize), CreateRevision: 1, ModRevision: 1, Version: 1}
	pb.RegisterKVServer(s, &floor{put: &pb.PutResponse{Header: header}, get: &pb.RangeResponse{Header: header, Kvs: []*mvccpb.KeyValue{kv}, Count: 1}})
	stop := context.AfterFunc(ctx, s.Stop)
	defer stop()
	return s.Serve(l)
}

// floor is a KV server that returns a fixed response to every request.
type floor struct {
	pb.UnimplementedKVServer
	put *pb.PutResponse
	get *pb.RangeResponse
}

// Put returns a fixed response.
func (f *floor) Put(context.Context, *pb.PutRequest) (*pb.PutResponse, error) { return f.put, nil }

// Range returns a fixed response.
func (f *floor) Range(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error) {
	return f.get, nil
}

// Txn always reports success.
func (f *floor) Txn(context.Context, *pb.TxnRequest) (*pb.TxnResponse, error) {
	return &pb.TxnResponse{Header: f.put.Header, Succeeded: true}, nil
}

// DeleteRange always reports that no keys were deleted.
func (f *floor) DeleteRange(context.Context, *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	return &pb.DeleteRangeResponse{Header: f.put.Header}, nil
}

// FloorTLS returns a server TLS configuration that uses the certificate in certFile. If caFile is
// not empty, clients must present a certificate from that CA. All files are PEM-encoded.
func FloorTLS(certFile, keyFile, caFile string) (*tls.Config, error) {
	cert, err := userfile.ReadFile(certFile, pemfile.MaxSize)
	if err != nil {
		return nil, err
	}
	key, err := userfile.ReadFile(keyFile, pemfile.MaxSize)
	if err != nil {
		return nil, err
	}
	pair, err := pemfile.KeyPair(cert, key)
	if err != nil {
		return nil, fmt.Errorf("failed to load certificate %s and key %s: %w", certFile, keyFile, err)
	}
	c := &tls.Config{MinVersion: tlsMinimum, Certificates: []tls.Certificate{pair}}
	if caFile == "" {
		return c, nil
	}
	data, err := userfile.ReadFile(caFile, pemfile.MaxSize)
	if err != nil {
		return nil, err
	}
	certs, err := pemfile.Certificates(data, pemfile.PrivateKey|pemfile.Parameters)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", caFile, err)
	}
	c.ClientCAs = x509.NewCertPool()
	for _, cert := range certs {
		c.ClientCAs.AddCert(cert)
	}
	c.ClientAuth = tls.RequireAndVerifyClientCert
	return c, nil
}
