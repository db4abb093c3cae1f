package agent

import (
	"bytes"
	"encoding/binary"
	"io"
	"testing"

	"github.com/hashicorp/memberlist"

	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestGossipLevels checks each level against an agent without a key and against an agent on which
// memberlist encrypts.
func TestGossipLevels(t *testing.T) {
	t.Parallel()
	d, k := openDirectory(t), key(t, 32)
	o := gossiping(t, d, "staged-01", nil)
	staged := build(t, o)
	stop := start(t, staged)
	if staged.SetGossipLevel(GossipRequire) == nil {
		t.Fatal("encryption was required without a key")
	}
	if err := staged.LearnGossipKey(k); err != nil {
		t.Fatal(err)
	}
	plain, sealed := build(t, gossiping(t, d, "plain-02", nil)), build(t, gossiping(t, d, "sealed-03", k))
	start(t, plain)
	start(t, sealed)
	for _, c := range []struct {
		level                   GossipLevel
		plain, sealed, exposing bool
	}{
		{GossipRequire, false, true, false}, {GossipSettled, false, true, true}, {GossipSend, false, true, false}, {GossipAccept, true, false, false},
	} {
		if err := staged.SetGossipLevel(c.level); err != nil {
			t.Fatal(err)
		}
		_, fromPlain := plain.Join([]string{staged.gossipAddress()})
		_, fromSealed := sealed.Join([]string{staged.gossipAddress()})
		if (fromPlain == nil) != c.plain || (fromSealed == nil) != c.sealed {
			t.Errorf("level %d: joining in plaintext: %v; with the key: %v", c.level, fromPlain, fromSealed)
		}
		if c.level >= GossipRequire && statusOf(staged, "plain-02") != MemberNone {
			t.Errorf("level %d: an agent without the key became a member", c.level)
		}
		// serf would reveal the keys of its keyring to a plaintext query.
		if exposed := bytes.Equal(staged.gossip.stage.ring.GetPrimaryKey(), k); exposed != c.exposing || (staged.gossip.checkKeyring() == nil) != c.exposing {
			t.Errorf("level %d: serf has the key: %t", c.level, exposed)
		}
		if c.exposing { // a query needs packets in both directions
			testkit.Until(t, "both agents list the key", func() bool {
				answer, err := sealed.ListKeys()
				return err == nil && answer.NumNodes == 2
			})
		}
	}
	stop()

	o.Gossip.Level = GossipRequire
	again := build(t, o)
	start(t, again)
	if keys, fixed := again.GossipKeys(); fixed || len(keys) != 1 || !bytes.Equal(keys[0], k) || !again.Encrypted() {
		t.Errorf("after a restart: %d keys, fixed=%t", len(keys), fixed)
	}
	if err := again.SetGossipLevel(GossipConfigured); err != nil {
		t.Fatal(err)
	}
	if _, stored, _ := o.Store.Load(layout.GossipKeys); stored || again.Encrypted() {
		t.Error("the learned key outlived the way back")
	}
}

// FuzzGossipCipher checks that an agent that requires encryption passes on only what its key
// encrypted.
func FuzzGossipCipher(f *testing.F) {
	k, message := bytes.Repeat([]byte{7}, 32), []byte("message")
	packet, _ := sealGossip(k, nil, message)
	stream, _ := sealGossip(k, binary.BigEndian.AppendUint32([]byte{encryptedStream}, uint32(len(packet))), message)
	for _, seed := range [][]byte{packet, stream, message, stream[:20], {encryptedStream, 255, 255, 255, 255}, nil} {
		f.Add(seed)
	}
	stage := &gossipStage{level: GossipRequire, kept: storedKeyring{Keys: [][]byte{k}}}
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Limit(t, len(data))
		if p, ok := (&stagedTransport{stage: stage}).openPacket(&memberlist.Packet{Buf: data}); ok && (!bytes.Equal(p.Buf, message) || len(data) != len(packet)) || !ok && bytes.Equal(data, packet) {
			t.Fatalf("packet %x: accepted=%t", data, ok)
		}
		r, err := stage.openStream(bytes.NewReader(data))
		if err != nil {
			if bytes.Equal(data, stream) {
				t.Fatal(err)
			}
			return
		}
		if got, _ := io.ReadAll(r); !bytes.Equal(got, message) || len(data) < len(stream) {
			t.Fatalf("stream %x was accepted", data)
		}
	})
}
