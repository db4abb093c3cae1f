package replica

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wire"
)

// The peer protocol: docs/formats/peer.md. A connection starts with a hello of fixed size and its answer. From version 2 on, both
// sides then send an introduction. After that they send frames: length (4 bytes, of type and payload), type (1 byte), payload.
const (
	helloMagic   = "\x89HFPEER\n" // the first byte is no letter, which distinguishes it from HTTP
	helloSize    = len(helloMagic) + 2 + 1 + 8 + 8 + 8
	welcomeSize  = 4
	peerVersion  = 2 // a peer of version 1 accepts this hello too, and answers with its own version
	maxHelloText = 255

	introducingVersion = 2 // from this version on, both sides send the id of their data directory

	linkMessages  = 1 // raft messages, forwarded proposals, calls
	linkSnapshots = 2 // one snapshot

	frameHeader = 5
)

type frameType byte

const (
	frameMessages frameType = iota + 1 // count, then length and message for each
	frameForward                       // ticket, batch
	frameAnswer                        // ticket, index, term
	frameCall                          // id, timeout in ms, method, payload
	frameReply                         // id, then 0 and the payload, or 1 and a fault
	framePing                          // nothing
	frameSnapshot                      // term, position, voters, learners
	frameChunk                         // bytes of a snapshot
	frameEnd                           // length and CRC-32C of the whole snapshot
	frameDone                          // the receiver's verdict: empty, or a text
)

// hello opens a connection.
type hello struct {
	version  uint16
	kind     byte
	cluster  uint64
	from, to uint64
}

func (h hello) encode() []byte {
	b := append(make([]byte, 0, helloSize), helloMagic...)
	b = binary.BigEndian.AppendUint16(b, h.version)
	b = append(b, h.kind)
	for _, v := range [...]uint64{h.cluster, h.from, h.to} {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	return b
}

func decodeHello(b []byte) (hello, error) {
	if len(b) != helloSize || string(b[:len(helloMagic)]) != helloMagic {
		return hello{}, fmt.Errorf("hello: %w", errMalformed)
	}
	b = b[len(helloMagic):]
	h := hello{version: binary.BigEndian.Uint16(b), kind: b[2]}
	r := reader{wire.Reader{B: b[3:]}}
	h.cluster, h.from, h.to = r.Fixed64(), r.Fixed64(), r.Fixed64()
	if err := r.end("hello"); err != nil {
		return hello{}, err
	}
	if h.version == 0 || h.from == 0 || h.to == 0 || h.cluster == 0 || h.kind != linkMessages && h.kind != linkSnapshots {
		return hello{}, fmt.Errorf("hello: %w", errMalformed)
	}
	return h, nil
}

// verdict is the answer to a hello.
type verdict byte

const (
	welcome verdict = iota
	refusedCluster
	refusedMember
	refusedRemoved
	refusedIdentity
	refusedBusy
	refusedDirectory // this and the following verdicts are sent only to members that send introductions
	refusedDuplicate
	numVerdicts
)

func (v verdict) String() string {
	switch v {
	case welcome:
		return "welcome"
	case refusedCluster:
		return "another cluster"
	case refusedMember:
		return "another member listens there"
	case refusedRemoved:
		return "removed from the cluster"
	case refusedIdentity:
		return "the connection does not prove who it is"
	case refusedBusy:
		return "busy"
	case refusedDirectory:
		return "it has another data directory than the member had"
	case refusedDuplicate:
		return "another process answers as this member"
	}
	return fmt.Sprintf("verdict %d", byte(v))
}

// encodeVerdict returns the answer to a hello of the given version.
func encodeVerdict(v verdict, version uint16, text string) []byte {
	text = text[:min(len(text), maxHelloText)]
	b := append(make([]byte, 0, welcomeSize+len(text)), byte(v))
	b = binary.BigEndian.AppendUint16(b, min(version, peerVersion))
	return append(append(b, byte(len(text))), text...)
}

// readVerdict reads the answer to a hello or to an introduction, and the version that the peer speaks.
func readVerdict(r io.Reader) (v verdict, version uint16, text string, err error) {
	var head [welcomeSize]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return 0, 0, "", err
	}
	rest := make([]byte, head[3])
	if _, err := io.ReadFull(r, rest); err != nil {
		return 0, 0, "", err
	}
	if verdict(head[0]) >= numVerdicts {
		return 0, 0, "", fmt.Errorf("answer to hello: %w", errMalformed)
	}
	version = binary.BigEndian.Uint16(head[1:])
	if verdict(head[0]) == welcome && (version == 0 || version > peerVersion) {
		return 0, 0, "", fmt.Errorf("the peer speaks version %d of the protocol", version)
	}
	return verdict(head[0]), version, string(rest), nil
}

// beginFrame starts a frame at the end of b; endFrame writes its length.
func beginFrame(b []byte, t frameType) ([]byte, int) {
	at := len(b)
	return append(b, 0, 0, 0, 0, byte(t)), at
}

func endFrame(b []byte, at int) []byte {
	binary.BigEndian.PutUint32(b[at:], uint32(len(b)-at-4))
	return b
}

func pingFrame() []byte {
	b, at := beginFrame(nil, framePing)
	return endFrame(b, at)
}

var errFrameTooLarge = errors.New("frame is larger than allowed")

// readFrame reads one frame whose payload is at most limit bytes. The payload belongs to the caller. Memory is allocated as the bytes
// arrive, because the length may be wrong.
func readFrame(r io.Reader, limit int) (frameType, []byte, error) {
	var head [frameHeader]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return 0, nil, err
	}
	n := int64(binary.BigEndian.Uint32(head[:])) - 1
	if n < 0 {
		return 0, nil, fmt.Errorf("frame: %w", errMalformed)
	}
	if n > int64(limit) {
		return 0, nil, errFrameTooLarge
	}
	const step = 1 << 20
	payload := make([]byte, min(n, step))
	if _, err := io.ReadFull(r, payload); err != nil {
		return 0, nil, noEOF(err)
	}
	for int64(len(payload)) < n {
		more := int(min(n-int64(len(payload)), int64(len(payload))))
		at := len(payload)
		payload = append(payload, make([]byte, more)...)
		if _, err := io.ReadFull(r, payload[at:]); err != nil {
			return 0, nil, noEOF(err)
		}
	}
	return frameType(head[4]), payload, nil
}

func noEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// appendFault appends the encoding of an error: kind, reason, hint. An error that is not a *fault.Error is encoded as an internal one.
func appendFault(b []byte, err error) []byte {
	f := fault.From(err)
	b = append(b, byte(f.Kind))
	b = appendBytes(b, []byte(f.Reason))
	return appendBytes(b, []byte(f.Hint))
}

// fault reads what appendFault wrote.
func (r *reader) fault() *fault.Error {
	f := &fault.Error{Kind: fault.Kind(r.Byte())}
	f.Reason = string(r.bounded(4096))
	f.Hint = string(r.bounded(4096))
	if int(f.Kind) >= len(fault.Kinds()) {
		f.Kind = fault.Internal // a kind that only a newer build knows
	}
	return f
}
