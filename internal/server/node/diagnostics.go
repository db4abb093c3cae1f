package node

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/server/diagnostics"
	"holdfast.dev/holdfast/internal/server/member"
)

// attachDiagnostics completes n.Diagnostics, and serves the requests of other members.
func (n *Node) attachDiagnostics() {
	d := &n.Diagnostics
	d.Member, d.Config, d.Members, d.Call = n.MemberID(), n.Config, n.Members, n.Replica.Call
	d.Status = func(ctx context.Context) (*admintypes.Status, error) { return n.Status(ctx, member.Self) }
	// The registry is created with the client listeners, after the replica.
	d.Metrics = prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) { return n.metrics.Gather() })
	n.Replica.Handle(diagnostics.Method, d.Serve)
}
