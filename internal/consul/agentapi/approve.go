package agentapi

import (
	"context"
	"errors"

	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
)

const pathApprove = "/agent/1/approve"

// Operation is something that an agent performs itself, but that concerns other agents. The values
// are the actions of its audit events.
type Operation string

// Operations that need the approval of a server.
const (
	EventFire  Operation = "event fire"
	ForceLeave Operation = "agent force-leave"
	JoinPool   Operation = "agent join"
)

// Operations that an agent decides from the permissions that a server has reported. The agent
// submits only those that it has refused, so that a server audits them.
const (
	ChangeService Operation = "agent service change"
	ChangeNode    Operation = "agent node change"
	AliasService  Operation = "agent alias check"
)

// Approval asks a server whether a caller may have an agent perform an operation.
type Approval struct {
	Operation Operation
	Node      string // the agent that performs the operation
	Name      string // the event, node or address that the operation concerns
	// NeedsLeader makes a server without a leader refuse, because it may have missed a revocation.
	NeedsLeader bool
}

// Check returns an error unless caller has the permission that the operation requires.
func (a Approval) Check(caller *core.Caller) error {
	switch a.Operation {
	case EventFire:
		return caller.Check(policy.Write, policy.Resource{Space: policy.Event, Name: a.Name})
	case ForceLeave:
		return caller.Check(policy.Write, policy.Resource{Space: policy.Operator})
	case ChangeService:
		return caller.Check(policy.Write, policy.Resource{Space: policy.Service, Name: a.Name, Owner: a.Node})
	case ChangeNode:
		return caller.Check(policy.Write, policy.Resource{Space: policy.Node, Name: a.Name, Owner: a.Node})
	case AliasService:
		return caller.Check(policy.Read, policy.Resource{Space: policy.Service, Name: a.Name, Owner: a.Node})
	case JoinPool:
		return caller.Check(policy.Write, policy.Resource{Space: policy.Agent, Name: a.Node, Owner: a.Node})
	}
	return ErrMalformed.WithHint("this server does not know the operation; upgrade the servers before the client agents")
}

// Approver authorizes an operation and writes the verdict to the audit log of a server. If it
// returns an error, the agent must not perform the operation.
type Approver func(ctx context.Context, who policy.Principal, a Approval) error

// Approve is the Approver of a member. It needs no quorum, because operators use force-leave to
// repair a cluster.
func Approve(ctx context.Context, member *core.Core, who policy.Principal, a Approval) error {
	caller, err := member.Identify(ctx, who, true)
	if err != nil {
		return err
	}
	if caller.Leaderless && a.NeedsLeader {
		return core.ErrNoLeader
	}
	if err = a.Check(&caller); err != nil && !caller.Leaderless { // a new permission must work at once
		ctx, cancel := context.WithTimeout(ctx, identifyTime/2)
		defer cancel()
		if current, failed := member.Identify(ctx, who, false); failed == nil {
			err = a.Check(&current)
		}
	}
	if err != nil {
		member.RecordRefusal(caller.Who, string(a.Operation), err)
		return err
	}
	subject := "through agent " + a.Node
	if a.Name != "" {
		subject = a.Name + " " + subject
	}
	return member.RecordControl(caller.Who, string(a.Operation), subject)
}

// Approve is the Approver of an agent that has no member. A server without a leader decides only if
// no server has a leader. Neither cached tokens nor the down policy apply.
func (c *Client) Approve(ctx context.Context, who policy.Principal, a Approval) error {
	if err := requireForwardable(who); err != nil {
		return err
	}
	if len(a.Name) > maxText {
		return ErrTooLarge.WithHint("a name is limited to %d bytes", maxText)
	}
	servers, last, earlier := c.choice.order(c.o.Servers()), error(ErrNoServers), false
	for _, a.NeedsLeader = range [...]bool{true, false} {
		var leaderless []string
		for _, address := range servers {
			limited, cancel := context.WithTimeout(ctx, quickCallTimeout)
			_, err := c.attempt(limited, address, rpcRequest{path: pathApprove, who: who, body: appendApproval(nil, a)})
			cancel()
			switch {
			case err == nil:
				return nil
			case errors.Is(err, errUnknownCall):
				earlier = true
			case !retryable(err, false):
				return callerError(ctx, err)
			case errors.Is(err, core.ErrNoLeader):
				leaderless = append(leaderless, address)
			default:
				c.choice.failed(address, err)
			}
			last = callerError(ctx, err)
		}
		servers = leaderless
	}
	if !earlier {
		return last
	}
	// A server of an earlier release cannot audit the operation, but it knows the permissions.
	id, _, err := c.identify(ctx, who, true)
	if err != nil {
		return err
	}
	caller, err := id.caller(who, c.o.Now())
	if err != nil {
		return err
	}
	return a.Check(&caller)
}

func (s *Server) approve(ctx context.Context, from caller, body []byte) ([]byte, error) {
	a, err := decodeApproval(body)
	switch {
	case err != nil:
		return nil, refusal{err}
	case s.o.Approve == nil:
		return nil, refusal{ErrNotMember}
	}
	return nil, s.work(ctx, s.active, func(ctx context.Context) error { return s.o.Approve(ctx, from.who, a) })
}

func appendApproval(b []byte, a Approval) []byte {
	return append(wire.AppendBytes(wire.AppendBytes(wire.AppendBytes(b, string(a.Operation)), a.Node), a.Name), flagByte(a.NeedsLeader))
}

func decodeApproval(b []byte) (Approval, error) {
	r := reader{wire.Reader{B: b}}
	a := Approval{Operation: Operation(r.text()), Node: r.text(), Name: r.text(), NeedsLeader: r.flag()}
	if !r.Done() {
		return Approval{}, ErrMalformed
	}
	return a, nil
}
