package consulapi

import (
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/security/policy"
)

// permitAliases checks that the caller may read the services that alias checks refer to. While such
// a check runs, it sees only what its token may read.
func (c *call) permitAliases(checks ...agent.CheckDefinition) error {
	o := &c.api.o
	for _, k := range checks {
		switch target, local := o.Agent.Service(k.AliasService); {
		case k.AliasService == "" && k.AliasNode == "":
		case !o.Tokens.Used(): // the check runs as the agent, and its target can become any service
			for _, space := range [...]policy.Space{policy.Service, policy.Node} {
				if err := c.caller.Check(policy.Read, policy.Resource{Space: space, Prefix: true}); err != nil {
					c.denial = err
					return err
				}
			}
		case local && (k.AliasNode == "" || k.AliasNode == o.Node):
			if err := c.require(policy.Read, policy.Service, target.Name); err != nil {
				return err
			}
		}
	}
	return nil
}
