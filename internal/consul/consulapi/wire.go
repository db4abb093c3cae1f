package consulapi

import (
	"encoding/json"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/store/catalog"
)

// serviceNode is a service instance in the response of catalog/service.
type serviceNode struct {
	ID                       string
	Node                     string
	Address                  string
	Datacenter               string
	TaggedAddresses          map[string]string
	NodeMeta                 map[string]string
	ServiceKind              string
	ServiceID                string
	ServiceName              string
	ServiceTags              []string
	ServiceAddress           string
	ServiceTaggedAddresses   map[string]consultypes.Address `json:",omitempty"`
	ServiceWeights           consultypes.Weights
	ServiceMeta              map[string]string
	ServicePort              int
	ServicePorts             any `json:",omitempty" bexpr:"-"`
	ServiceSocketPath        string
	ServiceEnableTagOverride bool
	ServiceProxy             any
	ServiceConnect           any
	ServiceLocality          any    `bexpr:"-"`
	CreateIndex              uint64 `bexpr:"-"`
	ModifyIndex              uint64 `bexpr:"-"`
}

// instance is one element of health/service.
type instance struct {
	Node    consultypes.Node
	Service consultypes.Service
	Checks  []consultypes.Check
}

// extra holds the pass-through fields that the catalog stores in Extra without interpreting them.
type extra struct {
	Connect  any `json:",omitempty"`
	Proxy    any `json:",omitempty"`
	Ports    any `json:",omitempty"`
	Locality any `json:",omitempty"`
}

// readExtra decodes Extra and fills in Consul's defaults.
func readExtra(data []byte) (e extra) {
	if len(data) > 0 {
		_ = json.Unmarshal(data, &e) // written by packExtra; invalid JSON is treated as empty
	}
	if e.Connect == nil {
		e.Connect = map[string]any{}
	}
	if e.Proxy == nil {
		e.Proxy = noProxy{}
	}
	return e
}

// noProxy is the value of Consul's Proxy field for a service that is not a proxy.
type noProxy struct {
	Mode        string
	MeshGateway struct{}
	Expose      struct{}
}

// packExtra encodes the fields, or returns nil if none is set.
func packExtra(e extra) ([]byte, error) {
	if e.Connect == nil && e.Proxy == nil && e.Ports == nil && e.Locality == nil {
		return nil, nil
	}
	return json.Marshal(e)
}

// list converts a nil slice to an empty slice, because Consul encodes an empty list as [], never as
// null.
func list(s []string) []string {
	if s == nil {
		return []string{}
	}
	return s
}

// nilIfEmpty converts an empty map to nil, because Consul encodes an empty catalog map as null.
func nilIfEmpty(m map[string]string) map[string]string {
	if len(m) == 0 {
		return nil
	}
	return m
}

func addresses(m map[string]catalog.Address) map[string]consultypes.Address {
	if len(m) == 0 {
		return nil
	}
	out := make(map[string]consultypes.Address, len(m))
	for k, v := range m {
		out[k] = consultypes.Address(v)
	}
	return out
}

func (a *API) wireNode(n *catalog.Node) consultypes.Node {
	out := consultypes.Node{ID: n.ID, Node: n.Name, Address: n.Address, Datacenter: n.Datacenter, TaggedAddresses: nilIfEmpty(n.TaggedAddresses), Meta: nilIfEmpty(n.Meta), CreateIndex: n.CreateIndex, ModifyIndex: n.ModifyIndex}
	if out.Datacenter == "" {
		out.Datacenter = a.o.Datacenter
	}
	if len(n.Extra) > 0 {
		out.Locality = readExtra(n.Extra).Locality
	}
	return out
}

func wireService(s *catalog.Service) consultypes.Service {
	e := readExtra(s.Extra)
	return consultypes.Service{Kind: s.Kind, ID: s.ID, Service: s.Name, Tags: list(s.Tags), Address: s.Address, TaggedAddresses: addresses(s.TaggedAddresses),
		Meta: nilIfEmpty(s.Meta), Port: s.Port, Ports: e.Ports, SocketPath: s.SocketPath, Weights: consultypes.Weights(s.Weights), EnableTagOverride: s.EnableTagOverride,
		Proxy: e.Proxy, Connect: e.Connect, Locality: e.Locality, CreateIndex: s.CreateIndex, ModifyIndex: s.ModifyIndex}
}

func (a *API) wireServiceNode(n *catalog.Node, s *catalog.Service) serviceNode {
	e := readExtra(s.Extra)
	at := a.wireNode(n)
	return serviceNode{ID: at.ID, Node: at.Node, Address: at.Address, Datacenter: at.Datacenter, TaggedAddresses: at.TaggedAddresses, NodeMeta: at.Meta,
		ServiceKind: s.Kind, ServiceID: s.ID, ServiceName: s.Name, ServiceTags: list(s.Tags), ServiceAddress: s.Address,
		ServiceTaggedAddresses: addresses(s.TaggedAddresses), ServiceWeights: consultypes.Weights(s.Weights), ServiceMeta: nilIfEmpty(s.Meta), ServicePort: s.Port,
		ServicePorts: e.Ports, ServiceSocketPath: s.SocketPath, ServiceEnableTagOverride: s.EnableTagOverride,
		ServiceProxy: e.Proxy, ServiceConnect: e.Connect, ServiceLocality: e.Locality, CreateIndex: s.CreateIndex, ModifyIndex: s.ModifyIndex}
}

func wireCheck(k *catalog.Check) consultypes.Check {
	out := consultypes.Check{Node: k.Node, CheckID: k.ID, Name: k.Name, Status: k.Status, Notes: k.Notes, Output: k.Output, ServiceID: k.ServiceID,
		ServiceName: k.ServiceName, ServiceTags: list(k.ServiceTags), Type: k.Type, Interval: k.Interval, Timeout: k.Timeout,
		ExposedPort: k.ExposedPort, Definition: json.RawMessage("{}"), CreateIndex: k.CreateIndex, ModifyIndex: k.ModifyIndex}
	if len(k.Definition) > 0 && json.Valid(k.Definition) {
		out.Definition = k.Definition
	}
	return out
}

func wireChecks(of []catalog.Check) []consultypes.Check {
	out := make([]consultypes.Check, len(of))
	for i := range of {
		out[i] = wireCheck(&of[i])
	}
	return out
}

// hasTags reports whether a service has all of the given tags. As in Consul, the comparison ignores
// case.
func hasTags(has, tags []string) bool {
	for _, t := range tags {
		if !slices.ContainsFunc(has, func(h string) bool { return strings.EqualFold(h, t) }) {
			return false
		}
	}
	return true
}
