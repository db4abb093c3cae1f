package catalog

import (
	"fmt"
	"maps"
	"slices"

	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// Batch is a list of operations that are applied atomically.
type Batch struct {
	Ops   []Op
	Time  int64  // time of the log entry in Unix milliseconds, used to expire lock-delays
	Level uint32 // the cluster's feature level
	// DiskFull restricts the batch to deletions and changes of health. See doWithoutSpace.
	DiskFull bool
	// Guard, if not nil, must allow every key of a session that the batch ends through the
	// session's node or its serfHealth check. Any other check ends its sessions regardless: their
	// creators have chosen it as their failure detector, and a lock must not keep a check healthy.
	// Such a batch also cannot create serfHealth, or assign it to a service.
	Guard KeyGuard
}

// levelConsulRules is the first feature level at which lock-delays are capped at one minute, and at
// which a node that is unknown to gossip can change its ID.
const levelConsulRules = 3

// levelLiveNodes is the first feature level at which a node that gossip reports as alive cannot be
// renamed.
const levelLiveNodes = 11

// Apply applies a batch through the writers of SpaceConsulKV and SpaceCatalog. Each operation sees
// the changes made by the preceding operations. system indicates that the caller is the System
// principal. The returned error is ErrDiskFull, ErrHeldKey or a storage failure.
//
// If any operation fails, none is applied, and Outcome.Failures lists every failed operation. A
// failed operation has no effect on later operations. If the batch exceeds its row limit, the
// operation that exceeds it is the last in the list.
//
// Otherwise, Outcome.Results has one element per operation. The element is empty for deletes,
// session destruction or expiry, and KVCheckNotExists. Only the results of gets include KV values.
// Outcome.Index is the new revision of the KV store or, if no KV entry changed, of the catalog.
func Apply(kv, cat *mvcc.Writer, b Batch, system bool) (Outcome, error) {
	a := newApplication(kv, cat, b.Time, system)
	a.level, a.diskFull = b.Level, b.DiskFull
	a.guard = b.Guard
	return a.run(b.Ops)
}

func newApplication(kv, cat *mvcc.Writer, time int64, system bool) *application {
	a := &application{
		time: time, system: system, topics: map[string]liveness{}, changedNodes: map[string]bool{}, bytes: MaxResultBytes, visits: maxVisited, rows: maxRows,
	}
	a.kv, a.cat = stage{w: kv, visits: &a.visits}, stage{w: cat, visits: &a.rows}
	return a
}

func (a *application) run(ops []Op) (Outcome, error) {
	var out Outcome
	results := make([]Result, len(ops))
	do := a.do
	if a.diskFull {
		do = a.doWithoutSpace
	}
	for i := range ops {
		f, err := do(&ops[i], &results[i])
		if err == ErrDiskFull && len(out.Failures) > 0 { // more space would not help
			return out, nil
		}
		if err == errTooManyRows { // the operation may be partly staged, so later operations cannot be evaluated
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

// finish writes all staged changes.
func (a *application) finish(results []Result) (out Outcome, err error) {
	if err := a.stageTopics(); err == errTooManyRows {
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

// application holds the state of a batch while it is being applied.
type application struct {
	kv, cat      stage
	time         int64
	level        uint32
	system       bool
	diskFull     bool
	guard        KeyGuard            // see Batch.Guard
	topics       map[string]liveness // topics touched by the batch, by key
	changedNodes map[string]bool     // folded names of nodes whose changes affect service queries; true if the node's row changed
	bytes        int                 // remaining size budget for results
	visits       int                 // number of KV entries that may still be read
	rows         int                 // number of catalog rows that may still be read
	swept        []byte              // expired lock-delays before this key have been removed
}

// liveness identifies the row that a topic depends on. The topic is deleted when that row is
// deleted. liveness is empty for topics that always exist.
type liveness struct {
	table byte
	name  string // folded name
	quiet bool   // the topic's subject is unchanged, but the topic may need to be deleted
}

// do evaluates and stages one operation. If the operation fails, nothing is staged, unless the
// error is errTooManyRows.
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

// Size returns the approximate memory size of the results in bytes.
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
	name = ascii.Lower(name)
	a.topics[string(topicKey(topic, name))] = liveness{table: by, name: name}
}

// recheckTopic records that the row that a topic depends on may have been deleted, in which case
// the topic must be deleted too.
func (a *application) recheckTopic(topic byte, name string, by byte) {
	key := string(topicKey(topic, ascii.Lower(name)))
	if _, ok := a.topics[key]; !ok {
		a.topics[key] = liveness{table: by, name: ascii.Lower(name), quiet: true}
	}
}

func (a *application) topicAll(topic byte) { a.topics[string(topicKey(topic, ""))] = liveness{} }

// nodeChanged records a change to a node's own row.
func (a *application) nodeChanged(node string) {
	a.topicAll(topicNodes)
	a.topic(topicNode, node, tableNode)
	a.changedNodes[ascii.Lower(node)] = true
}

// serviceChanged records a change to a service's row.
func (a *application) serviceChanged(s *Service) {
	a.topicAll(topicServices)
	a.topic(topicNode, s.Node, tableNode)
	a.topic(topicInstances, s.Name, tableInstance)
}

// checkChanged records a change to a check's row. A node's checks are part of the answers for all
// services on that node.
func (a *application) checkChanged(c *Check) {
	a.topic(topicNodeChecks, c.Node, tableNode)
	a.topics[string(topicKey(topicStates, anyState))] = liveness{}
	a.topics[string(topicKey(topicStates, c.Status))] = liveness{}
	if c.ServiceID == "" {
		a.changedNodes[ascii.Lower(c.Node)] = a.changedNodes[ascii.Lower(c.Node)]
		return
	}
	a.topic(topicInstances, c.ServiceName, tableInstance)
	a.topic(topicServiceChecks, c.ServiceName, tableInstance)
}

func (a *application) sessionChanged(s *Session) {
	a.topicAll(topicSessions)
	a.topic(topicNodeSessions, s.Node, tableNode)
}

// stageTopics writes the rows of the changed topics. It deletes the row of a topic whose subject no
// longer exists.
func (a *application) stageTopics() error {
	for _, node := range slices.Sorted(maps.Keys(a.changedNodes)) {
		services, err := a.servicesOf(node)
		if err != nil {
			return err
		}
		for i := range services {
			if a.changedNodes[node] {
				a.topicAll(topicServices)
			}
			a.topic(topicInstances, services[i].Name, tableInstance)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(a.topics)) {
		live, err := a.topicExists(a.topics[key])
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

func (a *application) topicExists(by liveness) (bool, error) {
	switch by.table {
	case tableNode:
		return a.cat.exists(rowKey(tableNode, by.name))
	case tableInstance:
		return a.cat.any(rows(tableInstance, by.name))
	}
	return true, nil
}

// drop stages the deletion of a catalog row if the row exists.
func (a *application) drop(key []byte) (bool, error) {
	ok, err := a.cat.exists(key)
	if ok && err == nil {
		a.cat.remove(key)
	}
	return ok, err
}

// putMarker stages a row with an empty value unless the row already exists.
func (a *application) putMarker(key []byte) error {
	_, _, err := a.cat.put(key, []byte{})
	return err
}
