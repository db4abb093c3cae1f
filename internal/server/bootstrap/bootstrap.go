package bootstrap

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/membership"
	"holdfast.dev/holdfast/internal/server/peerapi"
	"holdfast.dev/holdfast/internal/store/state"
)

// Creator creates a new member in an empty data directory.
type Creator struct {
	Config *config.Config
	Data   *datadir.Dir
	Env    authn.Env
	Peers  peerapi.Dialer
}

// Info identifies this member. Info is written once, when the member is created.
type Info struct {
	Mode    config.Mode `json:"mode"`
	Cluster uint64      `json:"cluster,string"`
	Member  uint64      `json:"member,string"`
	Token   string      `json:"token,omitempty"` // etcd's cluster token, used to derive the IDs of members added later
	// Replaces is true if this member replaces a member that lost its disk, and should therefore
	// become a voter.
	Replaces bool `json:"replaces,omitempty"`
	// Left is the ID of the cluster that this host left in order to join this cluster, or 0.
	Left uint64 `json:"left,omitempty,string"`
}

// Member describes a new member: its identity and the contents of its initial state.
type Member struct {
	Info
	Voters  []uint64       // the initial configuration; empty for a joining member
	Members []state.Member // the members known so far
	Level   uint32         // feature level
	Secure  bool           // peers authenticate each other
}

// Member returns the new member, which either bootstraps a new cluster or joins a running cluster.
// Consul servers do not use it, because their agent creates the member.
func (cr *Creator) Member(ctx context.Context) (*Member, error) {
	switch cr.Config.Mode {
	case config.ModeServer:
		return cr.server(ctx, cr.Data.RefuseReserved("run the interrupted command again, or join a cluster: run `holdfast token create` on one of its members, "+
			"then `holdfast server --join-file TOKEN` on this host (with the package, add --service --replace)"))
	case config.ModeConsul:
		return nil, errors.New("a member in Consul server mode must be created by the Consul agent")
	case config.ModeEtcd:
	}
	return cr.etcd(ctx)
}

// etcd creates one of the members listed in --initial-cluster.
func (cr *Creator) etcd(ctx context.Context) (*Member, error) {
	discovery := &etcdDiscovery{config: cr.Config, env: cr.Env}
	if err := discovery.checkURL(); err != nil {
		return nil, err
	}
	if err := discovery.find(ctx); err != nil {
		return nil, err
	}
	f, peers, err := cr.initial(ctx, discovery.token)
	if err != nil {
		return nil, err
	}
	own := slices.IndexFunc(peers, func(p config.Peer) bool { return p.Name == cr.Config.Name })
	if readmitted, err := cr.readmit(ctx, peers, own); readmitted != nil || err != nil {
		return readmitted, err
	}
	c, urls := membership.Config{Static: true, Join: cr.Config.Bootstrap.State == "existing"}, peers[own].URLs.Strings()
	var statuses map[string]*peerapi.PeerStatus
	if !c.Join {
		statuses, _ = cr.askOthers(ctx, peerURLs(slices.Delete(slices.Clone(f.Members), own, own+1)))
	}
	if err := discovery.checkPeers(f.Cluster, statuses); err != nil {
		return nil, err
	}
	answers, conflicts := answersToEmpty(urls, statuses)
	reserved := cr.Data.RefuseReserved("restore a snapshot into it with `etcdutl snapshot restore`, or join a running cluster with `etcdctl member add` and --initial-cluster-state=existing")
	switch d := membership.Decide(membership.Disk{Reserved: reserved != nil}, c, answers); {
	case d.Action == membership.Bootstrap:
		return f, ctx.Err()
	case d.Reason == membership.Expects:
		s := statuses[d.Peer]
		return &Member{Cluster: s.Cluster, Member: s.Members[indexAt(s.Members, urls)].ID, Members: s.Members, Level: state.StaticLevel}, nil
	case d.Action == membership.Join:
		return cr.existing(ctx, peers, own)
	default:
		return nil, cmp.Or(conflicts[d.Peer], errors.Join(ctx.Err(), reserved))
	}
}

// initial derives the cluster ID and the member IDs from --initial-cluster. Every initial member
// gets the same result. A discovery token, if any, takes the place of the cluster token in the IDs.
func (cr *Creator) initial(ctx context.Context, discoveryToken string) (*Member, []config.Peer, error) {
	c := cr.Config
	peers, err := config.ParseInitialCluster(c.Bootstrap.InitialCluster)
	if err != nil {
		return nil, nil, err
	}
	f := &Member{Level: state.StaticLevel}
	f.Token = c.Bootstrap.Token
	for _, p := range peers {
		m := state.Member{ID: state.MemberID(p.URLs.Strings(), cmp.Or(discoveryToken, f.Token)), Name: p.Name, PeerURLs: p.URLs.Strings()}
		f.Members = append(f.Members, m)
		f.Voters = append(f.Voters, m.ID)
		if p.Name == c.Name {
			f.Member = m.ID
		}
	}
	if f.Member == 0 {
		return nil, nil, fmt.Errorf("couldn't find local name %q in the initial cluster configuration", c.Name)
	}
	f.Cluster = state.ClusterID(f.Voters)
	own := slices.IndexFunc(peers, func(p config.Peer) bool { return p.Name == c.Name })
	return f, peers, peerapi.CheckAdvertised(ctx, c, peers[own])
}

// NewCluster returns the first member of a new cluster whose data is imported from another source.
// Under `holdfast server` it also creates the CA.
func (cr *Creator) NewCluster(ctx context.Context) (*Member, error) {
	if cr.Config.Mode == config.ModeServer {
		return cr.server(ctx, nil)
	}
	return cr.First()
}

// First returns the first member of a new cluster. The IDs are random, so that two clusters with
// the same data cannot be confused.
func (cr *Creator) First() (*Member, error) {
	f := &Member{Level: state.MaxLevel}
	var err error
	if f.Cluster, err = RandomID(cr.Env.Rand); err != nil {
		return nil, err
	}
	if f.Member, err = RandomID(cr.Env.Rand); err != nil {
		return nil, err
	}
	f.Voters = []uint64{f.Member}
	f.Members = []state.Member{{ID: f.Member, Name: cr.Config.Name, PeerURLs: cr.Config.Advertise.Peer.Strings()}}
	return f, nil
}

// RandomID returns a random nonzero ID.
func RandomID(random io.Reader) (uint64, error) {
	var b [8]byte
	for {
		if _, err := io.ReadFull(random, b[:]); err != nil {
			return 0, err
		}
		if id := binary.BigEndian.Uint64(b[:]); id != 0 {
			return id, nil
		}
	}
}

func hexID(id uint64) string { return fmt.Sprintf("%016x", id) }
