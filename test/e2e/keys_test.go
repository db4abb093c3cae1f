package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// longKeysTest skips a test unless `make test-keys` runs it.
func longKeysTest(t *testing.T) {
	t.Helper()
	if os.Getenv("HOLDFAST_KEYS") == "" {
		t.Skip("make test-keys")
	}
	t.Parallel()
}

// loaded is a cluster in which each member has a client that writes and reads all the time. A
// request fails the test unless its member has exited.
type loaded struct {
	*testCluster
	web     *http.Client
	serving []atomic.Pointer[testkit.Process] // nil while a member is starting

	mu    sync.Mutex
	acked map[string]bool // keys, each of which has itself as its value
	count []int           // of acknowledged writes, by member
}

// loadPrefix begins the keys and values that the clients write.
const loadPrefix = "plaintext-of-a-client/"

// newLoaded starts the clients of a cluster.
func newLoaded(s *testCluster) *loaded {
	config, _ := s.issue("admin", "clients")
	l := &loaded{
		testCluster: s, web: &http.Client{Transport: &http.Transport{TLSClientConfig: config}, Timeout: time.Minute},
		serving: make([]atomic.Pointer[testkit.Process], len(s.Members)), acked: map[string]bool{}, count: make([]int, len(s.Members)),
	}
	var clients sync.WaitGroup
	for i, p := range s.Members {
		l.serving[i].Store(p.Process)
		clients.Go(func() { l.use(s.t.Context(), i) })
	}
	s.t.Cleanup(clients.Wait)
	l.awaitWrites(l.all()...)
	return l
}

func (l *loaded) all() (members []int) {
	for i := range l.serving {
		members = append(members, i)
	}
	return members
}

// use is the client of member i.
func (l *loaded) use(ctx context.Context, i int) {
	for n := 0; ctx.Err() == nil; n++ {
		if p := l.serving[i].Load(); p != nil {
			if err := l.writeAndRead(i, fmt.Sprint(loadPrefix, i, "/", n)); err != nil {
				select {
				case <-p.Done():
				case <-ctx.Done():
				case <-time.After(3 * time.Second):
					l.t.Errorf("a request to the running member %d failed: %v\n%s", i, err, p.Log.Tail())
				}
			}
		}
		<-time.After(100 * time.Millisecond)
	}
}

type keyValues struct{ KVs []struct{ Key, Value []byte } }

func (l *loaded) writeAndRead(i int, key string) error {
	if err := l.post(i, "/v3/kv/put", map[string][]byte{"key": []byte(key), "value": []byte(key)}, new(any)); err != nil {
		return err
	}
	l.mu.Lock()
	l.acked[key] = true
	l.count[i]++
	l.mu.Unlock()
	var got keyValues
	if err := l.post(i, "/v3/kv/range", map[string][]byte{"key": []byte(key)}, &got); err != nil {
		return err
	}
	if len(got.KVs) != 1 || string(got.KVs[0].Value) != key {
		l.t.Errorf("member %d returns %q for the acknowledged key %s", i, got.KVs, key)
	}
	return nil
}

// post sends one request to member i, and never repeats it.
func (l *loaded) post(i int, path string, request, answer any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	response, err := l.web.Post(l.Members[i].URL(clustertest.Client)+path, "application/json", bytes.NewReader(body))
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if body, err = io.ReadAll(response.Body); err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s: %s", path, response.Status, body)
	}
	return json.Unmarshal(body, answer)
}

// awaitWrites waits until each of the members has acknowledged two more writes.
func (l *loaded) awaitWrites(members ...int) {
	l.t.Helper()
	counts := func() []int {
		l.mu.Lock()
		defer l.mu.Unlock()
		return slices.Clone(l.count)
	}
	before := counts()
	for _, i := range members {
		testkit.Eventually(l.t, "writes continue", func() error {
			if counts()[i] < before[i]+2 {
				return fmt.Errorf("member %d acknowledges none:\n%s", i, l.Members[i].Log.Tail())
			}
			return nil
		})
	}
}

// nothingLost checks that the members have every acknowledged write, and intact files and audit
// logs.
func (l *loaded) nothingLost(members ...int) {
	l.t.Helper()
	for _, i := range members {
		l.mu.Lock()
		missing := maps.Clone(l.acked)
		l.mu.Unlock()
		var got keyValues
		check(l.t, l.post(i, "/v3/kv/range", map[string][]byte{"key": []byte(loadPrefix), "range_end": []byte(loadPrefix + "~")}, &got))
		for _, kv := range got.KVs {
			if bytes.Equal(kv.Key, kv.Value) {
				delete(missing, string(kv.Key))
			}
		}
		if len(missing) > 0 {
			l.t.Fatalf("member %d has lost %d acknowledged writes", i, len(missing))
		}
		l.Must("audit", "verify", l.at(i))
		l.Must("seal", "verify", l.at(i))
	}
}

// at returns the flag that directs a command to member i.
func (l *loaded) at(i int) string { return "--endpoints=" + l.Members[i].URL(clustertest.Client) }

// relaunch kills member i if it runs, and starts it again without waiting.
func (l *loaded) relaunch(i int) *testkit.Process {
	l.Members[i].Kill()
	l.serving[i].Store(nil)
	l.Members[i].Launch()
	return l.Members[i].Process
}

// awaitServing waits until the members are ready, and resumes their clients.
func (l *loaded) awaitServing(members ...int) {
	l.t.Helper()
	for _, i := range members {
		l.Members[i].AwaitReady()
		l.serving[i].Store(l.Members[i].Process)
	}
}

// restartAll kills all members, so that each has to open its directory while the cluster is down.
func (l *loaded) restartAll() {
	l.t.Helper()
	for _, p := range l.Members {
		p.Kill()
	}
	for i := range l.Members {
		l.relaunch(i)
	}
	l.awaitServing(l.all()...)
}

// lead makes member i the leader.
func (l *loaded) lead(i int) {
	type status struct {
		Header struct {
			Member string `json:"member_id"`
		}
		Leader string
	}
	testkit.Eventually(l.t, "the leader changes", func() error {
		var s status
		if err := l.post(i, "/v3/maintenance/status", struct{}{}, &s); err != nil || s.Leader == s.Header.Member {
			return err
		}
		for from := range l.Members {
			_ = l.post(from, "/v3/maintenance/transfer-leadership", map[string]string{"targetID": s.Header.Member}, new(any)) // only the leader accepts it
		}
		return fmt.Errorf("the leader is %s", s.Leader)
	})
}

// keysOf tests the KEK source of member i, and returns the state of its keys.
func (l *loaded) keysOf(i int) (s admintypes.SealState, err error) {
	err = l.post(i, api.Seal.Path, admintypes.SealRequest{Op: admintypes.SealStatus}, &s)
	return s, err
}

func (l *loaded) mustKeysOf(i int) admintypes.SealState {
	l.t.Helper()
	s, err := l.keysOf(i)
	check(l.t, err)
	return s
}

// keyFile returns the path of the configured KEK source of member i.
func (l *loaded) keyFile(i int) string {
	l.t.Helper()
	return strings.TrimPrefix(l.mustKeysOf(i).Key, "file:")
}

// awaitRotation waits until member i has destroyed a generation of data keys and all before it, and
// has no work left. It returns false if the member exits first.
func (l *loaded) awaitRotation(i int, generation uint32) (finished bool) {
	l.t.Helper()
	p := l.Members[i]
	testkit.Eventually(l.t, fmt.Sprint("the rotation of member ", i, " finishes"), func() error {
		if !p.Running() {
			return nil
		}
		s, err := l.keysOf(i)
		finished = err == nil && len(s.Generations) == 1 && s.Generation > generation &&
			s.Pending == nil && s.Reencryption == nil
		for _, p := range s.Problems { // a move to a provider leaves that step to the admin
			finished = finished && p.Reason == "recovery-code-missing"
		}
		if !finished {
			text, _ := json.Marshal(s) // only for the message
			return errors.Join(err, fmt.Errorf("%s\n%s", text, p.Log.Tail()))
		}
		return nil
	})
	return finished
}

// TestStolenKeysOpenNothingAfterRotation replaces the KEKs and data keys of three members with one command, and
// then kills all members in the middle of a second rotation.
func TestStolenKeysOpenNothingAfterRotation(t *testing.T) {
	t.Parallel()
	l := newLoaded(withClients(t, clustertest.Start(t, clustertest.Server, 3)))
	var stolen []*stolenKeys
	for i := range l.Members {
		stolen = append(stolen, l.steal(i))
	}
	l.Must("seal", "rotate", "--kek", "--all-members")
	for i, s := range stolen {
		s.opensNoFile()
		s.opensNoKeyring(l.keyFile(i))
	}

	again := l.steal(0)
	l.Must("seal", "rotate", "--no-wait", "--rate", "16KiB", l.at(0))
	if l.mustKeysOf(0).Reencryption == nil {
		t.Log("the rotation has finished before the members were killed")
	}
	l.restartAll()
	if !l.awaitRotation(0, again.generation) {
		t.Fatalf("the member has exited:\n%s", l.Members[0].Log.Tail())
	}
	again.opensNoFile()
	l.nothingLost(l.all()...)
}

// replaceFile gives a file new contents in one step, with the mode of a key file.
func replaceFile(t *testing.T, path string, data []byte) {
	t.Helper()
	check(t, os.MkdirAll(filepath.Dir(path), 0o700))
	check(t, os.WriteFile(path+".new", data, 0o400))
	check(t, os.Rename(path+".new", path))
}

func contentsOf(t *testing.T, path string) []byte {
	t.Helper()
	data, err := os.ReadFile(path)
	check(t, err)
	return data
}
