package main

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
)

const (
	fleetPrefix = ballast + "fleet/"
	fleetKeys   = 500
	// serialKey is the number of the key that every change to the prefix writes. Its version
	// therefore counts the changes.
	serialKey = 0

	retryJitter = 500 * time.Millisecond
)

func fleetKey(n int) string { return fmt.Sprintf("%s%03d", fleetPrefix, n) }

// prefixState identifies the contents of the fleet's prefix.
type prefixState struct {
	Serial int64 // the version of serialKey
	Digest uint64
}

// cache is a client's copy of the prefix. The zero value has yet to be listed.
type cache struct {
	prefixState
	revision int64             // of the list or of the last event
	hashes   [fleetKeys]uint64 // 0: the key does not exist
}

// set stores or deletes a key. It fails if that changes nothing.
func (c *cache) set(kv *mvccpb.KeyValue, deleted bool) error {
	n, err := strconv.Atoi(strings.TrimPrefix(string(kv.Key), fleetPrefix))
	if err != nil || n < 0 || n >= fleetKeys {
		return fmt.Errorf("received the key %q, want only the fleet's keys", kv.Key)
	}
	var hash uint64
	if !deleted {
		h := fnv.New64a()
		_, _ = h.Write(kv.Key) // never fails
		_, _ = h.Write(kv.Value)
		hash = (h.Sum64()+uint64(kv.ModRevision))*0x9e3779b97f4a7c15 + uint64(kv.Version)
	}
	if hash == c.hashes[n] {
		return fmt.Errorf("received the change to %q at revision %d twice, or missed the key's creation", kv.Key, kv.ModRevision)
	}
	c.Digest, c.hashes[n] = c.Digest-c.hashes[n]+hash, hash
	if n == serialKey {
		c.Serial = kv.Version
	}
	return nil
}

// load replaces the copy with a linearizable list.
func (c *cache) load(revision int64, kvs []*mvccpb.KeyValue) error {
	if revision < c.revision {
		return fmt.Errorf("received a list of revision %d after revision %d", revision, c.revision)
	}
	*c = cache{revision: revision}
	for _, kv := range kvs {
		if err := c.set(kv, false); err != nil {
			return err
		}
	}
	return nil
}

// apply applies a response of a watch, and passes the state after each revision to reached.
func (c *cache) apply(events []*mvccpb.Event, reached func(prefixState) error) error {
	for len(events) > 0 {
		revision, serial := events[0].Kv.ModRevision, c.Serial
		if revision <= c.revision {
			return fmt.Errorf("received an event of revision %d after revision %d", revision, c.revision)
		}
		for ; len(events) > 0 && events[0].Kv.ModRevision == revision; events = events[1:] {
			if err := c.set(events[0].Kv, events[0].Type == mvccpb.DELETE); err != nil {
				return err
			}
		}
		if c.Serial != serial+1 {
			return fmt.Errorf("missed an event after revision %d: has change %d at revision %d, want change %d", c.revision, c.Serial, revision, serial+1)
		}
		c.revision = revision
		if err := reached(c.prefixState); err != nil {
			return err
		}
	}
	return nil
}

// fleetClient follows the prefix as an informer does. It uses the gRPC API directly, because etcd's
// client hides when a watch resumes, and drops events that it has already received.
type fleetClient struct {
	fleet  *fleet
	number int
	cache  cache
	listed bool
}

// run lists and watches until ctx is done.
func (c *fleetClient) run(ctx context.Context, conn *grpc.ClientConn) {
	for wait(ctx, rand.N(retryJitter)); ctx.Err() == nil; wait(ctx, retryJitter/10+rand.N(retryJitter)) {
		var err error
		if c.listed {
			c.fleet.count("resumed watches")
		} else {
			err = c.list(ctx, conn)
		}
		if err == nil {
			err = c.watch(ctx, conn)
		}
		c.fleet.publish(c.number, nil)
		if wrong, ok := errors.AsType[wrongResponse](err); ok {
			c.fleet.violated(fmt.Sprintf("client %d %v", c.number, wrong.error))
			c.cache, c.listed = cache{}, false
		} else if err != nil && ctx.Err() == nil {
			c.fleet.count("retries")
		}
	}
}

// wrongResponse is an error that no fault excuses.
type wrongResponse struct{ error }

func (c *fleetClient) list(ctx context.Context, conn *grpc.ClientConn) error {
	ctx, cancel := context.WithTimeout(ctx, opTimeout)
	defer cancel()
	list, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte(fleetPrefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(fleetPrefix))})
	if err != nil {
		return err
	}
	if err = c.cache.load(list.Header.Revision, list.Kvs); err == nil {
		err = c.fleet.compare(c.cache.prefixState)
	}
	if err != nil {
		return wrongResponse{err}
	}
	c.listed = true
	c.fleet.count("lists")
	return nil
}

// watch follows the prefix until the stream fails. It returns nil if the client has to list again.
func (c *fleetClient) watch(ctx context.Context, conn *grpc.ClientConn) error {
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(ctx))
	defer cancel()
	timeout := time.AfterFunc(opTimeout, cancel)
	defer timeout.Stop()
	stream, err := pb.NewWatchClient(conn).Watch(ctx)
	if err != nil {
		return err
	}
	create := &pb.WatchCreateRequest{Key: []byte(fleetPrefix), RangeEnd: []byte(clientv3.GetPrefixRangeEnd(fleetPrefix)), StartRevision: c.cache.revision + 1}
	if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}); err != nil {
		return err
	}
	behind, caughtUp := context.WithCancel(ctx)
	defer caughtUp()
	for {
		response, err := stream.Recv()
		switch {
		case err != nil:
			return err
		case response.CompactRevision > 0:
			c.listed = false
			c.fleet.count("compacted watches")
			return nil
		case response.Canceled:
			return errors.New(response.CancelReason)
		case response.Created:
			timeout.Stop()
			asking.Go(func() { requestProgress(behind, stream) })
		case len(response.Events) == 0:
			// The client does not advance its revision, so its next watch has to skip all that
			// other keys have done since the last event.
			caughtUp()
		default:
			if err := c.cache.apply(response.Events, c.fleet.compare); err != nil {
				return wrongResponse{err}
			}
			c.fleet.count("responses with events")
		}
		if behind.Err() != nil {
			c.fleet.publish(c.number, &c.cache.prefixState)
		}
	}
}

// requestProgress asks for a progress notification until ctx is done. On an idle prefix, nothing
// else shows that a watch has caught up.
func requestProgress(ctx context.Context, stream pb.Watch_WatchClient) {
	request := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: new(pb.WatchProgressRequest)}}
	for ctx.Err() == nil && stream.Send(request) == nil {
		wait(ctx, time.Second)
	}
}
