package joining

import (
	"context"
	"crypto/x509"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/state"
)

// Errors that prevent a member from moving to another cluster. The member is left unchanged.
var (
	errBadToken           = fault.New(fault.Invalid, "invalid join token")
	errOwnToken           = fault.New(fault.Conflict, "the join token belongs to this member's own cluster")
	errStartFlags         = fault.New(fault.Conflict, "the member was started with options that are specific to its current cluster")
	errClusterInUse       = fault.New(fault.Conflict, "the cluster that this member would leave is in use")
	errJoinInProgress     = fault.New(fault.Conflict, "this member is already joining another cluster")
	errClusterUnreachable = fault.New(fault.Conflict, "the cluster in the join token is unreachable")
	errNotAdmitted        = fault.New(fault.Conflict, "the cluster in the join token did not admit this member")
)

// Transfer moves an unused member to another cluster. The member's own cluster ceases to exist.
type Transfer struct {
	member.Runtime
	Disk      *member.Disk
	Core      *core.Core
	Authority *authority.Authority
	Creator   *bootstrap.Creator
	busy      atomic.Bool
}

// Join asks the other cluster to admit this host and stores the response, from which the next start
// creates the new member. The current member is unchanged until the response is stored.
func (t *Transfer) Join(ctx context.Context, who policy.Principal, text string, answer func(admintypes.JoinedAnswer)) (err error) {
	token, err := certs.ParseToken(strings.TrimSpace(text))
	if err != nil {
		return errBadToken.WithHint("%v. Create a token with `holdfast token create` on a member of the cluster that you want to join", err)
	}
	if err := t.Authority.Administer(who, policy.JoinManage, "join another cluster", token.String()); err != nil {
		return err
	}
	if joined, err := t.Authority.Joining.Admitted(ctx, token, t.MemberID()); err != nil {
		return err
	} else if joined {
		answer(admintypes.JoinedAnswer{Cluster: admintypes.HexID(t.ClusterID()), Member: admintypes.HexID(t.MemberID()), Existing: true})
		return nil
	}
	if t.busy.Swap(true) {
		return errJoinInProgress.WithHint("check the member's log for the progress")
	}
	defer t.busy.Store(false)
	if err := t.check(ctx, token); err != nil {
		return err
	}
	next, err := t.Creator.AskNext(ctx, token)
	if err != nil {
		return notAdmitted(err)
	}
	t.Core.Close() // blocks all writes, so the second check is final
	defer func() {
		if err != nil { // log it, since the response may be lost with the connection
			t.Log.Error("the join failed; restarting this member in its current cluster", "error", err, "member", admintypes.HexID(next.Answer.Member),
				"hint", "run `holdfast member remove ID` on the other cluster to remove the member that was added there")
		}
		t.Life.Cancel(member.ErrStartAgain)
	}()
	if err := t.unused(); err != nil {
		return fault.Advise(err, errClusterInUse.WithHint("%s. The data was written while the join was in progress. Remove member %s from the other cluster with `holdfast member remove ID`",
			fault.From(err).Hint, admintypes.HexID(next.Answer.Member)))
	}
	next.Left, next.Term = t.ClusterID(), t.Disk.Store.Term()
	if err := next.Store(t.Disk.Data); err != nil {
		return err
	}
	t.Log.Info("restarting this member to join another cluster", "cluster", admintypes.HexID(next.Answer.Cluster), "member", admintypes.HexID(next.Answer.Member))
	answer(admintypes.JoinedAnswer{Left: admintypes.HexID(next.Left), Cluster: admintypes.HexID(next.Answer.Cluster), Member: admintypes.HexID(next.Answer.Member)})
	return nil
}

// reachTimeout is the timeout for the first response from the other cluster.
const reachTimeout = 20 * time.Second

// check returns an error if this member cannot move to the token's cluster.
func (t *Transfer) check(ctx context.Context, token certs.Token) error {
	own := slices.ContainsFunc(t.Authority.ClusterIssuers.Roots(), func(root *x509.Certificate) bool { return token.PinsRoot(root.Raw) }) // also true for a cluster restored from this cluster's backup
	if own {
		if cluster, err := t.reach(ctx, token); err != nil || cluster == 0 || cluster == t.ClusterID() {
			return errOwnToken.WithHint("this host is already a member of that cluster. To add another host, run this command on that host")
		}
	}
	if err := t.unused(); err != nil {
		return err
	}
	if b := t.Config.Bootstrap; b.ForceNewCluster || t.Config.SkipEntry != "" {
		return errStartFlags.WithHint("restart the member without --force-new-cluster and --skip-entry first; these flags would prevent the member from starting in the other cluster")
	}
	if text, err := t.Config.JoinToken(); err == nil {
		if had, err := certs.ParseToken(text); err == nil && had.Root != token.Root {
			return errStartFlags.WithHint("remove the current cluster's join token (--join, --join-file or HOLDFAST_JOIN) and restart the member; " +
				"that token would prevent the member from starting in the other cluster")
		}
	}
	if own {
		return nil
	}
	if _, err := t.reach(ctx, token); err != nil {
		return errClusterUnreachable.WithHint("%v. Check that this host can reach the public port (2378) of a member of that cluster. If the addresses have changed, create a new token", err)
	}
	return nil
}

// reach returns the ID of the cluster that is running at the token's endpoints.
func (t *Transfer) reach(ctx context.Context, token certs.Token) (cluster uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()
	return adminclient.New(adminclient.Options{Endpoints: token.Endpoints, Env: t.Creator.Env}).Cluster(ctx, token)
}

// notAdmitted converts the other cluster's rejection into an error for the user.
func notAdmitted(err error) error {
	f := fault.From(err)
	switch {
	case f.Kind == fault.Internal:
		return errNotAdmitted.WithHint("%v", err)
	case f.Hint == "":
		return errNotAdmitted.WithHint("%s", f.Reason)
	}
	return errNotAdmitted.WithHint("%s: %s", f.Reason, f.Hint)
}

// unused returns an error that lists the contents of this member's cluster if the cluster is in
// use.
func (t *Transfer) unused() error {
	var found []string
	err := t.Core.Examine(func(m *state.Machine) (err error) {
		found, err = uses(m, t.Config.Name)
		return err
	})
	if err != nil || len(found) == 0 {
		return err
	}
	return errClusterInUse.WithHint("the cluster has %s. Only an empty member can join another cluster, so delete this data first if you do not need it", strings.Join(found, ", "))
}
