package gossipkeys

import (
	"context"
	"encoding/base64"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Verbs of a Command.
const (
	List    = "list"
	Install = "install"
	Use     = "use"
	Remove  = "remove"
)

// How long an operation waits for the agents. The admin client waits for 10 seconds.
const (
	confirmTime = 6 * time.Second
	settleTime  = 2 * time.Second // if the operation continues without the agents that are behind
)

// Command is a request to /v1/operator/keyring.
type Command struct {
	Verb string `json:"verb"`
	Key  string `json:"key,omitempty"` // base64; an agent omits it from plaintext RPC
}

// Result is the response to a Command. After a change, Messages holds warnings.
type Result struct {
	agent.KeyringAnswer
	// ByGossip means that the command is permitted, and that the caller's agent must execute it.
	ByGossip bool `json:",omitempty"`
}

var (
	errVerb = fault.New(fault.Invalid, "unknown keyring operation")
	// ErrUnconfirmed equals admintypes.ErrGossipIncomplete, after which the CLI repeats a rotation.
	ErrUnconfirmed = fault.New(fault.Unavailable, "an agent did not confirm the change of the gossip key")
)

// OperateKeyring authorizes and audits a command, and executes it if the keyring is replicated.
func (s *Service) OperateKeyring(ctx context.Context, who policy.Principal, cmd Command) (Result, error) {
	n, err := s.load(ctx, true)
	if err != nil {
		return Result{}, err
	}
	if err := authorize(ctx, n, who, cmd); err != nil {
		return Result{}, err
	}
	if cmd.Verb == List && !n.ready { // this needs no leader
		return Result{ByGossip: true}, nil
	}
	n, c, err := s.prepare(ctx)
	if err == nil && (cmd.Verb == Install || cmd.Verb == Use) {
		err = c.checkRecipients(n)
	}
	switch {
	case err != nil:
		return Result{}, err
	case n.replicated && cmd.Verb == List:
		return s.list(ctx, n, c.hosts)
	case n.replicated:
		return s.change(ctx, n, c.hosts, cmd)
	case cmd.Verb == Install:
		return Result{agent.KeyringAnswer{Messages: warnOfNewcomers(c.hosts, key{})}, true}, nil
	}
	return Result{ByGossip: true}, nil
}

func authorize(ctx context.Context, n *snapshot, who policy.Principal, cmd Command) error {
	verb, action := policy.Write, "gossip keyring "+cmd.Verb
	switch cmd.Verb {
	case List:
		verb = policy.Read
	case Install, Use, Remove:
	default:
		return errVerb
	}
	caller, err := n.core.Identify(ctx, who, who.ACL() == policy.ACLOff && !n.ready)
	if err != nil {
		return err
	}
	if err := caller.Check(verb, policy.Resource{Space: policy.Keyring}); err != nil {
		n.core.RecordRefusal(caller.Who, action, err)
		return err
	}
	var subject string
	if secret, err := agent.ParseGossipKey(cmd.Key); err == nil {
		subject = "key=" + idOf(secret)
	}
	return n.core.RecordControl(caller.Who, action, subject)
}

// warnOfNewcomers names the hosts that enrolled after the revocation of a host that knows a key.
func warnOfNewcomers(hosts Hosts, keys ...key) map[string]string {
	messages := map[string]string{}
	for _, name := range hosts.enrolledSince(hosts.knowing(keys...)) {
		messages[name] = "it enrolled after a revocation and receives new keys; if you do not know this host, revoke it and rotate again"
	}
	return messages
}

func (s *Service) list(ctx context.Context, n *snapshot, hosts Hosts) (Result, error) {
	c, err := s.confirm(ctx, n, hosts, settleTime)
	if err != nil {
		return Result{}, err
	}
	a := agent.KeyringAnswer{Keys: map[string]int{}, PrimaryKeys: map[string]int{}, Messages: map[string]string{}, NumNodes: len(c.alive)}
	for _, k := range n.Keys {
		text, id := base64.StdEncoding.EncodeToString(k.Secret), idOf(k.Secret)
		a.Keys[text] = 0
		for _, name := range c.alive {
			i := slices.Index(c.reports[name].Keys, id)
			if i >= 0 {
				a.Keys[text]++
			}
			if i == 0 {
				a.PrimaryKeys[text]++
			}
		}
	}
	for _, name := range c.unconfirmed(n) {
		a.Messages[name] = c.problem(name)
	}
	return Result{KeyringAnswer: a}, nil
}

// change changes the replicated keyring. As in Consul, the change stays if an agent fails to
// confirm it.
func (s *Service) change(ctx context.Context, n *snapshot, hosts Hosts, cmd Command) (Result, error) {
	secret, err := agent.ParseGossipKey(cmd.Key)
	if err != nil {
		return Result{}, fault.New(fault.Invalid, err.Error())
	}
	warnings := warnOfNewcomers(hosts, n.Keys...)
	var exposed []string
	switch cmd.Verb {
	case Install:
		k := key{Secret: secret, After: hosts.lastRevocation()}
		if k.Excludes, err = s.excluded(ctx); err == nil {
			err = n.install(k)
		}
	case Use:
		err = n.use(secret)
		exposed = hosts.knowing(n.Keys[0])
	case Remove:
		err = n.remove(secret)
		exposed = hosts.knowing(n.Keys...)
	}
	if err == nil {
		err = s.store(ctx, n)
	}
	if err != nil {
		return Result{}, err
	}
	c, err := s.confirm(ctx, n, hosts, confirmTime)
	if err != nil {
		return Result{}, err
	}
	if behind := c.unconfirmed(n); len(behind) > 0 {
		return Result{}, ErrUnconfirmed.WithHint("%d/%d nodes reported success. Check these agents, and repeat the command: %s", len(c.alive)-len(behind), len(c.alive), c.problems(behind))
	}
	for _, name := range exposed {
		warnings[name] = "it was revoked, but knows a key that is still installed; replace every key that is older than the revocation"
	}
	return Result{Messages: warnings, NumNodes: len(c.alive)}, nil
}
