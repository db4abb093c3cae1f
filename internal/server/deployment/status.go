package deployment

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/store/state"
)

// hintFormingRevoked is the remedy for a cluster that was restored with a revoked join secret. It
// cannot rotate the secret, because it serves no clients until the other hosts have joined.
const hintFormingRevoked = "copy the current join secret to every host. If it is lost, run `holdfast init` with a new directory, " +
	"copy only its file join-secret to every host, and keep your backup recovery code"

// Summary describes a member's files in its health report.
type Summary struct {
	List    string `json:"list"`             // digest of the member list
	Secret  string `json:"secret,omitempty"` // ID of the join secret
	Problem string `json:"problem,omitempty"`
	Hint    string `json:"hint,omitempty"`
}

// Summary returns the member's summary, or nil if it has no list.
func (h *Host) Summary() *Summary {
	if !h.listed {
		return nil
	}
	s, why := h.current(), h.checkSettings()
	return &Summary{List: s.list, Secret: s.secret.ID(), Problem: why.reason, Hint: why.hint}
}

// checkSettings describes a change of the files that is not in effect.
func (h *Host) checkSettings() step {
	switch s := h.current(); {
	case s.invalid != nil:
		return step{reason: s.invalid.Error(), hint: "correct the file; the member reads it again within seconds"}
	case !slices.Contains(s.entries, s.record.Own):
		return step{reason: "this host's entry in cluster.members is missing or has changed", hint: "list this host as before, or restart the member to use its new entry"}
	}
	return step{}
}

// Assess adds the generation and the problems of the list to status. summaries has an entry for
// each member that has sent a health report, by ID.
func (h *Host) Assess(ctx context.Context, status *admintypes.Status, members []state.Member, summaries map[string]*Summary) {
	if !h.listed || h.isDrill(ctx) {
		return
	}
	status.Generation = h.view(ctx, members).Generation
	s := h.current()
	if s.waits.reason == "" && h.stage() != stageServing {
		s.waits = step{reason: "the new cluster serves no clients until all listed members have joined", hint: hintStart}
	}
	status.Needs = append(status.Needs, s.problems(status, summaries, h.Core.RemovedMembers(), func(id string) bool {
		revoked, _ := h.Authority.Joining.SecretRevoked(ctx, id) // other checks report an unreadable state
		return revoked
	})...)
}

func (s snapshot) problems(status *admintypes.Status, summaries map[string]*Summary, removed []uint64, revoked func(id string) bool) (needs []admintypes.StatusNeed) {
	add := func(p problem.Problem, what, remedy string) { needs = append(needs, admintypes.Need(p, what, remedy)) }
	if s.waits.reason != "" {
		add(problem.MemberWaiting, s.waits.reason, s.waits.hint)
	}
	for _, m := range status.Members {
		name := status.NameOf(m.ID)
		own, reported := summaries[m.ID]
		switch {
		case reported && own == nil:
			add(problem.ClusterConfig, name+" runs without cluster.members", "list its host, and restart it with the same configuration file as the other members")
		case !s.lists(m.Name, m.PeerURLs):
			add(problem.MemberUnlisted, name+" is a member, but is not in cluster.members", "add it to the list. If it is no longer needed, run `holdfast member remove "+m.ID+"`")
		case own == nil:
		case own.Problem != "":
			add(problem.ClusterConfig, name+": "+own.Problem, own.Hint)
		case own.List != s.list:
			add(problem.ClusterConfig, "cluster.members differs between "+status.Name+" and "+name, hintSameFile)
		}
		switch {
		case own == nil || own.Secret == "":
		case revoked(own.Secret):
			remedy := "copy the current join secret to that host. To create one, run `holdfast rotate join-secret --out FILE` once"
			if s.record.Stage == stageForming && admintypes.HexID(s.record.Cluster) == status.Cluster {
				remedy = hintFormingRevoked
			}
			add(problem.JoinSecret, "the join secret "+own.Secret+" of "+name+" is revoked, so that host cannot admit or replace a member", remedy)
		case s.secret.ID() != "" && own.Secret != s.secret.ID() && !revoked(s.secret.ID()):
			add(problem.JoinSecret, fmt.Sprintf("the join secret differs between %s (%s) and %s (%s)", status.Name, s.secret.ID(), name, own.Secret), "copy the same join secret to every host")
		}
	}
	for _, e := range s.entries {
		var p report
		if i := slices.IndexFunc(s.peers, func(p report) bool { return p.Name == e.Name }); i >= 0 {
			p = s.peers[i]
		}
		switch {
		case slices.ContainsFunc(status.Members, func(m admintypes.StatusMember) bool { return m.Name == e.Name && m.Answers }):
		case p.Cluster != 0 && admintypes.HexID(p.Cluster) != status.Cluster:
			add(problem.OtherCluster, fmt.Sprintf("%s at %s belongs to another cluster, %016x", e.Name, e.Address(), p.Cluster), "if the address is wrong, or outdated as after a failover, correct cluster.members\notherwise, "+hintTwo)
		case slices.Contains(removed, p.Member): // after a CA rotation, it cannot learn that from its peers
			add(problem.MemberWaiting, fmt.Sprintf("%s still runs with the data of the removed member %016x", e.Name, p.Member), "if this persists, stop it, move its data directory away, and start it again")
		case p.vacant() && p.Waits != "" && p.Waits == s.waits.reason: // the remedy has been given above
			add(problem.MemberWaiting, e.Name+" is running with an empty data directory", "it joins automatically once the cluster has a quorum")
		case p.vacant() || p.silence == errUnproved.Reason || !slices.ContainsFunc(status.Members, func(m admintypes.StatusMember) bool { return m.Name == e.Name }):
			add(problem.MemberWaiting, e.Name+" is listed, but has not joined: "+cmp.Or(p.silence, p.Waits, "it has not become a member yet"), cmp.Or(p.Hint, hintStart))
		}
	}
	return needs
}
