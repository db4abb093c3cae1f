package etcdapi

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"holdfast.dev/holdfast/internal/store/mvcc"
)

const (
	// renewalPatience is how long a renewal may delay the later renewals of its stream. It is short
	// compared with the smallest TTL.
	renewalPatience = 250 * time.Millisecond
	// maxRenewalsAside limits the concurrent renewals of a stream. Further requests are not read.
	maxRenewalsAside = 256
)

// LeaseKeepAlive renews each lease whose ID the client sends, until the client closes the stream.
func (s leaseServer) LeaseKeepAlive(ss pb.Lease_LeaseKeepAliveServer) error {
	ctx, cancel := context.WithCancel(ss.Context())
	defer cancel()
	k := &keepAlive{leaseServer: s, ss: ss, ended: make(chan error, 1), slots: make(chan struct{}, maxRenewalsAside)}
	k.startReader(ctx, nil)
	select {
	case err := <-k.ended:
		if errors.Is(err, io.EOF) {
			return nil
		}
		return err
	case <-s.leaderLost(ctx):
		return rpctypes.ErrGRPCNoLeader
	case <-ctx.Done():
		return streamEnd(ctx)
	}
}

// keepAlive serves one stream, which may carry all leases of a client. It answers in order until a
// renewal is slow, for example because the revocation of its lease is being applied. Later renewals
// then run concurrently, and only those of the same lease stay in order.
type keepAlive struct {
	leaseServer
	ss     pb.Lease_LeaseKeepAliveServer
	ended  chan error    // capacity 1; receives the first error
	slots  chan struct{} // one element for each concurrent renewal
	sendMu sync.Mutex
}

// renewalAside is a renewal that the reader of the stream does not wait for.
type renewalAside struct {
	lease int64
	done  chan struct{}
}

func (r renewalAside) finished() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// run runs f in a new goroutine, and ends the stream if f fails. It then closes the channel that it
// has passed to f and returned.
func (k *keepAlive) run(f func(done chan struct{}) error) chan struct{} {
	done := make(chan struct{})
	k.spawn("/etcdserverpb.Lease/LeaseKeepAlive", func() error { return f(done) }, func(err error) {
		defer close(done)
		if err != nil {
			select {
			case k.ended <- err:
			default:
			}
		}
	})
	return done
}

func (k *keepAlive) startReader(ctx context.Context, aside []renewalAside) {
	k.run(func(done chan struct{}) error { return k.read(ctx, aside, done) })
}

// read reads the stream and renews on the same goroutine, which is the cheapest way. If a renewal
// is slow, a new reader takes over, and read returns nil after that renewal.
func (k *keepAlive) read(ctx context.Context, aside []renewalAside, done chan struct{}) error {
	var current atomic.Int64
	replaced := make(chan struct{})
	slow := time.AfterFunc(time.Hour, func() {
		k.startReader(ctx, []renewalAside{{current.Load(), done}})
		close(replaced)
	})
	slow.Stop()
	defer slow.Stop() // after a panic
	for {
		r, err := k.ss.Recv()
		if errors.Is(err, io.EOF) {
			for _, r := range aside {
				<-r.done
			}
		}
		if err != nil {
			return err
		}
		if aside = slices.DeleteFunc(aside, renewalAside.finished); len(aside) > 0 {
			aside = append(aside, k.renewAside(ctx, r.ID, aside))
			continue
		}
		current.Store(r.ID)
		slow.Reset(renewalPatience)
		resp, err := k.renew(ctx, r.ID)
		late := !slow.Stop()
		if late {
			<-replaced
		}
		if err == nil {
			err = k.send(resp)
		}
		if err != nil || late {
			return err
		}
	}
}

// renewAside starts a renewal that follows the earlier renewals of the same lease.
func (k *keepAlive) renewAside(ctx context.Context, id int64, earlier []renewalAside) renewalAside {
	var previous chan struct{}
	for _, r := range earlier {
		if r.lease == id {
			previous = r.done
		}
	}
	k.slots <- struct{}{}
	done := k.run(func(chan struct{}) error {
		defer func() { <-k.slots }()
		if previous != nil {
			<-previous
		}
		resp, err := k.renew(ctx, id)
		if err != nil {
			return err
		}
		return k.send(resp)
	})
	return renewalAside{id, done}
}

func (k *keepAlive) renew(ctx context.Context, id int64) (*pb.LeaseKeepAliveResponse, error) {
	who, err := k.identify(ctx)
	if err != nil {
		return nil, err
	}
	// Create the header before the renewal, because the lease may no longer exist at a later
	// revision.
	h := k.header()
	ttl, err := k.core.Leases.LeaseRenew(ctx, who, id)
	if errors.Is(err, mvcc.ErrLeaseNotFound) {
		ttl, err = 0, nil
	}
	if err != nil {
		return nil, k.leaderless(err)
	}
	return &pb.LeaseKeepAliveResponse{Header: h.proto(), ID: id, TTL: ttl}, nil
}

func (k *keepAlive) send(resp *pb.LeaseKeepAliveResponse) error {
	k.sendMu.Lock()
	defer k.sendMu.Unlock()
	return k.ss.Send(resp)
}
