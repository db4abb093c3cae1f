package consulfile

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/catalog"
)

// Table identifiers, stored in the byte before each record.
const (
	tableRegister = 0
	tableKV       = 2
	tableSessions = 3
)

// unsupportedTables describes the tables that Holdfast does not support. Tables that are not listed
// hold Consul's internal bookkeeping.
var unsupportedTables = map[byte]string{
	4: legacyTokens,
	6: "network coordinates", 7: "prepared queries", 12: "service mesh", 13: "service mesh", 14: "service mesh", 15: "service mesh",
	22: "configuration entries", 35: "cluster peering", 38: "cluster peering", 40: "cluster peering",
}

const meshServices = "mesh services"

// filter drops service mesh services, their checks, and the sessions that depend on those checks.
// These records have no use without the service mesh.
type filter struct {
	node     string
	services map[string]bool
	checks   map[[2]string]bool // keyed by node and check ID
}

func (f *filter) keeps(op *catalog.Op) bool {
	lower := strings.ToLower // node, service and check names are case-insensitive
	switch op.Verb {
	case catalog.ServiceSet:
		if op.Service.Kind == "" {
			return true
		}
		if node := lower(op.Service.Node); f.node != node || f.services == nil {
			f.node, f.services = node, map[string]bool{}
		}
		f.services[lower(op.Service.ID)] = true
		return false
	case catalog.CheckSet:
		if f.node != lower(op.Check.Node) || !f.services[lower(op.Check.ServiceID)] {
			return true
		}
		if f.checks == nil {
			f.checks = map[[2]string]bool{}
		}
		f.checks[[2]string{f.node, lower(op.Check.ID)}] = true
		return false
	case catalog.SessionCreate:
		node := lower(op.Session.Node)
		for _, id := range op.Session.NodeChecks {
			if f.checks[[2]string{node, lower(id)}] {
				return false
			}
		}
		for _, c := range op.Session.ServiceChecks {
			if f.checks[[2]string{node, lower(c.ID)}] {
				return false
			}
		}
	}
	return true
}

// records encodes operations as snapshot records.
type records struct {
	filter
	of catalog.Node // the current node, which every service and check record repeats
}

func (r *records) append(b []byte, op *catalog.Op) []byte {
	if !r.keeps(op) {
		return b
	}
	switch op.Verb {
	case catalog.NodeSet:
		r.of = *op.Node
		return r.register(b, 0)
	case catalog.ServiceSet:
		return appendService(appendRaw(r.register(b, 1), "Service"), op.Service)
	case catalog.CheckSet:
		return appendCheck(appendRaw(r.register(b, 1), "Check"), op.Check)
	case catalog.SessionCreate:
		return appendSession(append(b, tableSessions), op.Session)
	case catalog.KVSet:
		p := op.Pair
		b = appendMap(append(b, tableKV), 7)
		b = appendRaw(appendRaw(b, "Key"), p.Key)
		b = appendRaw(appendRaw(b, "Value"), p.Value)
		b = appendUint(appendRaw(b, "Flags"), p.Flags)
		b = appendRaw(appendRaw(b, "Session"), p.Session)
		b = appendUint(appendRaw(b, "LockIndex"), p.LockIndex)
		return appendIndexes(b, p.CreateIndex, p.ModifyIndex)
	}
	return b
}

// register starts a registration record for the current node. more is the number of fields that the
// caller will add.
func (r *records) register(b []byte, more int) []byte {
	n := &r.of
	b = appendMap(append(b, tableRegister), 8+more)
	b = appendRaw(appendRaw(b, "ID"), n.ID)
	b = appendRaw(appendRaw(b, "Node"), n.Name)
	b = appendRaw(appendRaw(b, "Address"), n.Address)
	b = appendRaw(appendRaw(b, "Datacenter"), n.Datacenter)
	b = appendTextMap(appendRaw(b, "TaggedAddresses"), n.TaggedAddresses)
	b = appendTextMap(appendRaw(b, "NodeMeta"), n.Meta)
	return appendIndexes(b, n.CreateIndex, n.ModifyIndex)
}

func appendIndexes(b []byte, create, modify uint64) []byte {
	return appendUint(appendRaw(appendUint(appendRaw(b, "CreateIndex"), create), "ModifyIndex"), modify)
}

func appendTexts(b []byte, list []string) []byte {
	b = appendList(b, len(list))
	for _, s := range list {
		b = appendRaw(b, s)
	}
	return b
}

func appendTextMap(b []byte, m map[string]string) []byte {
	b = appendMap(b, len(m))
	for _, k := range slices.Sorted(maps.Keys(m)) {
		b = appendRaw(appendRaw(b, k), m[k])
	}
	return b
}

func appendService(b []byte, s *catalog.Service) []byte {
	b = appendMap(b, 12)
	b = appendRaw(appendRaw(b, "ID"), s.ID)
	b = appendRaw(appendRaw(b, "Service"), s.Name)
	b = appendTexts(appendRaw(b, "Tags"), s.Tags)
	b = appendRaw(appendRaw(b, "Address"), s.Address)
	b = appendRaw(appendRaw(b, "SocketPath"), s.SocketPath)
	b = appendInt(appendRaw(b, "Port"), int64(s.Port))
	b = appendMap(appendRaw(b, "TaggedAddresses"), len(s.TaggedAddresses))
	for _, k := range slices.Sorted(maps.Keys(s.TaggedAddresses)) {
		a := s.TaggedAddresses[k]
		b = appendMap(appendRaw(b, k), 2)
		b = appendInt(appendRaw(appendRaw(appendRaw(b, "Address"), a.Address), "Port"), int64(a.Port))
	}
	b = appendTextMap(appendRaw(b, "Meta"), s.Meta)
	b = appendMap(appendRaw(b, "Weights"), 2)
	b = appendInt(appendRaw(b, "Passing"), int64(s.Weights.Passing))
	b = appendInt(appendRaw(b, "Warning"), int64(s.Weights.Warning))
	b = appendBool(appendRaw(b, "EnableTagOverride"), s.EnableTagOverride)
	return appendIndexes(b, s.CreateIndex, s.ModifyIndex)
}

func appendCheck(b []byte, c *catalog.Check) []byte {
	b = appendMap(b, 16)
	for _, f := range [...][2]string{
		{"Node", c.Node}, {"CheckID", c.ID}, {"Name", c.Name}, {"Status", c.Status}, {"Notes", c.Notes}, {"Output", c.Output}, {"ServiceID", c.ServiceID},
		{"ServiceName", c.ServiceName}, {"Type", c.Type}, {"Interval", c.Interval}, {"Timeout", c.Timeout},
	} {
		b = appendRaw(appendRaw(b, f[0]), f[1])
	}
	b = appendTexts(appendRaw(b, "ServiceTags"), c.ServiceTags)
	b = appendInt(appendRaw(b, "ExposedPort"), int64(c.ExposedPort))
	b = appendDefinition(appendRaw(b, "Definition"), c.Definition)
	return appendIndexes(b, c.CreateIndex, c.ModifyIndex)
}

func appendSession(b []byte, s *catalog.Session) []byte {
	b = appendMap(b, 10)
	b = appendRaw(appendRaw(b, "ID"), s.ID)
	b = appendRaw(appendRaw(b, "Name"), s.Name)
	b = appendRaw(appendRaw(b, "Node"), s.Node)
	b = appendInt(appendRaw(b, "LockDelay"), s.LockDelay)
	b = appendRaw(appendRaw(b, "Behavior"), s.Behavior)
	b = appendRaw(appendRaw(b, "TTL"), s.TTL)
	b = appendTexts(appendRaw(b, "NodeChecks"), s.NodeChecks)
	b = appendList(appendRaw(b, "ServiceChecks"), len(s.ServiceChecks))
	for _, c := range s.ServiceChecks {
		b = appendRaw(appendRaw(appendRaw(appendRaw(appendMap(b, 2), "ID"), c.ID), "Namespace"), c.Namespace)
	}
	return appendIndexes(b, s.CreateIndex, s.ModifyIndex)
}

// Fields of a check definition, grouped by type. ScriptArgs and Header are handled separately.
var (
	definitionTexts     = []string{"HTTP", "TLSServerName", "Method", "Body", "TCP", "UDP", "H2PING", "OSService", "DockerContainerID", "Shell", "GRPC", "AliasNode", "AliasService"}
	definitionFlags     = []string{"TLSSkipVerify", "DisableRedirects", "TCPUseTLS", "H2PingUseTLS", "GRPCUseTLS"}
	definitionDurations = []string{"Interval", "Timeout", "DeregisterCriticalServiceAfter", "TTL"}
)

// jsonName returns the name of a field in the catalog.
func jsonName(field string) string {
	if field == "H2PingUseTLS" {
		return "H2PINGUseTLS"
	}
	return field
}

func appendDefinition(b, data []byte) []byte {
	var all map[string]json.RawMessage
	if len(data) > 0 {
		_ = json.Unmarshal(data, &all) // written by the catalog; invalid JSON yields an empty definition
	}
	n, fields := 0, []byte(nil)
	add := func(name string, into any, encode func([]byte) []byte) {
		if raw := all[jsonName(name)]; raw != nil && json.Unmarshal(raw, into) == nil {
			n, fields = n+1, encode(appendRaw(fields, name))
		}
	}
	for _, name := range definitionTexts {
		var v string
		add(name, &v, func(b []byte) []byte { return appendRaw(b, v) })
	}
	for _, name := range definitionFlags {
		var v bool
		add(name, &v, func(b []byte) []byte { return appendBool(b, v) })
	}
	for _, name := range definitionDurations {
		var v string
		add(name, &v, func(b []byte) []byte {
			d, _ := time.ParseDuration(v) // written by package consulapi, so it is valid
			return appendInt(b, int64(d))
		})
	}
	var args []string
	add("ScriptArgs", &args, func(b []byte) []byte { return appendTexts(b, args) })
	var header map[string][]string
	add("Header", &header, func(b []byte) []byte {
		b = appendMap(b, len(header))
		for _, k := range slices.Sorted(maps.Keys(header)) {
			b = appendTexts(appendRaw(b, k), header[k])
		}
		return b
	})
	return append(appendMap(b, n), fields...)
}

// definitionOf returns a check definition as JSON, or nil if it is empty.
func definitionOf(f fields) ([]byte, error) {
	out := map[string]any{}
	utf8 := func(s string) string { return strings.ToValidUTF8(s, "\uFFFD") } // JSON strings must be valid UTF-8
	for _, name := range definitionTexts {
		if v := utf8(f.text(name)); v != "" {
			out[jsonName(name)] = v
		}
	}
	for _, name := range definitionFlags {
		if f.flag(name) {
			out[jsonName(name)] = true
		}
	}
	for _, name := range definitionDurations {
		if v := f.number(name); v != 0 {
			out[jsonName(name)] = time.Duration(v).String()
		}
	}
	if args := f.texts("ScriptArgs"); len(args) > 0 {
		for i := range args {
			args[i] = utf8(args[i])
		}
		out["ScriptArgs"] = args
	}
	if p, ok := f.part("Header"); ok && len(p.of) > 0 {
		header := map[string][]string{}
		for k, v := range p.of {
			values := textsOf(p, v)
			for i := range values {
				values[i] = utf8(values[i])
			}
			header[utf8(k)] = values
		}
		out["Header"] = header
	}
	if len(out) == 0 {
		return nil, nil
	}
	return json.Marshal(out)
}

// collector turns records into operations.
type collector struct {
	filter
	last    string // node of the previous record
	ops     []catalog.Op
	acls    []access.Object
	skipped map[string]int
	left    int64 // remaining memory budget for ops and acls
}

// skip counts a skipped record.
func (c *collector) skip(what string) { c.skipped[what]++ }

func (c *collector) add(op catalog.Op, what string) error {
	if !c.keeps(&op) {
		c.skip(what)
		return nil
	}
	if c.left -= int64(catalog.OpsSize([]catalog.Op{op})); c.left < 0 {
		return ErrLarge
	}
	c.ops = append(c.ops, op)
	return nil
}

// record converts one record from a supported table.
func (c *collector) record(table byte, f fields) error {
	if ns, part := f.text("Namespace"), f.text("Partition"); ns != "" && ns != "default" || part != "" && part != "default" {
		c.skip("namespaces and partitions")
		return nil
	}
	if isACLTable(table) {
		return c.acl(table, f)
	}
	switch table {
	case tableRegister:
		return c.register(f)
	case tableSessions:
		s := catalog.Session{
			ID: f.text("ID"), Name: f.text("Name"), Node: f.text("Node"), LockDelay: f.number("LockDelay"), Behavior: f.text("Behavior"), TTL: f.text("TTL"),
			NodeChecks: f.texts("NodeChecks"),
		}
		for _, id := range f.texts("Checks") { // sessions created by clients older than Consul 1.7
			if !slices.Contains(s.NodeChecks, id) {
				s.NodeChecks = append(s.NodeChecks, id)
			}
		}
		for _, p := range f.parts("ServiceChecks") {
			s.ServiceChecks = append(s.ServiceChecks, catalog.ServiceCheck{ID: p.text("ID"), Namespace: p.text("Namespace")})
		}
		return c.add(catalog.Op{Verb: catalog.SessionCreate, Session: &s}, "mesh service sessions")
	}
	return c.add(catalog.Op{Verb: catalog.KVSet, Pair: &catalog.Pair{
		Key: f.text("Key"), Value: f.bytes("Value"), Flags: f.unsigned("Flags"), Session: f.text("Session"), LockIndex: f.unsigned("LockIndex"),
	}}, "")
}

// register converts a registration record, which contains a node and optionally one of its services
// or checks.
func (c *collector) register(f fields) error {
	if f.text("PeerName") != "" {
		c.skip("cluster peering")
		return nil
	}
	n := catalog.Node{
		ID: f.text("ID"), Name: f.text("Node"), Address: f.text("Address"), Datacenter: f.text("Datacenter"),
		TaggedAddresses: f.textMap("TaggedAddresses"), Meta: f.textMap("NodeMeta"),
	}
	if c.last != n.Name || len(c.ops) == 0 {
		c.last = n.Name
		if err := c.add(catalog.Op{Verb: catalog.NodeSet, Node: &n}, ""); err != nil {
			return err
		}
	}
	if p, ok := f.part("Service"); ok {
		s := catalog.Service{
			Node: n.Name, ID: p.text("ID"), Name: p.text("Service"), Kind: p.text("Kind"), Tags: p.texts("Tags"), Address: p.text("Address"),
			SocketPath: p.text("SocketPath"), Port: int(int32(p.number("Port"))), Meta: p.textMap("Meta"), Weights: catalog.Weights{Passing: 1, Warning: 1},
			EnableTagOverride: p.flag("EnableTagOverride"),
		}
		if w, ok := p.part("Weights"); ok {
			s.Weights = catalog.Weights{Passing: int(int32(w.number("Passing"))), Warning: int(int32(w.number("Warning")))}
		}
		if all, ok := p.part("TaggedAddresses"); ok && len(all.of) > 0 {
			s.TaggedAddresses = map[string]catalog.Address{}
			for k := range all.of {
				a, _ := all.part(k)
				s.TaggedAddresses[k] = catalog.Address{Address: a.text("Address"), Port: int(int32(a.number("Port")))}
			}
		}
		if err := c.add(catalog.Op{Verb: catalog.ServiceSet, Service: &s}, meshServices); err != nil {
			return err
		}
	}
	checks := f.parts("Checks")
	if p, ok := f.part("Check"); ok {
		checks = append(checks, p)
	}
	for _, p := range checks {
		if err := c.check(n.Name, p); err != nil {
			return err
		}
	}
	return nil
}

func (c *collector) check(node string, p fields) error {
	check := catalog.Check{
		Node: node, ID: p.text("CheckID"), Name: p.text("Name"), Status: strings.ToLower(p.text("Status")), Notes: p.text("Notes"), Output: p.text("Output"),
		ServiceID: p.text("ServiceID"), Type: p.text("Type"), Interval: p.text("Interval"), Timeout: p.text("Timeout"), ExposedPort: int(int32(p.number("ExposedPort"))),
	}
	switch check.Status {
	case catalog.Passing, catalog.Warning:
	default: // Consul stores any string and treats unknown values as critical
		check.Status = catalog.Critical
	}
	if d, ok := p.part("Definition"); ok {
		var err error
		if check.Definition, err = definitionOf(d); err != nil {
			return err
		}
	}
	return c.add(catalog.Op{Verb: catalog.CheckSet, Check: &check}, "mesh service checks")
}
