package catalog

import (
	"encoding/binary"
	"fmt"

	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// The tables of SpaceCatalog, identified by the first byte of a key. These values are stored on
// disk.
const (
	tableNode      = 'N' // node -> Node
	tableNodeID    = 'U' // node ID -> node name
	tableService   = 'S' // node, service ID -> Service
	tableInstance  = 'I' // service name, node, ID -> empty; index of instances by service name
	tableCheck     = 'C' // node, check ID -> Check
	tableOwnCheck  = 'K' // node, service ID, check -> empty; index of checks by service (no ID for node checks)
	tableSession   = 'E' // session -> Session
	tableNodeSess  = 'F' // node, session -> empty; index of sessions by node
	tableCheckSess = 'G' // node, check, session -> empty; index of sessions by check
	tableLock      = 'L' // session, key -> empty; index of the locks that a session holds
	tableDelay     = 'D' // key -> expiry time of its lock-delay
	tableDelayEnd  = 'Q' // expiry time, key -> empty; index of lock-delays by expiry time
	tableTopic     = 'T' // topic, name -> empty; rewritten whenever the topic's subject changes
)

// The topics, identified by the second byte of a topic's key. The topic of a node, service or check
// exists as long as its subject exists.
const (
	topicNodes         = 'n' // all nodes
	topicNode          = 'N' // one node and its services
	topicServices      = 's' // names, tags and nodes of all services
	topicInstances     = 'i' // the instances of a service, with their nodes and checks
	topicServiceChecks = 'c' // the checks of a service
	topicNodeChecks    = 'h' // the checks of a node and of its services
	topicStates        = 'a' // the checks in a given state, or in any state
	topicSessions      = 'e' // all sessions
	topicNodeSessions  = 'f' // the sessions of a node
)

const anyState = "any"

const rowVersion = 1

// appendPart appends a name in an order-preserving, prefix-free encoding: byte 0 becomes 01 01,
// byte 1 becomes 01 02, and a 0 byte terminates the name.
func appendPart(b []byte, part string) []byte {
	for i := 0; i < len(part); i++ {
		if c := part[i]; c <= 1 {
			b = append(b, 1, c+1)
		} else {
			b = append(b, c)
		}
	}
	return append(b, 0)
}

// cutPart decodes the output of appendPart.
func cutPart(b []byte) (part string, rest []byte, err error) {
	out := make([]byte, 0, len(b))
	for i := 0; i < len(b); i++ {
		switch {
		case b[i] == 0:
			return string(out), b[i+1:], nil
		case b[i] == 1 && i+1 < len(b) && (b[i+1] == 1 || b[i+1] == 2):
			i++
			out = append(out, b[i]-1)
		case b[i] == 1:
			return "", nil, corrupt("key")
		default:
			out = append(out, b[i])
		}
	}
	return "", nil, corrupt("key")
}

func rowKey(table byte, parts ...string) []byte {
	n := 1
	for _, p := range parts {
		n += len(p) + 1
	}
	b := append(make([]byte, 0, n), table)
	for _, p := range parts {
		b = appendPart(b, p)
	}
	return b
}

func topicKey(topic byte, name string) []byte {
	return appendPart(append(make([]byte, 0, len(name)+3), tableTopic, topic), name)
}

func delayEndKey(until int64, key string) []byte {
	b := append(make([]byte, 0, len(key)+10), tableDelayEnd)
	return appendPart(binary.BigEndian.AppendUint64(b, uint64(until)), key)
}

// rows returns the span of the rows of table that begin with the given parts.
func rows(table byte, parts ...string) storage.Span {
	return storage.PrefixSpan(rowKey(table, parts...))
}

// tree returns the span of the KV entries whose keys begin with prefix.
func tree(prefix string) storage.Span {
	if prefix == "" {
		return storage.Span{Start: []byte{0}}
	}
	return storage.PrefixSpan([]byte(prefix))
}

func corrupt(what string) error {
	return fmt.Errorf("catalog: decode %s row: %w", what, storage.ErrCorrupt)
}

// pairRow encodes the row of a KV entry: version, flags, lock index, session and value.
func pairRow(p *Pair) []byte {
	b := make([]byte, 0, 1+2*binary.MaxVarintLen64+2+len(p.Session)+len(p.Value))
	b = binary.AppendUvarint(append(b, rowVersion), p.Flags)
	b = wire.AppendBytes(binary.AppendUvarint(b, p.LockIndex), p.Session)
	return append(b, p.Value...)
}

// readPair decodes a KV entry. Its value aliases the row.
func readPair(kv *mvcc.KV) (Pair, error) {
	p := Pair{Key: string(kv.Key), CreateIndex: uint64(kv.CreateRevision), ModifyIndex: uint64(kv.ModRevision)}
	d := decoder{wire.Reader{B: kv.Value}}
	if d.Byte() != rowVersion {
		return p, corrupt("pair")
	}
	p.Flags, p.LockIndex, p.Session = d.Uvarint(), d.Uvarint(), d.Text()
	if d.Bad {
		return p, corrupt("pair")
	}
	if len(d.B) > 0 {
		p.Value = d.B
	}
	return p, nil
}

// Catalog rows store the structs without their indexes, which are derived from the row's revisions.

func nodeRow(n Node) []byte {
	n.CreateIndex, n.ModifyIndex = 0, 0
	return appendNode([]byte{rowVersion}, &n)
}

func serviceRow(s Service) []byte {
	s.CreateIndex, s.ModifyIndex = 0, 0
	return appendService([]byte{rowVersion}, &s)
}

func checkRow(c Check) []byte {
	c.CreateIndex, c.ModifyIndex = 0, 0
	return appendCheck([]byte{rowVersion}, &c)
}

func sessionRow(s Session) []byte {
	s.CreateIndex, s.ModifyIndex = 0, 0
	return appendSession([]byte{rowVersion}, &s)
}

func readRow[T any](kv *mvcc.KV, what string, v *T, one func(*decoder, *T)) error {
	d := decoder{wire.Reader{B: kv.Value}}
	if d.Byte() != rowVersion {
		return corrupt(what)
	}
	one(&d, v)
	if !d.Done() {
		return corrupt(what)
	}
	return nil
}

func readNode(kv *mvcc.KV) (n Node, err error) {
	err = readRow(kv, "node", &n, (*decoder).node)
	n.CreateIndex, n.ModifyIndex = uint64(kv.CreateRevision), uint64(kv.ModRevision)
	return n, err
}

func readService(kv *mvcc.KV) (s Service, err error) {
	err = readRow(kv, "service", &s, (*decoder).service)
	s.CreateIndex, s.ModifyIndex = uint64(kv.CreateRevision), uint64(kv.ModRevision)
	return s, err
}

func readCheck(kv *mvcc.KV) (c Check, err error) {
	err = readRow(kv, "check", &c, (*decoder).check)
	c.CreateIndex, c.ModifyIndex = uint64(kv.CreateRevision), uint64(kv.ModRevision)
	return c, err
}

func readSession(kv *mvcc.KV) (s Session, err error) {
	err = readRow(kv, "session", &s, (*decoder).session)
	s.CreateIndex, s.ModifyIndex = uint64(kv.CreateRevision), uint64(kv.ModRevision)
	return s, err
}

// keyParts returns the n parts of a row's key after the table byte.
func keyParts(key []byte, n int) ([]string, error) {
	if len(key) == 0 {
		return nil, corrupt("key")
	}
	parts, rest := make([]string, n), key[1:]
	var err error
	for i := range parts {
		if parts[i], rest, err = cutPart(rest); err != nil {
			return nil, err
		}
	}
	if len(rest) != 0 {
		return nil, corrupt("key")
	}
	return parts, nil
}

// SessionChange reports whether a SpaceCatalog event creates or deletes a session. For a creation,
// the full session is returned. For a deletion, only the session's ID is set.
func SessionChange(e *mvcc.Event) (s Session, ended, ok bool, err error) {
	if len(e.KV.Key) == 0 || e.KV.Key[0] != tableSession {
		return Session{}, false, false, nil
	}
	if e.Type == mvcc.EventPut {
		s, err = readSession(&e.KV)
		return s, false, err == nil, err
	}
	parts, err := keyParts(e.KV.Key, 1)
	if err != nil {
		return Session{}, false, false, err
	}
	return Session{ID: parts[0]}, true, true, nil
}
