package rebuild

import (
	"context"
	"time"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/server/member"
)

// Seeder applies the section cluster.backup to a running cluster.
type Seeder struct {
	Member *member.Member
	next   time.Time // earliest time of the next attempt
}

// A failed attempt may write an audit event and a probe file, so it is repeated less often.
const seedEvery, seedRetry = 3 * time.Second, 30 * time.Second

// Run calls backup.Service.Seed if the member is the leader and an attempt is due. It is not safe
// for concurrent use.
func (s *Seeder) Run(ctx context.Context) {
	m := s.Member
	if !m.Config.Cluster.Listed() || !m.IsLeader() || m.Env.Now().Before(s.next) {
		return
	}
	s.next = m.Env.Now().Add(seedEvery)
	c, err := m.Config.ReadCluster()
	if err != nil || c.Backup.PublicKey == "" {
		return // the status reports an invalid file
	}
	// A host that bootstrapped alone before it got the list must not begin a history at the
	// destination, because a later restore would prefer that history.
	if members, err := m.Members(ctx); err != nil || len(members) <= len(c.Members)/2 {
		return
	}
	text, _ := userfile.ReadSecret(c.SecretFile)
	secret, _ := certs.ParseJoinSecret(text)
	key, err := backupfile.ParsePublicKey(c.Backup.PublicKey)
	if err == nil {
		err = m.Backups.Seed(ctx, key, secret, c.Backup.To)
	}
	if err != nil && ctx.Err() == nil {
		s.next = m.Env.Now().Add(seedRetry)
		m.Log.Error("cannot set up the backups of cluster.backup; retrying", "error", err, "hint", fault.From(err).Hint)
	}
}
