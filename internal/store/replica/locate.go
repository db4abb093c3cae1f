package replica

import (
	"net"
	"slices"
	"time"
)

// A copy of a data directory has the member's ID, directory ID and key. Only its address and its run
// ID distinguish it from the original. If a member is anchored (see Options.Anchored), the process
// that answers this member's own dials is the member, and any other process is rejected.

const (
	// locateTimeout is how long an accepted connection waits for a dial that finds its process. It
	// leaves time for the rest of the handshake.
	locateTimeout = helloTimeout / 2
	// maxRejections limits the hosts that a member remembers.
	maxRejections = 8
)

// Rejection describes a host whose process was rejected because it may be a copy of a member.
type Rejection struct {
	Member      uint64
	Host        string
	First, Last time.Time
	// Duplicate means that another process was running as the member. Otherwise, the member's
	// address did not lead to the rejected process.
	Duplicate bool

	run uint64
}

func (t *transport) anchored(member uint64) bool {
	return t.r.o.Anchored != nil && t.r.o.Anchored(member)
}

// setLocated records the run ID of the process that has answered a dial to a member.
func (t *transport) setLocated(member, run uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p := t.peers[member]; p != nil && p.located != run {
		p.located = run
		close(t.relocated)
		t.relocated = make(chan struct{})
	}
}

// locate reports whether the process with the given run ID is at the member's address, and dials
// that address if necessary. Two members can wait for each other, because each sends its
// introduction before it waits.
func (t *transport) locate(member, run uint64) bool {
	if !t.anchored(member) {
		return true
	}
	for timeout := t.r.o.Clock.After(locateTimeout); ; {
		t.mu.Lock()
		p, relocated := t.peers[member], t.relocated
		found := p == nil || p.located == run || p.link != nil && p.link.peerRun == run
		t.mu.Unlock()
		if found {
			return true
		}
		p.dialNow()
		select {
		case <-relocated:
		case <-timeout:
			return false
		case <-t.ctx.Done():
			return false
		}
	}
}

// noteVerdict records the rejection of a possible copy, or forgets it once the process is accepted.
func (t *transport) noteVerdict(member, run uint64, remote string, v verdict) {
	host, _, err := net.SplitHostPort(remote)
	if err != nil {
		host = remote
	}
	now := t.r.o.Clock.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	switch v {
	case verdictAccepted:
		t.rejections = slices.DeleteFunc(t.rejections, func(r Rejection) bool {
			return r.Member == member && (r.run == run || r.Host == host && !r.Duplicate)
		})
	case refusedDuplicate, refusedBusy:
		next := Rejection{Member: member, Host: host, First: now, Last: now, Duplicate: v == refusedDuplicate, run: run}
		if i := slices.IndexFunc(t.rejections, func(r Rejection) bool { return r.Member == member && r.Host == host }); i >= 0 {
			next.First, next.Duplicate = t.rejections[i].First, next.Duplicate || t.rejections[i].Duplicate
			t.rejections = slices.Delete(t.rejections, i, i+1)
		}
		t.rejections = append(t.rejections[max(0, len(t.rejections)+1-maxRejections):], next)
	default:
	}
}

// NoteCopy records that a copy of this member has contacted it from a remote address.
func (r *Replica) NoteCopy(remote string) {
	r.peers.noteVerdict(r.peers.self, 0, remote, refusedDuplicate)
}

// Rejections returns the hosts that may run copies of members, oldest first.
func (r *Replica) Rejections() []Rejection {
	r.peers.mu.Lock()
	defer r.peers.mu.Unlock()
	return slices.Clone(r.peers.rejections)
}
