package bootstrap

import (
	"context"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/membership"
	"holdfast.dev/holdfast/internal/server/peerapi"
	"holdfast.dev/holdfast/internal/store/state"
)

// EtcdRecord is what `holdfast etcd` stores about etcd's files and its peers. Every release that
// imports member/ writes the record at first startup, so a missing record means that an earlier
// release ran last.
type EtcdRecord struct {
	Origin    *peerapi.Origin `json:"origin,omitempty"`
	Importing string          `json:"importing,omitempty"` // fingerprint of a member/ that has not been renamed yet
	Tolerated string          `json:"tolerated,omitempty"` // fingerprint of a member/ that is ignored
	LogDir    string          `json:"logDir,omitempty"`    // directory of the imported write-ahead log
	Peers     []string        `json:"peers,omitempty"`     // peer URLs of the other members
	Rivals    []string        `json:"rivals,omitempty"`    // previous Peers of a restored member, while it runs alone

	Suspended *backup.Suspension `json:"suspended,omitempty"` // the backup schedule in the imported snapshot
}

// Action is what `holdfast etcd` does with its data directory.
type Action int

const (
	// Open starts the existing member, or creates a member from the flags.
	Open Action = iota
	// Tolerate is like Open, but warns that member/ is ignored.
	Tolerate
	// Import imports member/, after setting aside any existing Holdfast data.
	Import
	// Retire finishes an import that was interrupted at its last step by renaming member/, and then
	// starts the member.
	Retire
	// Rejoin sets Holdfast's data aside and joins as the newly added member.
	Rejoin
)

// Findings holds what a starting member has found in its data directory and learned from its peers.
type Findings struct {
	Dir      string
	Member   *Info              // Holdfast's existing member, or nil
	Record   *EtcdRecord        // nil if there is none
	Files    *datadir.EtcdFiles // nil if there is no member/
	Restored bool               // member/ is unused output of `etcdutl snapshot restore`
	// Opened is when Holdfast's member was last opened, and Wrote is when it last wrote to its log.
	Opened, Wrote time.Time

	Existing bool                           // --initial-cluster-state=existing
	PeerURLs []string                       // --initial-advertise-peer-urls
	Answers  map[string]*peerapi.PeerStatus // by peer URL
}

var (
	errTwoStores              = fault.New(fault.Conflict, "the data directory contains both Holdfast's data and a new etcd member/ directory")
	errPreviousClusterRunning = fault.New(fault.Conflict, "a snapshot was restored into the data directory, but its previous cluster still has a quorum")
	errOtherAdded             = fault.New(fault.Conflict, "another cluster expects a new member at this address, but the data directory contains an existing member")
	errRunningEtcd            = fault.New(fault.Conflict, "a peer is running etcd, but etcd and Holdfast cannot be members of the same cluster")
)

func refuseEtcd(url string) error {
	return errRunningEtcd.WithHint("etcd is running at %s. If you have added this member to etcd, undo that with `etcdctl member remove`. "+
		"Stop etcd on all members, then start `holdfast etcd` on all of them with the same flags. To import the running cluster instead, see docs/reference/migration.md#import-a-running-etcd", url)
}

// Decide returns the action to take at startup, or an error if the member must not start.
func (f *Findings) Decide() (Action, error) {
	switch {
	case f.Member == nil && f.Files != nil:
		return Import, nil
	case f.Member == nil || f.Member.Mode != config.ModeEtcd:
		return Open, nil
	case f.Files != nil && !f.tolerated():
		return f.decideNewFiles()
	}
	if added, err := f.addedAgain(); added || err != nil {
		return Rejoin, err
	}
	if f.Files != nil {
		return Tolerate, nil
	}
	return Open, nil
}

// tolerated reports whether the member has already run alongside this member/ directory, which
// earlier releases ignored.
func (f *Findings) tolerated() bool {
	switch {
	case f.Record == nil: // chown, cp -a and a package upgrade change Placed
		return !f.Files.Made.After(f.Opened)
	case f.Record.Importing != "":
		return false
	}
	return f.Record.Tolerated == f.Files.Fingerprint || f.Files.Placed.Before(f.Opened)
}

func (f *Findings) decideNewFiles() (Action, error) {
	const choices = ". Nothing was changed. To keep Holdfast's data, move %[1]s out of the data directory. " +
		"To serve the data in member/ instead, move everything else out of %[2]s on every member"
	refuse := func(why string) (Action, error) { return Open, errTwoStores.WithHint(why+choices, f.Files.Path, f.Dir) }
	switch {
	case f.Record != nil && f.Record.Importing == f.Files.Fingerprint:
		return Retire, nil
	case !f.Restored:
		return refuse("member/ is not unmodified output of `etcdutl snapshot restore`: the directory has been used by etcd, or is a copy from before the import")
	case f.Record == nil:
		return refuse("this directory was last used by an earlier Holdfast release, which ignores member/")
	case f.Files.Placed.Before(f.Wrote):
		return refuse("Holdfast has written data since member/ was created; to restore from member/ anyway, run `touch` on member/ and restart")
	}
	if running, needed := f.runningVoters(); needed > 0 && running >= needed {
		return Open, errPreviousClusterRunning.WithHint("%d of its voting members are running. To restore, stop all members, restore the same snapshot on each, and start them. "+
			"To keep the running cluster, move %s out of the data directory. Nothing was changed", running, f.Files.Path)
	}
	return Import, nil
}

// runningVoters returns the number of other voters of this member's cluster that are running, and
// the size of a quorum. The peers' member lists can differ during a membership change, so
// runningVoters uses the list that is closest to having a quorum.
func (f *Findings) runningVoters() (running, needed int) {
	answers := func(url string) bool {
		s := f.Answers[url]
		if s == nil || s.Cluster != f.Member.Cluster {
			return false
		}
		return s.Origin == nil || !s.Origin.Seed.Restored || knows(s, f.Member.Member) // otherwise the peer has restored the same snapshot again
	}
	for url, s := range f.Answers {
		if !answers(url) {
			continue
		}
		up, majority := 0, quorum(s.Members)
		for _, m := range s.Members {
			if !m.Learner && m.ID != f.Member.Member && slices.ContainsFunc(m.PeerURLs, answers) {
				up++
			}
		}
		if needed == 0 || up-majority > running-needed {
			running, needed = up, majority
		}
	}
	return running, needed
}

// addedAgain reports whether a peer confirms that this member has left its cluster and that a new
// member was added at its address. The member has left if it was removed, or if the peer has
// replaced that cluster with a restored snapshot.
func (f *Findings) addedAgain() (added bool, refusal error) {
	var answers []membership.Answer
	for url, s := range f.Answers {
		i := slices.IndexFunc(s.Members, func(m state.Member) bool {
			return peerapi.SameURLs(m.PeerURLs, f.PeerURLs) && len(m.ClientURLs) == 0 && !slices.Contains(s.Met, m.ID)
		})
		fact := membership.Conflicts
		switch same := s.Cluster == f.Member.Cluster; {
		case i < 0, same && !slices.Contains(s.Removed, f.Member.Member):
			fact = membership.Running
		case same, s.Origin != nil && s.Origin.Replaced == f.Member.Cluster && s.Members[i].Name == "":
			fact = membership.Readmits
		}
		answers = append(answers, membership.Answer{Peer: url, Fact: fact})
	}
	d := membership.Decide(membership.Disk{Member: true}, membership.Config{Static: true, Join: f.Existing}, answers)
	if d.Action == membership.Refuse {
		return false, errOtherAdded.WithHint("the peer at %s belongs to cluster %s, but the data in %s belongs to cluster %s. Holdfast does not keep its data in member/. "+
			"To join that peer, move everything out of %[3]s and restart. To keep this data, correct --initial-cluster", d.Peer, hexID(f.Answers[d.Peer].Cluster), f.Dir, hexID(f.Member.Cluster))
	}
	return d.Action == membership.Replace, nil
}

// AskPeers fills in f.Answers if the decision can depend on the peers. The restored argument lists
// the members recorded in member/.
func (cr *Creator) AskPeers(ctx context.Context, f *Findings, restored []state.Member) {
	if f.Member == nil || !f.Existing && !f.Restored {
		return
	}
	urls := cr.otherInitialURLs()
	if f.Restored && f.Record != nil {
		urls = slices.Concat(urls, f.Record.Peers, peerURLs(restored))
	}
	f.Answers, _ = cr.askOthers(ctx, urls)
	if f.Restored { // the peers may know of additional members
		for _, s := range f.Answers {
			urls = append(urls, peerURLs(s.Members)...)
		}
		f.Answers, _ = cr.askOthers(ctx, urls)
	}
}

// otherInitialURLs returns the peer URLs of the other members in --initial-cluster.
func (cr *Creator) otherInitialURLs() (urls []string) {
	peers, _ := config.ParseInitialCluster(cr.Config.Bootstrap.InitialCluster) // empty when discovery is used
	for _, p := range peers {
		if p.Name != cr.Config.Name {
			urls = append(urls, p.URLs.Strings()...)
		}
	}
	return urls
}

// askOthers queries all the given URLs except this member's own.
func (cr *Creator) askOthers(ctx context.Context, urls []string) (map[string]*peerapi.PeerStatus, map[string]error) {
	own := cr.Config.Advertise.Peer.Strings()
	urls = slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(urls))), func(u string) bool { return slices.Contains(own, u) })
	return cr.Peers.PeerStatuses(ctx, urls)
}

func peerURLs(members []state.Member) (urls []string) {
	for _, m := range members {
		urls = append(urls, m.PeerURLs...)
	}
	return urls
}

var errEmptyAmongData = fault.New(fault.Conflict, "this data directory is empty, but the other members in --initial-cluster have data")

// answersToEmpty translates the responses for a member with an empty data directory, and returns
// the error for each conflicting peer. The member must not bootstrap with peers that have data from
// etcd, because the initial states would differ.
func answersToEmpty(own []string, statuses map[string]*peerapi.PeerStatus) (answers []membership.Answer, conflicts map[string]error) {
	const join = "run `etcdctl member remove` for this member if it is listed, run `etcdctl member add`, and start it with --initial-cluster-state=existing"
	conflicts = map[string]error{}
	for url, s := range statuses {
		fact := membership.Conflicts
		switch i := indexAt(s.Members, own); {
		case s.Etcd:
			conflicts[url] = refuseEtcd(url)
		case s.Offer != nil:
			conflicts[url] = errEmptyAmongData.WithHint("the member at %s is waiting with an etcd data directory. Point --data-dir at this member's own etcd directory, "+
				"or restore the same snapshot here. Alternatively, let the other members start first, then %s", url, join)
		case s.Origin == nil:
			fact = membership.Running
		case i < 0 || slices.Contains(s.Met, s.Members[i].ID):
			conflicts[url] = errEmptyAmongData.WithHint("the cluster at %s has already been bootstrapped. To join it, %s", url, join)
		default:
			fact = membership.Expects
		}
		answers = append(answers, membership.Answer{Peer: url, Fact: fact})
	}
	return answers, conflicts
}
