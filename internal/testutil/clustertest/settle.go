package clustertest

import (
	"errors"
	"fmt"
	"slices"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// View is what one member reports about its cluster.
type View struct {
	Self, Leader string
	Voters       []string
	Level        uint32 // the feature level, or 0 if the program does not report it
	Raising      bool   // the level is about to rise
	Applied      uint64
}

// Agreement returns a probe for testkit.Eventually. The probe succeeds when the members that survey
// reports on are voters, agree on the given number of voters, on a leader among themselves and on
// the feature level, and have all applied what any of them had applied when they first agreed. The
// last rule lets a cluster settle under load.
func Agreement(voters int, survey func() ([]View, error)) func() error {
	var target uint64
	return func() error {
		views, err := survey()
		if err == nil {
			err = agree(voters, views)
		}
		if err != nil {
			target = 0
			return err
		}
		if target == 0 {
			for _, v := range views {
				target = max(target, v.Applied)
			}
		}
		for _, v := range views {
			if v.Applied < target {
				return fmt.Errorf("member %s has applied index %d, want %d", v.Self, v.Applied, target)
			}
		}
		return nil
	}
}

func agree(voters int, views []View) error {
	i := slices.IndexFunc(views, func(v View) bool { return v.Self == v.Leader })
	if i < 0 {
		return fmt.Errorf("no member is the leader: %+v", views)
	}
	leader, level := views[i], uint32(0)
	for _, v := range views {
		level = max(level, v.Level)
	}
	for _, v := range views {
		switch {
		case v.Leader != leader.Self:
			return fmt.Errorf("the members disagree on the leader: %+v", views)
		case len(v.Voters) != voters || !slices.Contains(v.Voters, v.Self) || slices.ContainsFunc(leader.Voters, func(id string) bool { return !slices.Contains(v.Voters, id) }):
			return fmt.Errorf("the members do not agree on %d voters: %+v", voters, views)
		case v.Raising || v.Level != 0 && v.Level != level:
			return fmt.Errorf("the feature level is changing: %+v", views)
		}
	}
	return nil
}

// Settle waits for the Agreement of the running members.
func (c *Cluster) Settle() {
	c.t.Helper()
	c.Leader()
}

// Leader is like Settle, but returns the leader.
func (c *Cluster) Leader() (leader *Host) {
	c.t.Helper()
	running := c.Running()
	testkit.Eventually(c.t, "the cluster has settled", Agreement(len(c.Members), func() (views []View, err error) {
		if len(c.Running()) < max(len(running), 1) {
			return nil, testkit.Permanent(fmt.Errorf("of the members %v, only %v are running", c.Members, c.Running()))
		}
		for _, h := range running {
			v, err := h.View()
			if err != nil {
				return nil, err
			}
			if views = append(views, v); v.Self == v.Leader {
				leader = h
			}
		}
		return views, nil
	}))
	return leader
}

// View asks a member about its cluster.
func (h *Host) View() (View, error) {
	view, port := h.etcdView, Client
	if h.c.Mode == Consul {
		view, port = h.consulView, ConsulHTTP
	}
	v, err := view()
	if err != nil {
		return v, err
	}
	var status struct {
		FeatureLevel uint32
		Upgrade      *struct {
			Until   string
			Waiting []string
		}
	}
	if err := h.Call(port, "GET /holdfast/v1/upgrade", nil, &status); err != nil && !errors.Is(err, ErrNotFound) {
		return v, err
	}
	// A member that is down or runs another release can hold the level back indefinitely.
	held := slices.ContainsFunc(h.c.Members, func(m *Host) bool { return !m.Running() || m.binary() != h.binary() })
	u := status.Upgrade
	v.Level, v.Raising = status.FeatureLevel, u != nil && u.Until == "" && (len(u.Waiting) == 0 || !held)
	return v, nil
}

func (h *Host) etcdView() (View, error) {
	return EtcdView(func(path string, out any) error { return h.Call(Client, "POST "+path, "{}", out) })
}

// EtcdView returns the View of a member that is not a Host, without the feature level. post sends an
// empty request to etcd's JSON API.
func EtcdView(post func(path string, out any) error) (v View, err error) {
	var status struct {
		Header struct {
			ID string `json:"member_id"`
		}
		Leader  string
		Applied uint64 `json:"raftAppliedIndex,string"`
	}
	var list struct {
		Members []struct {
			ID        string
			IsLearner bool
		}
	}
	if err := post("/v3/maintenance/status", &status); err != nil {
		return v, err
	}
	err = post("/v3/cluster/member/list", &list)
	v = View{Self: status.Header.ID, Leader: status.Leader, Applied: status.Applied}
	for _, m := range list.Members {
		if !m.IsLearner {
			v.Voters = append(v.Voters, m.ID)
		}
	}
	return v, err
}

func (h *Host) consulView() (v View, err error) {
	var self struct {
		Stats struct {
			Raft struct {
				Applied uint64 `json:"applied_index,string"`
			}
		}
	}
	var raft struct {
		Servers []struct {
			Address       string
			Leader, Voter bool
		}
	}
	if err := h.Call(ConsulHTTP, "GET /v1/agent/self", nil, &self); err != nil {
		return v, err
	}
	err = h.Call(ConsulHTTP, "GET /v1/operator/raft/configuration?stale", nil, &raft)
	v = View{Self: h.Address(Peer), Applied: self.Stats.Raft.Applied}
	if errors.Is(err, errNotImplemented) { // an early release
		err = errors.Join(h.Call(ConsulHTTP, "GET /v1/status/peers", nil, &v.Voters), h.Call(ConsulHTTP, "GET /v1/status/leader", nil, &v.Leader))
	}
	for _, s := range raft.Servers {
		if s.Voter {
			v.Voters = append(v.Voters, s.Address)
		}
		if s.Leader {
			v.Leader = s.Address
		}
	}
	return v, err
}
