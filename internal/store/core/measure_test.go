package core

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
)

func kvRead(verb catalog.Verb, key string) catalog.Op {
	return catalog.Op{Verb: verb, Pair: &catalog.Pair{Key: key}}
}

// measured applies ops, and returns their outcome and the size that was reserved for it.
func (m *member) measured(who policy.Principal, ops ...catalog.Op) (out catalog.Outcome, size catalog.ResultSize, err error) {
	ctx := WithReservation(m.ctx, func(s catalog.ResultSize) error {
		size = s
		return nil
	})
	out, err = m.Discover(ctx, who, ops)
	return out, size, err
}

func TestConsulResultsAreMeasuredWithoutATurn(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	m.largeTree()
	large := strings.Repeat("v", 50<<10)
	m.discover(
		catalog.Op{Verb: catalog.NodeSet, Node: &catalog.Node{Name: "Node", ID: "id", Address: "10.0.0.1", Meta: map[string]string{"a": large}}},
		catalog.Op{Verb: catalog.ServiceSet, Service: &catalog.Service{Node: "Node", ID: "Web", Name: "web", Tags: []string{large}}})
	defer m.occupy("")()

	for name, ops := range map[string][]catalog.Op{
		"tree":            {kvRead(catalog.KVGetTree, "tree/")},
		"tree and write":  {kvSet("other", large), kvRead(catalog.KVGetTree, "tree/1")},
		"many trees":      slices.Repeat([]catalog.Op{kvRead(catalog.KVGetTree, "tree/")}, 5),
		"many gets":       slices.Repeat([]catalog.Op{kvRead(catalog.KVGet, "tree/1")}, 128),
		"own write":       {kvSet("new", large), kvRead(catalog.KVGet, "new"), kvRead(catalog.KVGetTree, "ne")},
		"node by its ID":  {{Verb: catalog.NodeGet, Node: &catalog.Node{ID: "id"}}},
		"catalog entries": {{Verb: catalog.NodeGet, Node: &catalog.Node{Name: "Node"}}, {Verb: catalog.ServiceGet, Service: &catalog.Service{Node: "Node", ID: "Web"}}},
	} {
		out, size, err := m.measured(m.anon, ops...)
		must(t, err)

		const headers = 1 << 10 // of the stored rows, and the results of writes
		if actual := out.Size(); actual == 0 || size.Readable < actual-headers || size.Readable > actual+actual/10 {
			t.Errorf("%s: measured %+v, want about %d bytes", name, size, actual)
		}
	}
}

func TestFailedReservationPreventsTheWrite(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	errNoMemory := errors.New("no memory")
	ctx := WithReservation(m.ctx, func(catalog.ResultSize) error { return errNoMemory })

	_, err := m.Discover(ctx, m.anon, []catalog.Op{kvSet("a", "1"), kvRead(catalog.KVGetTree, "")})
	if !errors.Is(err, errNoMemory) {
		t.Errorf("got %v, want the error of the reservation", err)
	}
	m.discover(kvRead(catalog.KVCheckNotExists, "a"))
}

func TestMeasurementSeparatesHiddenResults(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	m.largeTree()
	m.discover(kvSet("web/a", "1"))
	web := m.tokenWith("3f0c1d7e-6b1a-4c52-9a35-7d20e4b8c901", prefixRule(policy.Key, "web/", policy.AllowRead))

	_, size, err := m.measured(web, kvRead(catalog.KVGetTree, ""))
	must(t, err)
	if size.Readable == 0 || size.Readable > 200 || size.Hidden < 100_000 {
		t.Errorf("measured %+v, want one readable entry and a hidden tree", size)
	}

	var denied []catalog.Op
	for i := range 10 {
		denied = append(denied, kvRead(catalog.KVGet, fmt.Sprint("tree/", i)))
	}
	if _, size, err = m.measured(web, denied...); err == nil || size != (catalog.ResultSize{}) {
		t.Errorf("denied gets measured %+v and returned %v, want a denial without a reservation", size, err)
	}
}
