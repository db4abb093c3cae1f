package node

import "context"

// FeatureLevelForTest returns the feature level that the member has applied, or 0 after an error.
func (n *Node) FeatureLevelForTest(ctx context.Context) uint32 {
	status, err := n.core.Status(ctx, system)
	if err != nil {
		return 0
	}
	return status.FeatureLevel
}
