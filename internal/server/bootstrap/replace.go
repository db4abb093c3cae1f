package bootstrap

import (
	"context"
	"errors"
	"net/url"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/server/peerapi"
	"holdfast.dev/holdfast/internal/store/state"
)

// returnAnew asks the other members whether they have met this one before, which has an empty disk; then they take it in anew, as a
// learner that takes the place of what it was. Nil: they have not, or nobody answers, or peers prove nothing to each other.
func (cr *Creator) returnAnew(ctx context.Context, peers []config.Peer, own int) (*Member, error) {
	if t := cr.Config.TLS.Peer; !t.Given() || t.TrustedCAFile == "" {
		return nil, nil
	}
	stopped := ctx.Err
	ctx, cancel := context.WithTimeout(ctx, JoinPatience)
	defer cancel()
	q := &returning{peers: slices.Delete(slices.Clone(peers), own, own+1), ask: func(u url.URL) (*peerapi.Replaced, error) {
		return cr.Peers.Replace(ctx, u, peers[own].Name, peers[own].URLs.Strings())
	}}
	for {
		r, err := q.round()
		if r != nil {
			cr.Env.Log.Warn("this member has lost its disk: the cluster takes it in anew", "member", hexID(r.Member))
			info := Info{Cluster: r.Cluster, Member: r.Member, Token: cr.Config.Bootstrap.Token, Replaces: true}
			return &Member{Info: info, Members: r.Members, Level: state.StaticLevel}, nil
		}
		if err == nil {
			return nil, stopped() // a start that was stopped has asked nobody, and must not create the member with its former id
		}
		cr.Env.Log.Warn("the cluster knows this member with another data directory, and does not take it in anew yet; trying again", "error", err)
		select {
		case <-ctx.Done():
			return nil, fault.New(fault.Unavailable, "this member has lost its disk, and the cluster does not take it in anew").WithHint("%v", err)
		case <-time.After(joinPause):
		}
	}
}

// returning is a member with an empty disk that asks the others.
type returning struct {
	peers   []config.Peer
	ask     func(url.URL) (*peerapi.Replaced, error)
	refused error // the last refusal: so the cluster knows this member
}

// round asks one peer after the other. An error is a refusal that may pass. A refusal stands until all peers deny that they know this member:
// one that is down says nothing, and one that has just started answers from an old list. With its former id the member would be shut out.
func (q *returning) round() (*peerapi.Replaced, error) {
	denied := 0
	for _, p := range q.peers {
		for _, u := range p.URLs {
			r, err := q.ask(u)
			if r != nil || err == nil && q.refused == nil {
				return r, nil
			}
			if err == nil {
				denied++
				break
			}
			if !errors.Is(err, peerapi.ErrNotAsked) {
				q.refused = err
			}
		}
	}
	if denied == len(q.peers) {
		return nil, nil
	}
	return nil, q.refused
}
