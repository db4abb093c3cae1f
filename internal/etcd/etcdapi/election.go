package etcdapi

import (
	"context"
	"errors"
	"strconv"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"holdfast.dev/holdfast/internal/etcd/etcdapi/lockpb"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/store/watch"
)

// electionServer implements etcd's Election service. Each candidate has a key NAME/LEASE, and the
// oldest key wins. clientv3/concurrency uses the same keys, so programs that use that package take
// part in the same elections.
type electionServer struct {
	*API
	lockpb.UnsafeElectionServer
}

// sessionTTL is the TTL, in seconds, of the lease granted to a caller that does not provide a
// lease, as in etcd. The lease is never renewed.
const sessionTTL = 60

// Errors that etcd returns with the gRPC code Unknown.
func errNotLeader() error     { return status.Error(codes.Unknown, "election: not leader") }
func errNoElected() error     { return status.Error(codes.Unknown, "election: no leader") }
func errLeaderMissing() error { return status.Error(codes.Unknown, `"leader" field must be provided`) }

// A queue is the set of keys under one election or lock name, accessed on behalf of one caller.
type queue struct {
	a      *API
	who    policy.Principal
	prefix []byte // NAME + "/"
}

func (a *API) queue(ctx context.Context, name []byte) (queue, error) {
	who, err := a.identify(ctx)
	return queue{a: a, who: who, prefix: append(append([]byte(nil), name...), '/')}, err
}

func (q queue) span() storage.Span {
	return storage.PrefixSpan(q.prefix)
}

// callerKey returns the caller's key in the queue. It grants a lease if the caller did not provide
// one.
func (q queue) callerKey(ctx context.Context, lease int64) (key []byte, id int64, err error) {
	if lease == 0 {
		if lease, _, err = q.a.core.Leases.LeaseGrant(ctx, q.who, 0, sessionTTL); err != nil {
			return nil, 0, err
		}
	}
	return strconv.AppendInt(append([]byte(nil), q.prefix...), lease, 16), lease, nil
}

// oldest returns the query for the first key in the queue.
func (q queue) oldest() mvcc.Query {
	return mvcc.Query{Span: q.span(), Target: mvcc.SortByCreate, Order: mvcc.SortAscend, Limit: 1}
}

func absent(key []byte) []state.Compare {
	return []state.Compare{{Span: storage.KeySpan(key), Target: state.CompareCreate}}
}

func createdAt(key []byte, rev int64) []state.Compare {
	return []state.Compare{{Span: storage.KeySpan(key), Target: state.CompareCreate, Number: rev}}
}

func readKey(key []byte) state.Op { return state.Op{Range: &mvcc.Query{Span: storage.KeySpan(key)}} }

func (q queue) txn(ctx context.Context, cmp []state.Compare, then, otherwise []state.Op) (*state.TxnResult, error) {
	return q.a.core.Txn(ctx, q.who, &state.Txn{Space: mvcc.SpaceEtcd, Compare: cmp, Success: then, Failure: otherwise}, false)
}

func (q queue) read(ctx context.Context, query mvcc.Query) (mvcc.Page, error) {
	return q.a.core.Range(ctx, q.who, core.RangeRequest{Space: mvcc.SpaceEtcd, Query: query})
}

// A place is a caller's key in a queue.
type place struct {
	key    []byte
	lease  int64
	rev    int64    // the creation revision of the key
	had    *mvcc.KV // not nil if the key already existed
	result *state.TxnResult
}

// join adds the caller's key to the queue unless it already exists. The operations in also run in
// the same transaction. If lease is 0, join grants a lease.
func (q queue) join(ctx context.Context, lease int64, value []byte, also ...state.Op) (place, error) {
	key, id, err := q.callerKey(ctx, lease)
	if err != nil {
		return place{}, err
	}
	if err := ctx.Err(); err != nil {
		return place{}, err
	}

	// A write can be applied after its caller has left. Wait for its result in any case, because the
	// key would otherwise block the queue for as long as its lease is renewed.
	put := state.Op{Put: &state.Put{Space: mvcc.SpaceEtcd, Key: key, Value: value, Lease: id}}
	create := append([]state.Op{put}, also...)
	read := append([]state.Op{readKey(key)}, also...)
	res, err := q.txn(context.WithoutCancel(ctx), absent(key), create, read)
	if err != nil {
		return place{}, err
	}

	p := place{key: key, lease: id, rev: res.Revision, result: res}
	if !res.Succeeded {
		p.had = &res.Results[0].Range.KVs[0]
		p.rev = p.had.CreateRevision
	}

	if err := ctx.Err(); err != nil {
		switch {
		case p.had != nil:
			// Another call has created the key.
		case lease != 0:
			q.giveUpUnlessFirst(ctx, p)
		default:
			q.giveUp(ctx, p)
		}
		return place{}, err
	}
	return p, nil
}

// giveUp deletes the key of a call that has failed or was canceled.
func (q queue) giveUp(ctx context.Context, p place) {
	_, err := q.leave(ctx, p.key, p.rev)
	q.warnIfKept(err)
}

// giveUpUnlessFirst is like giveUp, but keeps a key that is first in the queue. A retry with the same
// lease may already have been told that it has won. One transaction checks and deletes, because the
// key could become first between two requests.
func (q queue) giveUpUnlessFirst(ctx context.Context, p place) {
	first := state.Compare{Span: q.span(), Target: state.CompareCreate, Result: state.CompareGreater, Number: p.rev - 1}
	remove := state.Op{Txn: removal(p.key, p.rev)}
	_, err := q.txn(context.WithoutCancel(ctx), []state.Compare{first}, nil, []state.Op{remove})
	q.warnIfKept(err)
}

func (q queue) warnIfKept(err error) {
	if err != nil {
		q.a.log.Warn("failed to delete the key of a canceled lock request or candidate; it will be deleted when its lease expires", "error", err)
	}
}

// awaitTurn waits until every key of the queue that was created before rev is deleted. It returns a
// revision at which key was first in the queue, or the error lost if key has been deleted meanwhile.
func (q queue) awaitTurn(ctx context.Context, key []byte, rev int64, lost error) (int64, error) {
	before := mvcc.Query{Span: q.span(), Target: mvcc.SortByCreate, Order: mvcc.SortDescend, Limit: 1, MaxCreateRevision: rev - 1}
	for {
		page, err := q.read(ctx, before)
		if err != nil {
			return 0, err
		}
		if len(page.KVs) == 0 {
			break
		}
		if err := q.awaitDelete(ctx, page.KVs[0].Key, page.Revision+1); err != nil {
			return 0, err
		}
	}
	page, err := q.read(ctx, mvcc.Query{Span: storage.KeySpan(key)})
	if err == nil && (len(page.KVs) == 0 || page.KVs[0].CreateRevision != rev) {
		err = lost
	}
	return page.Revision, err
}

func (q queue) awaitDelete(ctx context.Context, key []byte, from int64) error {
	w := watch.Request{Span: storage.KeySpan(key), StartRevision: from, NoPut: true}
	return q.follow(ctx, w, func(*watch.Event) (bool, error) { return true, nil })
}

// follow passes the events of a watch to the callback each until the callback reports that it is
// done.
func (q queue) follow(ctx context.Context, r watch.Request, each func(*watch.Event) (done bool, err error)) error {
	stream := q.a.core.NewWatchStream(q.who, mvcc.SpaceEtcd)
	defer stream.Close()
	work := q.a.core.Callers.BeginWork(ctx, q.who)
	defer work.End()
	stream.Limit(work, nil)
	if _, err := stream.Watch(r); err != nil {
		return err
	}
	for {
		m, err := stream.Recv(ctx)
		if err != nil {
			return err
		}
		if m.Kind == watch.Canceled {
			return m.Reason
		}
		for _, e := range m.Events {
			if done, err := each(e); done || err != nil {
				return err
			}
		}
	}
}

// leave deletes the caller's key if its creation revision is still rev. The caller's context is not
// used, because leave is also called after that context is canceled.
func (q queue) leave(ctx context.Context, key []byte, rev int64) (*state.TxnResult, error) {
	return q.a.core.Txn(context.WithoutCancel(ctx), q.who, removal(key, rev), false)
}

// removal returns the transaction that deletes a key if its creation revision is rev.
func removal(key []byte, rev int64) *state.Txn {
	del := state.Op{Delete: &state.Delete{Space: mvcc.SpaceEtcd, Span: storage.KeySpan(key)}}
	return &state.Txn{Space: mvcc.SpaceEtcd, Compare: createdAt(key, rev), Success: []state.Op{del}}
}

// proclaim writes value to the leader's key if the key's creation revision is unchanged.
func (q queue) proclaim(ctx context.Context, leader *lockpb.LeaderKey, value []byte) (*state.TxnResult, error) {
	put := state.Op{Put: &state.Put{Space: mvcc.SpaceEtcd, Key: leader.Key, Value: value, Lease: leader.Lease}}
	res, err := q.txn(ctx, createdAt(leader.Key, leader.Rev), []state.Op{put}, nil)
	if err == nil && !res.Succeeded {
		err = errNotLeader()
	}
	return res, err
}

func (s electionServer) Campaign(ctx context.Context, r *lockpb.CampaignRequest) (*lockpb.CampaignResponse, error) {
	q, err := s.queue(ctx, r.Name)
	if err != nil {
		return nil, err
	}
	p, err := q.join(ctx, r.Lease, r.Value)
	if err != nil {
		return nil, err
	}

	leader := &lockpb.LeaderKey{Name: r.Name, Key: p.key, Rev: p.rev, Lease: p.lease}
	if p.had != nil && string(p.had.Value) != string(r.Value) {
		_, err = q.proclaim(ctx, leader, r.Value)
	}
	if err == nil {
		_, err = q.awaitTurn(ctx, p.key, p.rev, errNotLeader())
	}
	if err != nil {
		q.giveUp(ctx, p)
		return nil, err
	}
	return &lockpb.CampaignResponse{Header: s.headerAt(p.result.Revision).proto(), Leader: leader}, nil
}

func (s electionServer) Proclaim(ctx context.Context, r *lockpb.ProclaimRequest) (*lockpb.ProclaimResponse, error) {
	if r.Leader == nil {
		return nil, errLeaderMissing()
	}
	q, err := s.queue(ctx, r.Leader.Name)
	if err != nil {
		return nil, err
	}
	res, err := q.proclaim(ctx, r.Leader, r.Value)
	if err != nil {
		return nil, err
	}
	return &lockpb.ProclaimResponse{Header: s.headerAt(res.Revision).proto()}, nil
}

func (s electionServer) Leader(ctx context.Context, r *lockpb.LeaderRequest) (*lockpb.LeaderResponse, error) {
	q, err := s.queue(ctx, r.Name)
	if err != nil {
		return nil, err
	}
	page, err := q.read(ctx, q.oldest())
	if err != nil {
		return nil, err
	}
	if len(page.KVs) == 0 {
		return nil, errNoElected()
	}
	return &lockpb.LeaderResponse{Header: s.headerAt(page.Revision).proto(), Kv: kvProto(&page.KVs[0])}, nil
}

func (s electionServer) Resign(ctx context.Context, r *lockpb.ResignRequest) (*lockpb.ResignResponse, error) {
	if r.Leader == nil {
		return nil, errLeaderMissing()
	}
	q, err := s.queue(ctx, r.Leader.Name)
	if err != nil {
		return nil, err
	}
	res, err := q.leave(ctx, r.Leader.Key, r.Leader.Rev)
	if err != nil {
		return nil, err
	}
	return &lockpb.ResignResponse{Header: s.headerAt(res.Revision).proto()}, nil
}

// Observe streams the current leader and each value that it proclaims, and then does the same for
// each subsequent leader.
func (s electionServer) Observe(r *lockpb.LeaderRequest, ss lockpb.Election_ObserveServer) error {
	ctx := ss.Context()
	q, err := s.queue(ctx, r.Name)
	if err != nil {
		return err
	}
	for {
		page, err := q.read(ctx, q.oldest())
		if err != nil {
			return err
		}
		if len(page.KVs) > 0 {
			err = s.observeLeader(ctx, q, ss, page)
		} else {
			w := watch.Request{Span: q.span(), StartRevision: page.Revision + 1, NoDelete: true}
			err = q.follow(ctx, w, func(*watch.Event) (bool, error) { return true, nil })
		}
		if errors.Is(err, mvcc.ErrCompacted) {
			continue // reread the current state
		}
		if err != nil {
			return err
		}
	}
}

// observeLeader sends the leader in page, followed by its proclamations, until the leader's key is
// deleted.
func (s electionServer) observeLeader(ctx context.Context, q queue, ss lockpb.Election_ObserveServer, page mvcc.Page) error {
	leader := &page.KVs[0]
	send := func(kv *mvcc.KV, revision int64) error {
		return ss.Send(&lockpb.LeaderResponse{Header: s.headerAt(revision).proto(), Kv: kvProto(kv)})
	}
	if err := send(leader, page.Revision); err != nil {
		return err
	}
	w := watch.Request{Span: storage.KeySpan(leader.Key), StartRevision: page.Revision + 1}
	return q.follow(ctx, w, func(e *watch.Event) (bool, error) {
		if e.Type == mvcc.EventDelete {
			return true, nil
		}
		return false, send(&e.KV, e.KV.ModRevision)
	})
}

func kvProto(kv *mvcc.KV) *mvccpb.KeyValue {
	return &mvccpb.KeyValue{Key: kv.Key, Value: kv.Value, CreateRevision: kv.CreateRevision, ModRevision: kv.ModRevision,
		Version: kv.Version, Lease: kv.Lease}
}
