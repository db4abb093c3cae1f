package packages

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/history"
)

// helmLoad has one client for each of the first three pods, and records their history.
type helmLoad struct {
	n        helmNode
	name     string
	began    time.Time
	initial  []history.KV
	clients  []*clientv3.Client
	recorder history.Recorder
	writes   [3]atomic.Int64 // acknowledged writes by pod
	latest   atomic.Value    // the key of a recent acknowledged write
	stop     func()
}

// StartLoad starts writing as the subject that the chart's values declare.
func (n helmNode) startLoad() *helmLoad {
	l := &helmLoad{n: n, name: rand.Text()[:8], began: time.Now()}
	n.match(inFirstPod+"access list", `(?m)^load\s`)
	n.must(inFirstPod + "access add load --out /shared/" + l.name)
	dir := filepath.Join(n.dir, sharedVolume, l.name)
	tls, err := transport.TLSInfo{CertFile: dir + "/cert.pem", KeyFile: dir + "/key.pem", TrustedCAFile: dir + "/ca.pem"}.ClientConfig()
	testkit.Check(n.t, err)
	retry := grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: time.Second, MaxDelay: time.Second, Multiplier: 1}, MinConnectTimeout: 10 * time.Second}
	for pod := range l.writes {
		// The client reaches one pod, and verifies its certificate for the name of the Service.
		dial := func(ctx context.Context, _ string) (net.Conn, error) {
			return n.dial(ctx, fmt.Sprintf("holdfast-%d.holdfast-members.store.svc.cluster.local:2379", pod))
		}
		c, err := clientv3.New(clientv3.Config{
			Endpoints: []string{"https://holdfast.store.svc:2379"}, TLS: tls, Logger: zap.NewNop(), DialKeepAliveTime: 10 * time.Second, DialKeepAliveTimeout: 5 * time.Second,
			DialOptions: []grpc.DialOption{grpc.WithContextDialer(dial), grpc.WithConnectParams(retry)},
		})
		testkit.Check(n.t, err)
		n.t.Cleanup(func() { c.Close() })
		l.clients = append(l.clients, c)
	}
	first := l.readAll(0)
	l.initial = first.KVs
	l.recorder.Begin(n.t.Name(), history.Initial{Revision: first.Revision, KVs: first.KVs})
	l.latest.Store("/load/")

	ctx, cancel := context.WithCancel(n.t.Context())
	var writers sync.WaitGroup
	for pod := range l.clients {
		writers.Go(func() { l.write(ctx, pod) })
	}
	l.stop = func() { cancel(); writers.Wait() }
	n.t.Cleanup(l.stop)
	l.progress(0, 1, 2)
	return l
}

// write alternately reads the latest write of any client and writes a new key.
func (l *helmLoad) write(ctx context.Context, pod int) {
	pace := time.Tick(200 * time.Millisecond)
	for i := 0; ctx.Err() == nil; i++ {
		<-pace
		if _, err := l.do(pod, history.Request{Kind: history.Range, Key: l.latest.Load().(string)}); err != nil {
			continue
		}
		key := fmt.Sprintf("/load/%s/%d/%d", l.name, pod, i)
		if _, err := l.do(pod, history.Request{Kind: history.Put, Key: key, Value: key}); err == nil {
			l.latest.Store(key)
			l.writes[pod].Add(1)
		}
	}
}

func (l *helmLoad) now() int64 { return int64(time.Since(l.began)) }

// do sends and records a request. The outcome of a failed request stays unknown.
func (l *helmLoad) do(pod int, r history.Request) (answer history.Response, err error) {
	ctx, cancel := context.WithTimeout(l.n.t.Context(), 5*time.Second)
	defer cancel()
	op := clientv3.OpGet(r.Key, clientv3.WithRange(r.End))
	if r.Kind == history.Put {
		op = clientv3.OpPut(r.Key, r.Value)
	}
	number := l.recorder.Call(history.Operation{Client: pod, Member: pod, Call: l.now(), Request: r})
	result, err := l.clients[pod].Do(ctx, op)
	if err != nil {
		return answer, err
	}
	if get := result.Get(); get != nil {
		answer.Revision, answer.Count = get.Header.Revision, get.Count
		for _, kv := range get.Kvs {
			answer.KVs = append(answer.KVs, history.KV{Key: string(kv.Key), Value: string(kv.Value), Create: kv.CreateRevision, Mod: kv.ModRevision, Version: kv.Version})
		}
	} else {
		answer.Revision = result.Put().Header.Revision
	}
	l.recorder.Return(number, l.now(), history.Answered, answer, "")
	return answer, nil
}

func (l *helmLoad) readAll(pod int) (answer history.Response) {
	l.n.t.Helper()
	l.n.eventually(func() (err error) {
		answer, err = l.do(pod, history.Request{Kind: history.Range, Key: "/load/", End: "/load0"})
		return err
	})
	return answer
}

// progress waits until each of the pods has acknowledged a write that was sent after the call.
func (l *helmLoad) progress(pods ...int) {
	l.n.t.Helper()
	for _, pod := range pods {
		before := l.writes[pod].Load()
		testkit.Until(l.n.t, fmt.Sprintf("pod %d acknowledges writes", pod), func() bool { return l.writes[pod].Load() > before+1 })
	}
}

// finish waits for a healthy cluster, reads all keys from each pod, and checks the history.
func (l *helmLoad) finish() {
	l.n.t.Helper()
	l.n.settle(3)
	l.progress(0, 1, 2)
	l.stop()
	for pod := range l.clients {
		l.readAll(pod)
	}
	l.check()
}

// check stops the clients and checks their history.
func (l *helmLoad) check() {
	l.n.t.Helper()
	l.stop()
	report := history.Check(l.recorder.Finish(l.now()), history.Options{AutoCompaction: true})
	if !report.OK() {
		l.n.t.Fatal(report)
	}
	l.n.t.Logf("checked %d operations and %d revisions", report.Counts["operations"], report.Counts["revisions replayed"])
}
