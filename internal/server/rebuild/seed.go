package rebuild

import (
	"cmp"
	"context"
	"errors"
	"os"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/state"
)

// Seeder applies the section cluster.backup to a running cluster.
type Seeder struct {
	member.Runtime
	Backups   *backup.Service
	Authority *authority.Authority
	DataDir   string
	next      time.Time // earliest time of the next attempt
	rival     bool      // another cluster has written to the destination since this cluster was restored
}

// A failed attempt may write an audit event and a probe file, so it is repeated less often.
const seedEvery, seedRetry = 3 * time.Second, 30 * time.Second

// Run calls backup.Service.Seed if the member is the leader and an attempt is due. It is not safe
// for concurrent use.
func (s *Seeder) Run(ctx context.Context) {
	if !s.Config.Cluster.Listed() || !s.IsLeader() || s.Env.Now().Before(s.next) {
		return
	}
	s.next = s.Env.Now().Add(seedEvery)
	c, err := s.Config.ReadCluster()
	if err != nil || c.Backup.PublicKey == "" {
		return // the status reports an invalid file
	}
	if members, err := s.Members(ctx); err != nil || !hasMajority(c, members) {
		return
	}
	if err := s.seed(ctx, c); err != nil && ctx.Err() == nil {
		s.next = s.Env.Now().Add(seedRetry)
		s.Log.Error("cannot set up the backups of cluster.backup; retrying", "error", err, "hint", fault.From(err).Hint)
	}
}

// hasMajority reports whether most listed hosts are among members. A host that bootstrapped alone
// before it got the list must not begin a history, because a later restore would prefer it.
func hasMajority(c config.Cluster, members []state.Member) bool {
	entries, _ := c.Entries()
	joined := slices.DeleteFunc(entries, func(e config.ListedMember) bool {
		return !slices.ContainsFunc(members, func(m state.Member) bool { return m.Name == e.Name })
	})
	return len(joined) > len(c.Members)/2
}

func (s *Seeder) seed(ctx context.Context, c config.Cluster) error {
	key, err := backupfile.ParsePublicKey(c.Backup.PublicKey)
	if err != nil {
		return err
	}
	anew, err := s.Backups.SeedsAnew(ctx, key)
	if err == nil && anew && c.Backup.To != "" {
		err = refuseRival(ctx, c, key.Code, s.DataDir)
	}
	if err != nil {
		return err
	}
	text, _ := userfile.ReadSecret(c.SecretFile)
	secret, _ := certs.ParseJoinSecret(text)
	if revoked, err := s.Authority.Joining.SecretRevoked(ctx, secret.ID()); err != nil || revoked {
		secret = certs.JoinSecret{} // no signing key may be derived from it
	}

	to := c.Backup.To
	inUse, listErr := s.destinationInUse(ctx, to, key.Code)
	if inUse {
		to = "" // the cluster still gets its recovery code
	}
	return cmp.Or(s.Backups.Seed(ctx, key, secret, to, c.Restore.History, c.Restore.Moment()), listErr)
}

// destinationInUse reports whether a restored cluster must not resume its backups yet, because another
// cluster with its data may be writing to the destination.
func (s *Seeder) destinationInUse(ctx context.Context, to, deployment string) (bool, error) {
	suspended, err := s.Backups.Suspension(ctx)
	if err != nil || suspended == nil || to == "" {
		return err != nil, err
	}
	if s.rival {
		return true, nil
	}

	ctx, cancel := context.WithTimeoutCause(ctx, checkWait, blobstore.ErrNoAnswer)
	defer cancel()
	store, err := backup.OpenConfigured(ctx, to, s.DataDir, os.Getenv)
	if err != nil {
		return true, err
	}
	plan, err := backupplan.Read(ctx, store, "")
	if err != nil {
		return true, err
	}

	rival, recent := otherWriter(backupplan.Relate(plan, nil), suspended, s.ClusterID(), deployment, s.Env.Now())
	if rival != nil {
		s.rival = true
		s.Log.Error("the backups do not resume, because another cluster has written to the destination since the restore", "other", admintypes.HexID(rival.ID), "hint", "run `holdfast status`")
	}
	return rival != nil || recent, nil
}

// otherWriter returns a writable relative of the cluster own that has added a file since the restore.
// If there is none, recent reports whether a relative's next file may still be due.
func otherWriter(lineage backupplan.Lineage, restored *backup.Suspension, own uint64, deployment string, now time.Time) (rival *backupplan.Relative, recent bool) {
	origin := lineage.Of(restored.Cluster)
	quiet := min(2*restored.Log, time.Minute) + time.Second
	for _, other := range lineage {
		related := other == origin || slices.Contains(other.Related, origin) || slices.Contains(other.Deployments, deployment)
		if !related || other.ID == own || other.Header.Replaced {
			continue
		}
		if other.Seen.After(restored.Since) && other.Seen.After(restored.Known) { // its clock may be ahead
			return other, false
		}
		recent = recent || now.Sub(other.Seen).Abs() < quiet
	}
	return nil, recent
}

var errRival = fault.New(fault.Conflict, "this cluster lacks the data of the deployment's backups")

// refuseRival returns an error if a new history would supersede backups of the deployment that no
// admin has left behind. Empty members that join a stray cluster have not checked the destination.
func refuseRival(ctx context.Context, c config.Cluster, deployment, dataDir string) error {
	c.Restore = config.ClusterRestore{} // this cluster has not been restored
	switch _, err := inspect(ctx, c, deployment, dataDir); {
	case errors.Is(err, errHasBackups):
		return errRival.WithHint("%s\n  For a restore, also stop all members and move their data directories aside. With cluster.start-empty, this cluster keeps its own data", fault.From(err).Hint)
	case errors.Is(err, errMaybeBackups), errors.Is(err, errNoHistory): // no backup names the deployment
		return nil
	default:
		return err
	}
}
