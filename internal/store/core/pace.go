package core

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/replica"
)

const (
	// maxFollowerLag is how much later than the leader a follower may apply an entry during a mass
	// expiry.
	maxFollowerLag = 40 * time.Millisecond
	paceTimeout    = 250 * time.Millisecond // for one probe
)

// pacedClock is an expiryClock, as the pacer sees it.
type pacedClock interface {
	hasBacklog() bool
	pause() // until the next tick
}

// pacer slows a mass expiry down while a follower is behind. The window of an expiryClock follows only
// the leader's applier, and a follower answers a write only once it has applied all earlier entries.
//
// Each tick resumes the expiry, so a follower that stays behind cannot stop it. A follower that does
// not answer, such as one that runs an earlier release, is ignored.
type pacer struct {
	*base
	paced   []pacedClock
	probing atomic.Bool
}

// tick starts a probe if a clock has a large backlog.
func (p *pacer) tick(s *replica.Status) {
	if slices.ContainsFunc(p.paced, pacedClock.hasBacklog) && p.probing.CompareAndSwap(false, true) {
		go func(peers []replica.PeerStatus, index uint64) {
			defer p.probing.Store(false)
			p.probe(peers, index)
		}(s.Peers, p.replog.Backlog().Applied)
	}
}

// probe pauses the expiry unless the peers apply the entry at index within maxFollowerLag. The network
// does not count, because it delays the entry as much as the question.
func (p *pacer) probe(peers []replica.PeerStatus, index uint64) {
	ctx, cancel := context.WithTimeout(context.Background(), paceTimeout)
	defer cancel()
	wait.For(ctx, maxFollowerLag)
	var calls sync.WaitGroup
	defer calls.Wait()
	for _, peer := range peers {
		if !peer.Active || peer.Snapshot {
			continue
		}
		calls.Go(func() {
			answer, err := p.peers.Call(ctx, peer.ID, methodApplied, nil)
			if err != nil || len(answer) != 8 || binary.BigEndian.Uint64(answer) >= index {
				return
			}
			for _, clock := range p.paced {
				clock.pause()
			}
		})
	}
}

// serveApplied handles methodApplied.
func (p *pacer) serveApplied(_ context.Context, from policy.Principal, _ []byte) ([]byte, error) {
	if err := fromPeer(from); err != nil {
		return nil, err
	}
	return binary.BigEndian.AppendUint64(nil, p.replog.Backlog().Applied), nil
}
