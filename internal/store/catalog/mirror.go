package catalog

import (
	"bytes"
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Mirror holds the nodes, services and checks of one catalog in memory, and answers the queries that
// span many nodes. It follows the revision log, so a change costs only its own rows. The zero value
// is ready, and reads the catalog at its first query. A Mirror is not safe for concurrent use.
type Mirror struct {
	revision  int64 // 0 until the catalog has been read
	nodes     map[string]Node
	services  map[place]*Service
	instances index               // places of the services, by folded service name
	checks    map[place]*Check    // by node and check ID
	owned     map[place][]idCheck // by node and service ID, sorted by check ID
	states    index               // places of the checks, by status
	answers   map[string]Answer   // by topic key; a change of the topic's row removes the answer
	copies    int                 // number of objects in answers
}

// place is the folded name of a node, and a folded ID on that node.
type place struct{ node, id string }

func (p place) compare(q place) int {
	return cmp.Or(strings.Compare(p.node, q.node), strings.Compare(p.id, q.id))
}

type idCheck struct {
	id string
	*Check
}

// index is a set of places for each name.
type index map[string]map[place]struct{}

func (x index) add(name string, p place) {
	if x[name] == nil {
		x[name] = map[place]struct{}{}
	}
	x[name][p] = struct{}{}
}

func (x index) remove(name string, p place) {
	if delete(x[name], p); len(x[name]) == 0 {
		delete(x, name)
	}
}

func sortedPlaces[V any](set map[place]V) []place {
	places := slices.AppendSeq(make([]place, 0, len(set)), maps.Keys(set))
	slices.SortFunc(places, place.compare)
	return places
}

// Mirrored reports whether a Mirror answers queries of this kind.
func (k Kind) Mirrored() bool {
	return k == QueryNodes || k == QueryServiceNames || k == QueryInstances || k == QueryChecksInState
}

// mirroredRowBytes is the memory that a Mirror needs in addition to the size of a row, on average.
const mirroredRowBytes = 512

// MirrorBytes estimates the memory that a Mirror of cat needs.
func MirrorBytes(cat *mvcc.Space) int64 { return cat.LiveBytes() + mirroredRowBytes*cat.Keys() }

// Read is like the function Read for a Mirrored query. r must show the latest state of cat. Callers
// share the answer, so they must not modify its slices or its map.
func (m *Mirror) Read(r storage.Reader, cat *mvcc.Space, q Query) (Answer, error) {
	if m.revision < cat.Revision() {
		if err := m.follow(r, cat); err != nil {
			*m = Mirror{}
			return Answer{}, err
		}
	}
	_, topic := Watched(q)
	if a, ok := m.answers[string(topic[0].Start)]; ok {
		return a, nil
	}
	a := m.answer(q)
	// A later change would hide the topic's revision, and space.newest then returns m.revision. The
	// same change removes the answer before the next query.
	var err error
	if a.Index, err = (space{r, cat, m.revision}).newest(topic[0]); err != nil {
		return Answer{}, err
	}
	if len(a.Nodes)+len(a.Instances)+len(a.Checks) > 0 { // any client can ask for names that do not exist
		if m.copies > maxCopies*(len(m.nodes)+len(m.services)+len(m.checks)) {
			clear(m.answers)
			m.copies = 0
		}
		m.answers[string(topic[0].Start)], m.copies = a, m.copies+a.objects()
	}
	return a, nil
}

// maxCopies limits how often the answers together copy each object, on average. Every instance repeats
// the checks of its node, so a node with many services and checks would otherwise need quadratic memory.
const maxCopies = 4

func (a *Answer) objects() int {
	n := len(a.Nodes) + len(a.Services) + len(a.Checks) + len(a.Instances)
	for i := range a.Instances {
		n += len(a.Instances[i].Checks)
	}
	return n
}

// follow brings m to the current revision of cat.
func (m *Mirror) follow(r storage.Reader, cat *mvcc.Space) error {
	s, err := pin(r, cat)
	if err != nil {
		return err
	}
	if m.revision == 0 || s.rev-m.revision > max(cat.Keys(), pageRows) { // the log is longer than the catalog
		return m.load(s)
	}
	mirrored := storage.Span{Start: []byte{tableCheck}, End: []byte{tableTopic + 1}}
	for m.revision < s.rev {
		revisions, next, err := cat.Events(r, mirrored, m.revision+1, s.rev, 0, 1<<20)
		if errors.Is(err, mvcc.ErrCompacted) || err == nil && next == m.revision+1 { // the second case is a revision that is not published yet
			return m.load(s)
		} else if err != nil {
			return err
		}
		for _, revision := range revisions {
			for _, e := range revision.Events {
				if err := m.apply(&e.KV, e.Type == mvcc.EventPut); err != nil {
					return err
				}
			}
		}
		m.revision = next - 1
	}
	return nil
}

// load replaces the content of m.
func (m *Mirror) load(s space) error {
	*m = Mirror{
		revision: s.rev, nodes: map[string]Node{}, services: map[place]*Service{}, instances: index{},
		checks: map[place]*Check{}, owned: map[place][]idCheck{}, states: index{}, answers: map[string]Answer{},
	}
	for _, table := range []byte{tableNode, tableService, tableCheck} {
		for span, more := storage.PrefixSpan([]byte{table}), true; more; {
			page, err := s.s.Read(s.r, mvcc.Query{Span: span, Revision: s.rev, NoCount: true, Limit: pageRows})
			for i := 0; i < len(page.KVs) && err == nil; i++ {
				err = m.apply(&page.KVs[i], true)
				span.Start = page.KVs[i].Key
			}
			if err != nil {
				return err
			}
			span.Start, more = append(bytes.Clone(span.Start), 0), page.More
		}
	}
	return nil
}

// apply records that a row exists or was deleted.
func (m *Mirror) apply(kv *mvcc.KV, exists bool) error {
	row := *kv
	switch row.Key[0] {
	case tableTopic:
		old := m.answers[string(row.Key)]
		m.copies -= old.objects()
		delete(m.answers, string(row.Key))
	case tableNode:
		parts, err := keyParts(row.Key, 1)
		if err != nil {
			return err
		}
		if delete(m.nodes, parts[0]); exists {
			row.Value = bytes.Clone(row.Value) // an object that aliases its page would keep the page in memory
			m.nodes[parts[0]], err = readNode(&row)
		}
		return err
	case tableService, tableCheck:
		parts, err := keyParts(row.Key, 2)
		if err != nil {
			return err
		}
		if row.Value = bytes.Clone(row.Value); row.Key[0] == tableService {
			return m.applyService(place{parts[0], parts[1]}, &row, exists)
		}
		return m.applyCheck(place{parts[0], parts[1]}, &row, exists)
	}
	return nil
}

func (m *Mirror) applyService(p place, kv *mvcc.KV, exists bool) error {
	if old := m.services[p]; old != nil {
		m.instances.remove(ascii.Lower(old.Name), p)
		delete(m.services, p)
	}
	if !exists {
		return nil
	}
	s, err := readService(kv)
	m.services[p] = &s
	m.instances.add(ascii.Lower(s.Name), p)
	return err
}

func (m *Mirror) applyCheck(p place, kv *mvcc.KV, exists bool) error {
	find := func(c *Check) (owner place, i int) {
		owner = place{p.node, ascii.Lower(c.ServiceID)}
		i, _ = slices.BinarySearchFunc(m.owned[owner], p.id, func(c idCheck, id string) int { return strings.Compare(c.id, id) })
		return owner, i
	}
	if old := m.checks[p]; old != nil {
		owner, i := find(old)
		if m.owned[owner] = slices.Delete(m.owned[owner], i, i+1); len(m.owned[owner]) == 0 {
			delete(m.owned, owner)
		}
		m.states.remove(old.Status, p)
		delete(m.checks, p)
	}
	if !exists {
		return nil
	}
	c, err := readCheck(kv)
	owner, i := find(&c)
	m.checks[p], m.owned[owner] = &c, slices.Insert(m.owned[owner], i, idCheck{p.id, &c})
	m.states.add(c.Status, p)
	return err
}

// answer returns the answer to q without its index.
func (m *Mirror) answer(q Query) (a Answer) {
	switch q.Kind {
	case QueryNodes:
		for _, name := range slices.Sorted(maps.Keys(m.nodes)) {
			a.Nodes = append(a.Nodes, m.nodes[name])
		}
	case QueryServiceNames:
		places := sortedPlaces(m.services)
		a.Services = slices.Grow(a.Services, len(places))
		for i, p := range places {
			if a.Services = append(a.Services, *m.services[p]); i > 0 && p.node == places[i-1].node {
				continue
			}
			if n, ok := m.nodes[p.node]; ok {
				a.Nodes = append(a.Nodes, n)
			}
		}
		a.Names = tagsByName(a.Services)
	case QueryInstances:
		places := sortedPlaces(m.instances[ascii.Lower(q.Name)])
		a.Instances = slices.Grow(a.Instances, len(places))
		for _, p := range places {
			a.Instances = append(a.Instances, Instance{Node: m.nodes[p.node], Service: *m.services[p], Checks: m.checksOf(p)})
		}
	case QueryChecksInState:
		places := sortedPlaces(m.states[q.Name])
		if q.Name == anyState {
			places = sortedPlaces(m.checks)
		}
		a.Checks = slices.Grow(a.Checks, len(places))
		for _, p := range places {
			a.Checks = append(a.Checks, *m.checks[p])
		}
	}
	return a
}

// checksOf returns the checks of a service's node, followed by the service's checks.
func (m *Mirror) checksOf(service place) (checks []Check) {
	lists := [...][]idCheck{m.owned[place{node: service.node}], m.owned[service]}
	checks = slices.Grow(checks, len(lists[0])+len(lists[1]))
	for _, list := range lists {
		for _, c := range list {
			checks = append(checks, *c.Check)
		}
	}
	return checks
}
