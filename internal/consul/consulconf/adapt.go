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

// Consul accepts definitions in files that its HTTP API would refuse. This file turns them into valid ones with the same effect, and warns.

// adapt adapts the definitions of an agent, and stores them in c.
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

// reserved reports whether a service ID is the one that the leader registers for each server.
func (r *reader) reserved(id string) bool {
	if id == agent.ConsulService {
		r.warn("", `the service "consul" and its checks are skipped: every server is registered as that service automatically. `+
			"To register an instance of your own, give it another id")
	}
	return id == agent.ConsulService
}

// adaptService adapts a service and its checks. seen has the IDs of the checks that are defined later, and receives those of this service.
func (r *reader) adaptService(s *agent.ServiceDefinition, seen map[string]bool) {
	r.dropToken(&s.Token)
	if net.ParseIP(s.Address).IsUnspecified() {
		r.warn("", fmt.Sprintf("service %q: no client can connect to the address %s: the node's address is used", s.Name, s.Address))
		s.Address = ""
	}
	replaced := func(k *agent.CheckDefinition) bool {
		r.adaptCheck(k)
		id := cmp.Or(k.ID, k.CheckID)
		if seen[id] {
			r.warn("", fmt.Sprintf("two checks have the id %q: the last one counts, and service %q loses the other one; give each check its own id", id, s.Name))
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
	r.dropToken(&k.Token)
	if k.Shell != "" && k.DockerContainerID == "" {
		r.warn("", "shell has no effect in a check without docker_container_id")
		k.Shell = ""
	}
	if k.HTTP != "" && k.TCP != "" {
		r.warn("", "tcp has no effect in a check that also has http: define two checks")
		k.TCP = ""
	}
}

func (r *reader) dropToken(token *string) {
	if *token != "" {
		r.warn("", "token has no effect in a service or check: ACLs are off")
		*token = ""
	}
}
