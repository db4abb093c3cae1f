package consulapi

import (
	"cmp"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

func (c *call) catalogDatacenters() error { return c.ok([]string{c.api.o.Datacenter}) }

// hasMeta reports whether a node matches all node-meta parameters of the request.
func (c *call) hasMeta(n *catalog.Node) bool {
	for k, v := range c.read.nodeMeta {
		if n == nil {
			return false
		}
		if have, ok := n.Meta[k]; !ok || have != v {
			return false
		}
	}
	return true
}

// nearest moves the entries of the ?near node to the front. Distances are not measured, so the
// other entries keep their order, like nodes without coordinates in Consul.
func nearest[T any](c *call, all []T, node func(of *T) string) {
	if c.read.near == "" {
		return
	}
	slices.SortStableFunc(all, func(x, y T) int {
		yIsNear, xIsNear := strings.EqualFold(node(&y), c.read.near), strings.EqualFold(node(&x), c.read.near)
		switch {
		case xIsNear && !yIsNear:
			return -1
		case yIsNear && !xIsNear:
			return 1
		}
		return 0
	})
}

// writeCatalog writes the response to a catalog read.
func (c *call) writeCatalog(found core.Answer, v any) error {
	c.meta(found)
	c.setEffectiveConsistency()
	return c.ok(v)
}

func (c *call) catalogNodes() error {
	if err := c.parseReading(); err != nil {
		return err
	}
	found, err := c.lookup(catalog.Query{Kind: catalog.QueryNodes})
	if err != nil {
		return err
	}
	out := []consultypes.Node{}
	for i := range found.Nodes {
		if c.hasMeta(&found.Nodes[i]) {
			out = append(out, c.api.wireNode(&found.Nodes[i]))
		}
	}
	if out, err = applyFilter(c.read.filter, out); err != nil {
		return err
	}
	nearest(c, out, func(n *consultypes.Node) string { return n.Node })
	return c.writeCatalog(found, out)
}

// coordinateNodes returns an empty list, like Consul before any node has a coordinate. It reads the
// nodes for their index, so that a blocking query waits.
func (c *call) coordinateNodes() error {
	if err := c.parseReading(); err != nil {
		return err
	}
	found, err := c.lookup(catalog.Query{Kind: catalog.QueryNodes})
	if err != nil {
		return err
	}
	return c.writeCatalog(found, []consultypes.Node{})
}

func (c *call) catalogServices() error {
	if err := c.parseReading(); err != nil {
		return err
	}
	q := catalog.Query{Kind: catalog.QueryServiceNames}
	if len(c.read.nodeMeta) == 0 && c.read.filter == "" {
		c.read.shared, c.read.part = true, catalog.Part{Names: true}
		found, err := c.lookup(q)
		if err != nil {
			return err
		}
		out := make(map[string][]string, len(found.Names))
		for name, tags := range found.Names {
			out[name] = list(tags)
		}
		return c.writeCatalog(found, out)
	}
	found, nodes, err := c.lookupWithNodes(q)
	if err != nil {
		return err
	}
	var all []serviceNode
	for i := range found.Services {
		s := &found.Services[i]
		if n := nodes[strings.ToLower(s.Node)]; n != nil && c.hasMeta(n) {
			all = append(all, c.api.wireServiceNode(n, s))
		}
	}
	if all, err = applyFilter(c.read.filter, all); err != nil {
		return err
	}
	out := map[string][]string{}
	for i := range all {
		tags := list(out[all[i].ServiceName])
		for _, t := range all[i].ServiceTags {
			if !slices.Contains(tags, t) {
				tags = append(tags, t)
			}
		}
		out[all[i].ServiceName] = tags
	}
	return c.writeCatalog(found, out)
}

// maxCacheKey is the maximum length of the cache key for an encoded response. Responses with longer
// keys are not cached.
const maxCacheKey = 1 << 10

// writeInstances responds with the instances of the requested service, filtered by tags, node
// metadata and ?filter. All endpoints use the same instance order. The wire function converts the
// instances to response entries. The form argument identifies the conversion in the cache key, so
// that identical requests share one encoded response.
func writeInstances[T any](c *call, form string, wire func([]catalog.Instance) []T) error {
	c.read.shared = true // only the caller that encodes needs a copy
	found, err := c.lookup(catalog.Query{Kind: catalog.QueryInstances, Name: c.name})
	if err != nil {
		return err
	}
	encode := func() ([]byte, error) {
		all := slices.DeleteFunc(slices.Clone(found.Instances), func(i catalog.Instance) bool {
			return !c.hasMeta(&i.Node) || !hasTags(i.Service.Tags, c.query["tag"])
		})
		nearest(c, all, func(i *catalog.Instance) string { return i.Node.Name })
		out, err := applyFilter(c.read.filter, wire(all))
		if err != nil {
			return nil, err
		}
		return json.Marshal(out)
	}
	asked := maps.Clone(c.query)
	for _, without := range [...]string{"index", "wait", "stale", "consistent", "max_stale", "cached", "pretty", "token"} { // these parameters do not affect the entries
		delete(asked, without)
	}
	var data []byte
	if form += "?" + asked.Encode(); len(form) <= maxCacheKey {
		data, err = found.Encoded(form, encode)
	} else {
		data, err = encode()
	}
	if err != nil {
		return err
	}
	c.meta(found)
	c.setEffectiveConsistency()
	return c.encoded(http.StatusOK, data)
}

func (c *call) catalogService() error {
	if err := cmp.Or(c.needName("Missing service name"), c.parseReading()); err != nil {
		return err
	}
	return writeInstances(c, "catalog", func(all []catalog.Instance) []serviceNode {
		out := make([]serviceNode, len(all))
		for i := range all {
			out[i] = c.api.wireServiceNode(&all[i].Node, &all[i].Service)
		}
		return out
	})
}

// nodeAndServices runs the query that catalog/node and catalog/node-services share.
func (c *call) nodeAndServices() (found core.Answer, at *consultypes.Node, services []consultypes.Service, err error) {
	if err = cmp.Or(c.needName("Missing node name"), c.parseReading()); err != nil {
		return found, nil, nil, err
	}
	if found, err = c.lookup(catalog.Query{Kind: catalog.QueryNode, Name: c.name}); err != nil {
		return found, nil, nil, err
	}
	services = []consultypes.Service{}
	if len(found.Nodes) > 0 && c.hasMeta(&found.Nodes[0]) {
		n := c.api.wireNode(&found.Nodes[0])
		at = &n
		for i := range found.Services {
			services = append(services, wireService(&found.Services[i]))
		}
	}
	services, err = applyFilter(c.read.filter, services)
	return found, at, services, err
}

func (c *call) catalogNode() error {
	found, at, services, err := c.nodeAndServices()
	if err != nil {
		return err
	}
	if at == nil {
		return c.writeCatalog(found, nil)
	}
	byID := make(map[string]consultypes.Service, len(services))
	for _, s := range services {
		byID[s.ID] = s
	}
	return c.writeCatalog(found, consultypes.NodeServices{Node: at, Services: byID})
}

func (c *call) catalogNodeServices() error {
	found, at, services, err := c.nodeAndServices()
	if err != nil {
		return err
	}
	return c.writeCatalog(found, consultypes.NodeServiceList{Node: at, Services: services})
}

func (c *call) healthNode() error {
	return c.checksOf(catalog.QueryNodeChecks, "Missing node name")
}

func (c *call) healthChecks() error {
	return c.checksOf(catalog.QueryServiceChecks, "Missing service name")
}

func (c *call) healthState() error {
	return c.checksOf(catalog.QueryChecksInState, "Missing check state")
}

func (c *call) checksOf(kind catalog.Kind, missing string) error {
	if err := cmp.Or(c.needName(missing), c.parseReading()); err != nil {
		return err
	}
	q := catalog.Query{Kind: kind, Name: c.name}
	var found core.Answer
	var nodes map[string]*catalog.Node
	var err error
	if len(c.read.nodeMeta) > 0 {
		found, nodes, err = c.lookupWithNodes(q)
	} else {
		found, err = c.lookup(q)
	}
	if err != nil {
		return err
	}
	if nodes != nil {
		found.Checks = slices.DeleteFunc(found.Checks, func(k catalog.Check) bool { return !c.hasMeta(nodes[strings.ToLower(k.Node)]) })
	}
	out, err := applyFilter(c.read.filter, wireChecks(found.Checks))
	if err != nil {
		return err
	}
	nearest(c, out, func(k *consultypes.Check) string { return k.Node })
	return c.writeCatalog(found, out)
}

func (c *call) healthService() error {
	if err := cmp.Or(c.needName("Missing service name"), c.parseReading()); err != nil {
		return err
	}
	passing, err := c.flag("passing")
	if err != nil {
		return err
	}
	return writeInstances(c, "health", func(all []catalog.Instance) []instance {
		out := []instance{}
		for i := range all {
			in := &all[i]
			if passing && slices.ContainsFunc(in.Checks, func(k catalog.Check) bool { return k.Status != "passing" }) {
				continue
			}
			out = append(out, instance{c.api.wireNode(&in.Node), wireService(&in.Service), wireChecks(in.Checks)})
		}
		return out
	})
}

// statusLeader returns the RPC address of the leader.
func (c *call) statusLeader() error {
	servers, err := c.api.o.Directory.Servers(c.r.Context(), c.who)
	if err != nil {
		return err
	}
	for _, s := range servers {
		if s.Leader {
			return c.ok(s.Address)
		}
	}
	return c.ok("")
}

func (c *call) statusPeers() error {
	servers, err := c.api.o.Directory.Servers(c.r.Context(), c.who)
	if err != nil {
		return err
	}
	at := map[string]bool{}
	for _, s := range servers {
		if s.Address != "" {
			at[s.Address] = true
		}
	}
	return c.ok(list(slices.Sorted(maps.Keys(at))))
}
