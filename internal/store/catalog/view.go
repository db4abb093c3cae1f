package catalog

import (
	"bytes"
	"slices"
	"sort"

	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// SpansNodes reports whether the answer to a query of this kind consists of one part for each node,
// in the order of the nodes' folded names. Such an answer can be held in a View.
func (k Kind) SpansNodes() bool {
	return k == QueryNodes || k == QueryServiceNames || k == QueryInstances || k == QueryServiceChecks || k == QueryChecksInState
}

// Change summarizes one revision of the catalog.
type Change struct {
	Revision int64
	Nodes    []string // folded names of the nodes whose own row, services or checks have changed
	Services bool     // the row of a service has changed
}

// ReadChanges reads the revisions after from, up to and including to. For each revision, it calls
// notify with the key of every topic that has changed; see Watched. It returns mvcc.ErrCompacted if
// the revision log lacks one of the revisions.
func ReadChanges(r storage.Reader, cat *mvcc.Space, from, to int64, notify func(topic []byte, c *Change)) error {
	for from < to {
		revisions, next, err := cat.Events(r, storage.Span{Start: []byte{tableCheck}, End: []byte{tableTopic + 1}}, from+1, to, 0, 1<<20)
		if err != nil {
			return err
		}
		if next <= from+1 {
			return mvcc.ErrCompacted
		}
		for _, revision := range revisions {
			c := &Change{Revision: revision.Revision}
			var topics [][]byte
			for i := range revision.Events {
				switch key := revision.Events[i].KV.Key; key[0] {
				case tableTopic:
					topics = append(topics, key)
				case tableNode, tableService, tableCheck:
					node, _, err := cutPart(key[1:])
					if err != nil {
						return err
					}
					c.Nodes, c.Services = append(c.Nodes, node), c.Services || key[0] == tableService
				}
			}
			slices.Sort(c.Nodes)
			c.Nodes = slices.Clone(slices.Compact(c.Nodes))
			for _, topic := range topics {
				notify(topic, c)
			}
		}
		from = next - 1
	}
	return nil
}

// View is the answer to a query that spans nodes, at one revision. It must not be modified. The zero
// value has read nothing yet.
type View struct {
	Answer
	Revision int64
	// ServicesIndex is an index after which no service of the answer has been written or deleted.
	ServicesIndex uint64
	Bytes         int64 // estimated memory
	// Transient is set if the query names nothing that exists. Such a view must not be kept: its
	// index can fall without a change, and any client can invent names.
	Transient bool
}

// Advance returns the view of q at a later revision. changes must contain every change of q's topic
// since v.Revision. Advance reads only the rows of the nodes that have changed.
func (v *View) Advance(r storage.Reader, cat *mvcc.Space, q Query, revision int64, changes []*Change) (View, error) {
	s, next := space{r, cat, revision}, View{Revision: revision}
	_, watched := Watched(q)
	topic, exists, err := s.get(watched[0].Start)
	if err != nil {
		return View{}, err
	}
	if exists {
		next.Index = uint64(topic.ModRevision)
		err = next.fill(s, q, v, changes)
	} else { // every row of an answer has a topic
		next.Index, err = s.newest(watched[0])
		next.ServicesIndex = next.Index
		next.Transient = next.Index > 1 || q.Kind != QueryChecksInState || q.Name != Warning && q.Name != Critical
	}
	if q.Kind == QueryServiceNames && next.Names == nil {
		next.Names = tagsByName(next.Services)
	}
	return next, err
}

// instanceReads is the number of reads that an instance needs.
const instanceReads = 3

// fill reads the content of v, and takes the parts of unchanged nodes from old.
func (v *View) fill(s space, q Query, old *View, changes []*Change) error {
	var nodes []string
	v.ServicesIndex, v.Names = old.ServicesIndex, old.Names
	for _, c := range changes {
		if nodes = append(nodes, c.Nodes...); c.Services {
			v.ServicesIndex, v.Names = uint64(c.Revision), nil
		}
	}
	slices.Sort(nodes)
	nodes = slices.Compact(nodes)
	// The changes also list the nodes of other services, which a small service need not look at.
	ofService := q.Kind == QueryInstances || q.Kind == QueryServiceChecks
	if old.Revision == 0 || ofService && len(nodes) > instanceReads*(len(old.Instances)+len(old.Checks)) {
		all := answerBuilder{space: s, Index: v.Index}
		err := all.answer(q)
		all.detach()
		v.Answer, v.ServicesIndex, v.Bytes = all.Answer, v.Index, all.memory()
		return err
	}
	var fresh Answer
	for i := range nodes {
		part := answerBuilder{space: s, only: nodes[i : i+1]}
		if err := part.answer(q); err != nil {
			return err
		}
		fresh.Nodes, fresh.Services = append(fresh.Nodes, part.Nodes...), append(fresh.Services, part.Services...)
		fresh.Instances, fresh.Checks = append(fresh.Instances, part.Instances...), append(fresh.Checks, part.Checks...)
	}
	fresh.detach()
	var stale Answer
	v.Nodes, stale.Nodes = splice(old.Nodes, fresh.Nodes, nodes, func(n *Node) string { return n.Name })
	v.Services, stale.Services = splice(old.Services, fresh.Services, nodes, func(s *Service) string { return s.Node })
	v.Instances, stale.Instances = splice(old.Instances, fresh.Instances, nodes, func(i *Instance) string { return i.Service.Node })
	v.Checks, stale.Checks = splice(old.Checks, fresh.Checks, nodes, func(c *Check) string { return c.Node })
	v.Bytes = old.Bytes - stale.memory() + fresh.memory()
	return nil
}

// InstanceTopics returns the topic row of every service's instances, at a revision.
func InstanceTopics(r storage.Reader, cat *mvcc.Space, revision int64) ([]mvcc.KV, error) {
	return space{r, cat, revision}.list(storage.PrefixSpan([]byte{tableTopic, topicInstances}))
}

// InstanceViews returns the views of all services' instances, by the key of their topic. It reads each
// node once, instead of once for each of its services. It returns nil if the views exceed maxBytes.
func InstanceViews(r storage.Reader, cat *mvcc.Space, revision, maxBytes int64) (map[string]View, error) {
	l, views := answerBuilder{space: space{r, cat, revision}}, map[string]View{}
	if err := l.answer(Query{Kind: QueryNodes}); err != nil {
		return nil, err
	}
	for _, node := range l.Nodes {
		services, err := listOf(l.space, rows(tableService, ascii.Lower(node.Name)), readService)
		if err != nil {
			return nil, err
		}
		checks, err := l.checksOn(ascii.Lower(node.Name))
		if err != nil {
			return nil, err
		}
		for _, s := range services {
			own, err := l.checksFor(&checks, ascii.Lower(s.ID))
			one := Answer{Instances: []Instance{{Node: node, Service: s, Checks: own}}}
			one.detach()
			topic, size := string(topicKey(topicInstances, ascii.Lower(s.Name))), one.memory()
			if maxBytes -= size; err != nil || maxBytes < 0 {
				return nil, err
			}
			v := views[topic]
			v.Instances, v.Bytes = append(v.Instances, one.Instances[0]), v.Bytes+size
			views[topic] = v
		}
	}
	topics, err := InstanceTopics(r, cat, revision)
	if err != nil {
		return nil, err
	}
	for i := range topics {
		v, index := views[string(topics[i].Key)], uint64(topics[i].ModRevision)
		v.Revision, v.Index, v.ServicesIndex = revision, index, index
		views[string(topics[i].Key)] = v
	}
	return views, nil
}

// splice returns a copy of old in which the elements of fresh replace all elements on the given nodes.
// All three lists are sorted by folded node name.
func splice[T any](old, fresh []T, nodes []string, nodeOf func(*T) string) (result, replaced []T) {
	cut := func(list []T, node string) (before, on, after []T) {
		i := sort.Search(len(list), func(i int) bool { return ascii.Lower(nodeOf(&list[i])) >= node })
		j := sort.Search(len(list), func(i int) bool { return ascii.Lower(nodeOf(&list[i])) > node })
		return list[:i], list[i:j], list[j:]
	}
	var pieces [][]T
	for _, node := range nodes {
		before, stale, after := cut(old, node)
		_, current, _ := cut(fresh, node)
		pieces, replaced, old = append(pieces, before, current), append(replaced, stale...), after
	}
	return slices.Concat(append(pieces, old)...), replaced
}

// visit calls one of the functions for each node, service and check of a.
func (a *Answer) visit(node func(*Node), service func(*Service), check func(*Check)) {
	for i := range a.Nodes {
		node(&a.Nodes[i])
	}
	for i := range a.Services {
		service(&a.Services[i])
	}
	for i := range a.Checks {
		check(&a.Checks[i])
	}
	for i := range a.Instances {
		in := &a.Instances[i]
		node(&in.Node)
		service(&in.Service)
		for j := range in.Checks {
			check(&in.Checks[j])
		}
	}
}

// detach copies the fields that alias a page of rows, and would keep the whole page in memory.
func (a *Answer) detach() {
	a.visit(
		func(n *Node) { n.Extra = bytes.Clone(n.Extra) },
		func(s *Service) { s.Extra = bytes.Clone(s.Extra) },
		func(c *Check) { c.Definition = bytes.Clone(c.Definition) })
}

// memory estimates the bytes that the nodes, services and checks of a occupy.
func (a *Answer) memory() (total int64) {
	const structBytes, tagBytes, mapBytes, entryBytes = 256, 24, 256, 80 // in addition to the encoded size
	b := make([]byte, 0, structBytes)
	add := func(encoded []byte, tags int, mapSizes ...int) {
		b, total = encoded[:0], total+int64(len(encoded)+structBytes+tags*tagBytes)
		for _, n := range mapSizes {
			total += int64(min(n, 1)*mapBytes + n*entryBytes)
		}
	}
	a.visit(
		func(n *Node) { add(appendNode(b, n), 0, len(n.Meta), len(n.TaggedAddresses)) },
		func(s *Service) { add(appendService(b, s), len(s.Tags), len(s.Meta), len(s.TaggedAddresses)) },
		func(c *Check) { add(appendCheck(b, c), len(c.ServiceTags)) })
	return total
}
