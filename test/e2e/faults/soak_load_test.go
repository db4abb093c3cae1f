package faults

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/net/http2"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// soakLoads are the clients of a soak. They remove as much as they add, certificates apart, so the members have no reason to grow.
type soakLoads struct {
	*soak
	tasks    []*task
	writers  []*rollingWriter
	revision atomic.Int64 // a recent one
	older    int64        // the revision at the compaction before
}

// soakStep is what a client does for the nth time, at a member.
type soakStep func(ctx context.Context, member, n int) error

func newSoakLoads(s *soak) *soakLoads {
	l := &soakLoads{soak: s}
	s.Must("ca", "init", "soak", "--mode", "self-signed", "--subject", "/CN=Soak", "--profiles", "etcd-client")
	testkit.Eventually(s.T, "the node of the sessions is registered", func() error {
		return l.onConsul(s.T.Context(), survivor, http.MethodPut, "/v1/catalog/register", map[string]any{"Node": outside, "Address": "127.0.0.1"}, nil)
	})
	// Puts are large, so that the Raft log and the caches are full early although requests are few.
	puts := &rollingWriter{s: s, name: "put", size: 16 << 10, burst: 24, write: l.put, list: l.listKeys, remove: l.removeKeys}
	large := &rollingWriter{s: s, name: "large", size: 1 << 20, burst: 1, write: l.put, list: l.listKeys, remove: l.removeKeys}
	txns := &rollingWriter{s: s, name: "txn", size: 200, burst: 30, write: l.txn, list: l.listKeys, remove: l.removeKeys}
	pairs := &rollingWriter{s: s, name: "pair", size: 200, burst: 4, write: l.putPair, list: l.listPairs, remove: l.removePairs}
	l.writers = []*rollingWriter{puts, large, txns, pairs}
	add := func(name string, pause time.Duration, step soakStep) {
		l.tasks = append(l.tasks, &task{name: name, pause: pause, step: func(ctx context.Context, n int) error {
			// Shorter than a pause can be: requests that their client has given up are a likely leak.
			ctx, cancel := context.WithTimeout(ctx, 4*time.Second)
			defer cancel()
			return step(ctx, rand.IntN(soakSize), n)
		}})
	}
	add("puts", 3*time.Second, puts.step)
	add("large puts", 8*time.Second, large.step)
	add("transactions", 2*time.Second, txns.step)
	add("reads", 2*time.Second, l.inBursts(300, l.read))
	add("watches", 3*time.Second, l.inBursts(6, l.watch))
	add("leases", 6*time.Second, l.inBursts(3, l.lease))
	add("compactions", time.Minute, l.compact)
	add("dropped connections", 2*time.Second, l.dropConnection)
	add("consul pairs", 5*time.Second, pairs.step)
	add("consul sessions", 8*time.Second, l.inBursts(2, l.session))
	add("blocking queries", 3*time.Second, l.inBursts(2, l.block))
	add("certificates", 20*time.Second, l.certificate)
	return l
}

// inBursts makes a step of size steps at once. Requests that come together share wake-ups and syncs, and cost a fraction of those that come alone.
func (s *soak) inBursts(size int, step soakStep) soakStep {
	return func(ctx context.Context, member, n int) error {
		errs := make([]error, size)
		var work sync.WaitGroup
		for i := range size {
			work.Go(func() {
				if errs[i] = step(ctx, member, n*size+i); errs[i] == nil {
					s.answered.Add(1)
				}
			})
		}
		work.Wait()
		return cmp.Or(errs...)
	}
}

func (l *soakLoads) run(ctx context.Context) {
	var work sync.WaitGroup
	for _, task := range l.tasks {
		work.Go(func() { task.run(ctx) })
	}
	// These keep each client's stream open, so that what a cancelled watch leaves in its stream is not cleared away with the stream.
	for _, cl := range l.etcd {
		work.Go(func() {
			for fixture.Wait(ctx, time.Second) {
				for range cl.Watch(ctx, "lease/", clientv3.WithPrefix()) {
				}
			}
		})
	}
	work.Wait()
}

// verify reads back, from every member, what has not been read back yet, and returns how many writes were checked in the whole run.
func (l *soakLoads) verify() (checked int) {
	for _, w := range l.writers {
		for _, b := range w.batches {
			for member := range soakSize {
				testkit.Eventually(l.T, "reading "+b.prefix, func() error {
					ctx, cancel := context.WithTimeout(l.T.Context(), 30*time.Second)
					defer cancel()
					return w.compare(ctx, member, b)
				})
			}
			w.checked += len(b.ledger.Certain())
		}
		checked += w.checked
	}
	return checked
}

const (
	batchBursts = 3
	batchAge    = time.Minute // a write meets several faults before it is read back
)

// rollingWriter writes each key once, in batches. A batch that is old enough is read back and then removed.
type rollingWriter struct {
	s      *soak
	name   string
	size   int // of a value
	burst  int
	write  func(ctx context.Context, member int, key, value string) error
	list   func(ctx context.Context, member int, prefix string) (map[string]string, error)
	remove func(ctx context.Context, member int, prefix string) error

	batches []writeBatch
	read    []string // prefixes that were read back and are not yet known to be removed
	checked int
}

type writeBatch struct {
	prefix string
	began  time.Time
	ledger *testkit.Ledger
}

func (w *rollingWriter) step(ctx context.Context, member, n int) error {
	if n%batchBursts == 0 {
		w.batches = append(w.batches, writeBatch{fmt.Sprintf("%s/%09d/", w.name, n), time.Now(), new(testkit.Ledger)})
	}
	newest, oldest := w.batches[len(w.batches)-1], w.batches[0]
	switch {
	case len(w.read) > 0:
		if err := w.remove(ctx, member, w.read[0]); err != nil {
			return err
		}
		w.read = w.read[1:]
	case oldest != newest && time.Since(oldest.began) > batchAge:
		if err := w.compare(ctx, member, oldest); err != nil {
			return err
		}
		w.checked += len(oldest.ledger.Certain())
		w.batches, w.read = w.batches[1:], append(w.read, oldest.prefix)
	}
	return w.s.inBursts(w.burst, func(ctx context.Context, member, n int) error {
		key, value := fmt.Sprint(newest.prefix, n), fixture.RandomText(w.size)
		err := w.write(ctx, member, key, value)
		if err == nil {
			w.s.written.Add(int64(len(value)))
		}
		return newest.ledger.Wrote(key, value, err)
	})(ctx, member, n)
}

func (w *rollingWriter) compare(ctx context.Context, member int, b writeBatch) error {
	have, err := w.list(ctx, member, b.prefix)
	if err == nil {
		fixture.CheckLedger(w.s.T, fmt.Sprintf("member %d", member), b.ledger, have)
	}
	return err
}

func (l *soakLoads) put(ctx context.Context, member int, key, value string) error {
	_, err := l.etcd[member].Put(ctx, key, value)
	return err
}

// txn also changes one of the few keys that are read and watched.
func (l *soakLoads) txn(ctx context.Context, member int, key, value string) error {
	r, err := l.etcd[member].Txn(ctx).If(clientv3.Compare(clientv3.CreateRevision(key), "=", 0)).
		Then(clientv3.OpPut(key, value), clientv3.OpPut(fmt.Sprint("hot/", rand.IntN(20)), key)).Commit()
	if err != nil {
		return err
	}
	if !r.Succeeded {
		l.T.Errorf("%s was there before it was written", key)
	}
	l.revision.Store(r.Header.Revision)
	return nil
}

func (l *soakLoads) listKeys(ctx context.Context, member int, prefix string) (map[string]string, error) {
	r, err := l.etcd[member].Get(ctx, prefix, clientv3.WithPrefix())
	if err != nil {
		return nil, err
	}
	have := map[string]string{}
	for _, kv := range r.Kvs {
		have[string(kv.Key)] = string(kv.Value)
	}
	return have, nil
}

func (l *soakLoads) removeKeys(ctx context.Context, member int, prefix string) error {
	_, err := l.etcd[member].Delete(ctx, prefix, clientv3.WithPrefix())
	return err
}

func (l *soakLoads) read(ctx context.Context, member, n int) error {
	key, options := fmt.Sprint("hot/", rand.IntN(20)), []clientv3.OpOption{clientv3.WithSerializable()}
	switch {
	case n%50 == 0:
		key, options = "txn/", []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithLimit(50)}
	case n%3 == 0:
		options = nil
	}
	_, err := l.etcd[member].Get(ctx, key, options...)
	return err
}

// watch waits for one event. Every other watch begins in the past, and every third has a stream of its own.
func (l *soakLoads) watch(ctx context.Context, member, n int) error {
	options := []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithPrevKV()}
	if n%2 == 0 {
		options = append(options, clientv3.WithRev(max(1, l.revision.Load()-30)))
	}
	if n%3 == 0 {
		ctx = clientv3.WithRequireLeader(ctx)
	}
	r, ok := <-l.etcd[member].Watch(ctx, "hot/", options...)
	if !ok {
		return errors.New("no event")
	}
	return r.Err()
}

// lease grants a lease with a key and renews it. Two of three are left to expire.
func (l *soakLoads) lease(ctx context.Context, member, n int) error {
	granted, err := l.etcd[member].Grant(ctx, 5)
	if err != nil {
		return err
	}
	if _, err := l.etcd[member].Put(ctx, fmt.Sprint("lease/", n), "v", clientv3.WithLease(granted.ID)); err != nil {
		return err
	}
	other := l.etcd[(member+1)%soakSize]
	if _, err := other.KeepAliveOnce(ctx, granted.ID); err != nil || n%3 != 0 {
		return err
	}
	_, err = other.Revoke(ctx, granted.ID)
	return err
}

func (l *soakLoads) compact(ctx context.Context, member, _ int) (err error) {
	now := l.revision.Load()
	if 0 < l.older && l.older < now {
		_, err = l.etcd[member].Compact(ctx, l.older)
	}
	l.older = now
	return err
}

// dropConnection opens a connection, gets it into one of the states in which a member waits, and resets it.
func (l *soakLoads) dropConnection(ctx context.Context, member, n int) error {
	const watch = `{"create_request":{"key":"aw=="}}`
	port, protocol, say := l.Members[member].Port(clustertest.Client), "http/1.1", ""
	switch n % 6 {
	case 0:
		protocol = ""
	case 1:
		protocol, say = "", "\x16\x03\x01\x02\x00\x01" // the beginning of a handshake
	case 2:
		say = "POST /v3/kv/range HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\n{"
	case 3:
		say = fmt.Sprintf("POST /v3/watch HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%s", len(watch), watch)
	case 4:
		port, say = l.Members[member].Port(clustertest.ConsulHTTP), "GET /v1/kv/nobody?index=1000000000000&wait=600s HTTP/1.1\r\nHost: x\r\n\r\n"
	case 5:
		protocol = "h2"
	}
	raw, err := new(net.Dialer).DialContext(ctx, "tcp", fmt.Sprintf("127.0.0.1:%d", port))
	if err != nil {
		return err
	}
	defer raw.Close()
	deadline, _ := ctx.Deadline()
	if err := errors.Join(raw.(*net.TCPConn).SetLinger(0), raw.SetDeadline(deadline)); err != nil {
		return err
	}
	conn := raw
	if protocol != "" {
		conf := l.tls.Clone()
		conf.ServerName, conf.NextProtos = "127.0.0.1", []string{protocol}
		conn = tls.Client(raw, conf)
	}
	if protocol == "h2" {
		err = openWatchStream(conn)
	} else {
		_, err = io.WriteString(conn, say)
	}
	fixture.Wait(ctx, rand.N(200*time.Millisecond))
	return err
}

// openWatchStream begins a gRPC watch of the key k on a new connection.
func openWatchStream(conn net.Conn) error {
	if _, err := io.WriteString(conn, http2.ClientPreface); err != nil {
		return err
	}
	f := http2.NewFramer(conn, conn)
	create := []byte{0, 0, 0, 0, 5, 0x0a, 3, 0x0a, 1, 'k'}
	return errors.Join(f.WriteSettings(), fixture.SendCall(f, 1, "/etcdserverpb.Watch/Watch", false), f.WriteData(1, false, create))
}

func (l *soakLoads) onConsul(ctx context.Context, member int, method, path string, body, into any) error {
	_, err := ask(ctx, l.web[member], method, l.Members[member].URL(clustertest.ConsulHTTP)+path, body, into)
	return err
}

func (l *soakLoads) putPair(ctx context.Context, member int, key, value string) error {
	return l.onConsul(ctx, member, http.MethodPut, "/v1/kv/"+key, value, nil)
}

func (l *soakLoads) listPairs(ctx context.Context, member int, prefix string) (map[string]string, error) {
	var entries []kvEntry
	err := l.onConsul(ctx, member, http.MethodGet, "/v1/kv/"+prefix+"?recurse&consistent", nil, &entries)
	var refused *statusError
	if errors.As(err, &refused) && refused.status == http.StatusNotFound {
		err = nil
	}
	have := map[string]string{}
	for _, e := range entries {
		have[e.Key] = string(e.Value)
	}
	return have, err
}

func (l *soakLoads) removePairs(ctx context.Context, member int, prefix string) error {
	return l.onConsul(ctx, member, http.MethodDelete, "/v1/kv/"+prefix+"?recurse", nil, nil)
}

// session creates a session that holds a lock, and renews it. Every other one is left to expire, which removes its key.
func (l *soakLoads) session(ctx context.Context, member, n int) error {
	var made struct{ ID string }
	session := map[string]any{"Node": outside, "NodeChecks": []string{}, "TTL": "10s", "LockDelay": "1s", "Behavior": "delete"}
	if err := l.onConsul(ctx, member, http.MethodPut, "/v1/session/create", session, &made); err != nil {
		return err
	}
	if err := l.onConsul(ctx, member, http.MethodPut, fmt.Sprintf("/v1/kv/lock/%d?acquire=%s", n, made.ID), "v", nil); err != nil {
		return err
	}
	if err := l.onConsul(ctx, member, http.MethodPut, "/v1/session/renew/"+made.ID, nil, nil); err != nil || n%2 == 0 {
		return err
	}
	return l.onConsul(ctx, member, http.MethodPut, "/v1/session/destroy/"+made.ID, nil, nil)
}

// block waits for a change of the locks. Some queries see one, the others run out.
func (l *soakLoads) block(ctx context.Context, member, _ int) error {
	url := l.Members[member].URL(clustertest.ConsulHTTP) + "/v1/kv/lock/?keys"
	header, err := ask(ctx, l.web[member], http.MethodGet, url, nil, nil)
	if err == nil {
		_, err = ask(ctx, l.web[member], http.MethodGet, url+"&wait=1s&index="+header.Get("X-Consul-Index"), nil, nil)
	}
	return err
}

func (l *soakLoads) certificate(ctx context.Context, member, n int) error {
	url := l.Members[member].URL(clustertest.Client) + "/holdfast/v1/ca/authorities/soak/"
	var issued struct{ Serial string }
	body := map[string]string{"profile": "etcd-client", "csr": request(pkix.Name{CommonName: fmt.Sprint("client", n)})}
	if _, err := ask(ctx, l.web[member], http.MethodPost, url+"sign", body, &issued); err != nil {
		return err
	}
	_, err := ask(ctx, l.web[member], http.MethodPost, url+"revoke", map[string]string{"serial": issued.Serial, "reason": "superseded"}, nil)
	return err
}
