package consulapi

import (
	"encoding/json"
	"net/http"
	"net/netip"
	"reflect"
	"strings"

	"holdfast.dev/holdfast/internal/base/uuid"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/store/catalog"
)

// registration is the body of catalog/register.
type registration struct {
	Datacenter      string
	ID              string
	Node            string
	Address         string
	TaggedAddresses map[string]string
	NodeMeta        map[string]string
	Service         *serviceBody
	Check           *checkBody
	Checks          []*checkBody
	SkipNodeUpdate  bool
	Token           string // ignored, as in Consul; the token of the request applies
	Partition       string
	Locality        json.RawMessage
}

// serviceBody is the JSON representation of a service in requests. Response-only fields (indexes,
// hash, datacenter) are accepted and ignored, because clients send back what they have read.
type serviceBody struct {
	Kind              string
	ID                string
	Service           string
	Tags              []string
	Meta              map[string]string
	Port              int
	Ports             json.RawMessage
	Address           string
	SocketPath        string
	TaggedAddresses   map[string]catalog.Address
	Weights           *catalog.Weights
	EnableTagOverride bool
	Proxy             json.RawMessage
	Connect           json.RawMessage
	Locality          json.RawMessage
	PeerName          string
	Namespace         string
	Partition         string
	Datacenter        string
	ContentHash       string
	CreateIndex       uint64
	ModifyIndex       uint64
}

// checkBody is the JSON representation of a check in requests.
type checkBody struct {
	Node        string
	CheckID     string
	Name        string
	Status      string
	Notes       string
	Output      string
	ServiceID   string
	ServiceName string // ignored: the catalog takes it from the service
	ServiceTags []string
	Type        string
	Interval    string
	Timeout     string
	ExposedPort int
	Definition  *definition
	PeerName    string
	Namespace   string
	Partition   string
	CreateIndex uint64
	ModifyIndex uint64
}

// definition tells external programs how to run a catalog check. Holdfast stores and returns the
// definition without interpreting it.
type definition struct {
	Interval                               agent.Duration      `json:",omitempty"`
	Timeout                                agent.Duration      `json:",omitempty"`
	DeregisterCriticalServiceAfter         agent.Duration      `json:",omitempty"`
	IntervalDuration                       agent.Duration      `json:",omitempty"`
	TimeoutDuration                        agent.Duration      `json:",omitempty"`
	DeregisterCriticalServiceAfterDuration agent.Duration      `json:",omitempty"`
	HTTP                                   string              `json:",omitempty"`
	Header                                 map[string][]string `json:",omitempty"`
	Method                                 string              `json:",omitempty"`
	Body                                   string              `json:",omitempty"`
	DisableRedirects                       bool                `json:",omitempty"`
	TLSServerName                          string              `json:",omitempty"`
	TLSSkipVerify                          bool                `json:",omitempty"`
	TCP                                    string              `json:",omitempty"`
	TCPUseTLS                              bool                `json:",omitempty"`
	UDP                                    string              `json:",omitempty"`
	GRPC                                   string              `json:",omitempty"`
	GRPCUseTLS                             bool                `json:",omitempty"`
	H2PING                                 string              `json:",omitempty"`
	H2PingUseTLS                           bool                `json:",omitempty"`
	OSService                              string              `json:",omitempty"`
	TTL                                    agent.Duration      `json:",omitempty"`
	ScriptArgs                             []string            `json:",omitempty"`
	DockerContainerID                      string              `json:",omitempty"`
	Shell                                  string              `json:",omitempty"`
	AliasNode                              string              `json:",omitempty"`
	AliasService                           string              `json:",omitempty"`
	SessionName                            string              `json:",omitempty"`
}

// pack returns the stored form of the definition and the check type. The stored form of an empty
// definition is nil.
func (d *definition) pack() (data []byte, kind string, err error) {
	if d == nil {
		return nil, "", nil
	}
	for _, both := range [...]struct{ plain, other *agent.Duration }{{&d.Interval, &d.IntervalDuration}, {&d.Timeout, &d.TimeoutDuration}, {&d.DeregisterCriticalServiceAfter, &d.DeregisterCriticalServiceAfterDuration}} {
		if *both.other != 0 {
			*both.plain, *both.other = *both.other, 0
		}
	}
	if reflect.ValueOf(*d).IsZero() {
		return nil, "", nil
	}
	for _, k := range [...]struct {
		is   bool
		kind string
	}{{d.HTTP != "", "http"}, {d.TCP != "", "tcp"}, {d.UDP != "", "udp"}, {d.GRPC != "", "grpc"}, {d.H2PING != "", "h2ping"},
		{d.OSService != "", "os_service"}, {d.DockerContainerID != "", "docker"}, {len(d.ScriptArgs) > 0, "script"}, {d.TTL != 0, "ttl"},
		{d.AliasNode != "" || d.AliasService != "", "alias"}} {
		if k.is {
			kind = k.kind
			break
		}
	}
	data, err = json.Marshal(d)
	return data, kind, err
}

// decodePassThrough decodes a pass-through field, which is stored and returned but not interpreted.
// It returns nil for null, {} and objects that contain only zero values.
func decodePassThrough(raw json.RawMessage) (any, error) {
	if len(raw) == 0 {
		return nil, nil
	}
	var v any
	if err := json.Unmarshal(raw, &v); err != nil {
		return nil, err
	}
	if isEmptyValue(v) {
		return nil, nil
	}
	return v, nil
}

func isEmptyValue(v any) bool {
	switch v := v.(type) {
	case nil:
		return true
	case map[string]any:
		for _, e := range v {
			if !isEmptyValue(e) {
				return false
			}
		}
		return true
	case []any:
		return len(v) == 0
	}
	return reflect.ValueOf(v).IsZero()
}

// unspecifiedAddress is the error message for an address such as 0.0.0.0, which clients would
// interpret as their own host.
const unspecifiedAddress = "Invalid service address: %s is a listen address that clients cannot connect to. Specify a reachable address, or omit it to use the node's address"

func isUnspecified(address string) bool {
	ip, err := netip.ParseAddr(strings.Trim(address, "[]"))
	return err == nil && ip.Unmap().WithZone("").IsUnspecified()
}

// service converts a service in a request to the catalog type, or returns an error for the client.
func (a *API) service(of string, b *serviceBody) (*catalog.Service, error) {
	switch {
	case b.Service == "" && b.ID != "":
		return nil, invalidBody("Must provide service name with ID")
	case b.Service == "":
		return nil, invalidBody("Must provide service name")
	case b.PeerName != "":
		return nil, invalidBody("cluster peering is not supported")
	case b.Port < 0 || b.Port > 65535:
		return nil, invalidBody("Invalid port %d", b.Port)
	case isUnspecified(b.Address):
		return nil, invalidBody(unspecifiedAddress, b.Address)
	}
	if err := onlyDefault(b.Namespace, b.Partition); err != nil {
		return nil, err
	}
	s := &catalog.Service{Node: of, ID: b.ID, Name: b.Service, Kind: b.Kind, Tags: b.Tags, Address: b.Address, SocketPath: b.SocketPath, Port: b.Port,
		TaggedAddresses: b.TaggedAddresses, Meta: b.Meta, EnableTagOverride: b.EnableTagOverride, ModifyIndex: b.ModifyIndex,
		Weights: catalog.Weights{Passing: 1, Warning: 1}}
	if s.ID == "" {
		s.ID = s.Name
	}
	if w := b.Weights; w != nil && *w != (catalog.Weights{}) {
		if w.Passing < 1 || w.Warning < 0 || w.Passing > 65535 || w.Warning > 65535 {
			return nil, invalidBody("Invalid weights: Passing must be from 1 to 65535, Warning from 0 to 65535")
		}
		s.Weights = *w
	}
	e, err := passThroughFields(map[string]json.RawMessage{"Connect": b.Connect, "Proxy": b.Proxy, "Ports": b.Ports, "Locality": b.Locality})
	if err != nil {
		return nil, err
	}
	if connect, ok := e.Connect.(map[string]any); ok && !isEmptyValue(connect["SidecarService"]) {
		return nil, invalidBody("Connect.SidecarService requires the service mesh, which Holdfast does not support")
	}
	s.Extra, err = packExtra(e)
	return s, err
}

// passThroughFields decodes the pass-through fields.
func passThroughFields(raw map[string]json.RawMessage) (e extra, err error) {
	for name, into := range map[string]*any{"Connect": &e.Connect, "Proxy": &e.Proxy, "Ports": &e.Ports, "Locality": &e.Locality} {
		if *into, err = decodePassThrough(raw[name]); err != nil {
			return extra{}, invalidBody("Invalid %s: %v", name, err)
		}
	}
	return e, nil
}

// check converts a check in a request to the catalog type, or returns an error for the client.
func (a *API) check(of string, b *checkBody) (*catalog.Check, error) {
	if b.CheckID == "" {
		b.CheckID = b.Name
	}
	switch {
	case b.Node != "" && b.Node != of:
		return nil, invalidBody("check node %q does not match node %q", b.Node, of)
	case b.CheckID == "":
		return nil, invalidBody("Must provide check ID or name")
	case b.PeerName != "":
		return nil, invalidBody("cluster peering is not supported")
	}
	if err := onlyDefault(b.Namespace, b.Partition); err != nil {
		return nil, err
	}
	switch b.Status {
	case "":
		b.Status = "critical"
	case "passing", "warning", "critical":
	default:
		return nil, invalidBody("Invalid check status %q: must be passing, warning or critical", b.Status)
	}
	def, kind, err := b.Definition.pack()
	if err != nil {
		return nil, err
	}
	if b.Type == "" {
		b.Type = kind
	}
	return &catalog.Check{Node: of, ID: b.CheckID, Name: b.Name, Status: b.Status, Notes: b.Notes, Output: b.Output, ServiceID: b.ServiceID,
		Type: b.Type, Interval: b.Interval, Timeout: b.Timeout, ExposedPort: b.ExposedPort, Definition: def, ModifyIndex: b.ModifyIndex}, nil
}

// checkNodeID returns an error if an ID is not a UUID.
func checkNodeID(id string) error {
	if id != "" && !uuid.Valid(id) {
		return invalidBody("Bad node ID: %q is not a UUID", id)
	}
	return nil
}

// invalidBody returns an error for an invalid request body. As on Consul servers, the status is 500.
// In a transaction, the error appears in the list of errors instead.
func invalidBody(format string, args ...any) error {
	return refuse(http.StatusInternalServerError, format, args...)
}

// ops converts a registration to catalog operations.
func (a *API) ops(reg *registration) ([]catalog.Op, error) {
	switch {
	case reg.Node == "":
		return nil, invalidBody("Must provide node")
	case reg.Address == "" && !reg.SkipNodeUpdate:
		return nil, invalidBody("Must provide address if SkipNodeUpdate is not set")
	}
	if err := checkNodeID(reg.ID); err != nil {
		return nil, err
	}
	n := &catalog.Node{ID: reg.ID, Name: reg.Node, Address: reg.Address, Datacenter: a.o.Datacenter, TaggedAddresses: reg.TaggedAddresses, Meta: reg.NodeMeta}
	e, err := passThroughFields(map[string]json.RawMessage{"Locality": reg.Locality})
	if err != nil {
		return nil, err
	}
	if n.Extra, err = packExtra(e); err != nil {
		return nil, err
	}
	ops := []catalog.Op{{Verb: catalog.NodeSet, Node: n, SkipNodeUpdate: reg.SkipNodeUpdate}}
	if reg.Service != nil {
		s, err := a.service(reg.Node, reg.Service)
		if err != nil {
			return nil, err
		}
		ops = append(ops, catalog.Op{Verb: catalog.ServiceSet, Service: s})
	}
	checks := reg.Checks
	if reg.Check != nil {
		checks = append(checks, reg.Check)
	}
	for _, b := range checks {
		if b == nil {
			continue
		}
		k, err := a.check(reg.Node, b)
		if err != nil {
			return nil, err
		}
		ops = append(ops, catalog.Op{Verb: catalog.CheckSet, Check: k})
	}
	return ops, nil
}

func (c *call) catalogRegister() error {
	var reg registration
	if err := c.decode(&reg, false); err != nil {
		return err
	}
	if err := onlyDefault(reg.Partition); err != nil {
		return err
	}
	if err := c.api.inDatacenter(reg.Datacenter); err != nil {
		return err
	}
	ops, err := c.api.ops(&reg)
	if err != nil {
		return err
	}
	out, err := c.discover(ops...)
	if err != nil {
		return err
	}
	if len(out.Failures) > 0 {
		return refuse(http.StatusInternalServerError, "%s", out.Failures[0].What)
	}
	return c.ok(true)
}

func (c *call) catalogDeregister() error {
	var req struct {
		Datacenter, Node, Address, ServiceID, CheckID, Namespace, Partition string
		Token                                                               string // see registration
	}
	if err := c.decode(&req, false); err != nil {
		return err
	}
	if err := onlyDefault(req.Namespace, req.Partition); err != nil {
		return err
	}
	if err := c.api.inDatacenter(req.Datacenter); err != nil {
		return err
	}
	op := catalog.Op{Verb: catalog.NodeDelete, Node: &catalog.Node{Name: req.Node}}
	switch {
	case req.Node == "":
		return refuse(http.StatusInternalServerError, "Must provide node")
	case req.ServiceID != "":
		op = catalog.Op{Verb: catalog.ServiceDelete, Service: &catalog.Service{Node: req.Node, ID: req.ServiceID}}
	case req.CheckID != "":
		op = catalog.Op{Verb: catalog.CheckDelete, Check: &catalog.Check{Node: req.Node, ID: req.CheckID}}
	}
	out, err := c.discover(op)
	if err != nil {
		return err
	}
	for _, f := range out.Failures {
		if f.Kind != catalog.Missing { // deregistering a missing entry is not an error
			return refuse(http.StatusInternalServerError, "%s", f.What)
		}
	}
	return c.ok(true)
}
