package consulconf

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net"
	"slices"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/consul/agent"
)

// Consul accepts some definitions in configuration files that its HTTP API would reject. This file
// converts those definitions to valid equivalents and emits a warning for each change.

// adapt converts the agent's service and check definitions to valid definitions and stores them in
// c.
func (r *reader) adapt(all *agent.Options, c *config.Consul) (err error) {
	all.Services = slices.DeleteFunc(all.Services, func(s agent.ServiceDefinition) bool { return r.reserved(cmp.Or(s.ID, s.Name)) })
	all.Checks = slices.DeleteFunc(all.Checks, func(k agent.CheckDefinition) bool { return r.reserved(k.ServiceID) })
	for i := range all.Checks {
		k := &all.Checks[i]
		k.Name = cmp.Or(k.Name, k.ID, k.CheckID)
		r.adaptCheck(k)
	}
	seen := map[string]bool{}
	for i := range slices.Backward(all.Services) {
		r.adaptService(&all.Services[i], seen)
	}
	if c.Services, err = encodeAll(all.Services); err != nil {
		return err
	}
	c.Checks, err = encodeAll(all.Checks)
	return err
}

func encodeAll[T any](definitions []T) (out []json.RawMessage, err error) {
	for _, def := range definitions {
		data, err := json.Marshal(def)
		if err != nil {
			return nil, err
		}
		out = append(out, data)
	}
	return out, nil
}

// reserved reports whether id is the service ID that the leader registers for each server.
func (r *reader) reserved(id string) bool {
	if id == agent.ConsulService {
		r.warn("", `the service "consul" and its checks are skipped: every server is registered as that service automatically. `+
			"To register your own instance, give it a different id")
	}
	return id == agent.ConsulService
}

// adaptService adapts a service and its checks. seen contains the IDs of the checks that are
// defined later. adaptService adds the IDs of the service's checks to seen.
func (r *reader) adaptService(s *agent.ServiceDefinition, seen map[string]bool) {
	r.noteToken(s.Token)
	if net.ParseIP(s.Address).IsUnspecified() {
		r.warn("", fmt.Sprintf("service %q: clients cannot connect to the address %s; using the node's address instead", s.Name, s.Address))
		s.Address = ""
	}
	replaced := func(k *agent.CheckDefinition) bool {
		r.adaptCheck(k)
		if k.Token != "" && k.Token != s.Token {
			r.warn("", "token has no effect in a check within a service: the service's token is used")
		}
		k.Token = ""
		id := cmp.Or(k.ID, k.CheckID)
		if seen[id] {
			r.warn("", fmt.Sprintf("two checks have the id %q: the last definition is used, and the earlier check is removed from service %q. Check IDs must be unique", id, s.Name))
			return true
		}
		seen[id] = id != ""
		return false
	}
	for i := range slices.Backward(s.Checks) {
		if replaced(&s.Checks[i]) {
			s.Checks = slices.Delete(s.Checks, i, i+1)
		}
	}
	if s.Check != nil && replaced(s.Check) {
		s.Check = nil
	}
}

func (r *reader) adaptCheck(k *agent.CheckDefinition) {
	r.noteToken(k.Token)
	if k.Shell != "" && k.DockerContainerID == "" {
		r.warn("", "shell has no effect in a check without docker_container_id")
		k.Shell = ""
	}
	if k.HTTP != "" && k.TCP != "" {
		r.warn("", "tcp has no effect in a check that also sets http: define two separate checks")
		k.TCP = ""
	}
}

func (r *reader) noteToken(token string) {
	if s := r.settings; token != "" && !s.acl.on() && (s.server || s.dev) {
		r.warn("", "token has no effect in a service or check unless the cluster enforces ACLs")
	}
}
