package consulapi

import (
	"context"
	"strings"

	"holdfast.dev/holdfast/internal/base/budget"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

// resultWithNodes is a query result combined with the node list from the same point in time.
type resultWithNodes struct {
	core.Answer                          // Index is the higher of the two indexes
	nodes       map[string]*catalog.Node // keyed by lowercase name
	own         [2]uint64                // the individual indexes of the result and the node list
}

// lookupWithNodes runs q and lists the nodes. Results that are filtered by node metadata depend on
// both the query and the node list. A blocking query returns when the query result or the node list
// changes.
func (c *call) lookupWithNodes(q catalog.Query) (core.Answer, map[string]*catalog.Node, error) {
	p, err := c.readWithNodes(q)
	if err != nil || c.read.index == 0 || p.Index > c.read.index {
		return p.Answer, p.nodes, err
	}
	// Wait on each query from its own index, not from the request's index, which is the higher of
	// the two query indexes. Once the request's index is compacted, the directory returns an older
	// result immediately because it may have missed a deletion, and the client would spin. If both
	// indexes are now below the request's index, a deletion may have occurred, so use the request's
	// index.
	from := p.own
	if p.Index < c.read.index {
		from = [2]uint64{c.read.index, c.read.index}
	}
	if err := c.waitForEither(q, from); err != nil {
		return core.Answer{}, nil, err
	}
	p, err = c.readWithNodes(q)
	return p.Answer, p.nodes, err
}

func (c *call) readWithNodes(q catalog.Query) (resultWithNodes, error) {
	now := func(q catalog.Query) (core.Answer, error) {
		return c.ask(core.LookupRequest{Query: q, Serializable: c.read.stale})
	}
	found, err := now(q)
	for tries := 0; err == nil; tries++ {
		nodes, again := core.Answer{}, core.Answer{}
		if nodes, err = now(catalog.Query{Kind: catalog.QueryNodes}); err != nil {
			break
		}
		if again, err = now(q); err != nil {
			break
		}
		// If the result did not change while the nodes were read, the result is consistent with the
		// node list. If the catalog keeps changing, return the older index. A watcher may wake up
		// spuriously but never misses a change.
		settled := again.Index == found.Index
		if !settled && tries < 8 {
			found = again
			continue
		}
		p := resultWithNodes{Answer: found, nodes: make(map[string]*catalog.Node, len(nodes.Nodes)), own: [2]uint64{found.Index, nodes.Index}}
		for i := range nodes.Nodes {
			p.nodes[strings.ToLower(nodes.Nodes[i].Name)] = &nodes.Nodes[i]
		}
		if settled {
			p.Index = max(found.Index, nodes.Index)
		}
		return p, nil
	}
	return resultWithNodes{}, err
}

// waitForEither waits until the result of q or the node list is newer than its index in from, or
// until the request's wait time has passed.
func (c *call) waitForEither(q catalog.Query, from [2]uint64) error {
	release, err := c.beginWait()
	if err != nil {
		return err
	}
	defer release()
	c.work.End()
	if share := budget.OfRequest(c.r.Context()); share != nil { // the first result is not kept
		share.End()
	}
	ctx, cancel := context.WithCancel(c.r.Context())
	defer cancel()
	wait := c.api.jittered(c.read.wait)
	ended := make(chan error, 2)
	for i, each := range [...]catalog.Query{q, {Kind: catalog.QueryNodes}} {
		go func() {
			_, err := c.api.o.Directory.Lookup(ctx, c.who, core.LookupRequest{Query: each, Serializable: c.read.stale, MinIndex: from[i], Wait: wait})
			ended <- err
		}()
	}
	first := <-ended
	cancel()
	<-ended // this query was canceled; a real error would recur on the next read
	return first
}
