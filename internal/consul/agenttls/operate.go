package agenttls

import (
	"cmp"
	"context"
	"encoding/pem"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/consul/agent"
)

// Verbs of a Command.
const (
	Show    = "show"
	Move    = "move"
	Approve = "approve"
	Revoke  = "revoke"
)

// Command is a request of an operator.
type Command struct {
	Verb string
	// To is the stage toward which Move takes one step, if no agent is behind. Move goes only
	// backward if Back is set, and otherwise only forward.
	To   Stage
	Back bool
	// SkipAbsent lets Move leave client agents behind that have failed or left.
	SkipAbsent bool
	// Node is the agent to approve or revoke. Approve also needs the fingerprint of its Key.
	Node, Key string
	// Token replaces Node in Revoke. It is the accessor ID of the ACL token whose agents are revoked.
	Token string `json:",omitempty"`
}

// Status describes the migration and the agents.
type Status struct {
	Stage Stage
	// Files is true if the servers have certificate files, so that there is nothing to migrate.
	Files bool
	// Settled is true if no agent is behind.
	Settled bool
	Hosts   []HostStatus
	Roots   string // the servers' issuers, in PEM
}

// HostStatus describes one agent.
type HostStatus struct {
	Node    string
	Address string
	Status  string // alive, failed, left or unknown
	Server  bool

	Key        string // the fingerprint of the approved key
	ApprovedBy string
	Token      string `json:",omitempty"` // the accessor ID of the ACL token that vouches for the key
	Revoked    bool
	Pending    *Pending `json:",omitempty"`

	Stage   Stage  // the stage that the agent has reported
	Behind  bool   // the agent prevents the next step
	Problem string // what the agent lacks
}

// Pending is a key that waits for approval.
type Pending struct {
	Key    string // fingerprint
	From   string // the address from which the key was submitted
	Server bool   // approval lets the key's holder join Raft and issue certificates
}

var (
	errFiles = fault.New(fault.Conflict, "the servers already use TLS with certificate files").
			WithHint("to issue certificates to client agents, set auto_encrypt.allow_tls on the servers and auto_encrypt.tls on the client agents")
	errNotPending = fault.New(fault.Conflict, "no such key is waiting for approval").
			WithHint("compare the node name and the fingerprint with the output of `holdfast consul tls host list`")
	errNoSuchHost = fault.New(fault.NotFound, "no agent has that node name").WithHint("list the agents with `holdfast consul tls host list`")
	errQuorum     = fault.New(fault.Conflict, "revoking this server would break quorum").
			WithHint("add another server first, or remove this server with `holdfast consul operator raft remove-peer`")
	errVerb = fault.New(fault.Invalid, "unknown TLS command")
)

// Operate executes a command, and returns the resulting status. The caller must authorize the
// command. audit is called before each change. Approve and Revoke return only the stage.
func (s *Service) Operate(ctx context.Context, cmd Command, audit func(subject string) error) (Status, error) {
	store, err := s.Store()
	if err != nil {
		return Status{}, err
	}
	if cmd.Token != "" {
		if cmd.Verb != Revoke || cmd.Node != "" {
			return Status{}, errVerb
		}
		return retry(func() (Status, error) { return s.revokeByToken(ctx, store, cmd.Token, audit) })
	}
	voters, err := s.Voters(ctx)
	if err != nil {
		return Status{}, err
	}
	if cmd.Verb == Show || cmd.Verb == Move {
		cmd.Node = ""
	} else if cmd.Node == "" || !printable(cmd.Node) {
		return Status{}, errNoSuchHost
	}
	return retry(func() (Status, error) {
		rows, err := load(ctx, store, cmd.Node)
		if err != nil {
			return Status{}, err
		}
		changed := rows.cluster.Changed
		status, err := s.execute(ctx, rows, voters, cmd, audit)
		switch {
		case err != nil:
		case rows.cluster.Changed != changed:
			s.announce(&rows.cluster, 0)
		case cmd.Verb == Move && !status.Settled || cmd.Verb == Approve:
			s.announce(&rows.cluster, time.Second)
		}
		return status, err
	})
}

func (s *Service) execute(ctx context.Context, rows *records, voters []string, cmd Command, audit func(string) error) (Status, error) {
	c, now := &rows.cluster, s.local.o.Now()
	switch cmd.Verb {
	case Show:
		return s.status(rows, voters, false, false), nil
	case Move:
		return s.move(ctx, rows, voters, cmd, audit)
	case Approve:
		h := rows.host(cmd.Node)
		matches := func(key string) bool { return len(cmd.Key) >= FingerprintLength && strings.HasPrefix(key, cmd.Key) }
		chosen := h.credentials
		if h.Pending != nil && matches(h.Pending.Key) {
			chosen = h.Pending.credentials
		}
		if !matches(chosen.Key) {
			return Status{}, errNotPending
		}
		if err := rows.approve(cmd.Node, chosen, byOperator, now); err != nil {
			return Status{}, err
		}
	case Revoke:
		if err := s.mayRevoke(ctx, rows, voters, cmd.Node); err != nil {
			return Status{}, err
		}
		rows.revoke(cmd.Node, now)
	default:
		return Status{}, errVerb
	}
	if err := audit(fmt.Sprintf("node=%q key=%s", cmd.Node, Fingerprint(rows.host(cmd.Node).Key))); err != nil {
		return Status{}, err
	}
	return Status{Stage: c.Stage, Files: s.local.o.Issuing}, rows.commit(ctx, cmd.Node)
}

// mayRevoke returns an error if the node is unknown, or if the other live voters are no quorum.
func (s *Service) mayRevoke(ctx context.Context, rows *records, voters []string, node string) error {
	members := s.local.gossip().Members()
	if _, known := rows.read[hostPrefix+node]; !known && !slices.ContainsFunc(members, func(m consultypes.Member) bool { return m.Name == node }) {
		return errNoSuchHost
	}
	if s.local.o.Issuing || !slices.Contains(voters, node) { // with files, Raft does not depend on issued certificates
		return nil
	}
	remaining := 0
	for _, m := range members {
		if m.Name == node || m.Status != agent.MemberAlive || !slices.Contains(voters, m.Name) {
			continue
		}
		if err := rows.add(ctx, hostPrefix+m.Name, true); err != nil {
			return err
		}
		if !rows.host(m.Name).Revoked {
			remaining++
		}
	}
	if remaining <= len(voters)/2 {
		return errQuorum
	}
	return nil
}

// move takes one step toward cmd.To if no agent is behind.
func (s *Service) move(ctx context.Context, rows *records, voters []string, cmd Command, audit func(string) error) (Status, error) {
	c := &rows.cluster
	if s.local.o.Issuing {
		return Status{}, errFiles
	}
	back := cmd.Back
	status := s.status(rows, voters, back, cmd.SkipAbsent)
	if cmd.To == c.Stage || back != (cmd.To < c.Stage) || !status.Settled && c.Stage != Off && c.Stage != Complete {
		return status, nil
	}
	c.touch(s.local.o.Now(), true)
	if back {
		c.Stage--
	} else {
		c.Stage++
	}
	switch {
	case c.Stage < Accept:
		c.KeyHolder, c.KeyID = "", 0
	case c.KeyID == 0:
		c.KeyHolder, c.KeyID = s.local.o.Node, c.Serial
	}
	if err := audit("stage=" + c.Stage.String()); err != nil {
		return Status{}, err
	}
	if err := rows.commit(ctx); err != nil {
		return Status{}, err
	}
	s.local.o.Log.Info("changed the cluster's TLS stage", "stage", c.Stage.String())
	return s.status(rows, voters, back, cmd.SkipAbsent), nil
}

// status describes every agent that gossip, Raft or the rows know. back selects the direction of
// the next step.
func (s *Service) status(rows *records, voters []string, back, skipAbsent bool) Status {
	c := &rows.cluster
	all := map[string]HostStatus{}
	for _, name := range slices.Concat(voters, slices.Collect(maps.Keys(rows.hosts))) {
		all[name] = HostStatus{Status: "unknown"}
	}
	for _, m := range s.local.gossip().Members() {
		words := map[int]string{agent.MemberAlive: "alive", agent.MemberFailed: "failed"}
		all[m.Name] = HostStatus{Address: m.Addr, Status: cmp.Or(words[m.Status], "left"), Server: isServer(m)}
	}
	status := Status{Stage: c.Stage, Files: s.local.o.Issuing, Settled: true}
	for _, root := range c.Roots {
		status.Roots += string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root}))
	}
	view := c.view()
	for _, name := range slices.Sorted(maps.Keys(all)) {
		d, h, voter := all[name], cmp.Or(rows.hosts[name], &host{}), slices.Contains(voters, name)
		absent := d.Status != "alive"
		if absent && d.Status != "failed" && !voter && h.Key == "" && !h.Revoked {
			continue
		}
		d.Node, d.Server = name, d.Server || voter || h.Issuer != nil
		d.Key, d.ApprovedBy, d.Token, d.Revoked, d.Stage = Fingerprint(h.Key), h.By, h.Token, h.Revoked, h.Report.Stage
		if p := h.Pending; p != nil {
			d.Pending = &Pending{Key: Fingerprint(p.Key), From: p.From, Server: p.Issuer != nil}
		}
		if !status.Files {
			d.Problem = h.problem(c.Stage, view, back, d.Server && !absent)
		}
		if name == s.local.o.Node && !back { // after a restore, the row describes the previous server
			if remedy := s.local.lag(c.Stage); remedy != "" {
				d.Stage = s.local.Stage()
				d.Problem = fmt.Sprintf("this server is only at the stage %s; %s", d.Stage, remedy)
			}
		}
		excused := absent && (skipAbsent && (back || !voter) || c.Stage == Complete || c.Stage == Off) || h.Revoked && !voter
		d.Behind = d.Problem != "" && !excused
		status.Settled = status.Settled && !d.Behind
		status.Hosts = append(status.Hosts, d)
	}
	return status
}

// problem returns why an agent is not ready for the step after stage, or "" if it is ready.
func (h *host) problem(stage Stage, view string, back, server bool) string {
	r := h.Report
	switch {
	case stage == Off && r.Stage == Off, back && stage != Off && r.Stage < Accept:
		return ""
	case h.Revoked:
		return "it was revoked"
	case h.Pending != nil && (h.Key == "" || server && h.Issuer == nil):
		return "its key waits for approval"
	case h.Key == "" || server && h.Issuer == nil:
		return "it has not submitted a key"
	case r.View != view && stage != Off && server && h.Pending != nil:
		return "its key waits for approval"
	case r.View != view && stage >= Accept && r.Stage == stage && !back:
		return "it has not confirmed the current CAs; if that persists, " + resetRemedy
	case r.View != view && stage != Off:
		return "it has not reported this stage over TLS"
	case r.Stage >= Require && stage < Require && (back || stage == Off):
		return cmp.Or(r.Waiting, "it still requires TLS")
	case r.Stage < stage, r.Stage > stage && stage == Off:
		return cmp.Or(r.Waiting, "it has not reported this stage over TLS")
	case back || r.Stage > stage:
		return ""
	}
	return r.Waiting
}
