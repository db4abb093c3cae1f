package gossipkeys

import (
	"context"
	"encoding/base64"
	"errors"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/consul/agent"
)

// resumeWithin is how long a repeated rotation continues with the key of an unfinished rotation.
const resumeWithin = 5 * time.Minute

// Rotation is the result of Rotate. admintypes.GossipRotation describes the fields.
type Rotation struct {
	Agents   int
	Away     []string
	Former   int
	Behind   []string
	Enrolled []string
	Exposed  []string
	ByGossip bool
	Checked  bool
}

var errWouldCutOff = fault.New(fault.Invalid, "the rotation of the gossip key would cut off an agent")

// Rotate adds a key, makes it the primary key, and removes the previous keys, unless an agent that
// is down cannot fetch the keyring. If finish is set, Rotate creates no key, and completes the last
// rotation regardless of the agents that are behind. The caller must authorize the request.
func (s *Service) Rotate(ctx context.Context, finish bool) (r Rotation, err error) {
	if s.o.Agent() == nil {
		return r, ErrNoGossip
	}
	n, c, err := s.prepare(ctx)
	if err == nil {
		err = c.checkRecipients(n)
	}
	if err != nil {
		return r, err
	}
	previous := slices.Clone(n.Keys)
	if n.replicated {
		r, err = s.rotateReplicated(ctx, n, c.hosts, finish)
	} else {
		r, err = s.rotateByGossip(ctx, n, finish)
	}
	if e, ok := errors.AsType[*agent.Error](err); ok { // the CLI would take a conflict for ErrNoGossip
		err = ErrUnconfirmed.WithHint("%s. An agent that has just stopped is still considered alive for a few seconds; run the command again", e.Text)
	}
	if err == nil { // hosts may have enrolled, returned or been revoked meanwhile
		c, err = s.survey(ctx, n)
	}
	if err != nil {
		return r, err
	}
	if r.Enrolled = c.hosts.enrolledSince(c.hosts.knowing(previous...)); n.replicated {
		r.Exposed = c.hosts.knowing(n.Keys[0])
	}
	r.Checked = true
	return r, c.checkRecipients(n)
}

// stage adds the key of a rotation, or returns the key of a recent attempt if no host has been
// revoked since then.
func (s *Service) stage(ctx context.Context, n *snapshot, hosts Hosts) ([]byte, error) {
	excluded, err := s.excluded(ctx)
	if err != nil {
		return nil, err
	}
	switch i := n.pending(); {
	case i < 0:
	case s.o.Now().Sub(n.Keys[i].Pending).Abs() < resumeWithin && len(hosts.knowing(n.Keys[i])) == 0 && n.Keys[i].Excludes == excluded:
		return n.Keys[i].Secret, nil
	case i == 0:
		n.Keys[0].Pending = time.Time{}
	default:
		n.drop(i)
	}
	secret, err := s.newKey()
	if err != nil {
		return nil, err
	}
	return secret, n.install(key{Secret: secret, After: hosts.lastRevocation(), Excludes: excluded, Pending: s.o.Now().UTC()})
}

func (s *Service) rotateReplicated(ctx context.Context, n *snapshot, hosts Hosts, finish bool) (r Rotation, err error) {
	var c *census
	deadline := s.o.Now().Add(confirmTime)
	publish := func() (err error) {
		limit := settleTime
		if !finish {
			limit = deadline.Sub(s.o.Now())
		}
		if err = s.store(ctx, n); err == nil {
			c, err = s.confirm(ctx, n, hosts, limit)
		}
		if err != nil {
			return err
		}
		if r.Behind = c.unconfirmed(n); finish || len(r.Behind) == 0 {
			return nil
		}
		failure := ErrUnconfirmed
		if slices.ContainsFunc(r.Behind, func(name string) bool { return c.silent(name) || c.reports[name].Failed }) {
			failure = errWouldCutOff
		}
		return failure.WithHint("check these agents, and run the command again: %s. To continue without them, run `holdfast rotate gossip --finish`", c.problems(r.Behind))
	}
	secret := n.Keys[max(n.pending(), 0)].Secret
	if !finish {
		if secret, err = s.stage(ctx, n, hosts); err != nil {
			return r, err
		}
	}
	if err := publish(); err != nil {
		return r, err
	}
	if err := n.use(secret); err != nil {
		return r, err
	}
	if err := publish(); err != nil {
		return r, err
	}
	for r.Away = filter(c.failed, c.silent); len(n.Keys) > 1 && (finish || len(r.Away) == 0); {
		n.drop(1)
	}
	if err := publish(); err != nil {
		return r, err
	}
	r.Agents, r.Former, n.Keys[0].Pending = len(c.alive)-len(r.Behind), len(n.Keys)-1, time.Time{}
	return r, s.store(ctx, n)
}

// rotateByGossip uses serf's key queries, which every holder of a previous key can read.
func (s *Service) rotateByGossip(ctx context.Context, n *snapshot, finish bool) (r Rotation, err error) {
	a := s.o.Agent()
	if a == nil || len(n.Keys) == 0 {
		return r, ErrNoGossip
	}
	if !finish {
		secret, err := s.newKey()
		if err != nil {
			return r, err
		}
		text := base64.StdEncoding.EncodeToString(secret)
		if _, err := a.InstallKey(text); err != nil {
			return r, err // agents that already installed the key do not use it
		}
		n.Keys = []key{{Secret: secret}}
		if err := s.store(ctx, n); err != nil {
			return r, err
		}
	}
	primary := base64.StdEncoding.EncodeToString(n.Keys[0].Secret)
	installed, err := a.UseKey(primary)
	if err != nil {
		return r, err
	}
	c, err := s.survey(ctx, n)
	if err != nil {
		return r, err
	}
	r = Rotation{Agents: installed.NumNodes, Away: c.failed, ByGossip: true}
	for text := range installed.Keys {
		switch {
		case text == primary:
		case len(r.Away) > 0 && !finish:
			r.Former++
		default:
			if _, err := a.RemoveKey(text); err != nil {
				return r, err
			}
		}
	}
	return r, nil
}
