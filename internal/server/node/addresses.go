package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/server/peerapi"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// addresses finds members whose addresses change. The list of members is in the log. So the others find only the old address of a member
// that has moved, and a member that was down does not know their new addresses. Therefore each member sends its address with its status
// requests, and the others try that address too. The connection is authenticated as always.
type addresses struct {
	config   *config.Config
	disk     *disk
	core     *core.Core
	peers    peerapi.Dialer
	contacts *contacts
	life     *lifetime
}

// own returns the peer URLs of this member: those that it advertises, and those in the list of members.
func (a *addresses) own() []string {
	urls := a.config.Advertise.Peer.Strings()
	if own, ok := a.ownEntry(); ok {
		for _, u := range own.PeerURLs {
			if !slices.Contains(urls, u) {
				urls = append(urls, u)
			}
		}
	}
	return urls
}

// ownEntry returns this member's entry in the list of members, from its own state.
func (a *addresses) ownEntry() (state.Member, bool) { return a.entry(a.disk.store.Member()) }

func (a *addresses) entry(id uint64) (state.Member, bool) {
	members, err := a.core.Membership.Members(a.life.ctx, system, false)
	if err != nil {
		return state.Member{}, false
	}
	i := slices.IndexFunc(members, func(m state.Member) bool { return m.ID == id })
	if i < 0 {
		return state.Member{}, false
	}
	return members[i], true
}

// reach connects to a member at listed, its address in the list of members, or at another address where it may be now. Each call tries only
// one address, and the next call the next one: replica calls it again and again until the member answers.
func (a *addresses) reach(ctx context.Context, member uint64, listed string) (net.Conn, error) {
	candidates := []string{listed}
	for _, u := range a.others(member) {
		if !slices.Contains(candidates, u) {
			candidates = append(candidates, u)
		}
	}
	turn := 0
	a.contacts.update(member, func(c *contact) { turn, c.dials = c.dials, c.dials+1 })
	return a.peers.Dial(ctx, member, candidates[turn%len(candidates)])
}

// others returns the addresses that a member has sent itself, the one from gossip, and those for its name in --initial-cluster or --peers.
func (a *addresses) others(member uint64) []string {
	m, ok := a.entry(member)
	if !ok {
		return nil
	}
	c := a.contacts.of(member)
	urls := slices.Concat(c.urls, toldAddresses(a.config, m.Name))
	if c.found != "" && !slices.Contains(urls, c.found) {
		urls = append(urls, c.found)
	}
	return slices.DeleteFunc(urls, func(u string) bool { return slices.Contains(m.PeerURLs, u) })
}

// toldAddresses are those that --initial-cluster or --peers has for a name.
func toldAddresses(c *config.Config, name string) (urls []string) {
	if peers, err := config.ParseInitialCluster(c.Bootstrap.InitialCluster); err == nil {
		for _, p := range peers {
			if p.Name == name {
				urls = append(urls, p.URLs.Strings()...)
			}
		}
	}
	return urls
}

// move updates this member's peer URLs in the list of members, if they have changed.
func (a *addresses) move(ctx context.Context) error {
	own, ok := a.ownEntry()
	want := a.config.Advertise.Peer.Strings()
	if !ok || peerapi.SameURLs(own.PeerURLs, want) {
		return nil
	}
	_, err := a.core.Membership.MemberUpdate(ctx, system, own.ID, want)
	if errors.Is(err, state.ErrPeerURLExists) {
		return a.freeAddress(ctx, own, want)
	}
	if err == nil {
		a.life.log.Info("the list of members has this member's new address", "old", strings.Join(own.PeerURLs, ","), "new", strings.Join(want, ","))
	}
	return err
}

// freeAddress handles members that have exchanged their addresses: none can be updated in the list while another one is listed with its new
// address. If that other member has moved too, this one gives up its old address in the list, so that another member can be listed there.
func (a *addresses) freeAddress(ctx context.Context, own state.Member, want []string) error {
	members, err := a.core.Membership.Members(ctx, system, false)
	if err != nil {
		return err
	}
	for _, m := range members {
		taken := slices.ContainsFunc(m.PeerURLs, func(u string) bool { return slices.Contains(want, u) })
		if m.ID == own.ID || !taken {
			continue
		}
		now := a.contacts.of(m.ID).urls
		if len(now) == 0 || !gone(now, m.PeerURLs) {
			return state.ErrPeerURLExists.WithHint("member %s (%s) is listed at %s, where this one is to be reached: give this one another address (--advertise-host), "+
				"or, if the other is lost for good, `holdfast ctl member remove %[1]s`", HexID(m.ID), m.Name, strings.Join(want, ","))
		}
	}
	nowhere := fmt.Sprintf("https://%s.moved.invalid:1", HexID(own.ID))
	if slices.Contains(own.PeerURLs, nowhere) {
		return errors.New("members have exchanged their addresses, and not all of them have sent their new one yet")
	}
	_, err = a.core.Membership.MemberUpdate(ctx, system, own.ID, []string{nowhere})
	return errors.Join(err, errors.New("this member has given up its old address in the list of members, and gets the new one as soon as that is free"))
}

// gone reports whether a member with the addresses now has left its listed addresses. A member also sends its listed addresses, but its
// present one comes first.
func gone(now, listed []string) bool { return !slices.Contains(listed, now[0]) }

// lookTime is how long a start waits for an answer from the member's old addresses.
const lookTime = time.Second

// checkOld checks whether this member still runs at an address where the list of members has it and which it no longer uses. If so,
// this data directory is a copy. Other members would refuse the copy too, but a single-member cluster has none.
func (a *addresses) checkOld(ctx context.Context) error {
	own, ok := a.ownEntry()
	if !ok || a.config.Bootstrap.ForceNewCluster {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, lookTime)
	defer cancel()
	for _, u := range own.PeerURLs {
		if slices.Contains(a.config.Advertise.Peer.Strings(), u) {
			continue
		}
		conn, err := a.peers.Dial(ctx, own.ID, u)
		if err != nil {
			continue // nobody there, or another member
		}
		stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
		runs := a.disk.store.RunsAt(conn)
		stop()
		_ = conn.Close()
		if runs {
			return a.disk.advise(fmt.Errorf("%w, and answers at %s", replica.ErrDuplicateMember, u))
		}
	}
	return nil
}

// compare logs a warning at the start if the list of members has another address for this member than its configuration. Under
// `holdfast etcd` it does nothing else: as in etcd, --initial-advertise-peer-urls is used only when a member is created.
func (a *addresses) compare() {
	own, ok := a.ownEntry()
	want := a.config.Advertise.Peer.Strings()
	if !ok || peerapi.SameURLs(own.PeerURLs, want) || a.config.Mode == config.ModeEtcd && peerapi.SamePlaces(a.life.ctx, own.PeerURLs, a.config.Advertise.Peer) {
		return
	}
	hint := "this member updates the list of members as soon as there is a leader"
	if a.config.Mode == config.ModeEtcd {
		hint = fmt.Sprintf("after the first start --initial-advertise-peer-urls changes nothing. If the new address is right: holdfast ctl member update %s --peer-urls=%s",
			HexID(own.ID), strings.Join(want, ","))
	}
	a.life.log.Warn("this member has another address than the list of members says", "listed", strings.Join(own.PeerURLs, ","), "now", strings.Join(want, ","), "hint", hint)
}
