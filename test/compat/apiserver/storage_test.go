//go:build kubernetes

package apiserver

import (
	"context"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/go-logr/logr"
	"k8s.io/apiserver/pkg/features"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/etcd3"
	"k8s.io/apiserver/pkg/storage/feature"
	suite "k8s.io/apiserver/pkg/storage/testing"
	gates "k8s.io/apiserver/pkg/util/feature"
	"k8s.io/component-base/featuregate"
	gatetesting "k8s.io/component-base/featuregate/testing"
	"k8s.io/klog/v2"
)

// storageCase is a way to call one of the suite's functions.
type storageCase struct {
	name    string // of the function
	variant string
	off     featuregate.Feature // a feature of Kubernetes that the function cannot do with
	flags   []string            // of the store
	run     func(context.Context, *testing.T, *backend)
}

// watchOfCompactions begins with a read, at a moment of its own, which a function that counts reads would count.
const watchOfCompactions = features.ListFromCacheSnapshot

var quickProgress = []string{"--watch-progress-notify-interval=1s"}

func nameOf(function any) string {
	return path.Ext(runtime.FuncForPC(reflect.ValueOf(function).Pointer()).Name())[1:]
}

func plain(f func(context.Context, *testing.T, storage.Interface)) storageCase {
	return storageCase{name: nameOf(f), run: func(ctx context.Context, t *testing.T, b *backend) { f(ctx, t, b) }}
}

func transforming(f func(context.Context, *testing.T, suite.InterfaceWithPrefixTransformer)) storageCase {
	return storageCase{name: nameOf(f), run: func(ctx context.Context, t *testing.T, b *backend) { f(ctx, t, b) }}
}

var storageCases = []storageCase{
	plain(suite.RunTestCreateWithTTL),
	plain(suite.RunTestCreateWithKeyExist),
	plain(suite.RunTestUnconditionalDelete),
	plain(suite.RunTestConditionalDelete),
	plain(suite.RunTestDeleteWithSuggestion),
	plain(suite.RunTestDeleteWithSuggestionAndConflict),
	plain(suite.RunTestDeleteWithConflict),
	plain(suite.RunTestDeleteWithSuggestionOfDeletedObject),
	plain(suite.RunTestValidateDeletionWithSuggestion),
	plain(suite.RunTestValidateDeletionWithOnlySuggestionValid),
	plain(suite.RunTestPreconditionalDeleteWithSuggestion),
	plain(suite.RunTestPreconditionalDeleteWithOnlySuggestionPass),
	plain(suite.RunTestGetListRecursivePrefix),
	plain(suite.RunTestGuaranteedUpdateWithTTL),
	plain(suite.RunTestGuaranteedUpdateWithConflict),
	plain(suite.RunTestGuaranteedUpdateWithSuggestionAndConflict),
	plain(suite.RunTestListPaging),
	plain(suite.RunTestNamespaceScopedList),
	plain(suite.RunTestKeySchema),
	plain(suite.RunTestWatch),
	plain(suite.RunTestDeleteTriggerWatch),
	plain(suite.RunTestWatchFromNonZero),
	plain(suite.RunTestDelayedWatchDelivery),
	plain(suite.RunTestWatchContextCancel),
	plain(suite.RunTestWatcherTimeout),
	plain(suite.RunTestWatchInitializationSignal),
	plain(suite.RunTestClusterScopedWatch),
	plain(suite.RunTestNamespaceScopedWatch),
	plain(suite.RunSendInitialEventsBackwardCompatibility),
	plain(suite.RunWatchSemantics),
	plain(suite.RunWatchSemanticInitialEventsExtended),
	plain(suite.RunWatchListMatchSingle),
	transforming(suite.RunTestListResourceVersionMatch),
	transforming(suite.RunTestGuaranteedUpdateChecksStoredData),
	transforming(suite.RunTestTransformationFailure),
	transforming(suite.RunTestWatchError),
	transforming(suite.RunWatchErrorIsBlockingFurtherEvents),
	{name: "RunTestCreate", run: func(ctx context.Context, t *testing.T, b *backend) {
		suite.RunTestCreate(ctx, t, b, b.wellStored)
	}},
	{name: "RunTestGet", run: func(ctx context.Context, t *testing.T, b *backend) {
		suite.RunTestGet(ctx, t, b, b.advance)
	}},
	{name: "RunTestDeleteOnce", run: func(ctx context.Context, t *testing.T, b *backend) {
		suite.RunTestDeleteOnce(ctx, t, b, "", b.codec)
	}},
	{name: "RunTestUpdateOnce", run: func(ctx context.Context, t *testing.T, b *backend) {
		suite.RunTestUpdateOnce(ctx, t, b, "", b.codec)
	}},
	{name: "RunTestOptimisticConcurrency", run: func(ctx context.Context, t *testing.T, b *backend) {
		suite.RunTestOptimisticConcurrency(ctx, t, b, false, b.lists)
	}},
	{name: "RunTestGuaranteedUpdate", run: func(ctx context.Context, t *testing.T, b *backend) {
		suite.RunTestGuaranteedUpdate(ctx, t, b, b.wellStored)
	}},
	{name: "RunTestDeleteWithConflictAndMissingExpectedTransformOrDecodeError", run: func(ctx context.Context, t *testing.T, b *backend) {
		suite.RunTestDeleteWithConflictAndMissingExpectedTransformOrDecodeError(ctx, t, b, b.codec.broken.Store)
	}},
	{name: "RunTestDeleteExpectedTransformOrDecodeError", variant: "codec", run: func(ctx context.Context, t *testing.T, b *backend) {
		suite.RunTestDeleteExpectedTransformOrDecodeError(ctx, t, b, b.codec.broken.Store)
	}},
	{name: "RunTestDeleteExpectedTransformOrDecodeError", variant: "transformer", run: func(ctx context.Context, t *testing.T, b *backend) {
		suite.RunTestDeleteExpectedTransformOrDecodeError(ctx, t, b, b.unreadable)
	}},
	{name: "RunTestDeleteWithSuggestionAndMissingExpectedTransformOrDecodeError", run: func(ctx context.Context, t *testing.T, b *backend) {
		suite.RunTestDeleteWithSuggestionAndMissingExpectedTransformOrDecodeError(ctx, t, b)
	}},
	{name: "RunTestList", run: func(ctx context.Context, t *testing.T, b *backend) {
		suite.RunTestList(ctx, t, b, b.compact, false, b.lists)
	}},
	{name: "RunTestConsistentList", run: func(ctx context.Context, t *testing.T, b *backend) {
		suite.RunTestConsistentList(ctx, t, b, b.advance, false, true, false)
	}},
	{name: "RunTestGetListNonRecursive", run: func(ctx context.Context, t *testing.T, b *backend) {
		suite.RunTestGetListNonRecursive(ctx, t, b.advance, b)
	}},
	{name: "RunTestGetListWithErrorAggregation", run: func(ctx context.Context, t *testing.T, b *backend) {
		b.Interface = etcd3.NewStoreWithUnsafeCorruptObjectDeletion(b.Interface, podResource)
		suite.RunTestGetListWithErrorAggregation(ctx, t, b, corruption(ctx))
	}},
	{name: "RunTestGetListWithoutErrorAggregation", off: features.AllowUnsafeMalformedObjectDeletion, run: func(ctx context.Context, t *testing.T, b *backend) {
		suite.RunTestGetListWithoutErrorAggregation(ctx, t, b, corruption(ctx))
	}},
	{name: "RunTestListContinuation", off: watchOfCompactions, run: func(ctx context.Context, t *testing.T, b *backend) {
		suite.RunTestListContinuation(ctx, t, b, b.frugal)
	}},
	{name: "RunTestListPaginationRareObject", off: watchOfCompactions, run: func(ctx context.Context, t *testing.T, b *backend) {
		suite.RunTestListPaginationRareObject(ctx, t, b, b.frugal)
	}},
	{name: "RunTestListContinuationWithFilter", off: watchOfCompactions, run: func(ctx context.Context, t *testing.T, b *backend) {
		suite.RunTestListContinuationWithFilter(ctx, t, b, b.frugal)
	}},
	{name: "RunTestListInconsistentContinuation", run: func(ctx context.Context, t *testing.T, b *backend) {
		suite.RunTestListInconsistentContinuation(ctx, t, b, b.compact)
	}},
	{name: "RunTestCompactRevision", run: func(ctx context.Context, t *testing.T, b *backend) {
		suite.RunTestCompactRevision(ctx, t, b, b.advance, b.compact)
	}},
	{name: "RunTestStats", variant: "count", run: func(ctx context.Context, t *testing.T, b *backend) {
		suite.RunTestStats(ctx, t, b, b.codec, b.transformer, false)
	}},
	{name: "RunTestStats", variant: "size", run: func(ctx context.Context, t *testing.T, b *backend) {
		check(t, b.EnableResourceSizeEstimation(b.keys))
		suite.RunTestStats(ctx, t, b, b.codec, b.transformer, true)
	}},
	{name: "RunTestWatchFromZero", run: func(ctx context.Context, t *testing.T, b *backend) {
		suite.RunTestWatchFromZero(ctx, t, b, b.compact)
	}},
	{name: "RunTestWatchDeleteEventObjectHaveLatestRV", variant: "with previous values", run: func(ctx context.Context, t *testing.T, b *backend) {
		suite.RunTestWatchDeleteEventObjectHaveLatestRV(ctx, t, b, true, false, nil)
	}},
	{name: "RunTestWatchDeleteEventObjectHaveLatestRV", variant: "without previous values", run: func(ctx context.Context, t *testing.T, b *backend) {
		suite.RunTestWatchDeleteEventObjectHaveLatestRV(ctx, t, b, true, true, b.recordWatches())
	}},
	{name: "RunTestWatchWithoutPrevKVReverseError", run: func(ctx context.Context, t *testing.T, b *backend) {
		b.reverseKey = func(string) (name, namespace string, err error) { return "", "", errDamaged }
		suite.RunTestWatchWithoutPrevKVReverseError(ctx, t, b, errDamaged)
	}},
	{name: "RunTestWatchMultiKeyTransaction", run: func(ctx context.Context, t *testing.T, b *backend) {
		suite.RunTestWatchMultiKeyTransaction(ctx, t, b, b.client.Client)
	}},
	{name: "RunTestWatchResync", run: func(ctx context.Context, t *testing.T, b *backend) {
		suite.RunTestWatchResync(ctx, t, b, false, false, b.compact, nil, nil)
	}},
	{name: "RunTestWatchWithUnsafeDelete", run: func(ctx context.Context, t *testing.T, b *backend) {
		suite.RunTestWatchWithUnsafeDelete(ctx, t, b, corruption(ctx))
	}},
	{name: "RunOptionalTestProgressNotify", flags: quickProgress, run: func(ctx context.Context, t *testing.T, b *backend) {
		suite.RunOptionalTestProgressNotify(ctx, t, b, b.advance)
	}},
	{name: "RunTestWatchDispatchBookmarkEvents", flags: quickProgress, run: func(ctx context.Context, t *testing.T, b *backend) {
		suite.RunTestWatchDispatchBookmarkEvents(ctx, t, b, false)
	}},
	{name: "RunTestOptionalWatchBookmarksWithCorrectResourceVersion", run: func(ctx context.Context, t *testing.T, b *backend) {
		// Only the watch cache makes the bookmarks that it waits for.
		suite.RunTestOptionalWatchBookmarksWithCorrectResourceVersion(ctx, t, b.cached(t))
	}},
}

// TestStorage runs the tests that Kubernetes exports for implementations of its storage, each on a new store.
// It does so twice: with lists read by RangeStream, and in pages, as API servers before 1.37 read them.
func TestStorage(t *testing.T) {
	klog.SetLogger(logr.Discard()) // the layer logs the errors that the suite provokes
	exported := storageFunctions(t)
	table := "| store | lists | passed | failed | skipped | not run | of |\n|---|---|---|---|---|---|---|\n"
	for _, store := range stores() {
		for _, lists := range []string{"streamed", "paged"} {
			outcomes := map[string]string{}
			t.Run(store+"/"+lists, func(t *testing.T) {
				gatetesting.SetFeatureGateDuringTest(t, gates.DefaultFeatureGate, features.EtcdRangeStream, lists == "streamed")
				for _, s := range storageCases {
					t.Run(strings.TrimSpace(s.name+" "+s.variant), func(t *testing.T) {
						t.Cleanup(func() { // after the subtests that run in parallel
							switch {
							case t.Failed():
								outcomes[s.name] = "failed"
							case outcomes[s.name] == "failed": // in another variant
							case t.Skipped():
								outcomes[s.name] = "skipped"
							default:
								outcomes[s.name] = "passed"
							}
						})
						s.on(t, store)
					})
				}
			})
			counts := map[string]int{}
			for _, name := range exported {
				counts[outcomes[name]]++
			}
			table += fmt.Sprintf("| %s | %s | %d | %d | %d | %d | %d |\n", store, lists, counts["passed"], counts["failed"], counts["skipped"], counts[""], len(exported))
		}
	}
	fmt.Print("\n", table, "\n")
	for _, name := range exported {
		if !slices.ContainsFunc(storageCases, func(s storageCase) bool { return s.name == name }) {
			t.Errorf("the suite has %s, which nothing here calls", name)
		}
	}
}

func (s storageCase) on(t *testing.T, store string) {
	if s.off != "" {
		gatetesting.SetFeatureGateDuringTest(t, gates.DefaultFeatureGate, s.off, false)
	}
	c := newCluster(t)
	c.startStore(store, "data", s.flags...)
	s.run(t.Context(), t, newBackend(t, c))
	if !feature.DefaultFeatureSupportChecker.Supports(storage.RangeStream) {
		t.Error("the layer has given up RangeStream, and has read pages instead")
	}
}

// storageFunctions returns the names of the suite's tests, from its source, so that those of a later version are not left out unnoticed.
func storageFunctions(t *testing.T) (names []string) {
	t.Helper()
	dir := run(t, "go", "list", "-f", "{{.Dir}}", reflect.TypeFor[suite.PrefixTransformer]().PkgPath())
	files, err := filepath.Glob(filepath.Join(strings.TrimSpace(dir), "*.go"))
	check(t, err)
	declaration := regexp.MustCompile(`(?m)^func (Run\w+)\(`)
	for _, file := range files {
		text, err := os.ReadFile(file)
		check(t, err)
		for _, found := range declaration.FindAllStringSubmatch(string(text), -1) {
			if !strings.HasPrefix(found[1], "RunBenchmark") {
				names = append(names, found[1])
			}
		}
	}
	if len(names) == 0 {
		t.Fatalf("no tests in %s", dir)
	}
	return names
}
