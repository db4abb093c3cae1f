package catalog

import (
	"bytes"
	"fmt"
	"strings"

	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Watched returns the keys that the answer to q depends on. The answer changes only if one of these
// keys changes.
func Watched(q Query) (mvcc.SpaceID, []storage.Span) {
	one := func(topic byte, name string) (mvcc.SpaceID, []storage.Span) {
		return mvcc.SpaceCatalog, []storage.Span{storage.KeySpan(topicKey(topic, name))}
	}
	switch q.Kind {
	case QueryPair:
		if q.Name == "" {
			return mvcc.SpaceConsulKV, nil
		}
		return mvcc.SpaceConsulKV, []storage.Span{storage.KeySpan([]byte(q.Name))}
	case QueryPairs, QueryKeys:
		return mvcc.SpaceConsulKV, []storage.Span{tree(q.Name)}
	case QueryNodes:
		return one(topicNodes, "")
	case QueryNode:
		return one(topicNode, ascii.Lower(q.Name))
	case QueryServiceNames:
		return one(topicServices, "")
	case QueryInstances:
		return one(topicInstances, ascii.Lower(q.Name))
	case QueryNodeChecks:
		return one(topicNodeChecks, ascii.Lower(q.Name))
	case QueryServiceChecks:
		return one(topicServiceChecks, ascii.Lower(q.Name))
	case QueryChecksInState:
		return one(topicStates, q.Name)
	case QuerySession:
		return mvcc.SpaceCatalog, []storage.Span{storage.KeySpan(rowKey(tableSession, q.Name))}
	case QueryNodeSessions:
		return one(topicNodeSessions, ascii.Lower(q.Name))
	case QuerySessions:
		return one(topicSessions, "")
	case QueryLocks:
		return mvcc.SpaceCatalog, []storage.Span{lockRows(q.Name)}
	}
	return 0, nil
}

// Read answers q from the state in r. The whole answer is read at a single revision, even if r is
// the engine itself and not a snapshot.
func Read(r storage.Reader, kv, cat *mvcc.Space, q Query) (Answer, error) {
	if q.Kind == QueryPair && q.Name != "" {
		return lookPair(r, kv, q.Name)
	}
	of := cat
	id, spans := Watched(q)
	switch id {
	case mvcc.SpaceConsulKV:
		of = kv
	case 0:
		return Answer{}, fmt.Errorf("catalog: unknown query kind %d", q.Kind)
	}
	s, err := pin(r, of)
	if err != nil {
		return Answer{}, err
	}
	l := answerBuilder{space: s}
	if err := l.answer(q); err != nil {
		return Answer{}, fmt.Errorf("catalog: query failed: %w", err)
	}
	l.Index = max(l.Index, 1)
	for _, span := range spans {
		if l.exact {
			break
		}
		index, err := s.newest(span)
		if err != nil {
			return Answer{}, fmt.Errorf("catalog: failed to read the index: %w", err)
		}
		l.Index = max(l.Index, index)
	}
	return l.Answer, nil
}

// lookPair answers a single-key KV query, which is the most frequent query. The lookup requires one
// read, or two reads if the key does not exist.
func lookPair(r storage.Reader, kv *mvcc.Space, key string) (Answer, error) {
	span := storage.KeySpan([]byte(key))
	page, err := kv.Read(r, mvcc.Query{Span: span, NoCount: true})
	if err != nil {
		return Answer{}, fmt.Errorf("catalog: query failed: %w", err)
	}
	if len(page.KVs) > 0 {
		p, err := readPair(&page.KVs[0])
		return Answer{Index: p.ModifyIndex, Pairs: []Pair{p}}, err
	}
	rev, err := kv.LastModified(r, span)
	if err != nil {
		return Answer{}, fmt.Errorf("catalog: failed to read the index: %w", err)
	}
	return Answer{Index: uint64(max(1, min(rev, page.Revision)))}, nil
}

// answerBuilder builds the answer to a query.
type answerBuilder struct {
	space
	Answer
	exact bool     // Index has already been set
	only  []string // if it holds a folded node name, a query that spans nodes reads only that node
}

func (l *answerBuilder) answer(q Query) (err error) {
	switch q.Kind {
	case QueryPairs:
		return l.pairs(q.Name)
	case QueryKeys:
		return l.keys(q.Name, q.Separator)
	case QueryNodes:
		l.Nodes, err = listOf(l.space, rows(tableNode, l.only...), readNode)
	case QueryNode:
		return l.node(q.Name)
	case QueryServiceNames:
		return l.serviceNames()
	case QueryInstances:
		return l.instances(q.Name)
	case QueryNodeChecks:
		l.Checks, err = listOf(l.space, rows(tableCheck, ascii.Lower(q.Name)), readCheck)
	case QueryServiceChecks:
		return l.serviceChecks(q.Name)
	case QueryChecksInState:
		return l.checksInState(q.Name)
	case QuerySession:
		return l.session(q.Name)
	case QueryNodeSessions:
		return l.nodeSessions(q.Name)
	case QuerySessions:
		l.Sessions, err = listOf(l.space, storage.PrefixSpan([]byte{tableSession}), readSession)
	case QueryLocks:
		l.Pairs, err = listOf(l.space, lockRows(q.Name), readLock)
	}
	return err
}

func listOf[T any](s space, span storage.Span, one func(*mvcc.KV) (T, error)) ([]T, error) {
	list, err := s.list(span)
	if err != nil || len(list) == 0 {
		return nil, err
	}
	return readAll(list, one)
}

// getRow reads and decodes one row, and reports whether it exists.
func getRow[T any](get func([]byte) (mvcc.KV, bool, error), key []byte, one func(*mvcc.KV) (T, error)) (v T, ok bool, err error) {
	kv, ok, err := get(key)
	if err != nil || !ok {
		return v, false, err
	}
	v, err = one(&kv)
	return v, err == nil, err
}

func (l *answerBuilder) pairs(prefix string) (err error) {
	l.Pairs, err = listOf(l.space, tree(prefix), readPair)
	return err
}

// keys lists the distinct keys with the given prefix, each truncated after the first separator that
// follows the prefix. The scan skips all remaining keys that begin with a truncated key.
func (l *answerBuilder) keys(prefix, separator string) error {
	span := tree(prefix)
	for !span.Empty() {
		page, err := l.s.Read(l.r, mvcc.Query{Span: span, Revision: l.rev, NoCount: true, KeysOnly: true, Limit: pageRows})
		if err != nil {
			return err
		}
		next := span.End
		cut := ""
		for i := range page.KVs {
			key := string(page.KVs[i].Key)
			if cut != "" && strings.HasPrefix(key, cut) {
				continue
			}
			cut = ""
			if at := strings.Index(key[len(prefix):], separator); separator != "" && at >= 0 {
				cut = key[:len(prefix)+at+len(separator)]
				key = cut
			}
			l.Keys = append(l.Keys, key)
		}
		if !page.More || len(page.KVs) == 0 {
			return nil
		}
		last := page.KVs[len(page.KVs)-1].Key
		from := append(append(make([]byte, 0, len(last)+1), last...), 0)
		if cut != "" {
			if from = storage.PrefixSpan([]byte(cut)).End; from == nil {
				return nil
			}
		}
		span = storage.Span{Start: from, End: next}
	}
	return nil
}

func (l *answerBuilder) node(name string) error {
	n, ok, err := getRow(l.get, rowKey(tableNode, ascii.Lower(name)), readNode)
	if err != nil || !ok {
		return err
	}
	l.Nodes = []Node{n}
	l.Services, err = listOf(l.space, rows(tableService, ascii.Lower(name)), readService)
	return err
}

// serviceNames reads the tags of each service. The services and their nodes are also read for use
// by filters.
func (l *answerBuilder) serviceNames() (err error) {
	if l.Services, err = listOf(l.space, rows(tableService, l.only...), readService); err != nil {
		return err
	}
	l.Names = tagsByName(l.Services)
	last := ""
	for i := range l.Services {
		s := &l.Services[i]
		if name := ascii.Lower(s.Node); i == 0 || name != last {
			n, ok, err := getRow(l.get, rowKey(tableNode, name), readNode)
			if err != nil {
				return err
			}
			if ok {
				l.Nodes = append(l.Nodes, n)
			}
			last = name
		}
	}
	return nil
}

// tagsByName returns the distinct tags of each service name, in the order of their first use.
func tagsByName(services []Service) map[string][]string {
	names, seen := map[string][]string{}, map[[2]string]struct{}{}
	for i := range services {
		s := &services[i]
		if _, ok := names[s.Name]; !ok {
			names[s.Name] = nil
		}
		for _, tag := range s.Tags {
			if _, ok := seen[[2]string{s.Name, tag}]; !ok {
				seen[[2]string{s.Name, tag}] = struct{}{}
				names[s.Name] = append(names[s.Name], tag)
			}
		}
	}
	return names
}

// instances reads the instances of a service from the service name index, which is sorted by node
// and then by service ID.
func (l *answerBuilder) instances(name string) error {
	index, err := l.list(rows(tableInstance, append([]string{ascii.Lower(name)}, l.only...)...))
	if err != nil {
		return err
	}
	var node Node
	var checks nodeCheckSet
	for i := range index {
		parts, err := keyParts(index[i].Key, 3)
		if err != nil {
			return err
		}
		if i == 0 || parts[1] != checks.node {
			if node, _, err = getRow(l.get, rowKey(tableNode, parts[1]), readNode); err != nil {
				return err
			}
			if checks, err = l.checksOn(parts[1]); err != nil {
				return err
			}
		}
		s, ok, err := getRow(l.get, rowKey(tableService, parts[1], parts[2]), readService)
		if err != nil {
			return err
		}
		if !ok {
			return corrupt("instance")
		}
		list, err := l.checksFor(&checks, parts[2])
		if err != nil {
			return err
		}
		l.Instances = append(l.Instances, Instance{Node: node, Service: s, Checks: list})
	}
	return nil
}

// maxBatchedChecks is the maximum number of checks on a node that are read together instead of
// separately for each service.
const maxBatchedChecks = 64

// nodeCheckSet holds the checks on a node, keyed by case-folded service ID. If the node has more
// than maxBatchedChecks checks, the set holds only the node-level checks.
type nodeCheckSet struct {
	node string
	all  bool
	of   map[string][]Check
}

func (l *answerBuilder) checksOn(node string) (nodeCheckSet, error) {
	on := nodeCheckSet{node: node, of: map[string][]Check{}}
	page, err := l.s.Read(l.r, mvcc.Query{Span: rows(tableCheck, node), Revision: l.rev, NoCount: true, Limit: maxBatchedChecks})
	if err != nil {
		return on, err
	}
	if page.More {
		on.of[""], err = ownChecks(l.list, l.get, node, "")
		return on, err
	}
	list, err := readAll(page.KVs, readCheck)
	for i := range list {
		id := ascii.Lower(list[i].ServiceID)
		on.of[id] = append(on.of[id], list[i])
	}
	on.all = true
	return on, err
}

// checksFor returns the node-level checks followed by the service's checks.
func (l *answerBuilder) checksFor(on *nodeCheckSet, service string) ([]Check, error) {
	own := on.of[service]
	if !on.all {
		var err error
		if own, err = ownChecks(l.list, l.get, on.node, service); err != nil {
			return nil, err
		}
	}
	return append(append([]Check(nil), on.of[""]...), own...), nil
}

// ownChecks reads the checks of one service on a node, or the node-level checks if service is
// empty.
func ownChecks(list func(storage.Span) ([]mvcc.KV, error), get func([]byte) (mvcc.KV, bool, error), node, service string) ([]Check, error) {
	index, err := list(rows(tableOwnCheck, node, service))
	if err != nil {
		return nil, err
	}
	checks := make([]Check, len(index))
	for i := range index {
		parts, err := keyParts(index[i].Key, 3)
		if err != nil {
			return nil, err
		}
		var ok bool
		if checks[i], ok, err = getRow(get, rowKey(tableCheck, node, parts[2]), readCheck); err != nil {
			return nil, err
		} else if !ok {
			return nil, corrupt("check")
		}
	}
	return checks, nil
}

func (l *answerBuilder) serviceChecks(name string) error {
	if err := l.instances(name); err != nil {
		return err
	}
	for i := range l.Instances {
		for _, c := range l.Instances[i].Checks {
			if c.ServiceID != "" {
				l.Checks = append(l.Checks, c)
			}
		}
	}
	l.Instances = nil
	return nil
}

// checksInState reads in pages, because the answer is often a small part of the checks.
func (l *answerBuilder) checksInState(state string) error {
	for span := rows(tableCheck, l.only...); ; {
		page, err := l.s.Read(l.r, mvcc.Query{Span: span, Revision: l.rev, NoCount: true, Limit: pageRows})
		if err != nil {
			return err
		}
		for i := range page.KVs {
			c, err := readCheck(&page.KVs[i])
			if err != nil {
				return err
			}
			if state == anyState || c.Status == state {
				l.Checks = append(l.Checks, c)
			}
		}
		if !page.More {
			return nil
		}
		span.Start = append(bytes.Clone(page.KVs[len(page.KVs)-1].Key), 0)
	}
}

func (l *answerBuilder) session(id string) error {
	s, ok, err := getRow(l.get, rowKey(tableSession, id), readSession)
	if ok {
		l.Sessions, l.Index, l.exact = []Session{s}, s.ModifyIndex, true
	}
	return err
}

func (l *answerBuilder) nodeSessions(node string) error {
	index, err := l.list(rows(tableNodeSess, ascii.Lower(node)))
	if err != nil {
		return err
	}
	for i := range index {
		parts, err := keyParts(index[i].Key, 2)
		if err != nil {
			return err
		}
		s, ok, err := getRow(l.get, rowKey(tableSession, parts[1]), readSession)
		if err != nil {
			return err
		}
		if ok {
			l.Sessions = append(l.Sessions, s)
		}
	}
	return nil
}
