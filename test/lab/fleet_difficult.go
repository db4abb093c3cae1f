package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
)

// Besides its informers, the fleet has difficult callers, which stall, give up and retry. They read
// a prefix of one megabyte that never changes. A transaction that reads it many times has a large
// answer, although the members' state stays small.
const (
	bulkPrefix     = ballast + "bulk/"
	bulkKeys       = 100
	bulkValueBytes = 10_000
	mostCopies     = 48 // four such answers fill a member's budget

	clientsPerTeam = 500
	longestStall   = 20 * time.Second
	impatience     = 900 * time.Millisecond
	longestLook    = 20 * time.Millisecond // the time after which a caller gives up without an answer
)

func bulkKey(n int) string { return fmt.Sprintf("%s%03d", bulkPrefix, n) }

// teams returns how many difficult callers of each kind a fleet has.
func teams(clients int) int { return 1 + clients/clientsPerTeam }

func bulkRange() *pb.RangeRequest {
	return &pb.RangeRequest{Key: []byte(bulkPrefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(bulkPrefix))}
}

func bulkCopies(n int) *pb.TxnRequest {
	read := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: bulkRange()}}
	return &pb.TxnRequest{Success: slices.Repeat([]*pb.RequestOp{read}, n)}
}

// difficultCallers returns one caller of each kind. A caller runs until its context is done.
func (f *fleet) difficultCallers(team int) []func(context.Context) {
	source := f.Sources[team%len(f.Sources)]
	repeat := func(pause time.Duration, attempt func(context.Context, *grpc.ClientConn)) func(context.Context) {
		return func(ctx context.Context) {
			for wait(ctx, rand.N(retryJitter)); ctx.Err() == nil; wait(ctx, rand.N(pause)) {
				// A fixed window keeps an unread answer in the member's memory.
				conn, err := f.dial(source, grpc.WithStaticStreamWindowSize(64<<10))
				if err != nil {
					f.violated(fmt.Sprint("difficult caller cannot dial: ", err))
					return
				}
				attempt(ctx, conn)
				conn.Close()
			}
		}
	}
	retry := func(ctx context.Context, conn *grpc.ClientConn) { f.retry(ctx, conn, team) }
	return []func(context.Context){repeat(longestStall/4, f.stall), repeat(4*time.Second, f.giveUp), repeat(4*time.Second, retry)}
}

// stall asks for a large answer and for the prefix's history, and reads neither. It ends by
// canceling the calls or by closing the connection.
func (f *fleet) stall(ctx context.Context, conn *grpc.ClientConn) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	call, err := conn.NewStream(ctx, &grpc.StreamDesc{}, pb.KV_Txn_FullMethodName)
	if err != nil || call.SendMsg(bulkCopies(1+rand.IntN(mostCopies))) != nil {
		return
	}
	f.count("stalled readers")
	_ = openBulkWatch(ctx, conn) // faults make it fail

	wait(ctx, rand.N(longestStall))
	if rand.IntN(2) == 0 {
		conn.Close()
	}
}

// giveUp begins lists and watches, and cancels each at a random moment.
func (f *fleet) giveUp(ctx context.Context, conn *grpc.ClientConn) {
	connected, cancel := context.WithTimeout(ctx, opTimeout)
	defer cancel()
	if _, err := pb.NewKVClient(conn).Range(connected, &pb.RangeRequest{Key: []byte(bulkKey(0)), Serializable: true}); err != nil {
		return
	}

	for range 20 {
		// Most moments are early, when the member has yet to handle the request.
		call, cancel := context.WithTimeout(ctx, rand.N(longestLook)>>rand.IntN(8))
		if rand.IntN(10) == 0 {
			_, _ = pb.NewKVClient(conn).Range(call, bulkRange()) // it is meant to fail
			f.count("abandoned lists")
		} else if openBulkWatch(call, conn) == nil {
			<-call.Done()
			f.count("abandoned watches")
		}
		cancel()
	}
}

// openBulkWatch watches the prefix from the first revision, or from the current one.
func openBulkWatch(ctx context.Context, conn *grpc.ClientConn) error {
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	if err != nil {
		return err
	}
	span := bulkRange()
	create := &pb.WatchCreateRequest{Key: span.Key, RangeEnd: span.RangeEnd, StartRevision: rand.Int64N(2)}
	return stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
}

// retry lists the prefix with a short timeout until it has an answer.
func (f *fleet) retry(ctx context.Context, conn *grpc.ClientConn, team int) {
	for ; ctx.Err() == nil; wait(ctx, rand.N(retryJitter)) {
		call, cancel := context.WithTimeout(ctx, impatience)
		list, err := pb.NewKVClient(conn).Range(call, bulkRange())
		cancel()
		if err != nil {
			f.count("retries of impatient lists")
			continue
		}

		if len(list.Kvs) != bulkKeys {
			f.violated(fmt.Sprintf("impatient list has %d keys, want %d", len(list.Kvs), bulkKeys))
		}
		f.count("impatient lists")
		f.mu.Lock()
		f.report.Served = append(f.report.Served, team)
		f.mu.Unlock()
		return
	}
}
