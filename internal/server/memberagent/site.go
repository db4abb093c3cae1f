package memberagent

import (
	"context"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/consul/agentapi"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

// DescribeWithSite is like Describe, but adds the cluster's datacenter and DNS domain.
func (d *Agent) DescribeWithSite(ctx context.Context) (*pkitypes.Discovery, error) {
	out, err := d.Describe(ctx)
	if err != nil {
		return nil, err
	}
	site, err := member.SiteOf(ctx, d.Core)
	out.Datacenter, out.Domain = site.Datacenter, site.Domain
	return out, err
}

// oneDatacenter keeps the nodes of other datacenters out of the catalog. An enrolled agent of an
// earlier release takes every cluster for dc1, and calls the members although gossip rejects it.
type oneDatacenter struct {
	agentapi.Directory
	core *core.Core
}

// Discover implements agentapi.Directory.
func (o oneDatacenter) Discover(ctx context.Context, who policy.Principal, ops []catalog.Op) (catalog.Outcome, error) {
	var own string
	for _, op := range ops {
		if op.Node == nil || op.Node.Datacenter == "" {
			continue
		}
		if own == "" {
			site, err := member.SiteOf(ctx, o.core)
			if err != nil {
				return catalog.Outcome{}, err
			}
			own = site.Datacenter
		}
		if op.Node.Datacenter != own {
			// An agent logs only the reason of a failed sync, so the reason includes the remedy.
			return catalog.Outcome{}, fault.New(fault.Invalid, "the agent is not in the cluster's datacenter, "+own+"; correct the agent's datacenter, or upgrade an enrolled agent")
		}
	}
	return o.Directory.Discover(ctx, who, ops)
}
