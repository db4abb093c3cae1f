package agentapi

import (
	"encoding/binary"
	"math"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

// Request paths. Every call is a POST.
const (
	pathDiscover = "/agent/1/discover"
	pathLookup   = "/agent/1/lookup"
	pathRenew    = "/agent/1/renew"
	pathServers  = "/agent/1/servers"
	pathJoin     = "/agent/1/join"
	pathOperate  = "/agent/1/operate"
	pathSave     = "/agent/1/snapshot/save"
	pathRestore  = "/agent/1/snapshot/restore"

	contentType = "application/x-holdfast-agent"
)

// Values of the first byte of a response.
const (
	answerDone    = 0 // the call's result follows
	answerFault   = 1 // a fault follows; a write may have happened
	answerRefused = 2 // a fault follows; the server did not start processing the call
	answerDenied  = 3 // a fault follows, and then an outcome that lists the denied operations
	answerLarge   = 4 // the call was not started, and the size of its results follows; see headerAnnounce
)

// Message size limits.
const (
	maxRequest = 4 << 20   // request body, in bytes
	maxAnswer  = 128 << 20 // response body, in bytes
	maxText    = 4 << 10   // name, address or reason, in bytes
	maxMembers = 1 << 10   // members or servers per response
	maxWait    = 11 * time.Minute
)

// JoinRequest is a server's request to join the cluster.
type JoinRequest struct {
	Name    string // node name
	NodeID  string // UUID; repeating a request with the same ID has no effect
	Address string // host:port at which other members reach the server's RPC
}

// JoinAnswer contains the information that a new member needs.
type JoinAnswer struct {
	Cluster uint64
	Member  uint64 // ID of the new member
	Level   uint32 // the cluster's feature level
	Members []JoinMember
}

// JoinMember is one member of the cluster.
type JoinMember struct {
	ID      uint64
	Name    string
	Address string // host:port of the member's RPC
	Learner bool
}

// reader decodes a body.
type reader struct{ wire.Reader }

func (r *reader) text() string {
	n := r.Uvarint()
	if n > maxText {
		r.Fail()
	}
	return string(r.Take(n))
}

func (r *reader) duration() time.Duration {
	n := r.Uvarint()
	if n > math.MaxInt64 {
		r.Fail()
		return 0
	}
	return time.Duration(n)
}

func (r *reader) flag() bool {
	c := r.Byte()
	r.Bad = r.Bad || c > 1
	return c == 1
}

// count reads the number of elements that follow, each of which occupies at least size bytes.
func (r *reader) count(size int) int {
	n := r.Uvarint()
	if n > maxMembers || n*uint64(size) > uint64(len(r.B)) {
		r.Fail()
		return 0
	}
	return int(n)
}

func flagByte(f bool) byte {
	if f {
		return 1
	}
	return 0
}

func appendLookup(b []byte, q core.LookupRequest) []byte {
	b = append(b, flagByte(q.Serializable))
	b = binary.AppendUvarint(b, q.MinIndex)
	b = binary.AppendUvarint(b, uint64(max(q.Wait, 0)))
	return catalog.AppendQuery(b, q.Query)
}

func decodeLookup(b []byte) (core.LookupRequest, error) {
	r := reader{wire.Reader{B: b}}
	q := core.LookupRequest{Serializable: r.flag(), MinIndex: r.Uvarint(), Wait: r.duration()}
	if r.Bad || q.Wait > maxWait {
		return core.LookupRequest{}, ErrMalformed
	}
	var err error
	if q.Query, err = catalog.DecodeQuery(r.B); err != nil {
		return core.LookupRequest{}, ErrMalformed
	}
	return q, nil
}

func appendFound(b []byte, f *core.Answer) []byte {
	b = append(b, foundFlags(f))
	b = binary.AppendUvarint(b, uint64(max(f.LastContact, 0)))
	if len(f.Instances) == 0 {
		return catalog.AppendAnswer(b, &f.Answer)
	}
	// One change wakes the same query on many agents.
	shared, _ := f.Encoded("agent", func() ([]byte, error) { return catalog.AppendAnswer(nil, &f.Answer), nil })
	return append(b, shared...)
}

func decodeFound(b []byte) (core.Answer, error) {
	r := reader{wire.Reader{B: b}}
	var f core.Answer
	valid := setFoundFlags(&f, r.Byte())
	if f.LastContact = r.duration(); r.Bad || !valid {
		return core.Answer{}, ErrBadAnswer
	}
	var err error
	if f.Answer, err = catalog.DecodeAnswer(r.B); err != nil {
		return core.Answer{}, ErrBadAnswer
	}
	return f, nil
}

func appendServers(b []byte, servers []core.Server) []byte {
	b = binary.AppendUvarint(b, uint64(len(servers)))
	for _, s := range servers {
		b = binary.BigEndian.AppendUint64(b, s.ID)
		b = wire.AppendBytes(wire.AppendBytes(b, s.Name), s.Address)
		b = append(b, flagByte(s.Leader), flagByte(s.Voter))
	}
	return b
}

func decodeServers(b []byte) ([]core.Server, error) {
	r := reader{wire.Reader{B: b}}
	servers := make([]core.Server, r.count(12))
	for i := range servers {
		servers[i] = core.Server{ID: r.Fixed64(), Name: r.text(), Address: r.text(), Leader: r.flag(), Voter: r.flag()}
	}
	if !r.Done() {
		return nil, ErrBadAnswer
	}
	return servers, nil
}

func appendJoin(b []byte, j JoinRequest) []byte {
	return wire.AppendBytes(wire.AppendBytes(wire.AppendBytes(b, j.Name), j.NodeID), j.Address)
}

func decodeJoin(b []byte) (JoinRequest, error) {
	r := reader{wire.Reader{B: b}}
	j := JoinRequest{Name: r.text(), NodeID: r.text(), Address: r.text()}
	if !r.Done() {
		return JoinRequest{}, ErrMalformed
	}
	return j, nil
}

func appendJoinAnswer(b []byte, a *JoinAnswer) []byte {
	b = binary.BigEndian.AppendUint64(b, a.Cluster)
	b = binary.BigEndian.AppendUint64(b, a.Member)
	b = binary.BigEndian.AppendUint32(b, a.Level)
	b = binary.AppendUvarint(b, uint64(len(a.Members)))
	for _, m := range a.Members {
		b = binary.BigEndian.AppendUint64(b, m.ID)
		b = wire.AppendBytes(wire.AppendBytes(b, m.Name), m.Address)
		b = append(b, flagByte(m.Learner))
	}
	return b
}

func decodeJoinAnswer(b []byte) (JoinAnswer, error) {
	r := reader{wire.Reader{B: b}}
	a := JoinAnswer{Cluster: r.Fixed64(), Member: r.Fixed64(), Level: r.Fixed32()}
	a.Members = make([]JoinMember, r.count(11))
	for i := range a.Members {
		a.Members[i] = JoinMember{ID: r.Fixed64(), Name: r.text(), Address: r.text(), Learner: r.flag()}
	}
	if !r.Done() {
		return JoinAnswer{}, ErrBadAnswer
	}
	return a, nil
}

// appendFault appends an encoded fault, truncating a reason or hint that is too long.
func appendFault(b []byte, err error) []byte {
	f := fault.From(err)
	b = append(b, byte(f.Kind))
	return wire.AppendBytes(wire.AppendBytes(b, f.Reason[:min(len(f.Reason), maxText)]), f.Hint[:min(len(f.Hint), maxText)])
}

// decodeFault decodes a fault.
func decodeFault(b []byte) (*fault.Error, error) {
	r := reader{wire.Reader{B: b}}
	f := &fault.Error{Kind: fault.Kind(r.Byte()), Reason: r.text(), Hint: r.text()}
	if !r.Done() || f.Reason == "" || int(f.Kind) >= len(fault.Kinds()) {
		return nil, ErrBadAnswer
	}
	return f, nil
}

// decodeDenied decodes the body of an answerDenied response.
func decodeDenied(b []byte) (*deniedOps, error) {
	r := reader{wire.Reader{B: b}}
	f := &fault.Error{Kind: fault.Kind(r.Byte()), Reason: r.text(), Hint: r.text()}
	if r.Bad || f.Kind != fault.Denied || f.Reason == "" {
		return nil, ErrBadAnswer
	}
	outcome, err := catalog.DecodeOutcome(r.B)
	return &deniedOps{f, outcome}, err
}
