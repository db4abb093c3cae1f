package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/memberlist"
	"golang.org/x/net/dns/dnsmessage"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
)

// rackSize is the number of simulated agents that know each other. If every agent knew all others,
// one process would have to hold and spread a million member records.
const rackSize = 20

func failedHostWorkload() workload {
	return workload{name: "failed-host", label: "a failed host leaves DNS, among 1,000 simulated agents", measure: (*bench).measureFailedHost, rival: consul,
		total: 1000, warmup: 5 * time.Second, rows: []row{{"seconds", seconds, target{}}},
		description: "The agents are gossip members with Consul's tags, in one process. They send no RPCs, and the benchmark registers one service instance for each. " +
			"The server knows all agents, but 980 of them only answer its probes. The other 20 probe each other and the server at Consul's intervals, and gossip their suspicions. " +
			"One of these 20 stops without leaving, and a client resolves its service every 20 ms. Both servers wait at least 12 s before they declare a suspect dead."}
}

// simulatedAgent is the part of Serf that a server needs to see in a client agent.
type simulatedAgent struct {
	rack, server string // the prefix of its neighbors' names, and the server's name
	tags         []byte
}

func (a simulatedAgent) NodeMeta(int) []byte           { return a.tags }
func (simulatedAgent) NotifyMsg([]byte)                {}
func (simulatedAgent) GetBroadcasts(_, _ int) [][]byte { return nil }
func (simulatedAgent) LocalState(bool) []byte          { return nil }
func (simulatedAgent) MergeRemoteState([]byte, bool)   {}

func (a simulatedAgent) NotifyAlive(peer *memberlist.Node) error {
	if peer.Name != a.server && !strings.HasPrefix(peer.Name, a.rack) {
		return errors.New("the member is in another rack")
	}
	return nil
}

// instanceAddress returns the address of the service instance on the agent with the given number.
func instanceAddress(n int) [4]byte { return [4]byte{127, 1, byte(n / 250), byte(n%250 + 1)} }

// simulateAgent starts the agent with the given number, and returns the operations that register it.
// Two agents share each service, so that a DNS response has room for all instances.
func (c *cluster) simulateAgent(n int) (*memberlist.Memberlist, []object, error) {
	const serfTags = 255 // the first byte of Serf's metadata
	rack, id := fmt.Sprintf("rack%d-", n/rackSize), fmt.Sprintf("00000000-0000-4000-8000-%012d", n)
	tags := bytes.NewBuffer([]byte{serfTags})
	if err := codec.NewEncoder(tags, new(codec.MsgpackHandle)).Encode(map[string]string{
		"role": "node", "dc": "dc1", "id": id, "segment": "", "vsn": "2", "vsn_min": "2", "vsn_max": "3", "build": consulVersion + ":", "acls": "0",
	}); err != nil {
		return nil, nil, err
	}
	agent, config := simulatedAgent{rack, c.Members[0].Name, tags.Bytes()}, memberlist.DefaultLANConfig()
	config.Name, config.BindAddr, config.BindPort, config.LogOutput = fmt.Sprint(rack, n), "127.0.0.1", 0, io.Discard
	config.Delegate, config.Alive, config.EnableCompression = agent, agent, false
	config.DelegateProtocolMin, config.DelegateProtocolVersion, config.DelegateProtocolMax = 2, 4, 5
	// memberlist derives both times from the number of known members, which is too low here. A
	// multiplier above that number would stop the agents from confirming a suspicion.
	config.SuspicionMult, config.PushPullInterval = rackSize, 0
	// With one active rack, the server and the failing agent are each probed about once a second, as in a
	// real pool. If all racks were active, a busy machine would delay probes until the pool collapsed.
	if n >= rackSize {
		config.ProbeInterval, config.GossipInterval = time.Hour, 0
	}
	member, err := memberlist.Create(config)
	if err != nil {
		return nil, nil, err
	}
	c.t.Cleanup(func() { _ = member.Shutdown() }) // never fails
	service, address := fmt.Sprint("s", n/2), instanceAddress(n)
	return member, []object{
		{"Node": object{"Verb": "set", "Node": object{"ID": id, "Node": config.Name, "Address": config.BindAddr}}},
		{"Service": object{"Verb": "set", "Node": config.Name, "Service": object{"ID": service, "Service": service, "Address": net.IP(address[:]).String(), "Port": 80}}},
	}, nil
}

// joinRack registers and joins the agents whose numbers begin at first.
func (c *cluster) joinRack(ctx context.Context, first int) (rack []*memberlist.Memberlist, err error) {
	var ops []object
	for n := first; n < first+rackSize; n++ {
		member, registration, err := c.simulateAgent(n)
		if err == nil && n > first {
			_, err = member.Join([]string{rack[0].LocalNode().Address()})
		}
		if err != nil {
			return nil, err
		}
		rack, ops = append(rack, member), append(ops, registration...)
	}
	if err := transact(ctx, c, ops...); err != nil {
		return nil, err
	}
	_, err = rack[0].Join([]string{c.Members[0].Address(clustertest.Gossip)})
	return rack, err
}

// expectAlive returns an error unless the catalog shows the server and this many agents as alive.
// Only the server writes these checks, from what it sees in gossip.
func (c *cluster) expectAlive(agents int) error {
	var checks []struct{}
	err := c.Members[0].Call(clustertest.ConsulHTTP, "GET /v1/health/state/passing", nil, &checks)
	if err == nil && len(checks) != agents+1 {
		err = fmt.Errorf("%d agents are alive, want %d", len(checks)-1, agents)
	}
	return err
}

// measureFailedHost measures the time from an agent's stop until DNS omits its service instance.
func (b *bench) measureFailedHost(ctx context.Context, c *cluster, w workload) (sample, error) {
	var agents []*memberlist.Memberlist
	for len(agents) < w.total {
		rack, err := c.joinRack(ctx, len(agents))
		if err != nil {
			return sample{}, err
		}
		// Consul drops the events of a large burst, and makes up for them only a minute later.
		if agents = append(agents, rack...); len(agents)%(5*rackSize) == 0 || len(agents) >= w.total {
			c.Members[0].Eventually("the agents are alive", func() error { return c.expectAlive(len(agents)) })
		}
	}
	conn, err := net.Dial("udp", c.Members[0].Address(clustertest.DNS))
	if err != nil {
		return sample{}, err
	}
	defer conn.Close()
	query := dnsmessage.Message{Questions: []dnsmessage.Question{{Name: dnsmessage.MustNewName("s0.service.consul."), Type: dnsmessage.TypeA, Class: dnsmessage.ClassINET}}}
	buf := make([]byte, 1500)
	pause(ctx, w.warmup)
	answer, err := exchange(conn, &query, buf)
	if err != nil || len(answer.Answers) != 2 {
		return sample{}, errors.Join(err, fmt.Errorf("DNS returns %d instances before the failure, want 2", len(answer.Answers)))
	}
	begin := time.Now()
	for err = agents[1].Shutdown(); err == nil && len(answer.Answers) == 2; answer, err = exchange(conn, &query, buf) {
		if !pause(ctx, 20*time.Millisecond) || time.Since(begin) > 80*time.Second { // an unconfirmed suspicion lasts 72 s
			return sample{}, errors.New("the failed host has not left DNS")
		}
	}
	s := sample{Seconds: time.Since(begin).Seconds()}
	if err == nil && len(answer.Answers) == 1 {
		if a, ok := answer.Answers[0].Body.(*dnsmessage.AResource); ok && a.A == instanceAddress(0) {
			return s, c.expectAlive(len(agents) - 1)
		}
	}
	return sample{}, errors.Join(err, errors.New("DNS does not return the surviving instance"))
}
