package consulapi

import (
	"context"
	"strings"

	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

// pairing is the answer to a query together with the list of nodes at the same moment.
type pairing struct {
	core.Answer                          // its index is the newer one of both
	nodes       map[string]*catalog.Node // by their names in lower case
	own         [2]uint64                // the separate indexes of the answer and of the nodes
}

// together answers q and lists the nodes. It is for answers that are filtered by the metadata of nodes, and so depend on both. It blocks until
// either changes.
func (c *call) together(q catalog.Query) (core.Answer, map[string]*catalog.Node, error) {
	p, err := c.pairUp(q)
	if err != nil || c.read.index == 0 || p.Index > c.read.index {
		return p.Answer, p.nodes, err
	}
	// Wait for each from its own index, not from the call's index, which is that of the newer one. Once that index is compacted, the
	// directory answers a query for an older answer at once, because it may have missed a deletion. It would do so again and again. But
	// if both are older than the call's index now, there may really have been such a deletion, so the call's index is used.
	from := p.own
	if p.Index < c.read.index {
		from = [2]uint64{c.read.index, c.read.index}
	}
	if err := c.eitherChanges(q, from); err != nil {
		return core.Answer{}, nil, err
	}
	p, err = c.pairUp(q)
	return p.Answer, p.nodes, err
}

func (c *call) pairUp(q catalog.Query) (pairing, error) {
	now := func(q catalog.Query) (core.Answer, error) {
		return c.api.o.Directory.Lookup(c.r.Context(), c.who, core.LookupRequest{Query: q, Serializable: c.read.stale})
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
		// If the answer did not change while the nodes were read, both are of the same moment. If the catalog changes all the time, the older
		// index is returned: a watcher may wake up once too often, but never misses a change.
		settled := again.Index == found.Index
		if !settled && tries < 8 {
			found = again
			continue
		}
		p := pairing{Answer: found, nodes: make(map[string]*catalog.Node, len(nodes.Nodes)), own: [2]uint64{found.Index, nodes.Index}}
		for i := range nodes.Nodes {
			p.nodes[strings.ToLower(nodes.Nodes[i].Name)] = &nodes.Nodes[i]
		}
		if settled {
			p.Index = max(found.Index, nodes.Index)
		}
		return p, nil
	}
	return pairing{}, err
}

// eitherChanges waits until the answer to q or the list of nodes is newer than its index in from, or until the call's wait time has passed.
func (c *call) eitherChanges(q catalog.Query, from [2]uint64) error {
	release, err := c.api.waiters.enter(c.client(), c.api.o.MaxWaiting, c.api.o.MaxWaitingAll)
	if err != nil {
		return err
	}
	defer release()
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
	<-ended // it was cancelled; a real error would appear again at the next read
	return first
}
