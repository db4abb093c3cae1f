package node

import "net/http"

// PublicHandlerForTest returns the handler of the public port.
func (n *Node) PublicHandlerForTest() http.Handler { return n.admin.PublicHandler() }
