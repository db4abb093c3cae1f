package catalog

import (
	"errors"
	"fmt"

	"holdfast.dev/holdfast/internal/base/wire"
)

// ErrDecode is returned for bytes that are not a valid encoding.
var ErrDecode = errors.New("catalog: malformed encoding")

// DecodeOps decodes the output of AppendOps and rejects any other input. KV values and check
// definitions alias b. Allocations are bounded by a small multiple of len(b).
func DecodeOps(b []byte) ([]Op, error) {
	d := decoder{wire.Reader{B: b}}
	ops := decodeList(&d, 2, (*decoder).op)
	return ops, d.end("operations")
}

// DecodeQuery decodes the output of AppendQuery and rejects any other input.
func DecodeQuery(b []byte) (Query, error) {
	d := decoder{wire.Reader{B: b}}
	q := Query{Kind: Kind(d.Byte())}
	q.Name, q.Separator = d.Text(), d.Text()
	if q.Kind == 0 || q.Kind > maxQuery {
		d.Fail()
	}
	return q, d.end("query")
}

// DecodeAnswer decodes the output of AppendAnswer and rejects any other input. Values alias b.
func DecodeAnswer(b []byte) (Answer, error) {
	d := decoder{wire.Reader{B: b}}
	a := Answer{
		Index: d.Uvarint(), Pairs: decodeList(&d, smallestPair, (*decoder).pair), Keys: d.Texts(),
		Nodes: decodeList(&d, smallestNode, (*decoder).node), Services: decodeList(&d, smallestService, (*decoder).service),
	}
	if n := d.Count(2); n > 0 {
		a.Names = make(map[string][]string, min(n, 1024))
		last := ""
		for i := range n {
			name := d.Text()
			if d.Bad || i > 0 && name <= last {
				d.Fail()
				break
			}
			a.Names[name], last = d.Texts(), name
		}
	}
	a.Instances = decodeList(&d, smallestNode+smallestService+1, (*decoder).instance)
	a.Checks = decodeList(&d, smallestCheck, (*decoder).check)
	a.Sessions = decodeList(&d, smallestSession, (*decoder).session)
	return a, d.end("answer")
}

// DecodeOutcome decodes the output of AppendOutcome and rejects any other input. Values alias b.
func DecodeOutcome(b []byte) (Outcome, error) {
	d := decoder{wire.Reader{B: b}}
	o := Outcome{
		Index: d.Uvarint(), Results: decodeList(&d, 1, (*decoder).result), Failures: decodeList(&d, 3, (*decoder).failure),
	}
	return o, d.end("outcome")
}

// The minimum encoded size of each type. The decoder uses these sizes to bound list lengths by the
// size of the input.
const (
	smallestPair    = 7
	smallestNode    = 9
	smallestService = 16
	smallestCheck   = 16
	smallestSession = 10
)

// decoder reads the encodings of this package.
type decoder struct{ wire.Reader }

// end returns an error unless all input was consumed and well-formed.
func (d *decoder) end(what string) error {
	if !d.Done() {
		return fmt.Errorf("%w: %s", ErrDecode, what)
	}
	return nil
}

func (d *decoder) textMap() map[string]string {
	n := d.Count(2)
	if n == 0 {
		return nil
	}
	m := make(map[string]string, min(n, 64))
	last := ""
	for i := range n {
		k, v := d.Text(), d.Text()
		if d.Bad || i > 0 && k <= last {
			d.Fail()
			return nil
		}
		m[k], last = v, k
	}
	return m
}

// decodeList decodes a list whose elements are at least size bytes each. The slice grows as
// elements are decoded, because an element may be a hundred times larger in memory than encoded.
func decodeList[T any](d *decoder, size int, one func(*decoder, *T)) []T {
	n := d.Count(size)
	if n == 0 {
		return nil
	}
	list := make([]T, 0, min(n, 16))
	for range n {
		var v T
		one(d, &v)
		if d.Bad {
			return nil
		}
		list = append(list, v)
	}
	return list
}

func (d *decoder) op(op *Op) {
	op.Verb = Verb(d.Byte())
	switch op.Verb.subject() {
	case subjectPair:
		op.Pair = new(Pair)
		d.pair(op.Pair)
	case subjectNode:
		op.Node = new(Node)
		if op.Verb == NodeSet {
			op.SkipNodeUpdate = d.Flags(1) == 1
		}
		d.node(op.Node)
	case subjectService:
		op.Service = new(Service)
		d.service(op.Service)
	case subjectCheck:
		op.Check = new(Check)
		d.check(op.Check)
	case subjectSession:
		op.Session = new(Session)
		d.session(op.Session)
	default:
		d.Fail()
	}
}

func (d *decoder) result(r *Result) {
	bits := d.Flags(resultBits)
	if bits&resultPair != 0 {
		r.Pair = new(Pair)
		d.pair(r.Pair)
	}
	if bits&resultPairs != 0 {
		if r.Pairs = decodeList(d, smallestPair, (*decoder).pair); len(r.Pairs) == 0 {
			d.Fail()
		}
	}
	if bits&resultNode != 0 {
		r.Node = new(Node)
		d.node(r.Node)
	}
	if bits&resultService != 0 {
		r.Service = new(Service)
		d.service(r.Service)
	}
	if bits&resultCheck != 0 {
		r.Check = new(Check)
		d.check(r.Check)
	}
	if bits&resultSession != 0 {
		r.Session = new(Session)
		d.session(r.Session)
	}
}

func (d *decoder) failure(f *Failure) {
	op := d.Uvarint()
	f.Op, f.Kind, f.What = int(op), FailureKind(d.Byte()), d.Text()
	if op > 1<<31 || f.Kind < Mismatch || f.Kind > Refused {
		d.Fail()
	}
}

func (d *decoder) instance(i *Instance) {
	d.node(&i.Node)
	d.service(&i.Service)
	i.Checks = decodeList(d, smallestCheck, (*decoder).check)
}

func (d *decoder) pair(p *Pair) {
	p.Key, p.Value, p.Flags, p.Session = d.Text(), d.Bytes(), d.Uvarint(), d.Text()
	p.LockIndex, p.CreateIndex, p.ModifyIndex = d.Uvarint(), d.Uvarint(), d.Uvarint()
}

func (d *decoder) node(n *Node) {
	n.ID, n.Name, n.Address, n.Datacenter = d.Text(), d.Text(), d.Text(), d.Text()
	n.TaggedAddresses, n.Meta, n.Extra = d.textMap(), d.textMap(), d.Bytes()
	n.CreateIndex, n.ModifyIndex = d.Uvarint(), d.Uvarint()
}

func (d *decoder) service(s *Service) {
	s.Node, s.ID, s.Name, s.Kind = d.Text(), d.Text(), d.Text(), d.Text()
	s.Tags, s.Address, s.SocketPath, s.Port = d.Texts(), d.Text(), d.Text(), int(d.Varint())
	if n := d.Count(3); n > 0 {
		s.TaggedAddresses = make(map[string]Address, min(n, 64))
		last := ""
		for i := range n {
			k, a := d.Text(), Address{Address: d.Text(), Port: int(d.Varint())}
			if d.Bad || i > 0 && k <= last {
				d.Fail()
				break
			}
			s.TaggedAddresses[k], last = a, k
		}
	}
	s.Meta = d.textMap()
	s.Weights = Weights{Passing: int(d.Varint()), Warning: int(d.Varint())}
	s.EnableTagOverride, s.Extra = d.Flags(1) == 1, d.Bytes()
	s.CreateIndex, s.ModifyIndex = d.Uvarint(), d.Uvarint()
}

func (d *decoder) check(c *Check) {
	for _, s := range [...]*string{&c.Node, &c.ID, &c.Name, &c.Status, &c.Notes, &c.Output, &c.ServiceID, &c.ServiceName} {
		*s = d.Text()
	}
	c.ServiceTags = d.Texts()
	c.Type, c.Interval, c.Timeout = d.Text(), d.Text(), d.Text()
	c.ExposedPort, c.Definition = int(d.Varint()), d.Bytes()
	c.CreateIndex, c.ModifyIndex = d.Uvarint(), d.Uvarint()
}

func (d *decoder) session(s *Session) {
	s.ID, s.Name, s.Node, s.LockDelay = d.Text(), d.Text(), d.Text(), d.Varint()
	s.Behavior, s.TTL, s.NodeChecks = d.Text(), d.Text(), d.Texts()
	s.ServiceChecks = decodeList(d, 2, (*decoder).serviceCheck)
	s.CreateIndex, s.ModifyIndex = d.Uvarint(), d.Uvarint()
}

func (d *decoder) serviceCheck(c *ServiceCheck) { c.ID, c.Namespace = d.Text(), d.Text() }
