package consuldir

import (
	"cmp"
	"encoding/json"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/consul/agenttoken"
)

// These types lack the strict decoders of the API, so the fields of other releases are ignored.
type (
	serviceFields agent.ServiceDefinition
	checkFields   agent.CheckDefinition
)

func (s *State) parseService(data []byte) bool {
	var file struct {
		Token   string
		Service struct {
			serviceFields
			Service string
			Connect struct{ Native bool }
		}
	}
	if json.Unmarshal(data, &file) != nil || file.Service.Service == "" {
		return false
	}
	def := agent.ServiceDefinition(file.Service.serviceFields)
	def.Name, def.Token, def.Proxy, def.Check, def.Checks = file.Service.Service, file.Token, nil, nil, nil
	def.ID = cmp.Or(def.ID, def.Name)
	if s.otherTenant("service", def.ID, def.Namespace, def.Partition) {
		return true
	}
	if file.Service.Connect.Native {
		s.problem("the service %q loses Connect.Native, because Holdfast has no service mesh", def.ID)
	}
	s.Services[def.ID] = def
	return true
}

// tenant is the location of an object in Consul Enterprise. IDs are unique only within a tenant.
type tenant struct{ Namespace, Partition string }

func (t tenant) isDefault() bool {
	return cmp.Or(t.Namespace, "default") == "default" && cmp.Or(t.Partition, "default") == "default"
}

// otherTenant reports whether an object is omitted because of its namespace or partition.
func (s *State) otherTenant(kind, id, namespace, partition string) bool {
	other := !tenant{namespace, partition}.isDefault()
	if other {
		s.problem("the %s %q is omitted, because it is not in the default namespace and partition", kind, id)
	}
	return other
}

func (s *State) parseCheck(data []byte) bool {
	var file struct {
		Token   string
		Check   struct{ CheckID, Name, Notes, ServiceID, Namespace, Partition string }
		ChkType checkFields // null for maintenance mode
	}
	if json.Unmarshal(data, &file) != nil || file.Check.CheckID == "" {
		return false
	}
	c, def := file.Check, agent.CheckDefinition(file.ChkType)
	if s.otherTenant("check", c.CheckID, c.Namespace, c.Partition) {
		return true
	}
	def.ID, def.CheckID, def.Name, def.Notes, def.ServiceID = c.CheckID, "", c.Name, c.Notes, c.ServiceID
	def.Token, def.Status = file.Token, agent.Critical
	def.Shell = "" // only Docker checks use it
	s.Checks[def.ID] = def
	return true
}

func (s *State) parseResult(data []byte) bool {
	var file struct {
		tenant
		CheckID, Status, Output string
		Expires                 int64
	}
	const latest = 1 << 36 // beyond every TTL, and within the range of times that JSON can store
	if json.Unmarshal(data, &file) != nil || file.CheckID == "" || file.Expires > latest {
		return false
	}
	if file.isDefault() {
		s.Results[file.CheckID] = agent.TTLResult{Status: file.Status, Output: file.Output, Expires: time.Unix(file.Expires, 0)}
	}
	return true
}

func (s *State) parseTokens(data []byte) bool {
	if !s.o.Tokens {
		s.problem("%s is ignored, because acl.enable_token_persistence is not set", tokensFile)
		return true
	}
	var secrets map[string]string
	if json.Unmarshal(data, &secrets) != nil {
		return false
	}
	for _, name := range slices.Sorted(maps.Keys(secrets)) { // agent_recovery replaces agent_master
		if slot, ok := agenttoken.Named(name); !ok {
			s.problem("a token in %s is omitted, because its slot is unknown", tokensFile)
		} else if secrets[name] != "" {
			s.Tokens[slot] = secrets[name]
		}
	}
	return true
}

func (s *State) parseKeyring(data []byte) bool {
	if !s.o.Keyring {
		return true
	}
	var texts []string
	if json.Unmarshal(data, &texts) != nil {
		return false
	}
	for _, text := range texts {
		key, err := agent.ParseGossipKey(text)
		if err != nil {
			return false
		}
		s.Keys = append(s.Keys, key)
	}
	return len(s.Keys) > 0
}

// maxMembers limits the addresses that an agent without retry_join tries.
const maxMembers = 32

// parseMembers replays serf's log. It skips other lines, such as one that a crash has cut short.
func (s *State) parseMembers(data []byte) bool {
	alive := map[string]string{}
	for line := range strings.SplitSeq(string(data), "\n") {
		switch event, rest, _ := strings.Cut(line, ": "); event {
		case "alive":
			i := strings.LastIndexByte(rest, ' ')
			if at, err := netip.ParseAddrPort(rest[i+1:]); err == nil && i > 0 {
				alive[rest[:i]] = at.String()
			}
		case "not-alive":
			delete(alive, rest)
		case "leave":
			clear(alive)
		}
	}
	delete(alive, s.o.Node)
	s.Members = slices.Sorted(maps.Values(alive))[:min(len(alive), maxMembers)]
	return true
}
