//go:build kubernetes

package apiserver

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/dynamic/dynamicinformer"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// kind is what a writer writes: objects with one text that changes.
type kind struct {
	resource string
	text     []string // the field that has it
	rest     map[string]any
}

var kinds = []kind{
	{"configmaps", []string{"data", "text"}, nil},
	{"secrets", []string{"data", "text"}, nil}, // encrypted by the API server
	{"events", []string{"message"}, map[string]any{"involvedObject": map[string]any{"kind": "Pod", "name": "p", "namespace": "default"}}}, // they have leases
}

func (k kind) of(c dynamic.Interface) dynamic.ResourceInterface {
	return c.Resource(corev1.SchemeGroupVersion.WithResource(k.resource)).Namespace("default")
}

func (k kind) object(name, text string) *unstructured.Unstructured {
	o := &unstructured.Unstructured{Object: maps.Clone(k.rest)}
	if o.Object == nil {
		o.Object = map[string]any{}
	}
	singular := map[string]string{"configmaps": "ConfigMap", "secrets": "Secret", "events": "Event"}
	o.SetAPIVersion("v1")
	o.SetKind(singular[k.resource])
	o.SetName(name)
	k.set(o, text)
	return o
}

func (k kind) set(o *unstructured.Unstructured, text string) {
	if err := unstructured.SetNestedField(o.Object, text, k.text...); err != nil {
		panic(err) // the test's own object
	}
}

// sum is what two readers of an object have to agree on.
func (k kind) sum(o *unstructured.Unstructured) string {
	text, _, err := unstructured.NestedString(o.Object, k.text...)
	return fmt.Sprint(o.GetUID(), " at ", o.GetResourceVersion(), " ", text, err)
}

// ledger has what the API server has acknowledged.
type ledger struct {
	t       *testing.T
	mu      sync.Mutex
	objects map[string]map[string]string // resource -> name -> sum
	writes  map[string][]int64           // resource -> resourceVersions of its writes
	times   []time.Time                  // of acknowledgements
	highest int64                        // resourceVersion that a client has been told
}

func newLedger(t *testing.T) *ledger {
	l := &ledger{t: t, objects: map[string]map[string]string{}, writes: map[string][]int64{}}
	for _, k := range kinds {
		l.objects[k.resource] = map[string]string{}
	}
	return l
}

func (l *ledger) seen() int64 { l.mu.Lock(); defer l.mu.Unlock(); return l.highest }

func (l *ledger) count() (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, names := range l.objects {
		n += len(names)
	}
	return n
}

// told checks a resourceVersion that came with an answer to a request, before which least had been told.
func (l *ledger) told(what, version string, least int64) int64 {
	rv, err := strconv.ParseInt(version, 10, 64)
	if err != nil || rv < least {
		l.t.Errorf("%s has resourceVersion %q, after %d", what, version, least)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.highest = max(l.highest, rv)
	return rv
}

func (l *ledger) wrote(k kind, o *unstructured.Unstructured, least int64) {
	rv := l.told(k.resource+"/"+o.GetName(), o.GetResourceVersion(), least+1)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.objects[k.resource][o.GetName()] = k.sum(o)
	l.writes[k.resource] = append(l.writes[k.resource], rv)
	l.times = append(l.times, time.Now())
}

func (l *ledger) deleted(k kind, name string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.objects[k.resource], name)
	l.times = append(l.times, time.Now())
}

// pause is the longest time after a moment in which nothing was acknowledged.
func (l *ledger) pause(from time.Time) (longest time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	last := from
	for _, at := range l.times {
		if at.After(from) {
			longest, last = max(longest, at.Sub(last)), at
		}
	}
	return longest
}

// clients work all the time, whether the API server is there or not.
type clients struct {
	*ledger
	config  *rest.Config
	api     dynamic.Interface
	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup
	hold    sync.RWMutex // writers have it for reading while they write

	watchers  []*watcher
	informers dynamicinformer.DynamicSharedInformerFactory
	leaders   atomic.Int32
	elections atomic.Int32
}

// startClients starts writers, watchers, informers, candidates for a lease, and a reader.
func startClients(t *testing.T, config *rest.Config) *clients {
	t.Helper()
	c := &clients{ledger: newLedger(t), config: config}
	var err error
	c.api, err = dynamic.NewForConfig(config)
	check(t, err)
	c.ctx, c.cancel = context.WithCancel(t.Context())
	t.Cleanup(func() { c.cancel(); c.running.Wait() })
	c.informers = dynamicinformer.NewFilteredDynamicSharedInformerFactory(c.api, 0, "default", nil)
	for _, k := range kinds {
		w := &watcher{kind: k, l: c.ledger, have: map[string]string{}, seen: map[int64]bool{}}
		c.watchers = append(c.watchers, w)
		c.running.Go(func() { w.run(c.ctx, k.of(c.api)) })
		c.informers.ForResource(corev1.SchemeGroupVersion.WithResource(k.resource)).Informer()
		for i := range 2 {
			c.running.Go(func() { c.write(k, i) })
		}
	}
	c.informers.Start(c.ctx.Done())
	for i := range 2 {
		c.running.Go(func() { c.elect(strconv.Itoa(i)) })
		c.running.Go(func() { c.apply(strconv.Itoa(i)) })
	}
	c.running.Go(c.read)
	return c
}

// brief is how long a client waits before it repeats a request that has failed.
const brief = 10 * time.Millisecond

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// insist repeats a request until its outcome is known. refused is the answer that a second attempt gets if the first one was carried out
// without an answer; then done looks whether it was.
func (c *clients) insist(what string, try func(context.Context) error, refused func(error) bool, done func(context.Context) (bool, error)) {
	unknown := false
	for {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(c.ctx), 5*time.Second)
		err := try(ctx)
		if refused(err) {
			ok := false
			if ok, err = done(ctx); err == nil && (!ok || !unknown) {
				c.t.Errorf("%s: somebody else has done that: %v", what, err)
			}
		}
		cancel()
		if err == nil {
			return
		}
		if c.t.Context().Err() != nil {
			return
		}
		unknown = true
		sleep(c.ctx, brief)
	}
}

// write creates, changes and deletes objects of its own until the clients end.
func (c *clients) write(k kind, writer int) {
	objects := k.of(c.api)
	var own []*unstructured.Unstructured
	for n := 0; c.ctx.Err() == nil; n++ {
		c.hold.RLock()
		least, text := c.seen(), b64(fmt.Sprint(k.resource, writer, n))
		var got *unstructured.Unstructured
		switch {
		case n%10 < 6 || len(own) == 0:
			name := fmt.Sprintf("w%d-%06d", writer, n)
			c.insist("creating "+name, func(ctx context.Context) (err error) {
				got, err = objects.Create(ctx, k.object(name, text), metav1.CreateOptions{})
				return err
			}, apierrors.IsAlreadyExists, c.same(k, name, text, &got))
			if got != nil {
				own = append(own, got)
			}
		case n%10 < 9:
			i := n * 7 % len(own)
			changed := own[i].DeepCopy()
			k.set(changed, text)
			c.insist("changing "+changed.GetName(), func(ctx context.Context) (err error) {
				got, err = objects.Update(ctx, changed, metav1.UpdateOptions{}) // only if nobody has changed it
				return err
			}, apierrors.IsConflict, c.same(k, changed.GetName(), text, &got))
			if got != nil {
				own[i] = got
			}
		default:
			i := n * 7 % len(own)
			name, uid := own[i].GetName(), own[i].GetUID()
			c.insist("deleting "+name, func(ctx context.Context) error {
				return objects.Delete(ctx, name, metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &uid}})
			}, apierrors.IsNotFound, func(context.Context) (bool, error) { return true, nil })
			own = slices.Delete(own, i, i+1)
			c.deleted(k, name)
		}
		if got != nil {
			c.wrote(k, got, least)
		}
		c.hold.RUnlock()
	}
}

// same returns a function that looks whether an object has the text that a request gave it.
func (c *clients) same(k kind, name, text string, got **unstructured.Unstructured) func(context.Context) (bool, error) {
	return func(ctx context.Context) (bool, error) {
		o, err := k.of(c.api).Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return false, err
		}
		*got = o
		has, _, err := unstructured.NestedString(o.Object, k.text...)
		return has == text, err
	}
}

// apply is one of two managers that own a field each of one object (server-side apply). A field that its manager leaves out goes away,
// and the other's stays.
func (c *clients) apply(manager string) {
	k, n := kinds[0], 0
	for ; c.ctx.Err() == nil; n++ {
		o := k.object("shared", "both")
		own, other := fmt.Sprint("of-", manager, "-", n%2), fmt.Sprint("of-", manager, "-", (n+1)%2)
		if err := unstructured.SetNestedField(o.Object, strconv.Itoa(n), "data", own); err != nil {
			panic(err) // the test's own object
		}
		var got *unstructured.Unstructured
		c.insist("applying", func(ctx context.Context) (err error) {
			got, err = k.of(c.api).Apply(ctx, "shared", o, metav1.ApplyOptions{FieldManager: "manager-" + manager})
			return err
		}, func(error) bool { return false }, nil)
		if got == nil {
			return
		}
		data, _, err := unstructured.NestedStringMap(got.Object, "data")
		if _, there := data[other]; err != nil || there || data[own] != strconv.Itoa(n) {
			c.t.Errorf("manager %s has applied %s=%d, and the object has %v (%v)", manager, own, n, data, err)
		}
		sleep(c.ctx, 100*time.Millisecond)
	}
}

// elect is a candidate for a lease, with the times of Kubernetes' own controllers.
func (c *clients) elect(name string) {
	set, err := kubernetes.NewForConfig(c.config)
	if err != nil {
		c.t.Error(err)
		return
	}
	for c.ctx.Err() == nil {
		leaderelection.RunOrDie(c.ctx, leaderelection.LeaderElectionConfig{
			Lock: &resourcelock.LeaseLock{
				LeaseMeta: metav1.ObjectMeta{Namespace: "default", Name: "controller"}, Client: set.CoordinationV1(),
				LockConfig: resourcelock.ResourceLockConfig{Identity: name},
			},
			LeaseDuration: 15 * time.Second, RenewDeadline: 10 * time.Second, RetryPeriod: 2 * time.Second,
			Callbacks: leaderelection.LeaderCallbacks{
				OnStartedLeading: func(ctx context.Context) {
					c.elections.Add(1)
					if c.leaders.Add(1) > 1 {
						c.t.Error("two candidates hold the lease")
					}
					<-ctx.Done()
					c.leaders.Add(-1)
				},
				OnStoppedLeading: func() {},
			},
		})
	}
}

// read asks for lists, whose resourceVersions never go back.
func (c *clients) read() {
	for c.ctx.Err() == nil {
		least := c.seen()
		list, err := kinds[0].of(c.api).List(c.ctx, metav1.ListOptions{Limit: 1})
		if err == nil {
			c.told("a list", list.GetResourceVersion(), least)
		}
		sleep(c.ctx, brief)
	}
}

// watcher watches one kind of objects, from the last resourceVersion that it has seen. Where it is told that this one is too old, it lists.
type watcher struct {
	kind kind
	l    *ledger

	mu      sync.Mutex
	have    map[string]string // name -> sum
	seen    map[int64]bool
	skipped [][2]int64 // resourceVersions between two lists
	last    int64
	resumed int // watches that went on after a break
}

func (w *watcher) run(ctx context.Context, objects dynamic.ResourceInterface) {
	for fresh := true; ctx.Err() == nil; sleep(ctx, brief) {
		if fresh {
			if err := w.list(ctx, objects); err != nil {
				continue
			}
		}
		changes, err := objects.Watch(ctx, metav1.ListOptions{ResourceVersion: strconv.FormatInt(w.at(), 10), AllowWatchBookmarks: true})
		if err == nil {
			err = w.follow(changes, !fresh)
		}
		fresh = apierrors.IsResourceExpired(err) || apierrors.IsGone(err)
	}
}

func (w *watcher) at() int64 { w.mu.Lock(); defer w.mu.Unlock(); return w.last }

func (w *watcher) list(ctx context.Context, objects dynamic.ResourceInterface) error {
	list, err := objects.List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	rv := w.l.told("a list of a watcher", list.GetResourceVersion(), w.last)
	w.skipped = append(w.skipped, [2]int64{w.last, rv})
	w.last = rv
	clear(w.have)
	for i := range list.Items {
		w.have[list.Items[i].GetName()] = w.kind.sum(&list.Items[i])
	}
	return nil
}

func (w *watcher) follow(changes watch.Interface, again bool) error {
	defer changes.Stop()
	for e := range changes.ResultChan() {
		if e.Type == watch.Error {
			return apierrors.FromObject(e.Object)
		}
		o, ok := e.Object.(*unstructured.Unstructured)
		if !ok {
			return errors.New("no object")
		}
		w.mu.Lock()
		rv := w.l.told("an event of "+w.kind.resource, o.GetResourceVersion(), w.last)
		if e.Type != watch.Bookmark && rv == w.last {
			w.l.t.Errorf("%s came twice, at %d", o.GetName(), rv)
		}
		if again {
			w.resumed++
		}
		again, w.last = false, rv
		switch e.Type {
		case watch.Added, watch.Modified:
			w.seen[rv] = true
			w.have[o.GetName()] = w.kind.sum(o)
		case watch.Deleted:
			delete(w.have, o.GetName())
		}
		w.mu.Unlock()
	}
	return nil
}

// missed counts the writes of others that it was not told of.
func (w *watcher) missed(writes []int64) (n int) {
	for _, rv := range writes {
		if !w.seen[rv] && !slices.ContainsFunc(w.skipped, func(s [2]int64) bool { return s[0] < rv && rv <= s[1] }) {
			n++
		}
	}
	return n
}

// compare stops the writers for a moment and holds the API server, the watchers and the informers against what was acknowledged.
func (c *clients) compare(t *testing.T, when string) {
	t.Helper()
	c.hold.Lock()
	defer c.hold.Unlock()
	for i, k := range kinds {
		got := map[string]string{}
		list, err := k.of(c.api).List(t.Context(), metav1.ListOptions{})
		check(t, err)
		for i := range list.Items {
			if name := list.Items[i].GetName(); name != "shared" {
				got[name] = k.sum(&list.Items[i])
			}
		}
		want := c.objects[k.resource]
		same(t, when+": "+k.resource, got, want)

		w := c.watchers[i]
		informer := c.informers.ForResource(corev1.SchemeGroupVersion.WithResource(k.resource)).Informer()
		testkit.Eventually(t, when+": the watcher and the informer of "+k.resource+" are current", func() error {
			w.mu.Lock()
			defer w.mu.Unlock()
			seen := maps.Clone(w.have)
			delete(seen, "shared")
			if !maps.Equal(seen, want) {
				return fmt.Errorf("the watcher has other objects: %d, want %d", len(seen), len(want))
			}
			if n := w.missed(c.writes[k.resource]); n > 0 {
				return fmt.Errorf("the watcher has missed %d of %d writes", n, len(c.writes[k.resource]))
			}
			return k.informed(informer.GetStore(), want)
		})
		t.Logf("%s: %d %s, %d writes; the watch went on %d times and began anew %d times", when, len(want), k.resource, len(c.writes[k.resource]), w.resumed, len(w.skipped)-1)
	}
}

// informed holds the store of an informer against what was acknowledged.
func (k kind) informed(store cache.Store, want map[string]string) error {
	n := 0
	for _, item := range store.List() {
		o, ok := item.(*unstructured.Unstructured)
		if !ok {
			return errors.New("no object")
		}
		if o.GetName() == "shared" {
			continue
		}
		if n++; want[o.GetName()] != k.sum(o) {
			return fmt.Errorf("the informer has %s as %s, want %s", o.GetName(), k.sum(o), want[o.GetName()])
		}
	}
	if n != len(want) {
		return fmt.Errorf("the informer has %d objects, want %d", n, len(want))
	}
	return nil
}

func same(t *testing.T, what string, got, want map[string]string) {
	t.Helper()
	lost, other := 0, 0
	for name, sum := range want {
		if got[name] == "" {
			lost++
		} else if got[name] != sum {
			other++
		}
	}
	if lost+other > 0 || len(got) != len(want) {
		t.Errorf("%s: there are %d, want %d; %d are lost, %d are different", what, len(got), len(want), lost, other)
	}
}
