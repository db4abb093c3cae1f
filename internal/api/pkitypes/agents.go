package pkitypes

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// Discovery tells an enrolled Consul agent how to reach and verify the members.
type Discovery struct {
	Issuers string            `json:"issuers"` // the member issuers that the cluster trusts, in PEM
	Servers []DiscoveryServer `json:"servers"`
	Gossip  []string          `json:"gossip"` // IP:PORT of the servers that take part in gossip

	// Earlier releases send no names, and their clusters have the default names.
	Datacenter string `json:"datacenter,omitempty"`
	Domain     string `json:"domain,omitempty"`
}

// DiscoveryServer is a voting member as a Consul agent sees it.
type DiscoveryServer struct {
	ID  uint64 `json:"id,string"`
	RPC string `json:"rpc"` // HOST:PORT
}

// Agent is a Consul agent that has called a member of `holdfast server`.
type Agent struct {
	Name     string    `json:"name"`
	Address  string    `json:"address"`
	Seen     time.Time `json:"seen"`             // up to an hour old while the agent has contact
	Enrolled bool      `json:"enrolled"`         // it follows rotations and failovers
	Lost     bool      `json:"lost,omitempty"`   // it has not left, and no reachable member hears from it
	Behind   bool      `json:"behind,omitempty"` // the next step of the cluster CA's rotation cuts it off
}

// EnrollAdvice says how to enroll agents that were configured with certificate files.
const EnrollAdvice = "restart each agent with this release and -identity DIR, where DIR is the directory of its certificate or comes from `holdfast consul enroll NAME -out DIR`"

// AgentNames lists the first agents for a message. total is the number of all such agents.
func AgentNames(agents []Agent, total int) string {
	const most = 20
	var names []string
	for _, a := range agents[:min(len(agents), most)] {
		names = append(names, strconv.Quote(a.Name)+" at "+a.Address)
	}
	if more := total - len(names); more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names, ", "), more)
	}
	return strings.Join(names, ", ")
}
