// Command floor is the lower bound of `make bench`: a server that does only what every secure and
// durable store must do for a put. It receives the request over grpc-go with mutual TLS, encrypts it
// once, appends it to a file, and responds after a sync that concurrent requests share.
//
// It is outside the module test/bench so that it uses Holdfast's version of grpc-go.
package main

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"crypto/tls"
	"encoding/binary"
	"log"
	"net"
	"os"
	"runtime"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"holdfast.dev/holdfast/internal/base/limits"
	"holdfast.dev/holdfast/internal/testutil/testca"
)

func main() {
	if len(os.Args) != 6 {
		log.Fatal("usage: floor ADDRESS LOG CERT KEY CA")
	}
	log.Fatal(serve(os.Args[1], os.Args[2], os.Args[3], os.Args[4], os.Args[5]))
}

func serve(address, logFile, certFile, keyFile, caFile string) error {
	// With an almost empty heap, the garbage collector would run far more often than in a store.
	defer runtime.KeepAlive(make([]byte, 32<<20))
	config, err := testca.LoadTLS(caFile, certFile, keyFile)
	if err != nil {
		return err
	}
	config.ClientCAs, config.ClientAuth = config.RootCAs, tls.RequireAndVerifyClientCert
	key := make([]byte, 32)
	rand.Read(key)
	block, err := aes.NewCipher(key)
	if err != nil {
		return err
	}
	f := &floor{wake: make(chan struct{}, 1), synced: make(chan struct{})}
	if f.aead, err = cipher.NewGCM(block); err != nil {
		return err
	}
	file, err := vfs.Default.Create(logFile, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	l, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	s := grpc.NewServer(grpc.Creds(credentials.NewTLS(config)), grpc.NumStreamWorkers(limits.CallWorkers), grpc.WriteBufferSize(limits.WriteBuffer),
		grpc.StaticStreamWindowSize(limits.StreamWindow), grpc.StaticConnWindowSize(limits.ConnectionWindow))
	pb.RegisterKVServer(s, f)
	go func() { log.Fatal(f.write(file)) }()
	log.Print("ready to serve client requests")
	return s.Serve(l)
}

type floor struct {
	pb.UnimplementedKVServer
	aead cipher.AEAD
	wake chan struct{} // receives one value for each batch

	mu     sync.Mutex
	count  uint64
	nonce  [12]byte
	batch  []byte
	synced chan struct{} // closed when batch is durable
}

// Put adds the value to the next batch, and waits until that batch is durable.
func (f *floor) Put(_ context.Context, r *pb.PutRequest) (*pb.PutResponse, error) {
	f.mu.Lock()
	if len(f.batch) == 0 {
		f.wake <- struct{}{}
	}
	f.count++
	binary.BigEndian.PutUint64(f.nonce[:], f.count)
	f.batch = f.aead.Seal(slices.Grow(f.batch, len(r.Value)+f.aead.Overhead()), f.nonce[:], r.Value, r.Key)
	synced := f.synced
	f.mu.Unlock()
	<-synced
	return &pb.PutResponse{Header: &pb.ResponseHeader{}}, nil
}

// write appends and syncs one batch after another.
func (f *floor) write(file vfs.File) error {
	var batch []byte
	for {
		<-f.wake
		runtime.Gosched() // lets the requests that have already arrived join the batch
		f.mu.Lock()
		synced := f.synced
		batch, f.batch, f.synced = f.batch, batch[:0], make(chan struct{})
		f.mu.Unlock()
		if _, err := file.Write(batch); err != nil {
			return err
		}
		if err := file.SyncData(); err != nil {
			return err
		}
		close(synced)
	}
}
