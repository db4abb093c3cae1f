//go:build kubernetes

package apiserver

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apiserver/pkg/apis/example"
	examplev1 "k8s.io/apiserver/pkg/apis/example/v1"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/cacher"
	"k8s.io/apiserver/pkg/storage/etcd3"
	"k8s.io/apiserver/pkg/storage/feature"
	suite "k8s.io/apiserver/pkg/storage/testing"
	"k8s.io/apiserver/pkg/storage/value"
	"k8s.io/utils/clock"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// What the storage suite takes for granted: the place of its objects, and how their stored values begin.
const (
	podPrefix   = "/pods/"
	valuePrefix = "test!"
)

var podResource = schema.GroupResource{Resource: "pods"}

func newPod() runtime.Object     { return &example.Pod{} }
func newPodList() runtime.Object { return &example.PodList{} }

// backend is the API server's storage layer over a store that runs as a process, with the hooks that the suite asks for.
type backend struct {
	storage.Interface
	client      *kubernetes.Client
	reads       *suite.KVRecorder
	lists       *suite.KubernetesRecorder
	codec       *faultyCodec
	prefixer    *suite.PrefixTransformer
	transformer *switchable
	reverseKey  storage.ReverseKeyFunc // identifies a deleted object in a watch without previous values
}

// newBackend connects to the store of a cluster.
func newBackend(t *testing.T, c *cluster) *backend {
	t.Helper()
	client, err := kubernetes.New(c.storeConfig())
	check(t, err)
	t.Cleanup(func() { client.Close() })
	b := &backend{client: client, lists: suite.NewKubernetesRecorder(client.Kubernetes), prefixer: suite.NewPrefixTransformer([]byte(valuePrefix), false), transformer: &switchable{}}
	b.reads = suite.NewKVRecorder(client.KV, b.lists)
	client.KV, client.Kubernetes = b.reads, b.lists
	b.transformer.set(b.prefixer)

	scheme := runtime.NewScheme()
	metav1.AddToGroupVersion(scheme, metav1.SchemeGroupVersion)
	check(t, errors.Join(example.AddToScheme(scheme), examplev1.AddToScheme(scheme)))
	b.codec = &faultyCodec{Codec: serializer.NewCodecFactory(scheme).LegacyCodec(examplev1.SchemeGroupVersion)}

	// What the layer has learnt about a store is kept in a variable of the process, and must not be believed of the next store.
	feature.DefaultFeatureSupportChecker = feature.NewDefaultFeatureSupportChecker()
	compactor := etcd3.NewCompactor(client.Client, 0, clock.RealClock{}, nil)
	t.Cleanup(compactor.Stop)
	leases := etcd3.NewDefaultLeaseManagerConfig()
	leases.ReuseDurationSeconds = 1 // the suite waits for keys to expire
	versioner := storage.APIObjectVersioner{}
	b.reverseKey = suite.PodReverseKeyFunc("/pods", true)
	reverseKey := func(key string) (name, namespace string, err error) { return b.reverseKey(key) }
	store, err := etcd3.New(client, compactor, b.codec, newPod, newPodList, reverseKey, "", podPrefix, podResource, b.transformer, leases, etcd3.NewDefaultDecoder(b.codec, versioner), versioner)
	check(t, err)
	t.Cleanup(store.Close)
	b.Interface = store
	testkit.Eventually(t, "the layer believes that the store reports progress", func() error {
		if !feature.DefaultFeatureSupportChecker.Supports(storage.RequestWatchProgress) {
			return errors.New("it does not")
		}
		return nil
	})
	return b
}

// cached puts the API server's watch cache before the layer.
func (b *backend) cached(t *testing.T) storage.Interface {
	t.Helper()
	cache, err := cacher.NewCacherFromConfig(cacher.Config{
		Storage: b.Interface, Versioner: b.Versioner(), GroupResource: podResource, ResourcePrefix: podPrefix, Codec: b.codec,
		NewFunc: newPod, NewListFunc: newPodList, GetAttrsFunc: storage.DefaultNamespaceScopedAttr, EventsHistoryWindow: cacher.DefaultEventFreshDuration,
		KeyFunc: func(o runtime.Object) (string, error) {
			return storage.NamespaceKeyFunc(podPrefix, o)
		},
	})
	check(t, err)
	t.Cleanup(cache.Stop)
	check(t, cache.Wait(t.Context()))
	both := cacher.NewCacheDelegator(cache, b.Interface)
	t.Cleanup(both.Stop)
	return both
}

// UnderlyingStorage implements suite.InterfaceWithPrefixTransformer.
func (b *backend) UnderlyingStorage() storage.Interface { return b.Interface }

// recordWatches records the watch requests that the layer makes from now on.
func (b *backend) recordWatches() *suite.WatchRecorder {
	recorder := suite.NewWatchRecorder(b.client.Watcher)
	b.client.Watcher = recorder
	return recorder
}

// UpdateTransformer implements suite.InterfaceWithTransformerOverride.
func (b *backend) UpdateTransformer(modify suite.TransformerModifier) func() {
	before := b.transformer.get()
	b.transformer.set(modify(before))
	return func() { b.transformer.set(before) }
}

// UpdatePrefixTransformer implements suite.InterfaceWithPrefixTransformer. The suite changes what it is given, so it gets a new one.
func (b *backend) UpdatePrefixTransformer(modify suite.PrefixTransformerModifier) func() {
	return b.UpdateTransformer(func(value.Transformer) value.Transformer {
		return modify(suite.NewPrefixTransformer([]byte(valuePrefix), false))
	})
}

// unreadable makes stored values fail to be transformed, or ends that.
func (b *backend) unreadable(on bool) {
	if on {
		b.transformer.set(refusing{b.prefixer})
	} else {
		b.transformer.set(b.prefixer)
	}
}

// wellStored reads a key past the layer: it has an object, without the resourceVersion, which is filled in when it is read.
func (b *backend) wellStored(ctx context.Context, t *testing.T, key string) {
	got, err := b.client.KV.Get(ctx, key)
	check(t, err)
	if len(got.Kvs) != 1 {
		t.Fatalf("the store has no %s", key)
	}
	plain, _, err := b.prefixer.TransformFromStorage(ctx, got.Kvs[0].Value, value.DefaultContext(key))
	check(t, err)
	var pod example.Pod
	check(t, runtime.DecodeInto(b.codec, plain, &pod))
	if pod.ResourceVersion != "" {
		t.Errorf("%s is stored with resourceVersion %q", key, pod.ResourceVersion)
	}
}

// advance makes a revision that concerns no object.
func (b *backend) advance(ctx context.Context, t *testing.T) int64 {
	put, err := b.client.KV.Put(ctx, "elsewhere", "")
	check(t, err)
	return put.Header.Revision
}

// compact compacts as another API server would, and waits until this layer has heard of it.
func (b *backend) compact(ctx context.Context, t *testing.T, resourceVersion string) {
	revision, err := strconv.ParseInt(resourceVersion, 10, 64)
	check(t, err)
	// API servers take turns by the version of a key. An attempt with the wrong one compacts nothing, and returns the right one.
	for turn, compacted := int64(0), int64(0); compacted != revision; {
		turn, _, compacted, err = etcd3.Compact(ctx, b.client.Client, turn, revision)
		check(t, err)
	}
	testkit.Eventually(t, "the compaction is heard of", func() error {
		if heard := b.CompactRevision(); heard != revision {
			return fmt.Errorf("revision %d, want %d", heard, revision)
		}
		return nil
	})
}

// frugal checks what a list has cost: each object is read once, and each page is twice as long as the one before.
// A store that says wrongly whether there is more causes other numbers.
func (b *backend) frugal(t *testing.T, page, objects uint64) {
	calls := uint64(1)
	for page > 0 && page*(1<<calls-1) < objects {
		calls++
	}
	if got := b.prefixer.GetReadsAndReset(); got != objects {
		t.Errorf("%d objects were read, want %d", got, objects)
	}
	if got := b.reads.GetReadsAndReset() + b.reads.GetStreamReadsAndReset(); got != calls {
		t.Errorf("the store was called %d times, want %d", got, calls)
	}
}

// keys lists the keys of all objects.
func (b *backend) keys(ctx context.Context) ([]string, error) {
	got, err := b.client.KV.Get(ctx, podPrefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil {
		return nil, err
	}
	var keys []string
	for _, kv := range got.Kvs {
		keys = append(keys, string(kv.Key))
	}
	return keys, nil
}

// switchable is a transformer that can be exchanged while the layer has it.
type switchable struct {
	current atomic.Pointer[value.Transformer]
}

func (s *switchable) get() value.Transformer  { return *s.current.Load() }
func (s *switchable) set(t value.Transformer) { s.current.Store(&t) }

// TransformFromStorage implements value.Transformer.
func (s *switchable) TransformFromStorage(ctx context.Context, data []byte, c value.Context) ([]byte, bool, error) {
	return s.get().TransformFromStorage(ctx, data, c)
}

// TransformToStorage implements value.Transformer.
func (s *switchable) TransformToStorage(ctx context.Context, data []byte, c value.Context) ([]byte, error) {
	return s.get().TransformToStorage(ctx, data, c)
}

var errDamaged = errors.New("bits flipped")

// refusing is a transformer that writes, but cannot read.
type refusing struct{ value.Transformer }

// TransformFromStorage implements value.Transformer.
func (refusing) TransformFromStorage(context.Context, []byte, value.Context) ([]byte, bool, error) {
	return nil, false, errDamaged
}

// corruption returns the error by which the layer knows a corrupt object. Its type is not exported, so the layer has to make it.
func corruption(ctx context.Context) error {
	_, _, err := etcd3.WithCorruptObjErrorHandlingTransformer(refusing{}).TransformFromStorage(ctx, nil, nil)
	return err
}

// faultyCodec decodes nothing while it is broken.
type faultyCodec struct {
	runtime.Codec
	broken atomic.Bool
}

// Decode implements runtime.Decoder.
func (c *faultyCodec) Decode(data []byte, defaults *schema.GroupVersionKind, into runtime.Object) (runtime.Object, *schema.GroupVersionKind, error) {
	if c.broken.Load() {
		return nil, nil, errDamaged
	}
	return c.Codec.Decode(data, defaults, into)
}
