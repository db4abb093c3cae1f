package standby

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/server/member"
)

// Abandoned is the result of abandoning a failover.
type Abandoned struct {
	Cluster  string   `json:"cluster"`           // the cluster that was given up
	Former   string   `json:"former"`            // the cluster that the host follows again
	SetAside string   `json:"setAside"`          // path of the abandoned member's data
	Members  []string `json:"members,omitempty"` // client URLs of Cluster, if it had several members
	Reported bool     `json:"reported"`          // Former has been told; otherwise the standby tells it later
	Writable bool     `json:"writable"`          // Former was then seen not to be read-only
	Reason   string   `json:"reason,omitempty"`  // why Former has not been told
	// NeedsCertificate is true if the standby has only a certificate of the abandoned cluster.
	NeedsCertificate bool `json:"needsCertificate,omitempty"`
}

// Abandonment is a failover that has passed the checks for being abandoned.
type Abandonment struct {
	Abandoned
	From *failover.RemoteCluster // the cluster to follow again

	o      Options
	member *failover.StoredMember
}

var (
	errNoFailover    = fault.New(fault.Conflict, "there is no failover to abandon")
	errMembersRun    = fault.New(fault.Conflict, "the cluster to abandon is still running")
	errNoPredecessor = fault.New(fault.Unavailable, "the cluster from before the failover is unreachable")
	errNoCertificate = fault.New(fault.NotFound, "this host has no usable certificate for the previous cluster")
)

// PlanAbandon checks that the failover which created the member's cluster can be abandoned. It
// changes nothing, and the member on this host may still be running. If o.From is nil, the host
// follows the same endpoints as before the failover.
func PlanAbandon(ctx context.Context, o Options) (*Abandonment, error) {
	if is, _ := failover.HoldsStandby(o.Config.DataDir); is {
		return nil, errNoFailover.WithHint("%s already belongs to a standby; nothing was changed", o.Config.DataDir)
	}
	if _, err := os.Stat(filepath.Join(o.Config.DataDir, layout.Current)); err != nil {
		return nil, errNoFailover.WithHint("run this command on the host of the promoted standby, with its --data-dir. If it was interrupted there, `holdfast standby run` completes it (%v)", err)
	}
	m, err := failover.InspectMember(o.Config, o.Env)
	if err != nil {
		return nil, err
	}
	var from failover.RemoteCluster
	if o.From != nil {
		from = *o.From
	}
	if len(from.Endpoints) == 0 {
		from.Endpoints = m.Followed
	}
	phase := m.PhaseBeforeAbandon() // a repeated command passes the same checks
	switch {
	case phase == failover.Superseded && m.Former != 0:
		return nil, errNoFailover.WithHint("another cluster, at %s, has since taken over from this member's cluster. To follow that cluster, run `holdfast standby run --replace`", m.Successor)
	case !phase.Allows(failover.Abandon):
		return nil, errNoFailover.WithHint("this member has no record of a failover; nothing was changed. Run this command on the host of the promoted standby")
	case len(m.Credentials(from)) == 0:
		return nil, errNoCertificate.WithHint("run `holdfast cert issue admin --name standby --out DIR` on that cluster, and pass the files with --cacert, --client-cert and --client-key")
	}
	other := func(s *admintypes.Status) bool {
		return s.Cluster == admintypes.HexID(m.Cluster) && s.Member != admintypes.HexID(m.Member)
	}
	if _, s, address := Reach(ctx, o.Env, m, *from.At(m.Members...), other); s != nil {
		return nil, errMembersRun.WithHint("stop the member at %s and all other members of cluster %s first; nothing was changed", address, s.Cluster)
	}
	from.Cluster = m.Former
	next, s, _ := Reach(ctx, o.Env, m, from, func(s *admintypes.Status) bool {
		return from.Is(s) || s.Succeeds(m.Former) && s.Cluster != admintypes.HexID(m.Cluster)
	})
	// A settled cluster fences nothing, so it can wait. It may also be the only cluster that is left.
	// Only the previous cluster can refuse the other members of an unsettled cluster.
	if (phase == failover.Settled || len(m.Members) > 0) && (s == nil || s.Quorum.CanLose < 0) {
		return nil, errNoPredecessor.WithHint("start a majority of cluster %s, or specify its --endpoints and a certificate that it accepts; nothing was changed. "+
			"To follow a restored or unrelated cluster instead, stop the member and move its data directory away", admintypes.HexID(m.Former))
	}
	if s != nil {
		next.Cluster, next.Members = failover.ParseSuccessor(" (cluster "+s.Cluster+")").Cluster, s.ClientURLs()
	}
	if next.Left = m.Cluster; s == nil || !s.Succeeds(m.Cluster) {
		next.Abandoned, next.Failover = m.Name(), m.Failover
	}
	result := Abandoned{Cluster: admintypes.HexID(m.Cluster), Former: admintypes.HexID(next.Cluster), Members: slices.Clone(m.Members)}
	return &Abandonment{Abandoned: result, From: next, o: o, member: m}, ctx.Err()
}

// HadStandby reports whether a standby has followed the cluster to abandon. That standby may have
// taken over without the knowledge of either cluster.
func (a *Abandonment) HadStandby() bool { return a.member.HadStandby }

// Commit marks the member, which must be stopped, and tells the previous cluster. From then on, the
// member fences no cluster, even if its data is never set aside.
func (a *Abandonment) Commit(ctx context.Context) error {
	err := a.member.Abandon(a.From)
	if errors.Is(err, datadir.ErrLocked) {
		return errMembersRun.WithHint("stop the member on this host first; nothing was changed")
	}
	if err != nil {
		return err
	}
	if err := reportAbandoned(ctx, a.o.Env, a.From); err != nil {
		if a.Reason = oneLine(err); len(a.Members) > 0 {
			return errNoPredecessor.WithHint("it has not recorded that the failover was abandoned (%s). Keep all members of cluster %s stopped, and repeat the command", a.Reason, a.Cluster)
		}
		return nil
	}
	a.From.Abandoned, a.Reported = "", true
	s, _, _ := a.From.Locate(context.WithoutCancel(ctx), a.o.Env, func(s *admintypes.Status) bool { return a.From.Is(s) && s.ReadOnly == nil })
	a.Writable = s != nil
	return nil
}

// Certify asks the previous cluster for a new certificate if From has a certificate of the abandoned
// cluster, because admins will be asked to revoke that certificate. On failure, From is unchanged.
func (a *Abandonment) Certify(ctx context.Context) {
	if !a.member.UsesHostCertificate(a.From) {
		return
	}
	ctx, cancel := wait.WithTimeout(ctx, failover.WithdrawWait, a.From.Addresses()...)
	defer cancel()
	c, err := newCredential(ctx, a.o.Env, a.From.Client(a.o.Env))
	if a.NeedsCertificate = err != nil; err == nil {
		a.From.UseCredential(c)
	}
}

// Replace sets the member's data aside after Commit, and creates a standby in its place.
func (a *Abandonment) Replace(ctx context.Context) (err error) {
	a.Certify(ctx)
	if err := a.member.SaveCertificates(a.From); err != nil {
		return err
	}
	if a.SetAside, err = setAside(a.o, a.From); err != nil {
		return err
	}
	if err := a.member.RemoveContext(a.From); err != nil {
		a.o.Env.Log.Error("failed to remove the client context of the abandoned cluster", "error", err)
	}
	return nil
}

// reportAbandoned tells the cluster about from.Abandoned, if it is set. The cluster becomes writable
// if it is read-only for that successor.
func reportAbandoned(ctx context.Context, env member.Env, from *failover.RemoteCluster) error {
	if from.Abandoned == "" {
		return nil
	}
	return from.Withdraw(ctx, env, admintypes.ReadOnlyChange{Withdraw: from.Abandoned, Abandon: true, Failover: from.Failover})
}

// finishAbandon reports an abandoned failover to a cluster that was unreachable at the time.
func (f *Follower) finishAbandon(ctx context.Context) {
	from := f.dir.From()
	if state := f.Status().State; from.Abandoned == "" || state == admintypes.StateWaiting || state == admintypes.StateConnecting {
		return
	}
	err := reportAbandoned(ctx, f.o.Env, &from)
	if err == nil {
		err = f.dir.AbandonReported()
	}
	f.setProblem(problemAbandon, err)
}
