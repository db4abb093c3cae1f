package node

import (
	"net/http"

	"holdfast.dev/holdfast/internal/server/memberagent"
)

// PublicHandlerForTest returns the handler of the public port.
func (n *Node) PublicHandlerForTest() http.Handler { return n.admin.PublicHandler() }

// AgentForTest returns the member's discovery services.
func (n *Node) AgentForTest() *memberagent.Agent { return n.agents }

// PartsForTest returns pointers to the parts that the node keeps, some of which are nil.
func (n *Node) PartsForTest() []any {
	return []any{n.Health, &n.Health.Options, &n.Succession, n.addresses, n.clients, &n.keys, &n.recovery, n.listed, n.etcd, n.pki, n.secret, n.Renewal, n.host, n.agents}
}
