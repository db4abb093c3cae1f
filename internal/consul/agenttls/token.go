package agenttls

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"holdfast.dev/holdfast/internal/base/fault"
)

// This file ties the keys of client agents to the ACL tokens that vouch for them. Deleting a token
// revokes nothing, because a routine rotation also deletes a token.

// attribute records the token that vouches for an approved key. A key moves only to a token that
// could have enrolled it, so an agent that has its new token no longer depends on the previous one.
func (e *enrollment) attribute(ctx context.Context, h *host) {
	if e.r.Token == "" || h.Issuer != nil || h.By == byOperator && h.Token == "" {
		return
	}
	if accessor, err := e.authorize(ctx); err == nil && accessor != "" {
		h.Token = accessor
	}
}

// authorize checks the caller's token once, so that the token that is recorded is the token on
// which the decision rests.
func (e *enrollment) authorize(ctx context.Context) (accessor string, err error) {
	if !e.token.checked {
		e.token.accessor, e.token.err = e.Authorize(ctx, e.r.Token, e.r.Node)
		e.token.checked = true
	}
	return e.token.accessor, e.token.err
}

// byToken returns the sorted names of the nodes with an approved key, by accessor ID. The empty ID
// stands for the tokens that a server of an earlier release did not record.
func (r *records) byToken() map[string][]string {
	nodes := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(r.hosts)) {
		if h := r.hosts[name]; h.Key != "" && (h.Token != "" || h.By == byToken) {
			nodes[h.Token] = append(nodes[h.Token], name)
		}
	}
	return nodes
}

// NodesByToken returns the nodes that obtained their certificates with an ACL token, by accessor
// ID. The ID is empty if the token was not recorded.
func NodesByToken(ctx context.Context, store Store) (map[string][]string, error) {
	rows, err := load(ctx, store, "")
	if err != nil {
		return nil, err
	}
	return rows.byToken(), nil
}

var errNoSuchToken = fault.New(fault.NotFound, "no agent certificate is recorded for that token").
	WithHint("compare the accessor ID with the output of `holdfast consul tls host list`, or revoke the agents by name")

// revokeBatch is the number of nodes that one transaction revokes.
const revokeBatch = 64

// revokeByToken revokes the nodes that depend on a token, until a fresh read shows none. The result
// lists all nodes that were revoked for this token, and the nodes whose token is unknown.
func (s *Service) revokeByToken(ctx context.Context, store Store, accessor string, audit func(string) error) (Status, error) {
	for {
		rows, err := load(ctx, store, "")
		if err != nil {
			return Status{}, err
		}
		nodes := rows.byToken()[accessor]
		if len(nodes) == 0 {
			return s.revokedFor(rows, accessor)
		}
		nodes = nodes[:min(len(nodes), revokeBatch)]
		for _, node := range nodes {
			if err := audit(fmt.Sprintf("node=%q key=%s token=%s", node, Fingerprint(rows.host(node).Key), accessor)); err != nil {
				return Status{}, err
			}
			rows.revoke(node, s.local.o.Now())
		}
		if err := rows.commit(ctx, nodes...); err != nil {
			return Status{}, err
		}
	}
}

func (s *Service) revokedFor(rows *records, accessor string) (Status, error) {
	status := Status{Stage: rows.cluster.Stage, Files: s.local.o.Issuing}
	for _, name := range slices.Sorted(maps.Keys(rows.hosts)) {
		if h := rows.hosts[name]; h.Token == accessor {
			status.Hosts = append(status.Hosts, HostStatus{Node: name, Token: accessor, Revoked: h.Revoked})
		}
	}
	if len(status.Hosts) == 0 {
		return Status{}, errNoSuchToken
	}
	for _, name := range rows.byToken()[""] {
		status.Hosts = append(status.Hosts, HostStatus{Node: name, ApprovedBy: byToken})
	}
	return status, nil
}
