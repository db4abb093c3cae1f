package gossipkeys

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

const (
	confirmEvery = 50 * time.Millisecond // how often an operation reads the reports
	behindAfter  = 30 * time.Second
)

// ErrNoGossip is returned by a member that does not participate in gossip.
var ErrNoGossip = fault.New(fault.Conflict, "gossip is not enabled on this member").
	WithHint("use a member that was started with --listen-gossip; if there is none, no gossip key is in use")

var errRevokedHost = fault.New(fault.Invalid, "the gossip key would reach a revoked host")

// census combines what gossip, the issuer and the reports say about the agents.
type census struct {
	hosts   Hosts
	reports map[string]reportRow
	// Sorted node names. Only revoked, which lists live members, includes revoked hosts.
	alive, failed, left, revoked []string
	// lingering lists the revoked hosts that have failed, but to which gossip is still sent.
	lingering []string
}

func (s *Service) census(ctx context.Context, n *snapshot, hosts Hosts) (*census, error) {
	a := s.o.Agent()
	if a == nil {
		return nil, ErrNoGossip
	}
	rows, err := n.core.Membership.InternalRows(ctx, mvcc.SpaceSystem, storage.Span{Start: []byte(reportPrefix), End: []byte(reportPrefix + "\xff")}, true)
	if err != nil {
		return nil, err
	}
	c := &census{hosts: hosts, reports: map[string]reportRow{}}
	for _, kv := range rows.KVs {
		r, err := decodeReport(kv.Value)
		if err != nil {
			return nil, fmt.Errorf("read row %q: %w", kv.Key, err)
		}
		c.reports[strings.TrimPrefix(string(kv.Key), reportPrefix)] = r
	}
	for _, m := range a.Members() {
		live := m.Status != agent.MemberFailed && m.Status != agent.MemberLeft
		switch {
		case c.isRevoked(m.Name):
			if live {
				c.revoked = append(c.revoked, m.Name)
			} else if a.JustFailed(m.Name) {
				c.lingering = append(c.lingering, m.Name)
			}
		case live:
			c.alive = append(c.alive, m.Name)
		case m.Status == agent.MemberFailed:
			c.failed = append(c.failed, m.Name)
		default:
			c.left = append(c.left, m.Name)
		}
	}
	return c, nil
}

// survey is like census, but reads the hosts.
func (s *Service) survey(ctx context.Context, n *snapshot) (*census, error) {
	hosts, err := s.o.Issuer.Hosts(ctx)
	if err != nil {
		return nil, err
	}
	return s.census(ctx, n, hosts)
}

func (c *census) isRevoked(name string) bool {
	return c.hosts.revoked(name) || !c.hosts[name].Valid && c.hosts.revoked(c.reports[name].Holder)
}

func filter(names []string, keep func(string) bool) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !keep(name) })
}

// silent reports whether an agent has never asked for the keyring, as is true of earlier releases.
func (c *census) silent(name string) bool {
	_, ok := c.reports[name]
	return !ok
}

// unconfirmed returns the live agents that have not stored exactly the keys of n.
func (c *census) unconfirmed(n *snapshot) []string {
	ids := idsOf(n.secrets())
	return filter(c.alive, func(name string) bool {
		r := c.reports[name]
		return !r.Replicated || !slices.Equal(r.Keys, ids)
	})
}

// problem explains why an agent is unconfirmed.
func (c *census) problem(name string) string {
	switch {
	case c.silent(name):
		return "it does not fetch the keyring, so it runs an earlier release or cannot call the servers"
	case c.reports[name].Failed:
		return "it could not store the keyring"
	}
	return "it has not confirmed the current keyring"
}

func (c *census) problems(names []string) string {
	var out []string
	for _, name := range names {
		out = append(out, name+" ("+c.problem(name)+")")
	}
	return list(out)
}

// checkRecipients returns an error if a new key would reach a revoked host.
func (c *census) checkRecipients(n *snapshot) error {
	const remedy = "Stop the agent there or block the host, wait until `holdfast consul members` no longer shows it as alive, and rotate to a new key"
	if n.replicated {
		if shared := filter(c.revoked, func(name string) bool { return !c.silent(name) && c.reports[name].Holder == "" }); len(shared) > 0 {
			return errRevokedHost.WithHint("these revoked hosts have certificate files, which the cluster cannot revoke: %s. %s", list(shared), remedy)
		}
		return nil
	}
	if len(c.revoked) > 0 {
		return errRevokedHost.WithHint("keys travel by gossip in this cluster, and these revoked hosts still take part: %s. %s", list(c.revoked), remedy)
	}
	if len(c.lingering) > 0 {
		return ErrUnconfirmed.WithHint("gossip is sent to a failed agent for 30 seconds, so the key could reach these revoked hosts: %s. Run the command again after that time", list(c.lingering))
	}
	unknown := filter(c.alive, func(name string) bool { return !c.hosts[name].Valid && !c.hosts[c.reports[name].Holder].Valid })
	if len(unknown) > 0 && n.coverage == AllCertified && c.hosts.lastRevocation() != (Moment{}) {
		return errRevokedHost.WithHint("keys travel by gossip in this cluster, and no valid certificate has the name of these agents, so they may be revoked hosts: %s. %s", list(unknown), remedy)
	}
	return nil
}

// confirm waits until every live agent has stored the keys of n, or for limit.
func (s *Service) confirm(ctx context.Context, n *snapshot, hosts Hosts, limit time.Duration) (*census, error) {
	waiting, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		c, err := s.census(ctx, n, hosts)
		if err != nil || len(c.unconfirmed(n)) == 0 || !wait.For(waiting, confirmEvery) {
			return c, err
		}
	}
}

// Behind returns the live agents that have reported other keys than those of the replicated keyring
// at every call during the last 30 seconds.
func (s *Service) Behind(ctx context.Context) ([]string, error) {
	if s.o.Agent() == nil {
		return nil, nil
	}
	n, err := s.load(ctx, true)
	if err != nil || !n.replicated {
		return nil, err
	}
	c, err := s.census(ctx, n, nil)
	if err != nil {
		return nil, err
	}
	var names []string
	now, lagging := s.o.Now(), map[string]time.Time{}
	s.mu.Lock()
	for _, name := range c.unconfirmed(n) {
		if c.silent(name) && len(n.Keys) == 1 { // it is alive, so it has the only key
			continue
		}
		since, ok := s.lagging[name]
		if !ok {
			since = now
		}
		if lagging[name] = since; now.Sub(since) >= behindAfter {
			names = append(names, name)
		}
	}
	s.lagging = lagging
	s.mu.Unlock()
	if len(names) == 0 {
		return nil, nil
	}
	if c.hosts, err = s.o.Issuer.Hosts(ctx); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(names, c.isRevoked), nil
}
