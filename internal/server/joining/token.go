package joining

import (
	"context"
	"crypto/x509"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/server/member"
)

var errOtherCluster = fault.New(fault.Conflict, "the join token and the data directory belong to different clusters")

// RefuseOtherCluster refuses to start an existing member with the join token of another cluster. A
// token of the member's own cluster is accepted even if the token was used or deleted, because
// tokens are often left in the unit file after joining.
func RefuseOtherCluster(m *member.Disk, env authn.Env, t authority.Trusted) error {
	text, err := m.Config.JoinToken()
	if err != nil {
		return nil // an existing member does not need the token
	}
	token, err := certs.ParseToken(text)
	if err != nil {
		return nil // an existing member does not need the token
	}
	if slices.ContainsFunc(slices.Concat(t.Roots(), t.Retired), func(root *x509.Certificate) bool { return token.PinsRoot(root.Raw) }) {
		return refuseRestored(m, env, token)
	}
	return errOtherCluster.WithHint("%s belongs to a member of cluster %016x. To stay in that cluster, start without the token. To join the token's cluster, use an empty --data-dir or, if this member is unused, start without the token and run `holdfast join --token-file FILE`", m.Data.Root(), m.ClusterID())
}

// tokenProbeTimeout is how long a starting member waits for a response from the endpoints in its
// join token. The timeout is short because the token is usually left over from the original join.
const tokenProbeTimeout = 2 * time.Second

// refuseRestored refuses to start a member if the endpoints in its token now belong to a cluster
// that was restored from a backup of the member's cluster. Otherwise the member and its old peers
// would keep the previous cluster running alongside the restored cluster.
func refuseRestored(m *member.Disk, env authn.Env, token certs.Token) error {
	ctx, cancel := wait.WithTimeout(context.Background(), tokenProbeTimeout, token.Endpoints...)
	defer cancel()
	cluster, err := adminclient.New(adminclient.Options{Endpoints: token.Endpoints, Env: env}).Cluster(ctx, token)
	if err != nil || cluster == 0 || cluster == m.ClusterID() {
		return nil // no response, or an earlier version
	}
	return errOtherCluster.WithHint("the token is for cluster %016x, which was restored from a backup of this member's cluster. To join that cluster, move %s away and restart with a new token. "+
		"To stay in the previous cluster %016x, start without a token", cluster, m.Data.Root(), m.ClusterID())
}
