package catalog

import (
	"slices"

	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// States of a check.
const (
	Passing  = "passing"
	Warning  = "warning"
	Critical = "critical"
)

// SerfHealth is the ID of the check through which gossip reports whether a node is alive.
const SerfHealth = "serfHealth"

// IsSerfHealth reports whether id names the check SerfHealth. The catalog ignores the case of IDs.
func IsSerfHealth(id string) bool { return ascii.Lower(id) == ascii.Lower(SerfHealth) }

func (a *application) nodeOp(op *Op, r *Result) (*Failure, error) {
	n := *op.Node
	if op.Verb == NodeGet {
		return a.getNode(&n, r)
	}
	if n.Name == "" {
		return refused("Must provide node"), nil
	}
	cur, ok, err := a.node(n.Name)
	if err != nil {
		return nil, err
	}
	switch op.Verb {
	case NodeDelete:
		if !ok {
			return nil, nil
		}
		return nil, a.deleteNode(&cur)
	case NodeDeleteCAS:
		if !ok || cur.ModifyIndex != n.ModifyIndex {
			return mismatch("failed to delete node %q, index is stale", n.Name), nil
		}
		return nil, a.deleteNode(&cur)
	case NodeCAS:
		if ok && cur.ModifyIndex != n.ModifyIndex || !ok && n.ModifyIndex != 0 {
			return mismatch("failed to set node %q, index is stale", n.Name), nil
		}
	case NodeSet:
		if ok && op.SkipNodeUpdate {
			r.Node = &cur
			return a.charge(len(appendNode(nil, &cur))), nil
		}
	}
	return a.setNode(&n, &cur, ok, r)
}

// getNode finds a node by its ID if n has an ID, and otherwise by its name.
func (a *application) getNode(n *Node, r *Result) (*Failure, error) {
	name := n.Name
	if n.ID != "" {
		owner, ok, err := a.nameOf(n.ID)
		if err != nil {
			return nil, err
		}
		if !ok {
			return missing("node %q doesn't exist", n.ID), nil
		}
		name = owner
	}
	cur, ok, err := a.node(name)
	if err != nil {
		return nil, err
	}
	if !ok {
		return missing("node %q doesn't exist", name), nil
	}
	r.Node = &cur
	return a.charge(len(appendNode(nil, &cur))), nil
}

// charge deducts n bytes from the batch's result budget. It returns a failure if the budget is
// exceeded.
func (a *application) charge(n int) *Failure {
	if a.bytes -= n; a.bytes < 0 {
		return refused(tooLarge)
	}
	return nil
}

// setNode writes a node. cur is the existing node with that name. Node IDs are unique, so if the ID
// is registered under a different name, that node is renamed, and everything registered under the
// old name is deleted. Neither the name nor the ID of another node can be taken while gossip reports
// that node as alive.
func (a *application) setNode(n, cur *Node, ok bool, r *Result) (*Failure, error) {
	if n.ID == "" {
		n.ID = cur.ID
	}
	owner, known := "", false
	if n.ID != "" {
		var err error
		if owner, known, err = a.nameOf(n.ID); err != nil {
			return nil, err
		}
	}
	renames := known && ascii.Lower(owner) != ascii.Lower(n.Name)
	if ok && cur.ID != "" && ascii.Lower(cur.ID) != ascii.Lower(n.ID) || ok && renames {
		serf, exists, err := a.check(cur.Name, SerfHealth)
		if err != nil {
			return nil, err
		}
		if exists && serf.Status != Critical || !exists && a.level < levelConsulRules {
			return refused("Node name %s is reserved by node %s with name %s", n.Name, cur.ID, cur.Name), nil
		}
	}
	if renames && a.level >= levelLiveNodes {
		serf, exists, err := a.check(owner, SerfHealth)
		if err != nil {
			return nil, err
		}
		if exists && serf.Status != Critical {
			return refused("Node ID %s is in use by the live node %s; a cloned agent needs its own node_id or an empty data directory", n.ID, owner), nil
		}
	}
	if renames {
		old, exists, err := a.node(owner)
		if err != nil {
			return nil, err
		}
		if exists {
			if err := a.deleteNode(&old); err != nil {
				return nil, err
			}
		}
	}
	if ok && cur.ID != "" && ascii.Lower(cur.ID) != ascii.Lower(n.ID) {
		if _, err := a.drop(rowKey(tableNodeID, ascii.Lower(cur.ID))); err != nil {
			return nil, err
		}
	}
	kv, changed, err := a.cat.put(rowKey(tableNode, ascii.Lower(n.Name)), nodeRow(*n))
	if err != nil {
		return nil, err
	}
	if changed {
		a.nodeChanged(n.Name)
		if n.ID != "" {
			if _, _, err := a.cat.put(rowKey(tableNodeID, ascii.Lower(n.ID)), []byte(n.Name)); err != nil {
				return nil, err
			}
		}
	}
	n.CreateIndex, n.ModifyIndex = uint64(kv.CreateRevision), uint64(kv.ModRevision)
	r.Node = n
	return nil, nil
}

// deleteNode deletes a node with its services, checks and sessions.
func (a *application) deleteNode(n *Node) error {
	if err := a.endSessionsOf(tableNodeSess, ascii.Lower(n.Name)); err != nil {
		return err
	}
	// Delete all checks first to avoid an additional index lookup for each service.
	checks, err := a.checksOf(n.Name)
	if err != nil {
		return err
	}
	for i := range checks {
		if err := a.deleteCheck(&checks[i]); err != nil {
			return err
		}
	}
	services, err := a.servicesOf(n.Name)
	if err != nil {
		return err
	}
	for i := range services {
		if err := a.dropService(&services[i]); err != nil {
			return err
		}
	}
	if n.ID != "" {
		if _, err := a.drop(rowKey(tableNodeID, ascii.Lower(n.ID))); err != nil {
			return err
		}
	}
	a.cat.remove(rowKey(tableNode, ascii.Lower(n.Name)))
	a.nodeChanged(n.Name)
	a.recheckTopic(topicNodeChecks, n.Name, tableNode)
	a.recheckTopic(topicNodeSessions, n.Name, tableNode)
	return nil
}

func (a *application) serviceOp(op *Op, r *Result) (*Failure, error) {
	s := *op.Service
	if s.Node == "" {
		return refused("Must provide node"), nil
	}
	sets := op.Verb == ServiceSet || op.Verb == ServiceCAS
	if sets && s.Name == "" {
		return refused("Must provide service name"), nil
	}
	if sets && s.ID == "" {
		s.ID = s.Name
	}
	if s.ID == "" {
		return refused("Must provide service ID"), nil
	}
	cur, ok, err := a.service(s.Node, s.ID)
	if err != nil {
		return nil, err
	}
	switch op.Verb {
	case ServiceGet:
		if !ok {
			return missing("service %q on node %q doesn't exist", s.ID, s.Node), nil
		}
		r.Service = &cur
		return a.charge(len(appendService(nil, &cur))), nil
	case ServiceDelete, ServiceDeleteCAS:
		if op.Verb == ServiceDeleteCAS && (!ok || cur.ModifyIndex != s.ModifyIndex) {
			return mismatch("failed to delete service %q on node %q, index is stale", s.ID, s.Node), nil
		}
		if !ok {
			return nil, nil
		}
		return nil, a.deleteService(&cur)
	case ServiceCAS:
		if ok && cur.ModifyIndex != s.ModifyIndex || !ok && s.ModifyIndex != 0 {
			return mismatch("failed to set service %q on node %q, index is stale", s.ID, s.Node), nil
		}
	}
	return a.setService(&s, &cur, ok, r)
}

func (a *application) setService(s, cur *Service, ok bool, r *Result) (*Failure, error) {
	node, exists, err := a.node(s.Node)
	if err != nil {
		return nil, err
	}
	if !exists {
		return missing("Missing node registration"), nil
	}
	s.Node = node.Name
	kv, changed, err := a.cat.put(rowKey(tableService, ascii.Lower(s.Node), ascii.Lower(s.ID)), serviceRow(*s))
	if err != nil {
		return nil, err
	}
	s.CreateIndex, s.ModifyIndex = uint64(kv.CreateRevision), uint64(kv.ModRevision)
	r.Service = s
	if !changed {
		return nil, nil
	}
	a.serviceChanged(s)
	if ok && ascii.Lower(cur.Name) != ascii.Lower(s.Name) {
		a.serviceChanged(cur)
		a.recheckTopic(topicServiceChecks, cur.Name, tableInstance)
		if _, err := a.drop(instanceKey(cur)); err != nil {
			return nil, err
		}
	}
	if err := a.putMarker(instanceKey(s)); err != nil {
		return nil, err
	}
	if ok && (cur.Name != s.Name || !slices.Equal(cur.Tags, s.Tags)) {
		return nil, a.relabelChecks(s)
	}
	return nil, nil
}

func instanceKey(s *Service) []byte {
	return rowKey(tableInstance, ascii.Lower(s.Name), ascii.Lower(s.Node), ascii.Lower(s.ID))
}

// relabelChecks copies a service's name and tags to its checks.
func (a *application) relabelChecks(s *Service) error {
	checks, err := ownChecks(a.cat.list, a.cat.get, ascii.Lower(s.Node), ascii.Lower(s.ID))
	if err != nil {
		return err
	}
	for i := range checks {
		c := &checks[i]
		a.checkChanged(c) // touches the topics of the service name before the change
		c.ServiceName, c.ServiceTags = s.Name, s.Tags
		if _, changed, err := a.cat.put(checkKey(c), checkRow(*c)); err != nil {
			return err
		} else if changed {
			a.checkChanged(c)
		}
	}
	return nil
}

// deleteService deletes a service and its checks.
func (a *application) deleteService(s *Service) error {
	checks, err := ownChecks(a.cat.list, a.cat.get, ascii.Lower(s.Node), ascii.Lower(s.ID))
	if err != nil {
		return err
	}
	for i := range checks {
		if err := a.deleteCheck(&checks[i]); err != nil {
			return err
		}
	}
	return a.dropService(s)
}

// dropService deletes a service whose checks are already deleted.
func (a *application) dropService(s *Service) error {
	a.cat.remove(rowKey(tableService, ascii.Lower(s.Node), ascii.Lower(s.ID)))
	if _, err := a.drop(instanceKey(s)); err != nil {
		return err
	}
	a.serviceChanged(s)
	a.recheckTopic(topicServiceChecks, s.Name, tableInstance)
	return nil
}

func (a *application) checkOp(op *Op, r *Result) (*Failure, error) {
	c := *op.Check
	if c.Node == "" {
		return refused("Must provide node"), nil
	}
	if c.ID == "" && (op.Verb == CheckSet || op.Verb == CheckCAS) {
		c.ID = c.Name
	}
	if c.ID == "" {
		return refused("Must provide check ID"), nil
	}
	cur, ok, err := a.check(c.Node, c.ID)
	if err != nil {
		return nil, err
	}
	switch op.Verb {
	case CheckGet:
		if !ok {
			return missing("check %q on node %q doesn't exist", c.ID, c.Node), nil
		}
		r.Check = &cur
		return a.charge(len(appendCheck(nil, &cur))), nil
	case CheckDelete, CheckDeleteCAS:
		if op.Verb == CheckDeleteCAS && (!ok || cur.ModifyIndex != c.ModifyIndex) {
			return mismatch("failed to delete check %q on node %q, index is stale", c.ID, c.Node), nil
		}
		if !ok {
			return nil, nil
		}
		return nil, a.deleteCheck(&cur)
	case CheckCAS:
		if ok && cur.ModifyIndex != c.ModifyIndex || !ok && c.ModifyIndex != 0 {
			return mismatch("failed to set check %q on node %q, index is stale", c.ID, c.Node), nil
		}
	}
	return a.setCheck(&c, &cur, ok, r)
}

func (a *application) setCheck(c, cur *Check, ok bool, r *Result) (*Failure, error) {
	switch c.Status {
	case "":
		c.Status = Critical
	case Passing, Warning, Critical:
	default:
		return refused("Invalid check status '%s'", c.Status), nil
	}

	if a.guard != nil && IsSerfHealth(c.ID) {
		// An agent removes a service under its own identity, which would end the node's sessions too.
		if c.ServiceID != "" {
			return refused("check %q belongs to its node, so a subject cannot assign it to a service", c.ID), nil
		}
		// The leader removes a node that has this check but no agent, together with its sessions.
		if !ok {
			return refused("check %q is maintained by the servers, so a subject cannot create it", c.ID), nil
		}
	}

	node, exists, err := a.node(c.Node)
	if err != nil {
		return nil, err
	}
	if !exists {
		return missing("Missing node registration"), nil
	}
	c.Node, c.ServiceName, c.ServiceTags = node.Name, "", nil
	if c.ServiceID != "" {
		s, exists, err := a.service(c.Node, c.ServiceID)
		if err != nil {
			return nil, err
		}
		if !exists {
			return missing("Missing service registration"), nil
		}
		c.ServiceID, c.ServiceName, c.ServiceTags = s.ID, s.Name, s.Tags
	}
	kv, changed, err := a.cat.put(checkKey(c), checkRow(*c))
	if err != nil {
		return nil, err
	}
	c.CreateIndex, c.ModifyIndex = uint64(kv.CreateRevision), uint64(kv.ModRevision)
	r.Check = c
	if !changed {
		return nil, nil
	}
	a.checkChanged(c)
	if ok {
		a.checkChanged(cur)
		if ascii.Lower(cur.ServiceID) != ascii.Lower(c.ServiceID) {
			if _, err := a.drop(ownerKey(cur)); err != nil {
				return nil, err
			}
		}
	}
	if err := a.putMarker(ownerKey(c)); err != nil {
		return nil, err
	}
	if ok && c.Status == Critical && cur.Status != Critical {
		return nil, a.endSessionsOf(tableCheckSess, ascii.Lower(c.Node), ascii.Lower(c.ID))
	}
	return nil, nil
}

func checkKey(c *Check) []byte { return rowKey(tableCheck, ascii.Lower(c.Node), ascii.Lower(c.ID)) }

// ownerKey returns the key of the index row that links a check to its service, or to its node for a
// node-level check.
func ownerKey(c *Check) []byte {
	return rowKey(tableOwnCheck, ascii.Lower(c.Node), ascii.Lower(c.ServiceID), ascii.Lower(c.ID))
}

// deleteCheck deletes a check and the sessions that depend on it.
func (a *application) deleteCheck(c *Check) error {
	a.cat.remove(checkKey(c))
	if _, err := a.drop(ownerKey(c)); err != nil {
		return err
	}
	a.checkChanged(c)
	return a.endSessionsOf(tableCheckSess, ascii.Lower(c.Node), ascii.Lower(c.ID))
}

func (a *application) node(name string) (Node, bool, error) {
	return getRow(a.cat.get, rowKey(tableNode, ascii.Lower(name)), readNode)
}

// nameOf returns the name of the node with the given ID.
func (a *application) nameOf(id string) (string, bool, error) {
	kv, ok, err := a.cat.get(rowKey(tableNodeID, ascii.Lower(id)))
	return string(kv.Value), ok, err
}

func (a *application) service(node, id string) (Service, bool, error) {
	return getRow(a.cat.get, rowKey(tableService, ascii.Lower(node), ascii.Lower(id)), readService)
}

func (a *application) check(node, id string) (Check, bool, error) {
	return getRow(a.cat.get, rowKey(tableCheck, ascii.Lower(node), ascii.Lower(id)), readCheck)
}

func (a *application) servicesOf(node string) ([]Service, error) {
	list, err := a.cat.list(rows(tableService, ascii.Lower(node)))
	if err != nil {
		return nil, err
	}
	return readAll(list, readService)
}

func (a *application) checksOf(node string) ([]Check, error) {
	list, err := a.cat.list(rows(tableCheck, ascii.Lower(node)))
	if err != nil {
		return nil, err
	}
	return readAll(list, readCheck)
}

func readAll[T any](list []mvcc.KV, one func(*mvcc.KV) (T, error)) ([]T, error) {
	all := make([]T, len(list))
	for i := range list {
		var err error
		if all[i], err = one(&list[i]); err != nil {
			return nil, err
		}
	}
	return all, nil
}
