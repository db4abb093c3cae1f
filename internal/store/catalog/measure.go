package catalog

import (
	"strings"

	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// ResultSize is the expected size of a batch's results, in the unit of Outcome.Size.
type ResultSize struct {
	Readable int64
	Hidden   int64 // results that are built, and then removed because the caller may not read them
}

// ReturnsMany reports whether ops can return more than one stored entry.
func ReturnsMany(ops []Op) bool {
	gets := 0
	for i := range ops {
		switch ops[i].Verb {
		case KVGetTree:
			return true
		case KVGet, KVGetOrEmpty, NodeGet, ServiceGet, CheckGet:
			gets++
		}
	}
	return gets > 1
}

// Measure returns the size that the results of the gets in ops can have if ops are applied to the
// state of r. It reads no large KV value. The operations must be well formed.
func Measure(r storage.Reader, kv, cat *mvcc.Space, ops []Op, may Readable) (ResultSize, error) {
	m := measurement{r: r, kv: kv, cat: space{r: r, s: cat}, may: may}
	for i := 0; i < len(ops) && m.fits(); i++ {
		var err error
		switch op := &ops[i]; op.Verb {
		case KVGet, KVGetOrEmpty, KVGetTree:
			err = m.pairs(op, ops[:i])
		case NodeGet, ServiceGet, CheckGet:
			err = m.entry(op)
		}
		if err != nil {
			return ResultSize{}, err
		}
	}
	return m.size, nil
}

// measurement holds the state of Measure.
type measurement struct {
	r    storage.Reader
	kv   *mvcc.Space
	cat  space
	may  Readable
	size ResultSize
}

// fits reports whether Apply would continue to collect results.
func (m *measurement) fits() bool { return m.size.Readable+m.size.Hidden <= MaxResultBytes }

// pairs counts the KV entries that a get returns, including those that earlier operations write.
func (m *measurement) pairs(get *Op, earlier []Op) error {
	name, isTree := get.Pair.Key, get.Verb == KVGetTree

	for i := range earlier {
		p := earlier[i].Pair
		if p == nil || !earlier[i].Verb.Writes() || len(p.Value) == 0 {
			continue
		}
		if m.fits() && (p.Key == name || isTree && strings.HasPrefix(p.Key, name)) {
			m.addPair(p.Key, len(p.Value))
		}
	}

	span := storage.KeySpan([]byte(name))
	if isTree {
		span = tree(name)
	}
	return m.kv.EachSize(m.r, span, func(key []byte, valueLen int) bool {
		m.addPair(string(key), valueLen)
		return m.fits()
	})
}

func (m *measurement) addPair(key string, valueLen int) {
	bytes := int64(pairOverhead + len(key) + valueLen)
	if m.may(policy.Key, key) {
		m.size.Readable += bytes
	} else {
		m.size.Hidden += bytes
	}
}

// entry counts the node, service or check that a get returns.
func (m *measurement) entry(get *Op) error {
	result, found, err := m.readEntry(get)
	if err != nil || !found {
		return err
	}

	out := Outcome{Results: []Result{result}}
	total := out.Size()
	out.Filter(m.may)
	readable := out.Size()

	m.size.Readable += readable
	m.size.Hidden += total - readable
	return nil
}

func (m *measurement) readEntry(get *Op) (result Result, found bool, err error) {
	switch get.Verb {
	case ServiceGet:
		key := rowKey(tableService, ascii.Lower(get.Service.Node), ascii.Lower(get.Service.ID))
		service, found, err := getRow(m.cat.get, key, readService)
		return Result{Service: &service}, found, err
	case CheckGet:
		check, found, err := getRow(m.cat.get, checkKey(get.Check), readCheck)
		return Result{Check: &check}, found, err
	}

	name := get.Node.Name
	if id := get.Node.ID; id != "" {
		owner, found, err := m.cat.get(rowKey(tableNodeID, ascii.Lower(id)))
		if err != nil || !found {
			return Result{}, false, err
		}
		name = string(owner.Value)
	}
	node, found, err := getRow(m.cat.get, rowKey(tableNode, ascii.Lower(name)), readNode)
	return Result{Node: &node}, found, err
}
