package agenttls

import (
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/consul/agent"
)

// PrepareRestored sets the stage with which a restored server starts. The server opens its ports
// before it can read the restored rows, so the requirement must already be in its own files.
func PrepareRestored(data Directory, requiresTLS bool) error {
	var d document
	found, err := data.LoadJSON(layout.AgentTLS, &d)
	switch {
	case err != nil:
		return err
	case requiresTLS:
		if err := agent.EnsureGossipKey(data); err != nil {
			return err
		}
		return data.StoreJSON(layout.AgentTLS, document{Stage: Require, Cluster: cluster{Stage: Require}})
	case found && d.Key == nil: // from an interrupted restore of another backup
		return data.Remove(layout.AgentTLS)
	}
	return nil
}
