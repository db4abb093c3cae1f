package bootstrap

import (
	"context"
	"errors"
	"net/url"
	"slices"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/server/membership"
	"holdfast.dev/holdfast/internal/server/peerapi"
	"holdfast.dev/holdfast/internal/store/state"
)

// readmit asks the peers whether they have seen this member before, which means that it has lost
// its disk. The peers readmit a known member as a learner that replaces the previous entry in the
// member list. The method returns nil if the member is unknown to the peers, if no peer responds,
// or if peers do not authenticate each other.
func (cr *Creator) readmit(ctx context.Context, peers []config.Peer, own int) (*Member, error) {
	if t := cr.Config.TLS.Peer; !t.Given() || t.TrustedCAFile == "" {
		return nil, nil
	}
	stopped := ctx.Err
	ctx, cancel := context.WithTimeout(ctx, JoinTimeout)
	defer cancel()
	q := &returning{peers: slices.Delete(slices.Clone(peers), own, own+1), ask: func(u url.URL) (*peerapi.Replaced, error) {
		return cr.Peers.Replace(ctx, u, peers[own].Name, peers[own].URLs.Strings())
	}}
	for {
		r, err := q.round()
		if r != nil {
			cr.Env.Log.Warn("this member has lost its disk and was readmitted to the cluster", "member", hexID(r.Member))
			info := Info{Cluster: r.Cluster, Member: r.Member, Token: cr.Config.Bootstrap.Token, Replaces: true}
			return &Member{Info: info, Members: r.Members, Level: state.StaticLevel}, nil
		}
		if err == nil {
			return nil, stopped() // a canceled start has not checked, so it must not reuse the previous ID
		}
		cr.Env.Log.Warn("this member previously used a different data directory, and the cluster has not readmitted it yet; retrying", "error", err)
		if !wait.For(ctx, joinPause) {
			return nil, fault.New(fault.Unavailable, "this member has lost its disk, and the cluster did not readmit it").WithHint("%v", err)
		}
	}
}

// returning holds the state of a member with an empty disk that is querying its peers.
type returning struct {
	peers   []config.Peer
	ask     func(url.URL) (*peerapi.Replaced, error)
	refused error // the last rejection, which shows that the cluster knows this member
}

// round queries the peers one at a time, because a request can change the member list. An error is
// a rejection that may be temporary. It remains in effect until all peers deny knowing this member.
func (q *returning) round() (r *peerapi.Replaced, err error) {
	answers := make([]membership.Answer, len(q.peers))
	for i, p := range q.peers {
		for _, u := range p.URLs {
			if r, err = q.ask(u); err == nil {
				answers[i].Fact = membership.Denies
				break
			}
			if !errors.Is(err, peerapi.ErrNoResponse) {
				q.refused = err
			}
		}
		if r != nil {
			answers[i].Fact = membership.Readmits
		}
		switch d := membership.Decide(membership.Disk{Known: q.refused != nil}, membership.Config{Static: true}, answers); {
		case d.Action == membership.Replace:
			return r, nil
		case d.Action != membership.Wait && answers[i].Fact != membership.Silent:
			return nil, nil
		}
	}
	return nil, q.refused
}
