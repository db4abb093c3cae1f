package agent

import (
	"bufio"
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"errors"
	"io"
	"log"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
)

// This file encrypts gossip in memberlist's wire format, so that the agent can talk to agents on
// which memberlist encrypts. docs/formats/agent-tls.md describes the format.

const (
	cipherVersion   = 1           // first byte of an encrypted payload
	cipherOverhead  = 1 + 12 + 16 // version, nonce and tag
	encryptedStream = 10          // first byte of an encrypted stream message
	streamHeader    = 1 + 4       // encryptedStream and the length of the payload
	maxStreamBytes  = 20 << 20    // memberlist's limit
	emptyError      = "\x0d\x80"  // memberlist's error message, without a text
)

// These are memberlist's texts.
var (
	errPlaintextGossip = errors.New("encryption is configured but remote state is not encrypted")
	errGossipCipher    = errors.New("no installed keys could decrypt the message")
)

func gossipAEAD(key []byte) (cipher.AEAD, error) {
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

// sealGossip returns header followed by the encrypted payload, which also authenticates header.
func sealGossip(key, header, plain []byte) ([]byte, error) {
	aead, err := gossipAEAD(key)
	if err != nil {
		return nil, err
	}
	out := append(make([]byte, 0, len(header)+len(plain)+cipherOverhead), header...)
	return aead.Seal(append(out, cipherVersion), nil, plain, header), nil
}

// openGossip decrypts a payload with any of keys.
func openGossip(keys [][]byte, header, payload []byte) ([]byte, bool) {
	if len(payload) <= cipherOverhead || payload[0] != cipherVersion {
		return nil, false
	}
	for _, key := range keys {
		if aead, err := gossipAEAD(key); err == nil {
			if plain, err := aead.Open(nil, nil, payload[1:], header); err == nil {
				return plain, true
			}
		}
	}
	return nil, false
}

// stagedTransport encrypts and decrypts gossip as its stage requires.
type stagedTransport struct {
	memberlist.NodeAwareTransport
	stage   *gossipStage
	packets chan *memberlist.Packet
	streams chan net.Conn
	stop    chan struct{}
	once    sync.Once
	open    atomic.Bool // until this is set, everything that arrives is dropped

	// serf changes its keyring and acknowledges the change without notifying its caller, so the
	// moment before a packet is sent is the only opportunity to store the keys first.
	beforeSend func()
}

func newStagedTransport(inner memberlist.NodeAwareTransport, stage *gossipStage, beforeSend func(), logger *log.Logger) *stagedTransport {
	t := &stagedTransport{
		NodeAwareTransport: inner, stage: stage, beforeSend: beforeSend,
		packets: make(chan *memberlist.Packet), streams: make(chan net.Conn), stop: make(chan struct{}),
	}
	go relay(inner.PacketCh(), t.packets, t.stop, func(p *memberlist.Packet) (*memberlist.Packet, bool) {
		p, ok := t.openPacket(p)
		if !ok {
			logger.Printf("[ERR] memberlist: Decrypt packet failed: %v %s", errGossipCipher, memberlist.LogAddress(p.From))
		}
		return p, ok && t.open.Load()
	})
	go relay(inner.StreamCh(), t.streams, t.stop, func(c net.Conn) (net.Conn, bool) {
		if !t.open.Load() {
			_ = c.Close() // nothing has been written
			return nil, false
		}
		return &stagedStream{Conn: c, stage: stage, accepted: true}, true
	})
	return t
}

// relay passes the items that convert accepts from one channel to another, until stop is closed.
func relay[T any](from <-chan T, to chan<- T, stop <-chan struct{}, convert func(T) (T, bool)) {
	for {
		select {
		case <-stop:
			return
		case item := <-from:
			if item, ok := convert(item); ok {
				select {
				case to <- item:
				case <-stop:
					if c, ok := any(item).(io.Closer); ok {
						_ = c.Close() // nothing has been written
					}
					return
				}
			}
		}
	}
}

func (t *stagedTransport) openPacket(p *memberlist.Packet) (*memberlist.Packet, bool) {
	keys, required, _ := t.stage.current()
	if plain, ok := openGossip(keys, nil, p.Buf); ok {
		p.Buf = plain
		return p, true
	}
	return p, !required
}

// PacketCh implements memberlist.Transport.
func (t *stagedTransport) PacketCh() <-chan *memberlist.Packet { return t.packets }

// StreamCh implements memberlist.Transport.
func (t *stagedTransport) StreamCh() <-chan net.Conn { return t.streams }

// WriteTo implements memberlist.Transport.
func (t *stagedTransport) WriteTo(packet []byte, to string) (time.Time, error) {
	return t.WriteToAddress(packet, memberlist.Address{Addr: to})
}

// WriteToAddress implements memberlist.NodeAwareTransport.
func (t *stagedTransport) WriteToAddress(packet []byte, to memberlist.Address) (_ time.Time, err error) {
	t.beforeSend()
	if keys, _, encrypt := t.stage.current(); encrypt {
		if packet, err = sealGossip(keys[0], nil, packet); err != nil {
			return time.Time{}, err
		}
	}
	return t.NodeAwareTransport.WriteToAddress(packet, to)
}

// DialTimeout implements memberlist.Transport.
func (t *stagedTransport) DialTimeout(to string, timeout time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: to}, timeout)
}

// DialAddressTimeout implements memberlist.NodeAwareTransport.
func (t *stagedTransport) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	c, err := t.NodeAwareTransport.DialAddressTimeout(to, timeout)
	if err != nil {
		return nil, err
	}
	return &stagedStream{Conn: c, stage: t.stage}, nil
}

// Shutdown implements memberlist.Transport. The relays stop last, because the inner transport waits
// until it has delivered what it has received.
func (t *stagedTransport) Shutdown() error {
	defer t.once.Do(func() { close(t.stop) })
	return t.NodeAwareTransport.Shutdown()
}

// stagedStream is a gossip connection. memberlist sends at most one message in each direction, and
// passes that message to a single Write.
type stagedStream struct {
	net.Conn
	stage    *gossipStage
	message  io.Reader // nil before the first Read
	accepted bool      // the remote agent dialed
}

// Write implements net.Conn.
func (c *stagedStream) Write(b []byte) (int, error) {
	keys, _, encrypt := c.stage.current()
	if !encrypt {
		return c.Conn.Write(b)
	}
	sealed, err := sealGossip(keys[0], binary.BigEndian.AppendUint32([]byte{encryptedStream}, uint32(len(b)+cipherOverhead)), b)
	if err == nil {
		_, err = c.Conn.Write(sealed)
	}
	if err != nil {
		return 0, err
	}
	return len(b), nil
}

// Read implements net.Conn.
func (c *stagedStream) Read(b []byte) (_ int, err error) {
	if c.message == nil {
		if c.message, err = c.stage.openStream(c.Conn); err != nil {
			if c.accepted && (errors.Is(err, errGossipCipher) || errors.Is(err, errPlaintextGossip)) {
				_, _ = c.Write([]byte(emptyError)) // the remote agent cannot decrypt this either, and reports why
			}
			return 0, err
		}
	}
	return c.message.Read(b)
}

// openStream returns the plaintext of the message that from contains.
func (s *gossipStage) openStream(from io.Reader) (io.Reader, error) {
	r := bufio.NewReader(from)
	first, err := r.Peek(1)
	if err != nil {
		return nil, err
	}
	keys, required, _ := s.current()
	switch {
	case first[0] != encryptedStream && required:
		return nil, errPlaintextGossip
	case first[0] != encryptedStream || len(keys) == 0: // without a key, memberlist reports the problem
		return r, nil
	}
	header := make([]byte, streamHeader)
	if _, err := io.ReadFull(r, header); err != nil {
		return nil, err
	}
	size := binary.BigEndian.Uint32(header[1:])
	if size > maxStreamBytes {
		return nil, errGossipCipher
	}
	var payload bytes.Buffer
	if _, err := io.CopyN(&payload, r, int64(size)); err != nil {
		return nil, err
	}
	plain, ok := openGossip(keys, header, payload.Bytes())
	if !ok {
		return nil, errGossipCipher
	}
	return bytes.NewReader(plain), nil
}
