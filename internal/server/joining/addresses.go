package joining

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/peerapi"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// Addresses locates members whose addresses have changed. The member list is stored in the Raft
// log, so the list contains only the old address of a member that has moved, and a member that was
// down has missed any address changes. Each member therefore includes its address in its status
// requests, and its peers also try that address. Connections to a reported address are
// authenticated as usual.
type Addresses struct {
	member.Runtime
	Disk   *member.Disk
	Dialer func() peerapi.Dialer
	// Listed returns the peer URLs that cluster.members implies for a member, and whether it has an
	// entry. Such a member cannot move by reporting another address.
	Listed func(state.Member) ([]string, bool)

	mu sync.Mutex // leaf lock
	by map[uint64]location
}

// location holds what this member has learned about a peer's addresses outside the Raft log.
type location struct {
	reported []string // by the peer or by another member
	found    string   // by this member's Consul agent
	dials    int      // number of dial attempts
}

func (a *Addresses) of(id uint64) location {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.by[id]
}

func (a *Addresses) update(id uint64, change func(*location)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.by == nil {
		a.by = map[uint64]location{}
	}
	l := a.by[id]
	change(&l)
	a.by[id] = l
}

// Reported returns the peer URLs that were last reported for a member.
func (a *Addresses) Reported(id uint64) []string { return a.of(id).reported }

// SetReported records the peer URLs that a member has reported for itself or for another member.
func (a *Addresses) SetReported(id uint64, urls []string) {
	a.update(id, func(l *location) { l.reported = urls })
}

// SetFound records the peer URL of a member that gossip has discovered.
func (a *Addresses) SetFound(id uint64, url string) {
	a.update(id, func(l *location) { l.found = url })
}

// Own returns this member's advertised peer URLs, followed by its peer URLs in the member list.
func (a *Addresses) Own() []string {
	own, _ := a.ownEntry()
	return appendNew(a.Config.Advertise.Peer.Strings(), own.PeerURLs...)
}

// appendNew appends the values that list does not contain yet.
func appendNew[T comparable](list []T, values ...T) []T {
	for _, v := range values {
		if !slices.Contains(list, v) {
			list = append(list, v)
		}
	}
	return list
}

// ownEntry returns this member's entry in the member list, read from the local state.
func (a *Addresses) ownEntry() (state.Member, bool) { return a.entry(a.MemberID()) }

func (a *Addresses) entry(id uint64) (state.Member, bool) {
	members, err := a.Members(a.Life.Ctx)
	i := slices.IndexFunc(members, func(m state.Member) bool { return m.ID == id })
	if err != nil || i < 0 {
		return state.Member{}, false
	}
	return members[i], true
}

// Dial connects to a member at listed, its address in the member list, or at another address that
// it may have moved to. Each call tries one address, in round-robin order. Package replica calls
// Dial repeatedly until the member responds.
func (a *Addresses) Dial(ctx context.Context, member uint64, listed string) (net.Conn, error) {
	candidates, turn := appendNew([]string{listed}, a.alternatives(member)...), 0
	if a.Anchored(member) { // its entry is newer than its address in the Raft log
		candidates = append(candidates[1:], listed)
	}
	a.update(member, func(c *location) { turn, c.dials = c.dials, c.dials+1 })
	address := candidates[turn%len(candidates)]
	conn, err := a.Dialer().Dial(ctx, member, address)
	if err != nil && address != listed {
		// Do not wrap err: package replica would take a refusal as evidence that the member has exited.
		return nil, fmt.Errorf("alternative address %s: %v", address, err)
	}
	return conn, err
}

// Anchored implements replica.Options.Anchored.
func (a *Addresses) Anchored(member uint64) bool {
	m, ok := a.entry(member)
	if ok {
		_, ok = a.Listed(m)
	}
	return ok
}

// alternatives returns the alternative addresses of a member: the addresses of its entry or else
// those that it has reported, its address from gossip, and the addresses given for its name in
// --initial-cluster or --peers.
func (a *Addresses) alternatives(member uint64) []string {
	m, ok := a.entry(member)
	if !ok {
		return nil
	}
	c := a.of(member)
	if urls, ok := a.Listed(m); ok {
		c.reported = urls
	}
	urls := slices.Concat(c.reported, configuredPeerURLs(a.Config, m.Name))
	if c.found != "" {
		urls = append(urls, c.found)
	}
	return slices.DeleteFunc(urls, func(u string) bool { return slices.Contains(m.PeerURLs, u) })
}

// configuredPeerURLs returns the peer URLs that --initial-cluster or --peers specifies for name.
func configuredPeerURLs(c *config.Config, name string) (urls []string) {
	if peers, err := config.ParseInitialCluster(c.Bootstrap.InitialCluster); err == nil {
		for _, p := range peers {
			if p.Name == name {
				urls = append(urls, p.URLs.Strings()...)
			}
		}
	}
	return urls
}

// move updates this member's peer URLs in the member list if they have changed.
func (a *Addresses) move(ctx context.Context, list *core.Membership) error {
	own, ok := a.ownEntry()
	want := a.Config.Advertise.Peer.Strings()
	if !ok || peerapi.SameURLs(own.PeerURLs, want) {
		return nil
	}
	_, err := list.MemberUpdate(ctx, member.Self, own.ID, want)
	if errors.Is(err, state.ErrPeerURLExists) {
		return a.freeAddress(ctx, list, own, want)
	}
	if err == nil {
		a.Log.Info("updated this member's address in the member list", "old", strings.Join(own.PeerURLs, ","), "new", strings.Join(want, ","))
	}
	return err
}

// freeAddress resolves the deadlock between members that have swapped addresses: neither entry can
// be updated while the other entry still has the wanted address. If the other member has also
// moved, this member releases its old address in the member list so that another member can use
// that address.
func (a *Addresses) freeAddress(ctx context.Context, list *core.Membership, own state.Member, want []string) error {
	members, err := a.Members(ctx)
	if err != nil {
		return err
	}
	for _, m := range members {
		taken := slices.ContainsFunc(m.PeerURLs, func(u string) bool { return slices.Contains(want, u) })
		if m.ID == own.ID || !taken {
			continue
		}
		now := a.Reported(m.ID)
		if len(now) == 0 || slices.Contains(m.PeerURLs, now[0]) { // a member reports its current address first
			return state.ErrPeerURLExists.WithHint("member %s (%s) is already listed at %s, the address that this member advertises: choose a different address with --advertise-host, "+
				"or run `holdfast member remove %[1]s` if that member is permanently lost", admintypes.HexID(m.ID), m.Name, strings.Join(want, ","))
		}
	}
	nowhere := fmt.Sprintf("https://%s.moved.invalid:1", admintypes.HexID(own.ID))
	if slices.Contains(own.PeerURLs, nowhere) {
		return errors.New("members have swapped addresses, and some members have not reported their new address yet")
	}
	_, err = list.MemberUpdate(ctx, member.Self, own.ID, []string{nowhere})
	return errors.Join(err, errors.New("this member has released its old address in the member list and is waiting for its new address to become free"))
}

// oldAddressTimeout is how long a starting member waits for a response from each old address.
const oldAddressTimeout = 3 * time.Second

// CheckOldAddresses returns an error if this member is still running at a listed address that the
// configuration no longer uses. In that case, this data directory is a copy. Other members would
// also reject the copy, but a single-member cluster needs this check.
func (a *Addresses) CheckOldAddresses(ctx context.Context) error {
	own, ok := a.ownEntry()
	if !ok || a.Config.Bootstrap.ForceNewCluster {
		return nil
	}
	for _, u := range own.PeerURLs {
		if slices.Contains(a.Config.Advertise.Peer.Strings(), u) {
			continue
		}
		ctx, cancel := wait.WithTimeout(ctx, oldAddressTimeout, u)
		defer cancel()
		conn, err := a.Dialer().Dial(ctx, own.ID, u)
		if err != nil {
			continue // no response, or a different member
		}
		stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
		runs := a.Disk.Store.RunsAt(conn)
		stop()
		_ = conn.Close()
		if runs {
			return a.Disk.Advise(fmt.Errorf("%w, and is responding at %s", replica.ErrDuplicateMember, u))
		}
	}
	return nil
}

// WarnIfMoved logs a warning at startup if this member's configured address differs from its
// address in the member list. Under `holdfast etcd` the list is not updated automatically because,
// as in etcd, --initial-advertise-peer-urls only applies when a member is created.
func (a *Addresses) WarnIfMoved() {
	own, ok := a.ownEntry()
	want := a.Config.Advertise.Peer.Strings()
	if !ok || peerapi.SameURLs(own.PeerURLs, want) || a.Config.Mode == config.ModeEtcd && peerapi.SameAddresses(a.Life.Ctx, own.PeerURLs, a.Config.Advertise.Peer) {
		return
	}
	hint := "the member list will be updated automatically once there is a leader"
	if a.Config.Mode == config.ModeEtcd {
		hint = fmt.Sprintf("--initial-advertise-peer-urls is ignored after the first start. If the new address is correct, run: holdfast ctl member update %s --peer-urls=%s",
			admintypes.HexID(own.ID), strings.Join(want, ","))
	}
	a.Log.Warn("this member's address differs from its address in the member list", "listed", strings.Join(own.PeerURLs, ","), "now", strings.Join(want, ","), "hint", hint)
}
