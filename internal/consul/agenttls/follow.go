package agenttls

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
)

const (
	tendEvery = time.Second            // how often an agent with a key checks its files and connections
	callPause = 100 * time.Millisecond // the minimum time between two rounds of calls
	callEvery = 5 * time.Minute        // how often an agent calls although nothing was announced
	callTime  = 5 * time.Second        // the timeout of one call
	wakePause = 2 * time.Second        // the longest time for which failures delay the effect of Wake
	maxPause  = 10 * time.Second       // the longest pause after a round that left something to do
)

// Announced handles an announcement from gossip. Anyone may have sent it, so it only causes a call.
func (l *Local) Announced(view string) {
	if h := l.current(); view != h.Cluster.view() || h.signedBy == nil || h.KeyID != h.Cluster.KeyID {
		l.Wake()
	}
}

// Wake makes the agent call a server soon.
func (l *Local) Wake() {
	l.mu.Lock()
	l.wanted = true
	l.mu.Unlock()
	wait.Signal(l.wake)
}

// DialRPC opens a connection for the agent RPC. If TLS fails, the agent may have missed a change,
// and calls a server.
func (l *Local) DialRPC(ctx context.Context, dialer *net.Dialer, address string) (net.Conn, error) {
	c, err := l.tls.Dial(ctx, dialer, address, authn.AgentProtocol)
	if op := new(net.OpError); err != nil && !(errors.As(err, &op) && op.Op == "dial") {
		l.Wake()
	}
	if _, unknown := errors.AsType[x509.UnknownAuthorityError](err); unknown && len(l.Roots()) > 0 {
		err = fmt.Errorf("%w. This agent learned its CAs from the servers; if they were restored or replaced, %s", err, resetRemedy)
	}
	return c, err
}

// Remedies for an agent that cannot reach the cluster's stage unaided.
const (
	resetRemedy   = "create the file " + ResetFile + " in its data directory, and restart it with the configuration of a new host (docs/cluster/consul-tls.md)"
	encryptRemedy = "set encrypt to the cluster's gossip key and restart it"
)

// lag returns what an operator must do before this server can follow the cluster to stage, or "" if
// the server needs no help. A restored server lacks its previous key.
func (l *Local) lag(stage Stage) string {
	h := l.current()
	if stage < Accept || h.Stage >= Accept && h.signedBy != nil {
		return ""
	}
	var steps []string
	if h.signedBy == nil {
		steps = append(steps, "approve its key with `holdfast consul tls host approve`")
	}
	if keys, _ := l.gossip().GossipKeys(); len(keys) == 0 && stage >= Require {
		steps = append(steps, encryptRemedy)
	}
	return strings.Join(steps, ", then ")
}

// replicated applies a server's own copy of the cluster row.
func (l *Local) replicated(c cluster) error {
	l.mu.Lock()
	d := l.held.document
	var err error
	newer := c.Serial > d.Cluster.Serial
	if newer {
		d.Cluster = c
		err = l.updateLocked(d, l.gossip())
	}
	l.mu.Unlock()
	if newer {
		l.Wake()
	}
	return err
}

// progress is the state of Run.
type progress struct {
	reported report    // the last report that a verified server received
	token    string    // the ACL token that was sent with that report
	renewed  bool      // a certificate was issued in this run, so it has the configured names
	failures int       // consecutive rounds that left something to do
	next     time.Time // when the next round is due
	earliest time.Time // when Wake can cause the next round
}

// Run keeps the agent's certificate and stage up to date until ctx is done. An agent that has no
// key and receives no announcement does nothing.
func (l *Local) Run(ctx context.Context) {
	var following sync.WaitGroup
	defer following.Wait()
	if l.service != nil {
		following.Go(func() { l.service.follow(ctx) })
	}
	var p progress
	for {
		var tick <-chan time.Time
		if pause, active := l.step(ctx, &p); active {
			tick = time.After(pause)
		}
		select {
		case <-ctx.Done():
			return
		case <-l.wake:
		case <-tick:
		}
		if !wait.For(ctx, callPause) {
			return
		}
	}
}

// step does what is due, and returns the time until the next step.
func (l *Local) step(ctx context.Context, p *progress) (pause time.Duration, active bool) {
	l.mu.Lock()
	wanted, h := l.wanted, l.held
	l.wanted = false
	var err error
	unlocked := h.Stage >= Require && h.Cluster.Stage < Require && l.exists(UnlockFile)
	if wanted || unlocked || h.key != nil && l.service != nil && renewable(h.leaf, l.o.Now()) {
		err = l.updateLocked(h.document, l.gossip())
	}
	active = l.held.key != nil
	l.mu.Unlock()
	if l.complain(err); !active {
		return 0, false
	}
	l.o.Reconnect(l.tls.Outdated)
	now := l.o.Now()
	if wanted && p.earliest.Before(p.next) {
		p.next = p.earliest
	}
	if !now.Before(p.next) || p.failures == 0 && l.unfinished(p) {
		before := l.report()
		err := l.round(ctx, p)
		if ctx.Err() == nil {
			l.complain(err)
		}
		l.o.Reconnect(l.tls.Outdated)
		if p.next = l.o.Now().Add(callEvery/2 + rand.N(callEvery/2)); err == nil || l.report() != before {
			p.failures = 0
		}
		if p.earliest = l.o.Now(); err != nil {
			p.earliest = p.earliest.Add(wait.Backoff{First: callPause, Limit: wakePause}.Delay(p.failures))
			p.next = l.o.Now().Add(wait.Backoff{First: 2 * callPause, Limit: maxPause}.Jittered(p.failures, rand.IntN))
			p.failures++
		}
	}
	if r := l.report(); p.failures == 0 && (r.Waiting == draining || l.unfinished(p)) {
		return 0, true
	}
	return min(tendEvery, p.next.Sub(l.o.Now())), true
}

// dormant reports whether the agent has no use for a certificate.
func (l *Local) dormant(h held) bool {
	return h.Cluster.Stage == Off && h.Stage == Off && !l.o.Pinned && !l.o.Issuing
}

// unfinished reports whether the agent has something to report or to ask for.
func (l *Local) unfinished(p *progress) bool {
	h := l.current()
	if l.dormant(h) {
		return p.reported.Stage != Off
	}
	return l.report() != p.reported || l.lacks(h, p) != nil || l.service == nil && l.o.Token() != p.token
}

var (
	errNoCertificate = errors.New("no server has issued a certificate")
	errNoGossipKey   = errors.New("no server has provided the gossip key")
	errUnverified    = errors.New("no server could be verified yet")
	errNoServers     = errors.New("no server is known")
)

// lacks returns an error if the agent needs a certificate or the gossip key.
func (l *Local) lacks(h held, p *progress) error {
	switch {
	case l.dormant(h):
		return nil
	case h.signedBy == nil || l.service == nil && (!p.renewed || renewable(h.leaf, l.o.Now())):
		return errNoCertificate
	case h.KeyID != h.Cluster.KeyID && h.Cluster.KeyID != 0:
		return errNoGossipKey
	}
	return nil
}

const draining = "it is closing its plaintext connections"

// PinnedProblem is the problem of an agent whose configuration keeps it from leaving Require.
const PinnedProblem = "its configuration requires TLS"

// report returns the agent's progress.
func (l *Local) report() report {
	h := l.current()
	r := report{View: h.Cluster.view(), Stage: h.Stage}
	if l.o.Pinned && h.Stage >= max(h.Cluster.Stage, Accept) {
		r.Stage = max(r.Stage, Require)
	}
	switch locked := r.Stage >= Require && h.Cluster.Stage < Require; {
	case locked && l.o.Pinned:
		r.Waiting = PinnedProblem
	case locked:
		r.Waiting = "it requires TLS until the file " + UnlockFile + " is created in its data directory"
	case h.signedBy == nil:
		r.Waiting = "it has no certificate"
	case h.Stage < Accept && h.Cluster.Stage >= Require: // the servers no longer send the key
		r.Waiting = "it lacks the gossip key; " + encryptRemedy
	case h.Stage < h.Cluster.Stage:
		r.Waiting = "it has not received the gossip key"
	case h.Stage >= Prefer && l.tls.Plaintext() > 0:
		r.Waiting = draining
	}
	return r
}

// round calls servers until the agent has what it needs. A server asks its own member first.
func (l *Local) round(ctx context.Context, p *progress) error {
	var servers []string
	if !l.o.Issuing {
		servers = l.o.Servers()
		rand.Shuffle(len(servers), func(i, j int) { servers[i], servers[j] = servers[j], servers[i] })
	}
	if l.service != nil {
		servers = append([]string{""}, servers...)
	}
	err := errNoServers
	for _, address := range servers {
		var final bool
		if final, err = l.call(ctx, address, p); final || err == nil || ctx.Err() != nil {
			break
		}
	}
	return err
}

// request returns what the agent sends to a server that it has verified.
func (l *Local) request(h held, p *progress) request {
	r := request{
		Node: l.o.Node, NodeID: l.o.NodeID(), Issuer: h.Issuer, SignedBy: h.signedBy, KeyID: h.KeyID, Verified: true, Report: l.report(),
		Renew: errors.Is(l.lacks(h, p), errNoCertificate),
	}
	if l.service == nil {
		r.Token, r.Names = l.o.Token(), l.o.Names
	}
	if keys, _ := l.gossip().GossipKeys(); len(keys) > 0 {
		r.Proof = gossipProof(keys[0], certs.KeyDigest(h.leaf), r.Node)
	}
	return r
}

// call makes one enrollment call, to the local Service if address is empty. final is true if the
// other servers would give the same answer.
func (l *Local) call(ctx context.Context, address string, p *progress) (final bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTime)
	defer cancel()
	h := l.current()
	r := l.request(h, p)
	var a answer
	if address == "" {
		a, err = l.service.enroll(ctx, authn.Applicant{Key: h.key.Public(), Digest: certs.KeyDigest(h.leaf), Remote: "its own Raft member"}, r, true)
	} else {
		var c net.Conn
		// Below Accept, all other calls of this agent are plaintext, including its token.
		if c, r.Verified, err = l.tls.DialEnrollment(ctx, &net.Dialer{}, address, h.Stage < Accept && !l.o.Pinned); err == nil {
			a, err = exchange(ctx, c, r)
		}
	}
	if err != nil {
		return false, err
	}
	if a.Failed {
		return false, errors.New(a.Reason)
	}
	if err := l.accept(a, r.Verified); err != nil {
		return false, err
	}
	h = l.current()
	if p.renewed = p.renewed || a.Certificate != nil && h.signedBy != nil; r.Verified || l.dormant(h) {
		p.reported, p.token = r.Report, r.Token
	}
	if err = l.lacks(h, p); !a.Approved && !l.dormant(h) {
		err = errNoCertificate
	}
	if err == nil && !r.Verified && !l.dormant(h) {
		err = errUnverified
	}
	if err != nil && a.Reason != "" {
		err = errors.New(a.Reason)
	}
	return !a.Approved, err
}

// accept applies an answer. An unverified server is believed only as far as Enroll.
func (l *Local) accept(a answer, verified bool) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	d, g := l.held.document, l.gossip()
	switch {
	case !verified && (d.Stage >= Accept || l.o.Pinned):
		return nil
	case a.Revoked:
		l.o.Log.Warn("this agent's key was revoked; submitting a new key", "hint", "an operator can approve the new key with `holdfast consul tls host approve`")
		d.Key, d.IssuerKey, d.Issuer, d.Certificate = nil, nil, nil, nil
	case !a.Approved && d.Stage < Accept:
		d.Cluster.Stage = min(a.Cluster.Stage, Enroll)
	case !a.Approved:
	case !verified:
		d.Cluster = cluster{Stage: min(a.Cluster.Stage, Enroll), Roots: a.Cluster.Roots}
	case l.service == nil || a.Cluster.Serial >= d.Cluster.Serial: // a server also follows its own member
		d.Cluster = a.Cluster
	}
	if a.Approved && a.Certificate != nil && l.service == nil {
		d.Certificate = a.Certificate
	}
	if verified && a.Approved && a.GossipKey != nil && d.Stage < Require && d.Cluster.KeyID == a.Cluster.KeyID {
		if err := g.LearnGossipKey(a.GossipKey); err != nil {
			return err
		}
		d.KeyID = a.Cluster.KeyID
	}
	return l.updateLocked(d, g)
}
