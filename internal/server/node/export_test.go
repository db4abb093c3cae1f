package node

import (
	"net/http"

	"holdfast.dev/holdfast/internal/server/memberagent"
)

// PublicHandlerForTest returns the handler of the public port.
func (n *Node) PublicHandlerForTest() http.Handler { return n.admin.PublicHandler() }

// AgentForTest returns the member's discovery services.
func (n *Node) AgentForTest() *memberagent.Agent { return n.agents }
