package health

import (
	"cmp"
	"context"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/server/deployment"
	"holdfast.dev/holdfast/internal/server/hostadmin"
	"holdfast.dev/holdfast/internal/server/joining"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/memberagent"
)

// Mode holds the checks and the remedies that differ between the server modes.
type Mode struct {
	report   func(*Monitor, *memberReport) // completes the member's own report
	checks   []check
	remedies remedies
}

// A check adds its problems, advice and facts to an assessment.
type check func(*Monitor, context.Context, *assessment)

// remedies holds the instructions that name the commands of a mode. See fill for the placeholders.
type remedies struct {
	replace, remove, differs string // for a member that is lost, has never started, or has different data
	shrink, disarm           string // for the NOSPACE alarm
	lostQuorum               string // members cannot be removed without a quorum
}

// fill replaces the placeholders in remedy with the values of m.
func fill(remedy string, m admintypes.StatusMember) string {
	_, address, _ := strings.Cut(cmp.Or(m.PeerURLs...), "://")
	return strings.NewReplacer("{id}", m.ID, "{name}", m.Name, "{address}", address).Replace(remedy)
}

const compactRemedy = "delete unneeded keys and run `holdfast ctl compact REVISION` with the revision that `holdfast status` shows"

// ctlRemedies returns the remedies of the modes that serve etcd's API.
func ctlRemedies(remove, replace string) remedies {
	return remedies{
		replace: replace, remove: remove, shrink: compactRemedy, disarm: "run `holdfast ctl alarm disarm`",
		differs:    "compare the members with `holdfast debug hashes`. Then run " + remove + ", move its data directory away, join it as a new member, and run `holdfast ctl alarm disarm`",
		lostQuorum: "if a majority of the members is permanently lost, see docs/cluster/disaster-recovery.md#force-a-new-cluster (--force-new-cluster)",
	}
}

// ServerMode returns the mode of `holdfast server`.
func ServerMode(host *hostadmin.Host, agent *memberagent.Agent, listed *deployment.Host) Mode {
	fixes := ctlRemedies("`holdfast member remove {id}`", "replace it: run `holdfast token create`, then run `holdfast server --join-file FILE --name {name}` on the new host")
	if listed.Summary() != nil {
		fixes.replace = "start a host at its listed address with the same configuration and an empty data directory"
		fixes.lostQuorum = "if a majority of the members is permanently lost, see docs/cluster/member-list.md#recover-from-a-lost-quorum (cluster.force)"
	}
	return Mode{
		report: func(m *Monitor, r *memberReport) {
			r.Advice, r.Host, r.Listed = host.Advice(), m.reportHost(host), listed.Summary()
			if rotation := m.Authority.ClusterRotation; rotation.ShortIssuer() != nil {
				r.RootKey = new(rotation.HasRootKey())
			}
		},
		remedies: fixes,
		checks: []check{
			func(_ *Monitor, _ context.Context, a *assessment) { a.AdminSocket = host.Socket },
			func(m *Monitor, ctx context.Context, a *assessment) {
				if site, err := member.SiteOf(ctx, m.Core); err == nil && a.AppliedIndex > 0 { // other checks report an unreadable state
					a.Datacenter, a.Domain = site.Datacenter, site.Domain
				}
			},
			func(_ *Monitor, ctx context.Context, a *assessment) {
				summaries := map[string]*deployment.Summary{}
				for id, r := range a.reports {
					summaries[id] = r.Listed
				}
				listed.Assess(ctx, a.Status, a.members, summaries)
			},
			withRoot((*Monitor).checkAuthorities), (*Monitor).checkIssued, (*Monitor).checkStaleClients, (*Monitor).checkGrants, withRoot((*Monitor).checkGrantHosts), (*Monitor).checkApply, (*Monitor).checkMissingEntries, (*Monitor).checkUnrecorded, withRoot((*Monitor).checkNames),
			(*Monitor).checkKMSKeys, withRoot((*Monitor).checkRemoved), (*Monitor).checkBackups,
			withRoot(func(m *Monitor, ctx context.Context, a *assessment) { m.checkAgents(ctx, a, agent) }), // after checkBackups, which recognizes a drill
			(*Monitor).checkRootKey, (*Monitor).checkStandbys, (*Monitor).checkForeignPeers, (*Monitor).checkClocks,
		},
	}
}

// withRoot skips c until the cluster has its CA.
func withRoot(c check) check {
	return func(m *Monitor, ctx context.Context, a *assessment) {
		if m.Authority.ClusterIssuers.Root() != nil {
			c(m, ctx, a)
		}
	}
}

// EtcdMode returns the mode of `holdfast etcd`.
func EtcdMode(c *config.Config, dir *joining.EtcdDir) Mode {
	const remove = "`holdfast ctl member remove {id}`" // it reads the ETCDCTL_* variables
	replace := "run " + remove + " and add a new member"
	if peer := c.TLS.Peer; peer.Given() && peer.TrustedCAFile != "" { // the replacement can prove its identity
		replace = "replace it: start a member with the same options and an empty data directory"
	}
	return Mode{
		report: func(_ *Monitor, r *memberReport) { r.Advice = dir.Advice() }, remedies: ctlRemedies(remove, replace),
		checks: []check{(*Monitor).checkKMSKeys, (*Monitor).checkBackups, (*Monitor).checkStandbys, (*Monitor).checkForeignPeers},
	}
}

// ConsulMode returns the mode of a Consul server. otherCluster returns an error with a hint while the
// server's gossip pool contains another cluster.
func ConsulMode(otherCluster func() *fault.Error) Mode {
	return Mode{
		report: func(*Monitor, *memberReport) {},
		remedies: remedies{
			replace: "replace it: start an agent with the same name and address and an empty data directory",
			remove:  "`holdfast consul operator raft remove-peer -address {address}`",
			differs: "stop that server, move its data directory away, and start it again",
			shrink:  "delete unneeded KV entries", disarm: "wait for the member to clear the alarm",
			lostQuorum: "if a majority of the members is permanently lost, see docs/cluster/consul-recovery.md#outage-recovery",
		},
		checks: []check{(*Monitor).checkACLs, (*Monitor).checkBackups, func(_ *Monitor, _ context.Context, a *assessment) {
			a.Quota = 0 // it applies only to etcd keys
			if err := otherCluster(); err != nil {
				a.Report(problem.FormerCluster, err.Reason, err.Hint)
			}
		}},
	}
}
