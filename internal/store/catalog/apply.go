package catalog

import (
	"fmt"
	"maps"
	"slices"

	"holdfast.dev/holdfast/internal/store/mvcc"
)

// Batch is a transaction: all of its operations are done, or none.
type Batch struct {
	Ops   []Op
	Time  int64  // of the entry, in unix milliseconds; decides whether a lock-delay has ended
	Level uint32 // the cluster's feature level
}

// levelConsulRules is the feature level from which lock-delays end after a minute at most, and a node that gossip does not know can get
// another id.
const levelConsulRules = 3

// Apply applies a batch through the writers of SpaceConsulKV and SpaceCatalog. Operations see the changes of those before them.
//
// If an operation fails, none is done. Outcome.Failures then lists every operation that fails; failed operations have no effect on
// later ones. If the batch reads more rows than it may, the operation that exceeds the limit is the last one in the list.
//
// Otherwise Outcome.Results has one element for each operation. It is empty for deletes, the end of a session and KVCheckNotExists.
// Only the results of gets have the values of pairs. Outcome.Index is the new revision of the pairs or, if no pair changed, of the
// catalog. system says whether the caller is the System principal. Only errors of the storage are returned as an error.
func Apply(kv, cat *mvcc.Writer, b Batch, system bool) (Outcome, error) {
	a := newApplication(kv, cat, b.Time, system)
	a.level = b.Level
	return a.run(b.Ops)
}

func newApplication(kv, cat *mvcc.Writer, time int64, system bool) *application {
	a := &application{
		time: time, system: system, topics: map[string]liveness{}, busy: map[string]bool{}, bytes: MaxResultBytes, visits: maxVisited, rows: maxRows,
	}
	a.kv, a.cat = stage{w: kv, visits: &a.visits}, stage{w: cat, visits: &a.rows}
	return a
}

func (a *application) run(ops []Op) (Outcome, error) {
	var out Outcome
	results := make([]Result, len(ops))
	for i := range ops {
		f, err := a.do(&ops[i], &results[i])
		if err == errTooMuch { // the operation may be half done, so no later one can be decided
			out.Failures = append(out.Failures, Failure{Op: i, Kind: Refused, What: tooLarge})
			return out, nil
		}
		if err != nil {
			return Outcome{}, fmt.Errorf("catalog: operation %d: %w", i, err)
		}
		if f != nil {
			f.Op = i
			out.Failures = append(out.Failures, *f)
		}
	}
	if len(out.Failures) > 0 {
		return out, nil
	}
	return a.finish(results)
}

// finish writes everything that is staged.
func (a *application) finish(results []Result) (out Outcome, err error) {
	if err := a.stageTopics(); err == errTooMuch {
		return Outcome{Failures: []Failure{{Op: len(results) - 1, Kind: Refused, What: tooLarge}}}, nil
	} else if err != nil {
		return Outcome{}, fmt.Errorf("catalog: topics: %w", err)
	}
	index, err := a.kv.flush()
	if err != nil {
		return Outcome{}, err
	}
	changed, err := a.cat.flush()
	if err != nil {
		return Outcome{}, err
	}
	if index == 0 {
		index = changed
	}
	out.Index, out.Results = uint64(index), results
	return out, nil
}

// application is one batch that is being applied.
type application struct {
	kv, cat stage
	time    int64
	level   uint32
	system  bool
	topics  map[string]liveness // by key: touched by the batch
	busy    map[string]bool     // folded names of nodes with a change that answers about their services include; true if the node's row changed
	bytes   int                 // left for results
	visits  int                 // pairs that may still be read
	rows    int                 // rows of the catalog that may still be read
	swept   []byte              // ended lock-delays before this key have been removed
}

// liveness names the row on which a topic depends: when the row is gone, so is the topic. It is empty for topics that always exist.
type liveness struct {
	table byte
	name  string // folded
	quiet bool   // the topic's subject has not changed, but the topic may have to be deleted
}

// do decides and stages one operation. If the operation fails, nothing is staged, except after errTooMuch.
func (a *application) do(op *Op, r *Result) (*Failure, error) {
	if !op.WellFormed() {
		return refused("malformed operation"), nil
	}
	switch op.Verb.subject() {
	case subjectPair:
		return a.pairOp(op, r)
	case subjectNode:
		return a.nodeOp(op, r)
	case subjectService:
		return a.serviceOp(op, r)
	case subjectCheck:
		return a.checkOp(op, r)
	default:
		return a.sessionOp(op, r)
	}
}

// Size returns about how many bytes of memory the results take.
func (o *Outcome) Size() int64 {
	sum := 0
	for i := range o.Results {
		r := &o.Results[i]
		if r.Pair != nil {
			sum += pairOverhead + len(r.Pair.Key) + len(r.Pair.Value)
		}
		for j := range r.Pairs {
			sum += pairOverhead + len(r.Pairs[j].Key) + len(r.Pairs[j].Value)
		}
		for _, op := range [...]Op{
			{Verb: NodeSet, Node: r.Node}, {Verb: ServiceSet, Service: r.Service}, {Verb: CheckSet, Check: r.Check}, {Verb: SessionCreate, Session: r.Session},
		} {
			if op.WellFormed() {
				sum += op.size()
			}
		}
	}
	return int64(sum)
}

func failure(kind FailureKind, format string, args ...any) *Failure {
	return &Failure{Kind: kind, What: fmt.Sprintf(format, args...)}
}

func refused(format string, args ...any) *Failure  { return failure(Refused, format, args...) }
func missing(format string, args ...any) *Failure  { return failure(Missing, format, args...) }
func mismatch(format string, args ...any) *Failure { return failure(Mismatch, format, args...) }

// topic records that the subject of a topic has changed.
func (a *application) topic(topic byte, name string, by byte) {
	name = fold(name)
	a.topics[string(topicKey(topic, name))] = liveness{table: by, name: name}
}

// recheckTopic records that the row on which a topic depends may be gone, so that the topic may have to be deleted.
func (a *application) recheckTopic(topic byte, name string, by byte) {
	key := string(topicKey(topic, fold(name)))
	if _, ok := a.topics[key]; !ok {
		a.topics[key] = liveness{table: by, name: fold(name), quiet: true}
	}
}

func (a *application) topicAll(topic byte) { a.topics[string(topicKey(topic, ""))] = liveness{} }

// nodeChanged records a change of a node's own row.
func (a *application) nodeChanged(node string) {
	a.topicAll(topicNodes)
	a.topic(topicNode, node, tableNode)
	a.busy[fold(node)] = true
}

// serviceChanged records a change of a service's row.
func (a *application) serviceChanged(s *Service) {
	a.topicAll(topicServices)
	a.topic(topicNode, s.Node, tableNode)
	a.topic(topicInstances, s.Name, tableInstance)
}

// checkChanged records a change of a check's row. The checks of a node are part of the answers about all services on it.
func (a *application) checkChanged(c *Check) {
	a.topic(topicNodeChecks, c.Node, tableNode)
	a.topics[string(topicKey(topicStates, anyState))] = liveness{}
	a.topics[string(topicKey(topicStates, c.Status))] = liveness{}
	if c.ServiceID == "" {
		a.busy[fold(c.Node)] = a.busy[fold(c.Node)]
		return
	}
	a.topic(topicInstances, c.ServiceName, tableInstance)
	a.topic(topicServiceChecks, c.ServiceName, tableInstance)
}

func (a *application) sessionChanged(s *Session) {
	a.topicAll(topicSessions)
	a.topic(topicNodeSessions, s.Node, tableNode)
}

// stageTopics writes the rows of the changed topics. If the subject of a topic is gone, its row is deleted.
func (a *application) stageTopics() error {
	for _, node := range slices.Sorted(maps.Keys(a.busy)) {
		services, err := a.servicesOf(node)
		if err != nil {
			return err
		}
		for i := range services {
			if a.busy[node] {
				a.topicAll(topicServices)
			}
			a.topic(topicInstances, services[i].Name, tableInstance)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(a.topics)) {
		live, err := a.lives(a.topics[key])
		if err != nil {
			return err
		}
		switch {
		case !live:
			_, err = a.drop([]byte(key))
		case !a.topics[key].quiet:
			err = a.cat.touch([]byte(key))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (a *application) lives(by liveness) (bool, error) {
	switch by.table {
	case tableNode:
		return a.cat.exists(rowKey(tableNode, by.name))
	case tableInstance:
		return a.cat.any(rows(tableInstance, by.name))
	}
	return true, nil
}

// drop stages the deletion of a row of the catalog, if it exists.
func (a *application) drop(key []byte) (bool, error) {
	ok, err := a.cat.exists(key)
	if ok && err == nil {
		a.cat.remove(key)
	}
	return ok, err
}

// note stages a row without a value, unless it exists.
func (a *application) note(key []byte) error {
	_, _, err := a.cat.put(key, []byte{})
	return err
}
