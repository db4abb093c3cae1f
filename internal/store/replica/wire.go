package replica

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wire"
)

// The peer protocol is described in docs/formats/peer.md. A connection starts with a fixed-size
// hello and its response. Since version 2, both sides then send an introduction. The rest of the
// stream consists of frames, each with a 4-byte length (covering the type and payload), a 1-byte
// type, and the payload.
const (
	helloMagic        = "\x89HFPEER\n" // the first byte is not a letter, which distinguishes the protocol from HTTP
	helloSize         = len(helloMagic) + 2 + 1 + 8 + 8 + 8
	verdictHeaderSize = 4
	peerVersion       = 2 // a version 1 peer also accepts this hello and responds with its own version
	maxHelloText      = 255

	introducingVersion = 2 // first version in which both sides send their data directory ID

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
	framePing                          // no payload
	frameSnapshot                      // term, position, voters, learners
	frameChunk                         // bytes of a snapshot
	frameEnd                           // length and CRC-32C of the whole snapshot
	frameDone                          // the receiver's result: empty on success, otherwise an error message
)

// hello is the first message on a connection.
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

// verdict is the response to a hello.
type verdict byte

const (
	verdictAccepted verdict = iota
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
	case verdictAccepted:
		return "welcome"
	case refusedCluster:
		return "member of another cluster"
	case refusedMember:
		return "a different member is listening at that address"
	case refusedRemoved:
		return "removed from the cluster"
	case refusedIdentity:
		return "the peer's identity could not be verified"
	case refusedBusy:
		return "busy"
	case refusedDirectory:
		return "the member ID was previously used with a different data directory"
	case refusedDuplicate:
		return "another process is already running as this member"
	}
	return fmt.Sprintf("verdict %d", byte(v))
}

// encodeVerdict encodes the response to a hello of the given version.
func encodeVerdict(v verdict, version uint16, text string) []byte {
	text = text[:min(len(text), maxHelloText)]
	b := append(make([]byte, 0, verdictHeaderSize+len(text)), byte(v))
	b = binary.BigEndian.AppendUint16(b, min(version, peerVersion))
	return append(append(b, byte(len(text))), text...)
}

// readVerdict reads the response to a hello or an introduction, including the peer's protocol
// version.
func readVerdict(r io.Reader) (v verdict, version uint16, text string, err error) {
	var head [verdictHeaderSize]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return 0, 0, "", err
	}
	rest := make([]byte, head[3])
	if _, err := io.ReadFull(r, rest); err != nil {
		return 0, 0, "", err
	}
	if verdict(head[0]) >= numVerdicts {
		return 0, 0, "", fmt.Errorf("invalid hello response: %w", errMalformed)
	}
	version = binary.BigEndian.Uint16(head[1:])
	if verdict(head[0]) == verdictAccepted && (version == 0 || version > peerVersion) {
		return 0, 0, "", fmt.Errorf("the peer uses unsupported protocol version %d", version)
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

var errFrameTooLarge = errors.New("frame exceeds the size limit")

// readFrame reads one frame with a payload of at most limit bytes. The caller owns the payload.
// Memory is allocated as the data arrives, because the declared length is untrusted.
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

// appendFault appends the kind, reason and hint of err to b. An error that is not a *fault.Error is
// encoded as an internal error.
func appendFault(b []byte, err error) []byte {
	f := fault.From(err)
	b = append(b, byte(f.Kind))
	b = wire.AppendBytes(b, []byte(f.Reason))
	return wire.AppendBytes(b, []byte(f.Hint))
}

// fault decodes the output of appendFault.
func (r *reader) fault() *fault.Error {
	f := &fault.Error{Kind: fault.Kind(r.Byte())}
	f.Reason = string(r.bounded(4096))
	f.Hint = string(r.bounded(4096))
	if int(f.Kind) >= len(fault.Kinds()) {
		f.Kind = fault.Internal // a kind added by a newer release
	}
	return f
}
