//go:build kubernetes

package apiserver

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

const (
	objectSize = 10_000
	// controllers is how many clients watch all Leases, as controller managers do. The others watch the Lease of one node.
	controllers = 2
	// listRounds is how often each list is repeated to measure its cost.
	listRounds = 3
	// fleetLimit ends the requests of a turn in which something hangs.
	fleetLimit = 10 * time.Minute
)

// fleet is the clients of one turn. Client i has namespace i, and of the objects and nodes those whose number leaves the rest i.
type fleet struct {
	shape
	t                           *testing.T
	ctx                         context.Context
	cancel                      context.CancelFunc
	clients                     []*kubernetes.Clientset
	versions                    []string                // resourceVersion of each object; empty until it is created
	leases                      []*coordinationv1.Lease // as last written
	objectWatches, leaseWatches []*tally

	running           sync.WaitGroup
	failures, resumed atomic.Int64
}

// tally compares what a watch has delivered with the writes that were acknowledged: their number, and the sum of their resourceVersions.
type tally struct {
	got, want, gotSum, wantSum atomic.Int64
}

func revision(o metav1.Object) int64 {
	n, _ := strconv.ParseInt(o.GetResourceVersion(), 10, 64) // 0 is out of order wherever it comes
	return n
}

func (y *tally) expect(o metav1.Object) { y.wantSum.Add(revision(o)); y.want.Add(1) }

func namespaceName(i int) string { return fmt.Sprintf("tenant-%d", i) }
func nodeName(i int) string      { return fmt.Sprintf("node-%d", i) }

// newFleet connects the clients and opens their watches.
func newFleet(t *testing.T, config *rest.Config, s shape) *fleet {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), fleetLimit)
	f := &fleet{shape: s, t: t, ctx: ctx, cancel: cancel, versions: make([]string, s.objects), leases: make([]*coordinationv1.Lease, s.nodes)}
	t.Cleanup(f.stop)
	config.ContentType = runtime.ContentTypeProtobuf
	config.DisableCompression = true          // the time of a list would be that of gzip
	config.Dial = (&net.Dialer{}).DialContext // clients with a dialer do not share their connections
	for range s.watchers {
		client, err := kubernetes.NewForConfig(config)
		check(t, err)
		f.clients, f.objectWatches, f.leaseWatches = append(f.clients, client), append(f.objectWatches, &tally{}), append(f.leaseWatches, &tally{})
	}
	testkit.Eventually(t, "the API server has made the namespace of Leases", func() error {
		_, err := f.clients[0].CoreV1().Namespaces().Get(ctx, corev1.NamespaceNodeLease, metav1.GetOptions{})
		return err
	})
	f.each(func(i int, c *kubernetes.Clientset) error {
		namespace, err := c.CoreV1().Namespaces().Create(ctx, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: namespaceName(i)}}, metav1.CreateOptions{})
		if err != nil {
			return err
		}
		from := metav1.ListOptions{ResourceVersion: namespace.ResourceVersion}
		f.watch(f.objectWatches[i], from, c.CoreV1().ConfigMaps(namespace.Name).Watch)
		if i >= controllers {
			from.FieldSelector = "metadata.name=" + nodeName(i)
		}
		f.watch(f.leaseWatches[i], from, c.CoordinationV1().Leases(corev1.NamespaceNodeLease).Watch)
		return nil
	})
	return f
}

// stop closes the watches.
func (f *fleet) stop() {
	f.cancel()
	f.running.Wait()
}

// fail counts a failure, and tells of the first few.
func (f *fleet) fail(format string, args ...any) {
	if f.failures.Add(1) <= 10 {
		f.t.Errorf(format, args...)
	}
}

// each has all clients work at once. A failure ends the turn, since what follows would measure something else.
func (f *fleet) each(work func(int, *kubernetes.Clientset) error) {
	var all sync.WaitGroup
	var failed atomic.Bool
	for i, c := range f.clients {
		all.Go(func() {
			if err := work(i, c); err != nil {
				f.fail("client %d: %v", i, err)
				failed.Store(true)
			}
		})
	}
	if all.Wait(); failed.Load() {
		f.t.FailNow()
	}
}

// watch opens a watch and counts its events until the turn ends. The API server closes a watch whose client is slow: that one goes on where it was.
func (f *fleet) watch(y *tally, from metav1.ListOptions, open func(context.Context, metav1.ListOptions) (watch.Interface, error)) {
	w, err := open(f.ctx, from)
	f.running.Go(func() {
		for last := int64(0); err == nil; w, err = open(f.ctx, from) {
			for event := range w.ResultChan() {
				o, ok := event.Object.(metav1.Object)
				if !ok || revision(o) <= last {
					err = fmt.Errorf("after resourceVersion %d: %s %.300s", last, event.Type, fmt.Sprint(event.Object))
					break
				}
				last, from.ResourceVersion = revision(o), o.GetResourceVersion()
				y.gotSum.Add(last)
				y.got.Add(1)
			}
			if w.Stop(); err != nil || f.ctx.Err() != nil {
				break
			}
			f.resumed.Add(1)
		}
		if f.ctx.Err() == nil {
			f.fail("a watch: %v", err)
		}
	})
}

func (f *fleet) events() (got, want int64) {
	for _, y := range slices.Concat(f.objectWatches, f.leaseWatches) {
		got, want = got+y.got.Load(), want+y.want.Load()
	}
	return got, want
}

// awaitEvents waits until each watch has delivered what was written.
func (f *fleet) awaitEvents() {
	ctx, cancel := context.WithTimeout(f.ctx, 30*time.Second)
	defer cancel()
	for _, y := range slices.Concat(f.objectWatches, f.leaseWatches) {
		err := testkit.Poll(ctx, testkit.Patience, func() error {
			if y.got.Load() != y.want.Load() || y.gotSum.Load() != y.wantSum.Load() {
				return fmt.Errorf("got %d events, want exactly the %d that were written", y.got.Load(), y.want.Load())
			}
			return nil
		})
		if err != nil {
			f.fail("a watch: %v", err)
		}
	}
}

// writeObjects creates the ConfigMaps, or updates them if they exist. Their text is random, so that
// a store that compresses gains little.
func (f *fleet) writeObjects() {
	f.each(func(i int, c *kubernetes.Clientset) error {
		random := make([]byte, objectSize/4*3)
		for n := i; n < f.objects; n += f.watchers {
			rand.Read(random)
			o := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("object-", n)}, Data: map[string]string{"text": base64.StdEncoding.EncodeToString(random)}}
			var err error
			if o.ResourceVersion = f.versions[n]; o.ResourceVersion == "" {
				o, err = c.CoreV1().ConfigMaps(namespaceName(i)).Create(f.ctx, o, metav1.CreateOptions{})
			} else {
				o, err = c.CoreV1().ConfigMaps(namespaceName(i)).Update(f.ctx, o, metav1.UpdateOptions{})
			}
			if err != nil {
				return err
			}
			f.versions[n] = o.ResourceVersion
			f.objectWatches[i].expect(o)
		}
		return nil
	})
	f.awaitEvents()
}

// createLeases writes a Lease for each node, with the fields that a kubelet gives it.
func (f *fleet) createLeases() {
	f.each(func(i int, c *kubernetes.Clientset) error {
		for n := i; n < f.nodes; n += f.watchers {
			lease, err := c.CoordinationV1().Leases(corev1.NamespaceNodeLease).Create(f.ctx, &coordinationv1.Lease{
				ObjectMeta: metav1.ObjectMeta{Name: nodeName(n), OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: nodeName(n), UID: "6f1c1f0e-3a52-4c0b-9d57-0c5a1e7b2d44"}}},
				Spec:       coordinationv1.LeaseSpec{HolderIdentity: new(nodeName(n)), LeaseDurationSeconds: new(int32(40)), RenewTime: new(metav1.NowMicro())},
			}, metav1.CreateOptions{})
			if err != nil {
				return err
			}
			f.wrote(n, lease)
		}
		return nil
	})
	f.awaitEvents()
}

func (f *fleet) wrote(node int, lease *coordinationv1.Lease) {
	f.leases[node] = lease
	for _, y := range f.leaseWatches[:min(controllers, f.watchers)] {
		y.expect(lease)
	}
	if node >= controllers && node < f.watchers {
		f.leaseWatches[node].expect(lease)
	}
}

// renew updates the Leases for one phase, node after node at even distances, and returns the latencies. A client has one update under way at most.
//
// At a steady rate every update is made, and its latency counts from when it was due, so that a stall is charged to all that it has delayed.
// Otherwise the phase ends on time with as many as there were, and latency counts from the request.
func (f *fleet) renew(rate int, steady bool) []time.Duration {
	latencies := make([][]time.Duration, f.watchers)
	began := time.Now()
	f.each(func(i int, c *kubernetes.Clientset) error {
		leases := c.CoordinationV1().Leases(corev1.NamespaceNodeLease)
		for n := i; ; n += f.watchers {
			due := time.Duration(n) * time.Second / time.Duration(rate)
			if due >= f.phase || !steady && time.Since(began) >= f.phase {
				return nil
			}
			from := began.Add(due)
			sleep(f.ctx, time.Until(from))
			if !steady {
				from = time.Now()
			}
			lease := f.leases[n%f.nodes]
			lease.Spec.RenewTime = new(metav1.NowMicro())
			lease, err := leases.Update(f.ctx, lease, metav1.UpdateOptions{})
			if err != nil {
				return err
			}
			latencies[i] = append(latencies[i], time.Since(from))
			f.wrote(n%f.nodes, lease)
		}
	})
	return slices.Concat(latencies...)
}

// keepListing lists one namespace after the other for one phase, ten a second. The function that it returns waits for the latencies.
func (f *fleet) keepListing() func() []time.Duration {
	done := make(chan []time.Duration, 1)
	f.running.Go(func() {
		var latencies []time.Duration
		tick := time.NewTicker(100 * time.Millisecond)
		defer tick.Stop()
		for n, began := 0, time.Now(); time.Since(began) < f.phase && f.ctx.Err() == nil; n++ {
			i := n % f.watchers
			latencies = append(latencies, f.list(namespaceName(i), f.objectsOf(i)))
			<-tick.C
		}
		done <- latencies
	})
	return func() []time.Duration { return <-done }
}

// list returns how long a consistent list of the objects takes, in one namespace or in all.
func (f *fleet) list(namespace string, want int) time.Duration {
	began := time.Now()
	// kube-system has objects of the API server's own.
	got, err := f.clients[0].CoreV1().ConfigMaps(namespace).List(f.ctx, metav1.ListOptions{FieldSelector: "metadata.namespace!=" + metav1.NamespaceSystem})
	took := time.Since(began)
	if err != nil {
		f.fail("a list: %v", err)
	} else if len(got.Items) != want {
		f.fail("a list has %d objects, want %d", len(got.Items), want)
	}
	return took
}

// objectsOf returns the number of objects in the namespace of client i.
func (f *fleet) objectsOf(i int) int { return (f.objects - i + f.watchers - 1) / f.watchers }

// listNamespaces lists all namespaces at once, listRounds times.
func (f *fleet) listNamespaces() {
	f.each(func(i int, _ *kubernetes.Clientset) error {
		for range listRounds {
			f.list(namespaceName(i), f.objectsOf(i))
		}
		return nil
	})
}

// listPages lists all objects in pages of 500, as kubectl does.
func listPages(t *testing.T, config *rest.Config, want int) {
	t.Helper()
	config.ContentType, config.DisableCompression = runtime.ContentTypeProtobuf, true
	client, err := kubernetes.NewForConfig(config)
	check(t, err)
	got := 0
	for options := (metav1.ListOptions{Limit: 500}); ; {
		page, err := client.CoreV1().ConfigMaps("").List(t.Context(), options)
		check(t, err)
		for i := range page.Items {
			if page.Items[i].Namespace != metav1.NamespaceSystem {
				got++
			}
		}
		if options.Continue = page.Continue; options.Continue == "" {
			break
		}
	}
	if got != want {
		t.Errorf("a paged list has %d objects, want %d", got, want)
	}
}
