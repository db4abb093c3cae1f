package deployment

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/server/membership"
)

// A stage is a host's progress from an empty data directory to a serving member.
type stage string

const (
	stageEmpty    stage = "empty"
	stageReserved stage = "reserved" // it has no member, but takes no part in a bootstrap
	stageForming  stage = "forming"  // its cluster cannot have served a client
	stageComplete stage = "complete" // it has seen all listed members as voters
	stageServing  stage = "serving"
)

// report is what a host says about itself.
type report struct {
	Name  string `json:"name"`
	List  string `json:"list"` // digest of its member list
	Stage stage  `json:"stage"`

	// These fields describe a host without a member.
	Attempt uint64 `json:"attempt,omitempty,string"` // the cluster ID that it has committed to
	Intent  string `json:"intent,omitempty"`         // set while its backup destination permits a bootstrap
	Key     []byte `json:"key,omitempty"`            // SHA-256 of the peer key that it joins with
	Site    string `json:"site,omitempty"`           // DATACENTER.DOMAIN, unless both are the defaults
	Waits   string `json:"waits,omitempty"`
	Hint    string `json:"hint,omitempty"`

	// These fields describe a member.
	Cluster    uint64   `json:"cluster,omitempty,string"`
	Member     uint64   `json:"member,omitempty,string"`
	Run        uint64   `json:"run,omitempty,string"` // distinguishes the processes that run on copies of one directory
	PeerURLs   []string `json:"peerURLs,omitempty"`
	Generation string   `json:"generation,omitempty"`
	Leader     bool     `json:"leader,omitempty"` // it is a voter and knows a leader
	Voters     int      `json:"voters,omitempty"`
	Term       uint64   `json:"term,omitempty"` // of its last log entry
	Index      uint64   `json:"index,omitempty"`

	silence string // why there is no report; only Name is set beside it
}

// vacant reports whether the host has proved that it has no member.
func (r report) vacant() bool { return r.Stage == stageEmpty || r.Stage == stageReserved }

func (r report) fact() membership.Fact {
	switch {
	case r.Stage == stageEmpty:
		return membership.Empty
	case r.Stage == stageReserved:
		return membership.Witness
	case r.Cluster == 0:
		return membership.Silent
	case r.Leader:
		return membership.HasLeader
	}
	return membership.Running
}

func answersOf(peers []report) (answers []membership.Answer) {
	for _, p := range peers {
		answers = append(answers, membership.Answer{Peer: p.Name, Fact: p.fact()})
	}
	return answers
}

// namesOf lists the names of the hosts that match, with the reason for each host that is silent.
func namesOf(hosts []report, match func(report) bool) string {
	var names []string
	for _, h := range hosts {
		if !match(h) {
			continue
		}
		if h.silence != "" {
			h.Name += " (" + h.silence + ")"
		}
		names = append(names, h.Name)
	}
	return strings.Join(names, ", ")
}

type action int

const (
	actWait      action = iota
	actCheck            // check the backup destination, set the intent and decide again
	actCommit           // record step.attempt, or a random attempt if that is 0
	actBootstrap        // create the cluster of the recorded attempt
	actJoin             // ask step.peer for admission
	actAdvance          // record step.stage
	actDiscard          // set the member aside and become empty
	actForce            // continue as the only member
)

// step is the result of a decision.
type step struct {
	action       action
	attempt      uint64
	peer         string
	stage        stage
	reason, hint string // why the host waits; empty if a member has nothing to wait for
}

const (
	hintStart    = "start every listed member with the same configuration and join secret, and open the public and peer ports between the hosts"
	hintSameFile = "copy the same configuration file to every host; the members read it again within seconds"
	hintPeerPort = "open the peer port between the hosts. If all members have new addresses, start them with --peers NAME=URL"
	hintTwo      = "decide which cluster to keep. Stop the members of the other cluster, move their data directories away, and start them again"
)

// twoClusters returns the reason to wait if the hosts belong to more than one cluster.
func twoClusters(hosts []report) (step, bool) {
	var cluster uint64
	of := func(id uint64) string {
		return fmt.Sprintf("%016x (%s)", id, namesOf(hosts, func(h report) bool { return h.Cluster == id }))
	}
	for _, h := range hosts {
		if cluster = cmp.Or(cluster, h.Cluster); h.Cluster != 0 && h.Cluster != cluster {
			return step{reason: "the listed members belong to different clusters: " + of(cluster) + " and " + of(h.Cluster), hint: hintTwo}, true
		}
	}
	return step{}, false
}

// twoHosts returns the reason to wait if own, the report from this host's listed address, comes from
// another host. Silence is no reason, because a host behind address translation may not reach itself.
func twoHosts(self, own report) (step, bool) {
	if own.Stage == "" || own.Member == self.Member && bytes.Equal(own.Key, self.Key) {
		return step{}, false
	}
	return step{
		reason: "two hosts run as " + self.Name + ", and the listed address leads to the other host",
		hint:   "if DNS is outdated, wait. Otherwise, stop one of the two hosts, or restart this host with the --name of its own entry",
	}, true
}

// decideEmpty returns the next step of a host without a member. peers has one report for every
// other listed host.
func decideEmpty(self report, peers []report) step {
	if why, split := twoClusters(peers); split {
		return why
	}
	d := membership.Decide(membership.Disk{Reserved: self.Stage != stageEmpty}, membership.Config{Expect: 1 + len(peers)}, answersOf(peers))
	silent := namesOf(peers, func(p report) bool { return p.fact() == membership.Silent })
	switch {
	case d.Action == membership.Bootstrap:
		return agree(self, peers)
	case d.Action == membership.Join:
		cluster := peers[slices.IndexFunc(peers, func(p report) bool { return p.Cluster != 0 })].Cluster
		if self.Attempt != 0 && self.Attempt != cluster && !slices.ContainsFunc(peers, func(p report) bool { return p.Stage == stageServing }) {
			return step{
				reason: fmt.Sprintf("%s is forming cluster %016x, but this member has committed to cluster %016x", d.Peer, cluster, self.Attempt),
				hint:   "make sure that only one host runs under each listed name. Then restart this member with an empty data directory",
			}
		}
		// A host that was started without the list has a cluster of its own. A forming cluster is
		// different, because all hosts have agreed to it.
		if silent != "" && !slices.ContainsFunc(peers, func(p report) bool { return p.Stage == stageForming || p.Voters > (1+len(peers))/2 }) {
			return step{
				reason: fmt.Sprintf("the cluster of %s has no majority of the listed hosts, and another host may have the data; waiting for %s", d.Peer, silent),
				hint:   hintStart + ". If a host is lost permanently, delete its entry",
			}
		}
		return step{action: actJoin, peer: d.Peer}
	case d.Reason == membership.Running:
		return awaitQuorum(append([]report{self}, peers...))
	case d.Reason == membership.Silent:
		return step{reason: "waiting for " + silent, hint: hintStart}
	}
	return step{
		reason: "no cluster responds, and " + cmp.Or(d.Peer, self.Name) + " may only join a cluster, because it has set data aside or has a join token",
		hint:   "start the members that have data. If all data is lost, delete the file RESERVED in that host's data directory, and start it without a join token",
	}
}

// agree decides among hosts that are all empty. The host with the first name is the founder.
func agree(self report, peers []report) step {
	if names := namesOf(peers, func(p report) bool { return p.List != self.List }); names != "" {
		return step{reason: "cluster.members is different on " + names, hint: hintSameFile}
	}
	if names := namesOf(peers, func(p report) bool { return p.Site != self.Site }); names != "" {
		return step{reason: "the datacenter or the domain is different on " + names, hint: "restart the members with the same values, which cannot be changed after the bootstrap"}
	}
	if self.Intent == "" {
		return step{action: actCheck}
	}
	if names := namesOf(peers, func(p report) bool { return p.Intent != "" && p.Intent != self.Intent }); names != "" {
		return step{reason: "cluster.backup or cluster.restore is different on " + names, hint: hintSameFile}
	}
	founder := slices.MinFunc(append([]report{self}, peers...), func(a, b report) int { return cmp.Compare(a.Name, b.Name) })
	if founder.Name == self.Name && self.Attempt == 0 || founder.Attempt != 0 && founder.Attempt != self.Attempt {
		return step{action: actCommit, attempt: founder.Attempt}
	}
	pending := namesOf(peers, func(p report) bool { return p.Intent == "" || p.Attempt != self.Attempt })
	if pending == "" && founder.Name == self.Name {
		return step{action: actBootstrap}
	}
	return step{reason: "all members are empty; waiting for " + cmp.Or(pending, founder.Name) + " to begin the bootstrap", hint: "if this persists, run `holdfast status` there"}
}

// awaitQuorum explains that a cluster has no leader, and names the member with the newest log.
func awaitQuorum(hosts []report) step {
	members := slices.DeleteFunc(slices.Clone(hosts), func(h report) bool { return h.Cluster == 0 })
	best := slices.MaxFunc(members, func(a, b report) int {
		return cmp.Or(cmp.Compare(a.Term, b.Term), cmp.Compare(a.Index, b.Index), cmp.Compare(b.Name, a.Name))
	})
	s := step{reason: fmt.Sprintf("waiting for cluster %016x (generation %s) to have a quorum", best.Cluster, best.Generation), hint: hintStart}
	if silent := namesOf(hosts, func(h report) bool { return h.fact() == membership.Silent }); silent != "" {
		s.reason += ", and for " + silent
	}
	if best.Stage == stageForming {
		return s
	}
	if s.hint = "start the other members that have data"; len(members) > len(hosts)/2 {
		s.hint += ", and " + hintPeerPort
	}
	if best.Index == 0 {
		s.hint += ". If no other member has data, stop " + best.Name + ", which has not received any, move its data directory away, and start it again"
		return s
	}
	s.hint += fmt.Sprintf(". If a majority has lost its data permanently, give up its last writes and revocations: "+
		"set cluster.force.survivor to %s and cluster.force.generation to %s (docs/cluster/member-list.md#recover-from-a-lost-quorum)", best.Name, best.Generation)
	return s
}

// view is what a member knows in addition to its own report.
type view struct {
	report
	voters   []uint64
	learners int
	unlisted []string // the other members that have no entry in the list
	stranded bool     // it has replayed its log, and has had no leader for several elections
	force    config.ClusterForce
	forced   string // see record.Forced
	revoked  bool   // the join secret proves nothing
}

// decideMember returns the next step of a member. peers has one report for every other listed host.
func decideMember(v view, peers []report) step {
	fellow := func(p report) bool { return p.Cluster == v.Cluster }
	voter := func(p report) bool { return fellow(p) && slices.Contains(v.voters, p.Member) }
	all := append([]report{v.report}, peers...)
	present := len(slices.DeleteFunc(slices.Clone(all), func(p report) bool { return !voter(p) }))
	switch {
	case v.Stage != stageServing && slices.ContainsFunc(peers, func(p report) bool { return fellow(p) && p.Stage == stageServing }):
		return step{action: actAdvance, stage: stageServing}
	case v.stranded && v.Stage != stageForming:
		return decideStranded(v, peers)
	case v.Stage == stageServing:
		return step{}
	case v.stranded && present <= len(v.voters)/2 && !slices.ContainsFunc(peers, func(p report) bool { return p.fact() == membership.Silent || fellow(p) && p.Leader }):
		return step{action: actDiscard}
	}
	missing := namesOf(all, func(p report) bool {
		return !voter(p) || p.Generation != v.Generation || v.Stage == stageComplete && p.Stage != stageComplete
	})
	switch why, split := twoClusters(all); {
	case split:
		return why
	case missing != "":
		return step{reason: "the new cluster serves no clients until all listed members have joined; waiting for " + missing, hint: hintStart}
	case len(v.voters)+v.learners != len(all):
		return step{reason: "the new cluster has a member that is not in cluster.members", hint: "list that member again, and remove it after the bootstrap"}
	case v.Stage == stageForming:
		return step{action: actAdvance, stage: stageComplete}
	}
	return step{action: actAdvance, stage: stageServing}
}

// decideStranded decides for a member that may have served and has no leader. A forced recovery
// empties the other hosts, so it is not suggested while they may be serving.
func decideStranded(v view, peers []report) step {
	all := append([]report{v.report}, peers...)
	if why, split := twoClusters(all); split {
		return why
	}
	if led := namesOf(peers, func(p report) bool { return p.Leader }); led != "" {
		return step{
			reason: "this member cannot reach the leader, but the cluster has a quorum according to " + led,
			hint:   fmt.Sprintf("open the peer port between the hosts. If `holdfast status` there no longer lists member %016x, stop this member, move its data directory away, and start it again", v.Member),
		}
	}
	s := awaitQuorum(all)
	switch survivor := v.force.Survivor; {
	case survivor == v.Name && v.force.Generation == v.Generation:
		return decideForce(v, peers)
	case survivor == v.Name:
		s.reason += fmt.Sprintf("; cluster.force has no effect, because it names the generation %q", v.force.Generation)
	case survivor != "" && !slices.ContainsFunc(peers, func(p report) bool { return p.Name == survivor && !p.vacant() }):
		s.reason += fmt.Sprintf("; cluster.force has no effect, because %q is not a listed member with data", survivor)
	}
	return s
}

// spentForce returns the next value of record.Forced for the member name. Like --force-new-cluster,
// a setting that was not needed is ignored until it has been removed.
func spentForce(forced string, force config.ClusterForce, name string, hasLeader bool) string {
	if force.Survivor == name && (hasLeader || force.Generation == forced) {
		return force.Generation
	}
	return ""
}

// decideForce explains the decision about cluster.force.
func decideForce(v view, peers []report) step {
	answers := answersOf(peers)
	for _, name := range v.unlisted {
		answers = append(answers, membership.Answer{Peer: name, Fact: membership.Unlisted})
	}
	switch d := membership.Decide(membership.Disk{Member: true}, membership.Config{Force: true, Declared: true, Spent: v.forced == v.Generation, Revoked: v.revoked}, answers); {
	case d.Action == membership.Force:
		return step{action: actForce}
	case d.Reason == membership.Spent:
		return step{
			reason: "cluster.force has no effect, because the cluster has had a quorum since it was set",
			hint:   "start the other members that have data. If they have lost it permanently, remove cluster.force, wait until this message changes, and set it again",
		}
	case d.Reason == membership.Revoked:
		return step{reason: "cluster.force has no effect, because the join secret is revoked", hint: "copy the current join secret to every host, or use --force-new-cluster"}
	case d.Reason == membership.Unlisted:
		return step{reason: "cluster.force has no effect, because these members are not listed and may still have data: " + strings.Join(v.unlisted, ", "), hint: "add them to cluster.members again, or use --force-new-cluster"}
	}
	others := namesOf(peers, func(p report) bool { return !p.vacant() })
	return step{reason: "cluster.force is waiting until these members run with an empty data directory: " + others, hint: "if they still have their data, start them instead, and remove cluster.force"}
}

// digest returns a short hash of a list of values.
func digest[T any](values ...T) string {
	h := sha256.New()
	for _, v := range values {
		fmt.Fprintln(h, v)
	}
	return hex.EncodeToString(h.Sum(nil)[:8])
}

// generation identifies a cluster with a set of members. The prefix keeps YAML and Helm from
// reading it as a number.
func generation(cluster uint64, members []uint64) string {
	return "g" + digest(append([]uint64{cluster}, slices.Sorted(slices.Values(members))...)...)
}
