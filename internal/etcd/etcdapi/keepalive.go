package etcdapi

import (
	"cmp"
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"holdfast.dev/holdfast/internal/security/usage"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

const (
	// renewalPatience is how long a renewal may delay the later renewals of its stream. It is short
	// compared with the smallest TTL.
	renewalPatience = 250 * time.Millisecond
	// maxLeasesAside limits the leases that a stream renews concurrently. A request for a further
	// lease stops the reading of the stream.
	maxLeasesAside = 256
)

// LeaseKeepAlive renews each lease whose ID the client sends, until the client closes the stream.
func (s leaseServer) LeaseKeepAlive(ss pb.Lease_LeaseKeepAliveServer) error {
	ctx, cancel := context.WithCancel(ss.Context())
	defer cancel()
	k := &keepAlive{leaseServer: s, ss: ss, ended: make(chan error, 1), slots: make(chan struct{}, maxLeasesAside), aside: map[int64]int{}}
	k.run(func() error { return k.read(ctx) })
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
	slots  chan struct{} // one element for each lease in aside
	sendMu sync.Mutex

	mu sync.Mutex // leaf lock
	// aside counts the unanswered requests of each lease that the reader does not wait for. etcd's
	// client repeats an unanswered request every 500 ms, so a request must not take a slot of its own.
	aside map[int64]int
}

// run runs f in a new goroutine, and ends the stream if f fails.
func (k *keepAlive) run(f func() error) {
	k.spawn("/etcdserverpb.Lease/LeaseKeepAlive", f, func(err error) {
		if err != nil {
			select {
			case k.ended <- err:
			default:
			}
		}
	})
}

// read reads the stream and renews on the same goroutine, which is the cheapest way. If a renewal
// is slow, a new reader takes over, and read returns after the requests for that lease.
func (k *keepAlive) read(ctx context.Context) error {
	var current atomic.Int64
	replaced := make(chan struct{})
	slow := time.AfterFunc(time.Hour, func() {
		k.slots <- struct{}{} // does not block, because no lease is aside
		k.count(current.Load(), 1)
		k.run(func() error { return k.read(ctx) })
		close(replaced)
	})
	slow.Stop()
	defer slow.Stop() // after a panic
	for {
		r, err := k.ss.Recv()
		if errors.Is(err, io.EOF) {
			return cmp.Or(k.takeSlots(ctx, maxLeasesAside), err) // waits for the remaining responses
		}
		if err != nil {
			return err
		}
		if len(k.slots) > 0 {
			if err := k.renewAside(ctx, r.ID); err != nil {
				return err
			}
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
		if err != nil {
			return err
		}
		if late {
			return k.drain(ctx, r.ID, k.count(r.ID, -1))
		}
	}
}

func (k *keepAlive) takeSlots(ctx context.Context, n int) error {
	for range n {
		select {
		case k.slots <- struct{}{}:
		case <-ctx.Done():
			return streamEnd(ctx)
		}
	}
	return nil
}

// count adds delta to the unanswered requests of a lease, and returns their number.
func (k *keepAlive) count(id int64, delta int) int {
	k.mu.Lock()
	defer k.mu.Unlock()
	n := k.aside[id] + delta
	if k.aside[id] = n; n == 0 {
		delete(k.aside, id)
	}
	return n
}

// renewAside queues a renewal behind the earlier renewals of the same lease.
func (k *keepAlive) renewAside(ctx context.Context, id int64) error {
	if k.count(id, 1) > 1 {
		return nil
	}
	if err := k.takeSlots(ctx, 1); err != nil {
		return err
	}
	k.run(func() error { return k.drain(ctx, id, 1) })
	return nil
}

// drain answers the requests for a lease until none is left, and then frees the lease's slot. It
// keeps the slot after an error, so that the stream cannot end as a success.
func (k *keepAlive) drain(ctx context.Context, id int64, unanswered int) error {
	for ; unanswered > 0; unanswered = k.count(id, -1) {
		resp, err := k.renew(ctx, id)
		if err == nil {
			err = k.send(resp)
		}
		if err != nil {
			return err
		}
	}
	<-k.slots
	return nil
}

func (k *keepAlive) renew(ctx context.Context, id int64) (*pb.LeaseKeepAliveResponse, error) {
	who, err := k.identify(ctx)
	if err != nil {
		return nil, err
	}
	usage.From(ctx).Add(usage.Requests, 1)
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
	if ttl > 0 {
		k.core.Holders.NoteLease(ctx, id)
	}
	return &pb.LeaseKeepAliveResponse{Header: h.proto(), ID: id, TTL: ttl}, nil
}

func (k *keepAlive) send(resp *pb.LeaseKeepAliveResponse) error {
	k.sendMu.Lock()
	defer k.sendMu.Unlock()
	return k.ss.Send(resp)
}
