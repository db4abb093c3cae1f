package standby

import (
	"context"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/server/member"
)

var (
	errFormerMember = fault.New(fault.Conflict, "the data directory belongs to a former member")
	errOwnMember    = fault.New(fault.Conflict, "the data directory belongs to a member that was never a standby")
	errPromoted     = fault.New(fault.Conflict, "--replace does not apply to a member that was promoted in a failover")
)

// checkMember decides what `holdfast standby run` does with a member's data directory, and reports
// whether to start the member. If checkMember returns false and no error, the directory now belongs
// to a standby. The command line that ran the standby also restarts the member, so --replace counts
// only if it is new.
func checkMember(ctx context.Context, o Options) (start bool, err error) {
	m, err := failover.InspectMember(o.Config, o.Env)
	if err != nil {
		return false, err
	}
	if !o.Replace {
		if err := m.NoteReplace(false); err != nil {
			return false, err
		}
	}
	var given failover.RemoteCluster
	if o.From != nil {
		given = *o.From
	}
	if o.Replace && replaceIsNew(ctx, o.Env, m, given) {
		if err := RefusePromoted(ctx, o.Env, m, given, abandonFlags(o)); err != nil {
			return false, fault.Advise(err, errPromoted.WithHint("%s. To start the promoted member, which makes the previous cluster read-only, remove --replace", fault.From(err).Hint))
		}
	}
	successor := findSuccessor(ctx, o.Env, m, given)
	const serve = "\n  - to start the member, run `holdfast server`"
	const replace = "\n  - to set the member's data aside and follow the other cluster, add --replace" + serve
	switch {
	case m.WasStandby && successor == "":
		if o.Replace && m.ReplaceUnknown {
			err = m.NoteReplace(true)
		}
		return err == nil, err
	case !o.Replace && successor != "":
		if err := m.NoteStandby(); err != nil { // so that RefusePromoted finds the successor too
			return false, err
		}
		return false, errFormerMember.WithHint("another cluster, at %s, has taken over from this member's cluster%s", successor, replace)
	case !o.Replace:
		return false, errOwnMember.WithHint("%s contains data of cluster %s%s", o.Config.DataDir, admintypes.HexID(m.Cluster), replace)
	case m.HadReplace && !m.ByServer:
		return false, errFormerMember.WithHint("another cluster, at %s, has taken over from this member's cluster, but --replace is left over from an earlier start"+
			"\n  - to set the member's data aside and follow that cluster, run the command once without --replace, and then with it%s", successor, serve)
	case o.From == nil:
		return false, failover.ErrNoStandby
	}
	given.Members = failover.ParseSuccessor(m.Successor).Endpoints
	from, _, _ := Reach(ctx, o.Env, m, given, func(s *admintypes.Status) bool { return s.Cluster != admintypes.HexID(m.Cluster) })
	next, err := Resolve(ctx, o.Env, from, m.Cluster, m.Members)
	if err == nil {
		err = m.SaveCertificates(next)
	}
	if err == nil {
		_, err = setAside(o, next)
	}
	return false, err
}

// replaceIsNew reports whether --replace was added after the promotion. Earlier releases did not
// record the flag, and their command lines must keep working. The flag of such a member counts as
// new only if the previous cluster accepts writes, which a member in use would have prevented.
func replaceIsNew(ctx context.Context, env member.Env, m *failover.StoredMember, from failover.RemoteCluster) bool {
	if !m.ReplaceUnknown {
		return !m.HadReplace
	}
	_, s, _ := Reach(ctx, env, m, from, func(s *admintypes.Status) bool { return s.Cluster == admintypes.HexID(m.Former) && s.ReadOnly == nil })
	return s != nil
}

// abandonFlags returns the flags with which `holdfast standby abandon` opens the data directory.
func abandonFlags(o Options) string {
	flags := "--data-dir " + shell.Quote(o.Config.DataDir)
	if o.Config.Seal.KEK != "" {
		flags += " --seal-kek " + shell.Quote(o.Config.Seal.KEK)
	}
	return flags
}

// RefusePromoted returns an error if a failover created m and no other cluster has taken over since.
// It contacts from only if the member's cluster has had a standby. The hint passes flags to
// `holdfast standby abandon`.
func RefusePromoted(ctx context.Context, env member.Env, m *failover.StoredMember, from failover.RemoteCluster, flags string) error {
	if !m.Promoted || m.Successor != "" || m.HadStandby && findSuccessor(ctx, env, m, from) != "" {
		return nil
	}
	if len(from.Endpoints) > 0 {
		flags += " --endpoints " + shell.Quote(strings.Join(from.Endpoints, ","))
	}
	return errPromoted.WithHint("nothing was changed. To give up cluster %s and its writes, and make this host a standby again, run `holdfast standby abandon %s`", admintypes.HexID(m.Cluster), flags)
}

// findSuccessor returns the name of the cluster that has taken over from the member's cluster, or "".
// A member that was lost or killed does not know its successor, so the other cluster is asked.
func findSuccessor(ctx context.Context, env member.Env, m *failover.StoredMember, from failover.RemoteCluster) string {
	if m.Successor != "" {
		return m.Successor
	}
	if _, s, address := Reach(ctx, env, m, from, func(s *admintypes.Status) bool { return s.Succeeds(m.Cluster) }); s != nil {
		return address + " (cluster " + s.Cluster + ")"
	}
	return ""
}

// Reach looks for a cluster that match accepts, with each certificate that the member's host can use.
// It returns from with the accepted certificate, the cluster's status and its address. If there is no
// such cluster, the status is nil and the certificate is the preferred choice.
func Reach(ctx context.Context, env member.Env, m *failover.StoredMember, from failover.RemoteCluster, match func(*admintypes.Status) bool) (*failover.RemoteCluster, *admintypes.Status, string) {
	choices := m.Credentials(from)
	for _, choice := range choices {
		s, address, err := choice.Locate(ctx, env, match)
		if s != nil {
			return choice, s, address
		}
		if failover.Unanswered(err) { // another certificate would only prolong the wait
			break
		}
	}
	return append(choices, &from)[0], nil, ""
}
