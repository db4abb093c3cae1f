package deployment

import (
	"context"
	"fmt"
	"net"
	"net/url"
	"slices"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// The list says where a member is. A process at any other address is a copy, even while the member
// is down.

// Locate returns the peer URLs that the list implies for a member. ok is false if the member has no
// entry.
func (h *Host) Locate(m state.Member) (urls []string, ok bool) {
	if !h.listed {
		return nil, false
	}
	return h.current().locate(h.ClusterID(), m)
}

func (s snapshot) locate(cluster uint64, m state.Member) (urls []string, ok bool) {
	reportOf := func(e config.ListedMember) report {
		if i := slices.IndexFunc(s.peers, func(p report) bool { return p.Name == e.Name && p.Cluster == cluster }); i >= 0 {
			return s.peers[i]
		}
		return report{}
	}
	// An entry without a name is named after its address, so a renumbering may give it to another
	// member. Only a member that has lost its entry is looked for at the others, where a clone of a
	// listed member may run.
	i := slices.IndexFunc(s.entries, func(e config.ListedMember) bool {
		other := reportOf(e).Member
		return e.Name == m.Name && (other == 0 || other == m.ID)
	})
	if i < 0 {
		i = slices.IndexFunc(s.entries, func(e config.ListedMember) bool { return reportOf(e).Member == m.ID })
	}
	if i < 0 {
		_, ok = s.entry(m.Name)
		return nil, ok
	}
	if reported := reportOf(s.entries[i]).PeerURLs; len(reported) > 0 {
		return reported, true
	}
	for _, text := range m.PeerURLs {
		if u, err := url.Parse(text); err == nil {
			u.Host = net.JoinHostPort(s.entries[i].Host, u.Port())
			urls = append(urls, u.String())
		}
	}
	return urls, true
}

// refuseCopy returns an error if own, the report from this host's listed address, comes from another
// process of the same member.
func (h *Host) refuseCopy(own report) error {
	if own.Cluster != h.ClusterID() || own.Member != h.MemberID() || own.Run == h.run {
		return nil
	}
	return fmt.Errorf("%w, and is responding at the listed address %s", replica.ErrDuplicateMember, h.current().record.Own.Address())
}

// checkAlone is refuseCopy for the only member of a cluster, which has no peer to reject it.
func (h *Host) checkAlone(ctx context.Context, members []state.Member) error {
	s := h.current()
	own, listed := s.entry(h.Config.Name)
	if len(members) != 1 || !listed || h.Config.Bootstrap.ForceNewCluster {
		return nil
	}
	return h.refuseCopy(h.ask(ctx, own))
}

// CheckOriginal returns an error if this directory is a copy of a one-member cluster that is running
// at its listed address.
func (h *Host) CheckOriginal(ctx context.Context) error {
	if !h.listed {
		return nil
	}
	members, _ := h.Members(ctx) // a member without a readable state cannot accept writes
	return h.Disk.Advise(h.checkAlone(ctx, members))
}
