package node

import (
	"context"
	"crypto/x509"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/state"
)

// ErrStartAgain is returned by Wait if the member has ended in order to be started again: it goes over to another cluster then.
var ErrStartAgain = errors.New("the member has to be started again")

// The reasons why a member does not go over to another cluster. Nothing has changed then.
var (
	errJoinMode   = fault.New(fault.Unsupported, "only a member of `holdfast server` joins another cluster by this command")
	errBadToken   = fault.New(fault.Invalid, "this is no join token")
	errOwnToken   = fault.New(fault.Conflict, "the join token is of this member's own cluster")
	errStartFlags = fault.New(fault.Conflict, "the member was started with options that belong to its present cluster")
	errUsed       = fault.New(fault.Conflict, "somebody uses the cluster that this member would leave")
	errTransfers  = fault.New(fault.Conflict, "this member is joining another cluster already")
	errUnreached  = fault.New(fault.Conflict, "the cluster of the join token does not answer")
	errNotTaken   = fault.New(fault.Conflict, "the cluster of the join token does not take this member in")
)

// transfer moves a member that nobody has used to another cluster. Its own cluster ends with that.
type transfer struct {
	config    *config.Config
	disk      *disk
	core      *core.Core
	authority *authority.Authority
	creator   *bootstrap.Creator
	life      *lifetime
	busy      atomic.Bool
}

// join has the other cluster admit this host and stores the result. The next start makes the new member of it. Until the result is stored,
// nothing of the present member has changed.
func (t *transfer) join(ctx context.Context, who policy.Principal, text string, answer func(admintypes.JoinedAnswer)) (err error) {
	if t.config.Mode != config.ModeServer {
		return errJoinMode.WithHint("add it there with `etcdctl member add NAME --peer-urls=URL`, and start this one with an empty --data-dir, " +
			"--initial-cluster-state=existing and the --initial-cluster that the command prints")
	}
	token, err := certs.ParseToken(strings.TrimSpace(text))
	if err != nil {
		return errBadToken.WithHint("%v. `holdfast token create` makes one, on a member of the cluster to join", err)
	}
	if err := t.authority.Administer(who, "join another cluster", token.String()); err != nil {
		return err
	}
	if t.busy.Swap(true) {
		return errTransfers.WithHint("its log says how far it is")
	}
	defer t.busy.Store(false)
	if err := t.check(ctx, token); err != nil {
		return err
	}
	next, err := t.creator.AskNext(ctx, token)
	if err != nil {
		return notTaken(err)
	}
	t.core.Close() // from here on nothing can be written, so the second look is the last one
	defer func() {
		if err != nil { // the answer may be lost with the connection
			t.life.log.Error("this member stays in its own cluster, and is started again for that", "error", err, "member", HexID(next.Answer.Member),
				"hint", "`holdfast ctl member remove` on the other cluster removes the member that was added for it there")
		}
		t.life.cancel(ErrStartAgain)
	}()
	if err := t.unused(); err != nil {
		return fault.Advise(err, errUsed.WithHint("%s. It was written while the other cluster answered. The member added there is %s: `holdfast ctl member remove` removes it",
			fault.From(err).Hint, HexID(next.Answer.Member)))
	}
	next.Left, next.Term = t.disk.store.Cluster(), t.disk.store.Term()
	if err := next.Store(t.disk.data); err != nil {
		return err
	}
	t.life.log.Info("this member joins another cluster, and is started again for that", "cluster", HexID(next.Answer.Cluster), "member", HexID(next.Answer.Member))
	answer(admintypes.JoinedAnswer{Left: HexID(next.Left), Cluster: HexID(next.Answer.Cluster), Member: HexID(next.Answer.Member)})
	return nil
}

// reachLimit is the time limit for the first answer of the other cluster.
const reachLimit = 20 * time.Second

// check returns an error if this member cannot go over to the cluster of the token.
func (t *transfer) check(ctx context.Context, token certs.Token) error {
	own := slices.ContainsFunc(t.authority.ClusterIssuers.Roots(), func(root *x509.Certificate) bool { return token.PinsRoot(root.Raw) }) // also if the other cluster was restored from a backup of this one
	if own {
		if cluster, err := t.reach(ctx, token); err != nil || cluster == 0 || cluster == t.disk.store.Cluster() {
			return errOwnToken.WithHint("this host is a member of that cluster already. For another host, run this command there")
		}
	}
	if err := t.unused(); err != nil {
		return err
	}
	if b := t.config.Bootstrap; b.ForceNewCluster || t.config.SkipEntry != "" {
		return errStartFlags.WithHint("start it without --force-new-cluster and --skip-entry first: with them it could not start as a member of the other cluster")
	}
	if text, err := t.config.JoinToken(); err == nil {
		if had, err := certs.ParseToken(text); err == nil && had.Root != token.Root {
			return errStartFlags.WithHint("take the join token of the present cluster out of its command line (--join, --join-file, HOLDFAST_JOIN) and start it again: " +
				"with that token it could not start as a member of the other cluster")
		}
	}
	if own {
		return nil
	}
	if _, err := t.reach(ctx, token); err != nil {
		return errUnreached.WithHint("%v. This host has to reach the public port (2378) of a member there; a token made anew has the present addresses", err)
	}
	return nil
}

// reach asks where the token leads which cluster takes members in there.
func (t *transfer) reach(ctx context.Context, token certs.Token) (cluster uint64, err error) {
	ctx, cancel := context.WithTimeout(ctx, reachLimit)
	defer cancel()
	return adminclient.New(adminclient.Options{Endpoints: token.Endpoints, Env: t.creator.Env}).Cluster(ctx, token)
}

// notTaken says why the other cluster does not admit this member.
func notTaken(err error) error {
	f := fault.From(err)
	switch {
	case f.Kind == fault.Internal:
		return errNotTaken.WithHint("%v", err)
	case f.Hint == "":
		return errNotTaken.WithHint("%s", f.Reason)
	}
	return errNotTaken.WithHint("%s: %s", f.Reason, f.Hint)
}

// unused returns an error that says what this member's cluster holds, if somebody uses it.
func (t *transfer) unused() error {
	var found []string
	err := t.core.Examine(func(m *state.Machine) (err error) {
		found, err = uses(m, t.config.Name)
		return err
	})
	if err != nil || len(found) == 0 {
		return err
	}
	return errUsed.WithHint("it has %s. What joins another cluster must hold nothing: remove that first, if nobody needs it", strings.Join(found, ", "))
}
