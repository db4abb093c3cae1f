package agent

import (
	"encoding/base64"
	"io"
	"reflect"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/hashicorp/serf/serf"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// plainSerf starts an unmodified serf peer that has joined a.
func plainSerf(t *testing.T, a *Agent, k []byte) *serf.Serf {
	t.Helper()
	c := serf.DefaultConfig()
	c.NodeName, c.Tags, c.LogOutput = "plain", map[string]string{"dc": "dc1"}, io.Discard
	shortenTimeouts(c)
	m := c.MemberlistConfig
	m.BindAddr, m.BindPort, m.SecretKey, m.LogOutput, m.ProbeInterval = "127.0.0.1", 0, k, io.Discard, 0
	s, err := serf.Create(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Shutdown() })
	if _, err := s.Join([]string{a.gossipAddress()}, true); err != nil {
		t.Fatal(err)
	}
	return s
}

func TestGossipCannotListOrChangeReplicatedKeyring(t *testing.T) {
	t.Parallel()
	old, next, text := key(t, 32), key(t, 32), base64.StdEncoding.EncodeToString
	o := gossiping(t, openDirectory(t), "node-01", old)
	a := build(t, o)
	stop := start(t, a)
	peer := plainSerf(t, a, old)
	testkit.Until(t, "the peer lists the keys while they travel by gossip", func() bool {
		r, err := peer.KeyManager().ListKeys()
		return err == nil && r.Keys[text(old)] == 2
	})
	want := Keyring{Keys: [][]byte{old, next}, Replicated: true}
	if err := a.SetKeyring(want); err != nil {
		t.Fatal(err)
	}
	for _, restart := range []bool{false, true} {
		if restart {
			stop()
			_ = peer.Shutdown()
			a = build(t, o)
			start(t, a)
			peer = plainSerf(t, a, old)
		}
		keys := peer.KeyManager()
		for i, query := range []func() (*serf.KeyResponse, error){
			keys.ListKeys,
			func() (*serf.KeyResponse, error) { return keys.InstallKey(text(key(t, 32))) },
			func() (*serf.KeyResponse, error) { return keys.UseKey(text(next)) },
			func() (*serf.KeyResponse, error) { return keys.RemoveKey(text(next)) },
		} {
			if r, _ := query(); r.NumResp > 1 || r.Keys[text(next)] > 0 || !reflect.DeepEqual(a.Keyring(), want) {
				t.Errorf("restart=%t: query %d was answered or changed the keyring", restart, i)
			}
		}
	}
	if err := a.SetKeyring(Keyring{Keys: [][]byte{next}, Replicated: true}); err != nil {
		t.Fatal(err)
	}
	if _, err := peer.Join([]string{a.gossipAddress()}, true); err == nil || !strings.Contains(err.Error(), "no installed keys") {
		t.Errorf("joining with the removed key: %v", err)
	}
}

// fullStore is a Store whose disk can fill up.
type fullStore struct {
	*shelf
	full atomic.Bool
}

func (s *fullStore) Store(name string, data []byte) error {
	if s.full.Load() {
		return syscall.ENOSPC
	}
	return s.shelf.Store(name, data)
}

func TestUnstoredKeyringChangeIsNotConfirmed(t *testing.T) {
	t.Parallel()
	old, next, text := key(t, 32), key(t, 32), base64.StdEncoding.EncodeToString
	o := gossiping(t, openDirectory(t), "node-01", old)
	disk := &fullStore{shelf: o.Store.(*shelf)}
	o.Store = disk
	a := build(t, o)
	start(t, a)
	for i, change := range []func() error{
		func() error { return second(a.InstallKey(text(next))) },
		func() error { return second(a.UseKey(text(next))) },
		func() error { return second(a.RemoveKey(text(old))) },
		func() error { return a.SetKeyring(Keyring{Keys: [][]byte{old}, Replicated: true}) },
	} {
		before := a.Keyring()
		disk.full.Store(true)
		if err := change(); err == nil || !reflect.DeepEqual(a.Keyring(), before) {
			t.Errorf("change %d took effect or was confirmed on a full disk: %v", i, err)
		}
		disk.full.Store(false)
		if err := change(); err != nil || reflect.DeepEqual(a.Keyring(), before) {
			t.Fatalf("change %d: %v", i, err)
		}
	}
}

func TestAgentWithoutKeyJoinsOnceItHasFetchedOne(t *testing.T) {
	t.Parallel()
	d, k := openDirectory(t), key(t, 32)
	server, plain := build(t, gossiping(t, d, "node-01", k)), build(t, gossiping(t, d, "node-02", nil))
	o := gossiping(t, d, "node-03", nil)
	o.Gossip.Fetched, o.Gossip.RetryJoin = true, []string{server.gossipAddress()}
	a := build(t, o)
	for _, each := range []*Agent{server, plain, a} {
		start(t, each)
	}
	if _, err := plain.Join([]string{a.gossipAddress()}); err == nil {
		t.Error("the agent accepted plaintext")
	}
	if err := a.SetKeyring(Keyring{Keys: [][]byte{k}, Replicated: true}); err != nil {
		t.Fatal(err)
	}
	testkit.Until(t, "the agent has joined", func() bool { return statusOf(server, "node-03") == MemberAlive })
}
