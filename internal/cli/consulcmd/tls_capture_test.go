package consulcmd

import (
	"bytes"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// packetCounts counts packets with a payload: RPC and Raft, gossip over TCP, and gossip over UDP.
type packetCounts struct {
	all, plain [3]int
	markers    int // packets that contain loadMarker
}

// capturePackets runs tcpdump on the agents' RPC and gossip ports until it has seen every kind of
// traffic. A packet counts as plaintext unless it consists of TLS records or gossipKey decrypts it.
func capturePackets(t *testing.T, hosts []*tlsHost, gossipKey *string) (seen packetCounts) {
	t.Helper()
	key := make([]byte, 32)
	if gossipKey != nil {
		key, _ = base64.StdEncoding.DecodeString(*gossipKey)
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		t.Fatal(err)
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		t.Fatal(err)
	}
	decrypts := func(b []byte, header int) bool {
		if len(b) <= header {
			return false
		}
		_, err := aead.Open(nil, nil, b[header+1:], b[:header])
		return err == nil
	}
	var ports []string
	gossip := map[uint16]bool{}
	for _, h := range hosts {
		ports, gossip[uint16(h.Config.Consul.GossipPort)] = append(ports, fmt.Sprintf("port %d or port %d", h.Config.Consul.GossipPort, h.Config.Consul.RPCPort)), true
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	var problems testkit.Log
	dump := exec.CommandContext(ctx, "tcpdump", "-i", "lo", "-p", "-U", "-Z", "root", "-w", "-", "ip and host 127.0.0.1 and ("+strings.Join(ports, " or ")+")")
	dump.Stderr = &problems
	out, err := dump.StdoutPipe()
	if err == nil {
		err = dump.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	defer dump.Wait()
	defer cancel()
	go func() { // a join causes gossip over TCP, which is otherwise rare
		for n := 0; wait.For(ctx, 200*time.Millisecond); n++ {
			_, _, _ = hosts[n%len(hosts)].request(ctx, "PUT", fmt.Sprintf("agent/join/127.0.0.1:%d", hosts[(n+1)%len(hosts)].Config.Consul.GossipPort), "")
		}
	}()
	read := func(n uint32) []byte {
		b := make([]byte, n)
		if _, err := io.ReadFull(out, b); err != nil {
			t.Fatalf("tcpdump: %v after %+v\n%s", err, seen, &problems)
		}
		return b
	}
	read(24) // the file header
	for seen.all[0] < 2000 || seen.all[1] < 20 || seen.all[2] < 50 {
		ip := read(binary.NativeEndian.Uint32(read(16)[8:]))[14:] // after the Ethernet header
		segment := ip[ip[0]&15*4:]
		kind, payload := 2, segment[8:]
		if ip[9] == 6 {
			if kind, payload = 0, segment[segment[12]>>4*4:]; gossip[binary.BigEndian.Uint16(segment)] || gossip[binary.BigEndian.Uint16(segment[2:])] {
				kind = 1
			}
		}
		if len(payload) == 0 {
			continue
		}
		seen.all[kind]++
		if !(kind == 0 && isTLS(payload) || kind == 1 && decrypts(payload, 5) || kind == 2 && decrypts(payload, 0)) {
			seen.plain[kind]++
		}
		if bytes.Contains(payload, []byte(loadMarker)) {
			seen.markers++
		}
	}
	t.Logf("captured packets (RPC and Raft, TCP gossip, UDP gossip): %+v", seen)
	return seen
}

// isTLS reports whether b consists of whole TLS records.
func isTLS(b []byte) bool {
	for len(b) >= 5 && b[0] >= 20 && b[0] <= 23 && b[1] == 3 {
		size := 5 + int(binary.BigEndian.Uint16(b[3:]))
		if size > len(b) {
			return false
		}
		b = b[size:]
	}
	return len(b) == 0
}
