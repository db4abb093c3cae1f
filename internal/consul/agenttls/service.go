package agenttls

import (
	"context"
	"crypto/hmac"
	"encoding/json"
	"errors"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/store/core"
)

const (
	followEvery   = 250 * time.Millisecond // how often a server reads its copy of the cluster row
	announceEvery = 30 * time.Second       // how often the leader repeats the announcement
	pruneEvery    = time.Hour
	pendingPause  = 10 * time.Second // how long a pending key cannot be replaced by another key
	seenPrecision = 7 * 24 * time.Hour
	forgetAfter   = 30 * 24 * time.Hour // for rows that their agent can obtain again unaided
	maxAttempts   = 8                   // of a change that conflicts with other changes
)

// ServerOptions connect a Service to its member. All fields are required.
type ServerOptions struct {
	// Store returns the replicated rows, or an error if this server has no member.
	Store func() (Store, error)
	// Leader reports whether this server is the leader.
	Leader func() bool
	// Voters returns the node names of the voting members.
	Voters func(ctx context.Context) ([]string, error)
	// Authorize returns an error if ACLs are enabled and the token lacks node:write. accessor is
	// empty if ACLs are disabled or the token is the anonymous token.
	Authorize func(ctx context.Context, token, node string) (accessor string, err error)
	// Audit records that a certificate was issued.
	Audit func(node, detail string) error
}

// Service is the part of a server that answers enrollment calls and operator commands.
type Service struct {
	ServerOptions
	local     *Local
	announced atomic.Int64 // Unix milliseconds of the last announcement
}

// serve answers one enrollment call.
func (s *Service) serve(ctx context.Context, c net.Conn, from authn.Applicant) {
	var r request
	a, err := answer{}, error(errBadRequest)
	if decode(c, &r) == nil {
		a, err = s.enroll(ctx, from, r, false)
	}
	if err != nil {
		s.local.o.Log.Debug("an enrollment call failed", "remote-addr", from.Remote, "error", err)
		a = answer{Failed: true, Reason: explain(fault.From(err))}
	}
	_ = json.NewEncoder(c).Encode(a) // the caller repeats a call that fails
}

// retry repeats a change while it conflicts with other changes.
func retry[T any](change func() (T, error)) (result T, err error) {
	for range maxAttempts {
		if result, err = change(); !errors.Is(err, errConflict) {
			break
		}
	}
	return result, err
}

// enroll decides an enrollment call. own is true if this server's Local is the caller.
func (s *Service) enroll(ctx context.Context, from authn.Applicant, r request, own bool) (answer, error) {
	store, err := s.Store()
	if err != nil {
		return answer{}, err
	}
	if err := r.check(); err != nil {
		return answer{}, err
	}
	return retry(func() (answer, error) {
		rows, err := load(ctx, store, r.Node)
		if err != nil {
			return answer{}, err
		}
		changed := rows.cluster.Changed
		e := &enrollment{Service: s, rows: rows, from: from, r: r, own: own, now: s.local.o.Now()}
		a, err := e.decide(ctx)
		if err == nil && rows.cluster.Changed != changed {
			s.announce(&rows.cluster, 0)
		}
		return a, err
	})
}

// enrollment is one attempt to decide a request.
type enrollment struct {
	*Service
	rows *records
	from authn.Applicant
	r    request
	own  bool
	now  time.Time

	token struct { // see authorize
		checked  bool
		accessor string
		err      error
	}
}

var (
	errUnknownNode = fault.New(fault.Denied, "gossip has no live agent with this node name, node ID and role")
	errNameTaken   = fault.New(fault.Conflict, "another live agent has this node name")
	errNoProof     = fault.New(fault.Denied, "the agent has neither an ACL token with node:write nor the gossip key").
			WithHint("set the agent token or encrypt, or approve the agent's key with `holdfast consul tls host approve`")
	errUnconfirmed = fault.New(fault.Denied, "an operator must approve this agent's key").
			WithHint("run `holdfast consul tls migrate`, or `holdfast consul tls host approve`, on a server")
	errNoIssuer = fault.New(fault.Unavailable, "this server's issuer has not been approved yet")
)

// automatic reports whether client agents are expected to enroll without an operator.
func (e *enrollment) automatic() bool { return e.local.o.Issuing || e.rows.cluster.Stage >= Require }

func (e *enrollment) decide(ctx context.Context) (answer, error) {
	c, h := &e.rows.cluster, e.rows.host(e.r.Node)
	offered := credentials{e.from.Digest, e.r.Issuer}
	refusal := answer{Cluster: cluster{Stage: c.Stage}}
	if _, revoked := c.Revoked[offered.Key]; revoked {
		refusal.Revoked = true
		return refusal, nil
	}
	if h.equal(offered) {
		return e.serveApproved(ctx)
	}
	if c.Stage == Off && !e.local.o.Issuing {
		refusal.Reason = "the servers do not issue certificates: set auto_encrypt.allow_tls on them, or run `holdfast consul tls migrate`"
		return refusal, nil
	}
	by, why := e.vouch(ctx)
	if why != nil && fault.From(why).Kind == fault.Unavailable {
		return answer{}, why
	}
	if why == nil && by != byMember && (h.Revoked || h.Issuer != nil || offered.Issuer != nil) {
		why = errUnconfirmed
	}
	if why == nil {
		if err := e.rows.approve(e.r.Node, offered, by, e.now); err != nil {
			return answer{}, err
		}
		return e.serveApproved(ctx)
	}
	refusal.Reason = explain(why)
	if p := h.Pending; !e.mayWait() || p != nil && (p.equal(offered) || e.now.Sub(time.Unix(p.At, 0)) < pendingPause) {
		return refusal, nil
	}
	h.Pending, h.Seen = &candidate{offered, e.from.Remote, e.now.Unix()}, e.now.Unix()
	return refusal, e.rows.commit(ctx, e.r.Node)
}

// inGossip returns an error unless the caller describes a live member of the gossip pool.
func (e *enrollment) inGossip() error {
	for _, m := range e.local.gossip().Members() {
		switch {
		case m.Name != e.r.Node || m.Status != agent.MemberAlive:
		case m.Tags["id"] != e.r.NodeID:
			return errNameTaken
		case isServer(m) == (e.r.Issuer != nil):
			return nil
		}
	}
	return errUnknownNode
}

func isServer(m consultypes.Member) bool { return m.Tags["role"] == "consul" }

// knowsGossipKey reports whether the caller has proved that it knows a gossip key. possible is
// false if this server's gossip is not fully encrypted, in which case such a proof has no value.
func (e *enrollment) knowsGossipKey() (proved, possible bool) {
	g := e.local.gossip()
	keys, _ := g.GossipKeys()
	possible = g.Encrypted()
	return possible && slices.ContainsFunc(keys, func(key []byte) bool {
		return hmac.Equal(e.r.Proof, gossipProof(key, e.from.Digest, e.r.Node))
	}), possible
}

// vouch returns the grounds on which the caller's key can be approved without an operator.
func (e *enrollment) vouch(ctx context.Context) (by string, err error) {
	if e.own && e.local.o.Issuing {
		return byMember, nil
	}
	if e.r.Issuer != nil {
		return "", errUnconfirmed
	}
	accessor, err := e.authorize(ctx)
	member := e.inGossip()
	switch proved, _ := e.knowsGossipKey(); {
	case err != nil:
		return "", err
	case errors.Is(member, errNameTaken):
		return "", member
	case accessor != "":
		return byToken, nil
	case !e.automatic():
		return "", errUnconfirmed
	case !proved:
		return "", errNoProof
	}
	return byGossip, member
}

// mayWait reports whether the caller's key is recorded for an operator. The conditions limit the
// rows that an unauthenticated caller can write.
func (e *enrollment) mayWait() bool {
	proved, possible := e.knowsGossipKey()
	return e.inGossip() == nil && (proved || !possible)
}

// serveApproved records the report of a caller whose key is approved, and returns what it needs.
func (e *enrollment) serveApproved(ctx context.Context) (answer, error) {
	c, h := &e.rows.cluster, e.rows.host(e.r.Node)
	e.attribute(ctx, h)
	h.Returned = h.RevokedAt != 0
	if e.r.Verified && (e.r.Report.Stage != h.Report.Stage || c.Stage > Off) {
		h.Report = e.r.Report
	}
	if e.now.Sub(time.Unix(h.Seen, 0)) > seenPrecision {
		h.Seen = e.now.Unix()
	}
	if err := e.rows.commit(ctx, e.r.Node); err != nil {
		return answer{}, err
	}
	a := answer{Approved: true, Cluster: *c}
	if h.Issuer == nil {
		a.Cluster.Revoked = nil
	}
	if h.Issuer == nil && (e.r.Renew || !c.trusts(e.r.SignedBy)) {
		var err error
		if a.Certificate, err = e.issue(ctx, h); err != nil {
			a.Reason = explain(fault.From(err))
		}
	}
	if e.r.Verified && (c.Stage == Accept || c.Stage == Prefer) && e.r.KeyID != c.KeyID {
		a.GossipKey = e.local.gossipKey(c.KeyID)
	}
	return a, nil
}

// issue signs the certificate of a client agent. A key that no operator has approved must show its
// grounds again, so deleting a token also ends the renewals that depend on it.
func (e *enrollment) issue(ctx context.Context, h *host) ([]byte, error) {
	if h.By != byOperator {
		if _, err := e.vouch(ctx); err != nil {
			return nil, err
		}
	}
	issuer := e.local.issuerPair()
	if len(issuer.Chain) == 0 || !e.rows.cluster.trusts(issuer.Chain[0].Raw) {
		return nil, errNoIssuer
	}
	names := Names{DNS: append([]string{"client." + e.local.o.Domain}, e.r.Names.DNS...), IP: e.r.Names.IP}
	leaf, err := newLeaf(e.local.source(), e.r.Node, authn.NodeUnit, names, e.from.Key, issuer)
	if err != nil {
		return nil, err
	}
	if err := e.Audit(e.r.Node, "key="+Fingerprint(h.Key)+" serial="+leaf.SerialNumber.Text(16)+" approved-by="+h.By+" token="+h.Token); err != nil {
		return nil, err
	}
	return leaf.Raw, nil
}

// announce tells all agents which view is current, unless an announcement was sent within pause.
// An agent with a different view then makes an enrollment call.
func (s *Service) announce(c *cluster, pause time.Duration) {
	now := s.local.o.Now().UnixMilli()
	if last := s.announced.Load(); now >= last && now-last < pause.Milliseconds() {
		return
	}
	s.announced.Store(now)
	if err := s.local.gossip().Announce(c.view()); err != nil {
		s.local.o.Log.Warn("failed to announce a change of the agent certificates", "error", err)
	}
}

// follow applies this server's copy of the cluster row until ctx is done. It needs no leader, so a
// revocation takes effect as soon as it has been replicated.
func (s *Service) follow(ctx context.Context) {
	var last []core.AgentTLSRow
	var c cluster
	var warned string
	pruned := s.local.o.Now()
	for wait.For(ctx, followEvery) {
		store, err := s.Store()
		if err != nil {
			continue
		}
		rows, err := store.AgentTLSRows(ctx, clusterKey, true)
		if err != nil || len(rows) == 0 {
			continue
		}
		if len(last) == 0 || rows[0].Revision != last[0].Revision {
			if c, err = decodeCluster(rows[0].Value); err == nil {
				err = s.local.replicated(c)
			}
			if s.local.complain(err); err != nil {
				continue
			}
			last = rows
		}
		if remedy := s.local.lag(c.Stage); remedy != warned {
			if warned = remedy; remedy != "" && (s.local.o.Pinned || s.local.Stage() >= Require) {
				s.local.o.Log.Warn("this server requires TLS, and no agent can connect to it yet", "hint", remedy)
			} else if remedy != "" {
				s.local.o.Log.Warn("this server uses plaintext, because it has not reached the cluster's TLS stage", "cluster-stage", c.Stage.String(), "hint", remedy)
			}
		}
		if !s.Leader() || c.Stage == Off && !s.local.o.Issuing {
			continue
		}
		s.announce(&c, announceEvery)
		if now := s.local.o.Now(); now.Sub(pruned) > pruneEvery {
			pruned = now
			s.local.complain(s.prune(ctx, store))
		}
	}
}

// prune deletes the rows of client agents that have been gone for a long time. It keeps the
// decisions of operators.
func (s *Service) prune(ctx context.Context, store Store) error {
	rows, err := load(ctx, store, "")
	if err != nil {
		return err
	}
	for name, h := range rows.hosts {
		if h.Revoked || h.Issuer != nil || h.By == byOperator || s.local.o.Now().Sub(time.Unix(h.Seen, 0)) < forgetAfter {
			continue
		}
		key := hostPrefix + name
		if _, err := store.WriteAgentTLS(ctx, core.AgentTLSRow{Key: key, Revision: rows.read[key].Revision}); err != nil {
			return err
		}
	}
	return nil
}
