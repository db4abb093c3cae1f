package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/server/peerapi"
)

// memoryRegistry is a discovery service in memory. It lists the newest registration first.
type memoryRegistry struct {
	mu       sync.Mutex
	count    string
	entries  []registration
	down     bool
	onCreate func() error // runs before a registration is added
}

func (m *memoryRegistry) with(change func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change()
}

func (m *memoryRegistry) add(id, value string) {
	m.entries = slices.Insert(m.entries, 0, registration{id, value, int64(len(m.entries))})
}

func (m *memoryRegistry) size(context.Context) (count string, _ error) {
	m.with(func() { count = m.count })
	return count, nil
}

func (m *memoryRegistry) list(context.Context) (entries []registration, _ int64, err error) {
	m.with(func() {
		if entries = slices.Clone(m.entries); m.down {
			err = errServiceDown
		}
	})
	return entries, 0, err
}

func (m *memoryRegistry) create(_ context.Context, id, value string) (err error) {
	m.with(func() {
		if m.onCreate != nil {
			err = m.onCreate()
		}
		if err == nil {
			m.add(id, value)
		}
	})
	return err
}

func (m *memoryRegistry) watch(ctx context.Context, _ int64) { <-ctx.Done() }
func (m *memoryRegistry) close()                             {}

func registrarA(service registry) *registrar {
	return &registrar{service: service, token: "hush", name: "a", urls: []string{peerA}, log: slog.New(slog.DiscardHandler)}
}

func TestRegistrationIsRefused(t *testing.T) {
	t.Parallel()
	own := registrarA(nil).id([]string{peerA})
	a, b, c := registration{id: own, value: "a=" + peerA}, registration{id: "b", value: "b=" + peerB}, registration{id: "c", value: "c=" + peerC}
	namesake := registration{id: "b", value: "a=" + peerB}
	for name, test := range map[string]struct {
		size           string
		before, racing []registration
		create         error
		down           bool
		want           error
		hint           string
	}{
		"full cluster":       {size: "2", before: []registration{b, c}, want: errClusterFull, hint: "member add"},
		"last place lost":    {size: "2", before: []registration{b}, racing: []registration{c}, want: errClusterFull, hint: "member add"},
		"wiped member":       {size: "2", before: []registration{a, b}, want: errDuplicateSelf, hint: "member remove"},
		"wiped only member":  {size: "1", before: []registration{a}, want: errDuplicateSelf, hint: "--data-dir"},
		"interrupted start":  {size: "2", before: []registration{a}, want: errDuplicateSelf, hint: "new discovery token"},
		"racing copy":        {size: "1", create: errDuplicateSelf, want: errDuplicateSelf, hint: "same --initial-advertise-peer-urls"},
		"name in use":        {size: "2", before: []registration{namesake}, want: errDuplicateName, hint: "--name"},
		"racing name":        {size: "2", racing: []registration{namesake}, want: errDuplicateName, hint: "new discovery token"},
		"two members in one": {size: "2", before: []registration{{id: "b", value: b.value + "," + c.value}}, want: errBadRegistration, hint: "new discovery token"},
		"size of zero":       {size: "0", want: errBadSize, hint: "_config/size"},
		"size too large":     {size: "100", want: errBadSize, hint: "_config/size"},
		"service down":       {size: "1", down: true, want: errServiceDown, hint: "has not registered"},
		"response lost":      {size: "1", create: errServiceDown, want: errServiceDown, hint: "not confirmed"},
	} {
		synctest.Test(t, func(t *testing.T) {
			service := &memoryRegistry{count: test.size, down: test.down}
			add := func(entries []registration) {
				for _, e := range entries {
					service.add(e.id, e.value)
				}
			}
			add(test.before)
			service.onCreate = func() error { add(test.racing); return test.create }
			found, err := registrarA(service).run(t.Context())
			if found != "" || !errors.Is(err, test.want) || !strings.Contains(fault.From(err).Hint, test.hint) {
				t.Errorf("%s: got %q, %#v; want %v with the hint %q", name, found, err, test.want, test.hint)
			}
			if test.racing == nil && len(service.entries) != len(test.before) {
				t.Errorf("%s: the refused member left a registration: %v", name, service.entries)
			}
		})
	}
}

func TestRegisteredMemberOutlastsOutageAndFollowsSize(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		service := &memoryRegistry{count: "2"}
		go func() {
			wait.For(t.Context(), time.Second)
			service.with(func() { service.down = true })
			wait.For(t.Context(), 10*JoinTimeout)
			service.with(func() { service.down, service.count = false, "3"; service.add("b", "b="+peerB) })
			wait.For(t.Context(), JoinTimeout)
			service.with(func() { service.add("c", "c="+peerC); service.add("d", "d=http://127.0.0.1:4") })
		}()
		if found, err := registrarA(service).run(t.Context()); err != nil || found != twoPeers+",c="+peerC {
			t.Errorf("got %q, %v; want the first three members", found, err)
		}
	})
}

func TestCanceledDiscoveryFindsNoCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if found, err := registrarA(&memoryRegistry{count: "2"}).run(ctx); found != "" || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %q, %v; want the context's error", found, err)
		}
	})
}

func TestRegisteredPeerOfAnotherClusterPreventsBootstrap(t *testing.T) {
	t.Parallel()
	for cluster, want := range map[uint64]error{7: nil, 8: errOtherCluster} {
		if err := (&etcdDiscovery{token: "hush"}).checkPeers(7, map[string]*peerapi.PeerStatus{peerB: {Cluster: cluster}}); !errors.Is(err, want) {
			t.Errorf("peer in cluster %d: got %v, want %v", cluster, err, want)
		}
	}
}

// describe returns all text of an error that is logged.
func describe(err error) string {
	if err == nil {
		return ""
	}
	return fmt.Sprint(err, ": ", fault.From(err).Hint)
}
