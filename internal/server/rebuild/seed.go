package rebuild

import (
	"context"
	"errors"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/backup/backupfile"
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
	return s.Backups.Seed(ctx, key, secret, c.Backup.To, c.Restore.History, c.Restore.Moment())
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
