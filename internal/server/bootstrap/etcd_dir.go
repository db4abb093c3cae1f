package bootstrap

import (
	"context"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/peerapi"
	"holdfast.dev/holdfast/internal/store/state"
)

// EtcdRecord is what `holdfast etcd` remembers about etcd's files and its peers. It is written at
// the first start of a release that imports member/, so without it an earlier release ran last.
type EtcdRecord struct {
	Origin    *peerapi.Origin `json:"origin,omitempty"`
	Importing string          `json:"importing,omitempty"` // fingerprint of a member/ that is not renamed yet
	Tolerated string          `json:"tolerated,omitempty"` // fingerprint of a member/ that is ignored
	LogDir    string          `json:"logDir,omitempty"`    // of the imported write-ahead log
	Peers     []string        `json:"peers,omitempty"`     // peer URLs of the other members
}

// Action is what `holdfast etcd` does with its data directory.
type Action int

const (
	// Open starts the member that is there, or creates a member as the flags say.
	Open Action = iota
	// Tolerate is Open with a warning about a member/ that is ignored.
	Tolerate
	// Import imports member/, after setting Holdfast's data aside if there is any.
	Import
	// Retire renames a member/ whose import was interrupted at its last step, and opens.
	Retire
	// Rejoin sets Holdfast's data aside and joins as the member that was added.
	Rejoin
)

// Findings are what a start finds in its data directory and hears from its peers.
type Findings struct {
	Dir      string
	Member   *Info              // of Holdfast's data; nil: there is none
	Record   *EtcdRecord        // nil: there is none
	Files    *datadir.EtcdFiles // nil: there is no member/
	Restored bool               // member/ is unused output of `etcdutl snapshot restore`
	// When Holdfast's member was last opened, and when it last wrote.
	Opened, Wrote time.Time

	Existing bool                         // --initial-cluster-state=existing
	PeerURLs []string                     // --initial-advertise-peer-urls
	Answers  map[string]*peerapi.Standing // by peer URL
}

var (
	errTwoStores   = fault.New(fault.Conflict, "the data directory holds both Holdfast's data and a new member/ of etcd")
	errFormerRuns  = fault.New(fault.Conflict, "a snapshot was restored into the data directory, but its previous cluster still has a quorum")
	errOtherAdded  = fault.New(fault.Conflict, "another cluster expects a new member here, but the data directory holds the data of a member")
	errRunningEtcd = fault.New(fault.Conflict, "a peer is a running etcd, and etcd and Holdfast cannot be members of one cluster")
)

func refuseEtcd(url string) error {
	return errRunningEtcd.WithHint("etcd answers at %s. Stop etcd on all members, then start `holdfast etcd` on all of them with the same flags. "+
		"Or copy the running cluster, with a short pause: `holdfast import etcd --from CLIENT-URL --data-dir NEW`. "+
		"If you have added this member to etcd, undo that with `etcdctl member remove`. See docs/guides/migrating-from-etcd.md", url)
}

// Decide returns what the start does, or why it stops.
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

// tolerated reports whether an earlier release has started beside member/, as it ignored it.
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
		"To serve the data in member/ instead, move everything else out of %[2]s, on every member"
	refuse := func(why string) (Action, error) { return Open, errTwoStores.WithHint(why+choices, f.Files.Path, f.Dir) }
	switch {
	case f.Record != nil && f.Record.Importing == f.Files.Fingerprint:
		return Retire, nil
	case !f.Restored:
		return refuse("member/ is not fresh output of `etcdutl snapshot restore`: etcd has run on it, or it is a copy from before the import")
	case f.Record == nil:
		return refuse("an earlier release of Holdfast ran here last, and it ignores member/")
	case f.Files.Placed.Before(f.Wrote):
		return refuse("Holdfast has continued to write since member/ appeared; to restore it nevertheless, run `touch` on member/ and start again")
	}
	if running, needed := f.formerVoters(); needed > 0 && running >= needed {
		return Open, errFormerRuns.WithHint("%d of its voting members answer. To restore, stop all members, restore the same snapshot on each, and start them. "+
			"To keep the running cluster, move %s out of the data directory. Nothing was changed", running, f.Files.Path)
	}
	return Import, nil
}

// formerVoters counts the other voters of this member's cluster that answer, and how many a quorum
// needs. Their lists of members can differ while a change spreads, so the worst one counts.
func (f *Findings) formerVoters() (running, needed int) {
	answers := func(url string) bool {
		s := f.Answers[url]
		if s == nil || s.Cluster != f.Member.Cluster {
			return false
		}
		return s.Origin == nil || !s.Origin.Seed.Restored || knows(s, f.Member.Member) // or else it has restored the same snapshot again
	}
	for url, s := range f.Answers {
		if !answers(url) {
			continue
		}
		voters, up := 0, 0
		for _, m := range s.Members {
			if !m.Learner {
				voters++
				if m.ID != f.Member.Member && slices.ContainsFunc(m.PeerURLs, answers) {
					up++
				}
			}
		}
		if needed == 0 || up-(voters/2+1) > running-needed {
			running, needed = up, voters/2+1
		}
	}
	return running, needed
}

// addedAgain reports whether a peer confirms that this member has left its cluster and that a new
// member was added at its address. It has left if it was removed, or if the peer has restored a
// snapshot in place of that cluster.
func (f *Findings) addedAgain() (added bool, refusal error) {
	if !f.Existing {
		return false, nil
	}
	for url, s := range f.Answers {
		i := slices.IndexFunc(s.Members, func(m state.Member) bool {
			return peerapi.SameURLs(m.PeerURLs, f.PeerURLs) && len(m.ClientURLs) == 0 && !slices.Contains(s.Met, m.ID)
		})
		switch {
		case i < 0:
		case s.Cluster == f.Member.Cluster:
			added = added || slices.Contains(s.Removed, f.Member.Member)
		case s.Origin != nil && s.Origin.Replaced == f.Member.Cluster && s.Members[i].Name == "":
			added = true
		default:
			refusal = errOtherAdded.WithHint("the peer at %s belongs to cluster %s, the data in %s to cluster %s. Holdfast does not keep its data in member/. "+
				"To join that peer, move everything out of %[3]s and start again. To keep this data, correct --initial-cluster", url, hexID(s.Cluster), f.Dir, hexID(f.Member.Cluster))
		}
	}
	if added {
		return true, nil
	}
	return false, refusal
}

// AskPeers fills in f.Answers, if the decision can depend on them. restored are the members that
// member/ names.
func (cr *Creator) AskPeers(ctx context.Context, f *Findings, restored []state.Member) {
	if f.Member == nil || !f.Existing && !f.Restored {
		return
	}
	var urls []string
	if peers, err := config.ParseInitialCluster(cr.Config.Bootstrap.InitialCluster); err == nil {
		for _, p := range peers {
			urls = append(urls, p.URLs.Strings()...)
		}
	}
	if f.Restored && f.Record != nil {
		urls = slices.Concat(urls, f.Record.Peers, peerURLs(restored))
	}
	f.Answers, _ = cr.askOthers(ctx, urls)
	if f.Restored { // the peers may know of more members
		for _, s := range f.Answers {
			urls = append(urls, peerURLs(s.Members)...)
		}
		f.Answers, _ = cr.askOthers(ctx, urls)
	}
}

// askOthers asks those of urls that are not this member's own.
func (cr *Creator) askOthers(ctx context.Context, urls []string) (map[string]*peerapi.Standing, map[string]error) {
	own := cr.Config.Advertise.Peer.Strings()
	urls = slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(urls))), func(u string) bool { return slices.Contains(own, u) })
	return cr.Peers.Standings(ctx, urls)
}

func peerURLs(members []state.Member) (urls []string) {
	for _, m := range members {
		urls = append(urls, m.PeerURLs...)
	}
	return urls
}

var errEmptyAmongData = fault.New(fault.Conflict, "this data directory is empty, but the other members of --initial-cluster have data")

// amongImported decides for an empty directory whose peers come from etcd. It must not bootstrap
// with them, because its first state would differ from theirs. Nil: no peer says so.
func amongImported(own []string, answers map[string]*peerapi.Standing) (*Member, error) {
	const join = "`etcdctl member remove` it if it is listed, `etcdctl member add` it, and start it with --initial-cluster-state=existing"
	var f *Member
	for url, s := range answers {
		i := slices.IndexFunc(s.Members, func(m state.Member) bool { return peerapi.SameURLs(m.PeerURLs, own) })
		switch {
		case s.Etcd:
			return nil, refuseEtcd(url)
		case s.Offer != nil:
			return nil, errEmptyAmongData.WithHint("the member at %s waits with a data directory of etcd. Give this member its own with --data-dir, "+
				"or restore the same snapshot here. Or let the others start first, then %s", url, join)
		case s.Origin == nil:
		case i < 0 || slices.Contains(s.Met, s.Members[i].ID):
			return nil, errEmptyAmongData.WithHint("the cluster at %s has already been bootstrapped. For this member to join it, %s", url, join)
		default:
			f = &Member{Info: Info{Cluster: s.Cluster, Member: s.Members[i].ID}, Members: s.Members, Level: state.StaticLevel}
		}
	}
	return f, nil
}
