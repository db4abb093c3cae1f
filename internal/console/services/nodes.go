package services

import (
	"context"
	"net/url"
	"slices"

	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/console/web"
)

func sameName(a, b string) bool { return ascii.Lower(a) == ascii.Lower(b) }

// nodeRow is a node with the state of its own checks and those of its services.
type nodeRow struct {
	node
	State   state
	Failing []check
}

type nodesPage struct {
	listing[nodeRow]
	Seen  visibility
	Nodes tally
}

func listNodes(ctx context.Context, r *reader) (web.View, error) {
	var nodes []node
	if _, err := r.get(ctx, "catalog/nodes", nil, &nodes); err != nil {
		return web.View{}, err
	}
	var checks []check
	if _, err := r.get(ctx, "health/state/any", url.Values{"filter": {`Status != "passing" or ServiceID == ""`}}, &checks); err != nil {
		return web.View{}, err
	}
	byNode := map[string][]check{}
	for _, c := range checks {
		byNode[ascii.Lower(c.Node)] = append(byNode[ascii.Lower(c.Node)], c)
	}
	p, rows := nodesPage{Seen: r.seen}, make([]nodeRow, len(nodes))
	for i, n := range nodes {
		checks := byNode[ascii.Lower(n.Node)]
		rows[i] = nodeRow{n, nodeState(checks), failing(checks)}
		p.Nodes.add(rows[i].State)
	}
	p.listing = list(r.Request, rows, func(n nodeRow) state { return n.State },
		func(n nodeRow) []string { return append(pairs(n.Meta), n.Node, n.Address) })
	return r.live("nodes", "Nodes", p), nil
}

// nodeState returns the state of a node's own checks. A failing service does not make its node fail.
func nodeState(checks []check) state { return stateOf(checksOf(checks, "")) }

// checksOf returns the checks of the service with the given ID, or of the node if id is empty.
func checksOf(checks []check, id string) (own []check) {
	for _, c := range checks {
		if sameName(c.ServiceID, id) {
			own = append(own, c)
		}
	}
	return own
}

// nodeDetails is a node with everything that is registered on it.
type nodeDetails struct {
	node
	checks    []check
	instances []instance
}

func (r *reader) node(ctx context.Context, name string) (nodeDetails, error) {
	var found consultypes.NodeServiceList
	if _, err := r.get(ctx, "catalog/node-services/"+consulclient.Escape(name), nil, &found); err != nil {
		return nodeDetails{}, err
	}
	if found.Node == nil {
		return nodeDetails{}, r.missing("node", name, "the node may have left the cluster; look for it under Nodes")
	}
	d := nodeDetails{node: node(*found.Node)}
	if _, err := r.get(ctx, "health/node/"+consulclient.Escape(name), nil, &d.checks); err != nil {
		return nodeDetails{}, err
	}
	byService := map[string][]check{}
	for _, c := range d.checks {
		byService[ascii.Lower(c.ServiceID)] = append(byService[ascii.Lower(c.ServiceID)], c)
	}
	for _, s := range found.Services {
		d.instances = append(d.instances, instance{d.node, s, slices.Concat(byService[""], byService[ascii.Lower(s.ID)])})
	}
	return d, nil
}

type nodePage struct {
	node
	Services     listing[instance]
	Seen         visibility
	State        state
	Instances    int
	Failing      []check
	MoreFailing  int
	Passing      []check // of the node itself
	Sessions     sessionTable
	MoreSessions int
}

// maxNodeSessions is the number of sessions on the page of a node.
const maxNodeSessions = 20

func showNode(ctx context.Context, r *reader) (web.View, error) {
	name, err := required(r.Request, "name")
	if err != nil {
		return web.View{}, err
	}
	d, err := r.node(ctx, name)
	if err != nil {
		return web.View{}, err
	}
	p := nodePage{node: d.node, State: nodeState(d.checks), Instances: len(d.instances), Services: list(r.Request, d.instances, instance.State, instance.texts)}
	all := failing(d.checks)
	p.Failing, p.MoreFailing = all[:min(len(all), maxFailing)], max(len(all)-maxFailing, 0)
	p.Passing = slices.DeleteFunc(checksOf(d.checks, ""), func(c check) bool { return c.State().Failing() })
	p.Passing = p.Passing[:min(len(p.Passing), pageSize)]
	var sessions []session
	if _, err := r.get(ctx, "session/node/"+consulclient.Escape(name), nil, &sessions); err != nil {
		return web.View{}, err
	}
	p.MoreSessions = max(len(sessions)-maxNodeSessions, 0)
	if p.Sessions, err = r.withLocks(ctx, sessions[:len(sessions)-p.MoreSessions]); err != nil {
		return web.View{}, err
	}
	p.Seen = r.seen
	return r.live("node", d.Node, p), nil
}
