package health

import (
	"crypto/rand"
	"errors"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestStrayClusterIsNotToldToScheduleBackups(t *testing.T) {
	t.Parallel()
	_, kek, err1 := seal.NewRecoveryCode()
	secret, err2 := certs.NewJoinSecret(rand.Reader)
	key, err3 := backupfile.NewPublicKey(t.Context(), kek, secret)
	testkit.Check(t, errors.Join(err1, err2, err3))
	for _, seeded := range []bool{false, true} {
		a := assessment{Status: &admintypes.Status{Backups: &backuptypes.Status{}}}
		a.assessDestination(config.ClusterBackup{PublicKey: key, To: "/mnt/backups"}, seeded)
		if len(a.Needs) != 1 || strings.Contains(a.Needs[0].Remedy, "backup schedule") != seeded {
			t.Errorf("seeded=%v: got %+v, want one problem that recommends a schedule only if seeded", seeded, a.Needs)
		}
	}
}
