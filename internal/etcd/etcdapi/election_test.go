package etcdapi

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/etcd/etcdapi/lockpb"
)

func TestElectionAndLock(t *testing.T) {
	m := startMember(t, memberOptions{})
	ctx := short(t)
	conn := dial(t, m.addr)
	election, leases := lockpb.NewElectionClient(conn), pb.NewLeaseClient(conn)
	lease := func() int64 {
		l, err := leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 60})
		must(t, err)
		return l.ID
	}
	one, two := lease(), lease()
	name := []byte("e")
	if _, err := election.Leader(ctx, &lockpb.LeaderRequest{Name: name}); err == nil || !strings.Contains(err.Error(), "election: no leader") {
		t.Errorf("no leader: %v", err)
	}
	observed, err := election.Observe(ctx, &lockpb.LeaderRequest{Name: name})
	must(t, err)
	won, err := election.Campaign(ctx, &lockpb.CampaignRequest{Name: name, Lease: one, Value: []byte("v1")})
	must(t, err)
	if string(won.Leader.Key) != fmt.Sprintf("e/%x", one) || won.Leader.Lease != one || won.Leader.Rev != won.Header.Revision {
		t.Errorf("won: %v", won)
	}
	next := func(want string) {
		t.Helper()
		resp, err := observed.Recv()
		must(t, err)
		if string(resp.Kv.Value) != want {
			t.Errorf("observed %q, want %q", resp.Kv.Value, want)
		}
	}
	next("v1")
	_, err = election.Proclaim(ctx, &lockpb.ProclaimRequest{Leader: won.Leader, Value: []byte("v2")})
	must(t, err)
	next("v2")
	second := make(chan *lockpb.CampaignResponse, 1)
	go func() {
		resp, err := election.Campaign(ctx, &lockpb.CampaignRequest{Name: name, Lease: two, Value: []byte("v3")})
		if err != nil {
			t.Errorf("second: %v", err)
		}
		second <- resp
	}()
	_, err = election.Resign(ctx, &lockpb.ResignRequest{Leader: won.Leader})
	must(t, err)
	if resp := <-second; string(resp.GetLeader().GetKey()) != fmt.Sprintf("e/%x", two) {
		t.Errorf("second: %v", resp)
	}
	next("v3")
	if _, err := election.Proclaim(ctx, &lockpb.ProclaimRequest{Leader: won.Leader, Value: []byte("v4")}); err == nil || !strings.Contains(err.Error(), "election: not leader") {
		t.Errorf("proclaim after resigning: %v", err)
	}
	if _, err := election.Proclaim(ctx, &lockpb.ProclaimRequest{}); err == nil || !strings.Contains(err.Error(), `"leader" field must be provided`) {
		t.Errorf("proclaim without leader: %v", err)
	}
	leader, err := election.Leader(ctx, &lockpb.LeaderRequest{Name: name})
	must(t, err)
	if string(leader.Kv.Value) != "v3" {
		t.Errorf("leader: %v", leader)
	}

	locks := lockpb.NewLockClient(conn)
	first, err := locks.Lock(ctx, &lockpb.LockRequest{Name: []byte("l"), Lease: one})
	must(t, err)
	got := make(chan *lockpb.LockResponse, 1)
	go func() {
		resp, err := locks.Lock(ctx, &lockpb.LockRequest{Name: []byte("l")}) // with a lease that the server grants
		if err != nil {
			t.Errorf("second lock: %v", err)
		}
		got <- resp
	}()
	_, err = locks.Unlock(ctx, &lockpb.UnlockRequest{Key: first.Key})
	must(t, err)
	if resp := <-got; !strings.HasPrefix(string(resp.GetKey()), "l/") {
		t.Errorf("second lock: %v", resp)
	}
	// A canceled call removes its key from the queue.
	giveUp, cancel := context.WithCancel(ctx)
	waiting := make(chan error, 1)
	go func() {
		_, err := locks.Lock(giveUp, &lockpb.LockRequest{Name: []byte("l"), Lease: two})
		waiting <- err
	}()
	c := m.client()
	events := c.Watch(ctx, fmt.Sprintf("l/%x", two), clientv3.WithRev(1))
	if e := <-events; e.Err() != nil || !e.Events[0].IsCreate() {
		t.Fatalf("the waiter joins: %v", e)
	}
	cancel()
	if err := <-waiting; err == nil {
		t.Error("the lock was held, and yet got")
	}
	if e := <-events; e.Err() != nil || e.Events[0].Type != clientv3.EventTypeDelete {
		t.Errorf("the waiter leaves: %v", e)
	}
}

func TestWaiterThatLostItsPlaceDoesNotWin(t *testing.T) {
	m := startMember(t, memberOptions{})
	c, conn := m.client(), dial(t, m.addr)
	services := []struct {
		name, want string
		acquire    func(ctx context.Context, name []byte, lease int64) error
	}{
		{"election", "election: not leader", func(ctx context.Context, name []byte, lease int64) error {
			_, err := lockpb.NewElectionClient(conn).Campaign(ctx, &lockpb.CampaignRequest{Name: name, Lease: lease})
			return err
		}},
		{"lock", "mutex: session is expired", func(ctx context.Context, name []byte, lease int64) error {
			_, err := lockpb.NewLockClient(conn).Lock(ctx, &lockpb.LockRequest{Name: name, Lease: lease})
			return err
		}},
	}
	for _, s := range services {
		for _, loss := range []string{"revoked", "requeued"} {
			name := s.name + "-" + loss
			t.Run(name, func(t *testing.T) {
				ctx := short(t)
				put := func(key string) {
					_, err := c.Put(ctx, key, "")
					must(t, err)
				}
				remove := func(key string) {
					_, err := c.Delete(ctx, key)
					must(t, err)
				}
				lease, err := c.Grant(ctx, 60)
				must(t, err)
				key := fmt.Sprintf("%s/%x", name, int64(lease.ID))
				put(name + "/holder")
				result := make(chan error, 1)
				go func() { result <- s.acquire(ctx, []byte(name), int64(lease.ID)) }()
				if e := <-c.Watch(ctx, key, clientv3.WithRev(1)); len(e.Events) == 0 {
					t.Fatalf("the waiter has not joined: %v", e.Err())
				}
				put(name + "/successor")
				if loss == "revoked" {
					_, err = c.Revoke(ctx, lease.ID)
					must(t, err)
				} else {
					remove(key)
					put(key)
				}
				remove(name + "/holder")
				if err := <-result; err == nil || !strings.Contains(err.Error(), s.want) {
					t.Errorf("got %v, want %q", err, s.want)
				}
			})
		}
	}
}

// TestElectionAndLockAsJSON uses every route and field of the two services, because they are generated from our own .proto files.
func TestElectionAndLockAsJSON(t *testing.T) {
	m := startMember(t, memberOptions{})
	post := func(path, body string, want int) string {
		t.Helper()
		code, text := m.post(path, body)
		if code != want {
			t.Fatalf("%s: %d %s", path, code, text)
		}
		return normalJSON(t, text)
	}
	header := func(revision int) string {
		return fmt.Sprintf(`"header":{"cluster_id":"291","member_id":"2748","revision":"%d","raft_term":"2"}`, revision)
	}
	expect := func(what, got, want string) {
		t.Helper()
		if got != want {
			t.Errorf("%s: %s, want %s", what, got, want)
		}
	}
	post("/v3/lease/grant", `{"TTL":60,"ID":"77"}`, http.StatusOK)
	lockKey, leaderKey := b64("l/4d"), b64("e/4d")

	got := post("/v3/lock/lock", fmt.Sprintf(`{"name":%q,"lease":"77"}`, b64("l")), http.StatusOK)
	expect("lock", got, fmt.Sprintf(`{%s,"key":%q}`, header(2), lockKey))
	got = post("/v3/lock/unlock", fmt.Sprintf(`{"key":%q}`, lockKey), http.StatusOK)
	expect("unlock", got, fmt.Sprintf(`{%s}`, header(3)))

	leader := fmt.Sprintf(`{"name":%q,"key":%q,"rev":"4","lease":"77"}`, b64("e"), leaderKey)
	got = post("/v3/election/campaign", fmt.Sprintf(`{"name":%q,"lease":"77","value":%q}`, b64("e"), b64("one")), http.StatusOK)
	expect("campaign", got, fmt.Sprintf(`{%s,"leader":%s}`, header(4), leader))
	got = post("/v3/election/proclaim", fmt.Sprintf(`{"leader":%s,"value":%q}`, leader, b64("two")), http.StatusOK)
	expect("proclaim", got, fmt.Sprintf(`{%s}`, header(5)))

	name := fmt.Sprintf(`{"name":%q}`, b64("e"))
	led := fmt.Sprintf(`{%s,"kv":{"key":%q,"create_revision":"4","mod_revision":"5","version":"2","value":%q,"lease":"77"}}`, header(5), leaderKey, b64("two"))
	expect("leader", post("/v3/election/leader", name, http.StatusOK), led)
	expect("observe", firstLine(t, m.web.URL+"/v3/election/observe", name), fmt.Sprintf(`{"result":%s}`, led))

	got = post("/v3/election/resign", fmt.Sprintf(`{"leader":%s}`, leader), http.StatusOK)
	expect("resign", got, fmt.Sprintf(`{%s}`, header(6)))
	got = post("/v3/election/leader", name, http.StatusInternalServerError)
	expect("no leader", got, `{"code":2,"message":"election: no leader"}`)
}

// firstLine returns the first message of a stream that does not end by itself.
func firstLine(t *testing.T, url, body string) string {
	t.Helper()
	ctx, cancel := context.WithCancel(short(t))
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(body))
	must(t, err)
	resp, err := http.DefaultClient.Do(req)
	must(t, err)
	defer resp.Body.Close()
	var first json.RawMessage
	must(t, json.NewDecoder(resp.Body).Decode(&first))
	return normalJSON(t, string(first))
}
