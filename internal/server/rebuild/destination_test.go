package rebuild_test

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/rebuild"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestCheckDestination(t *testing.T) {
	t.Parallel()
	_, kek, err1 := seal.NewRecoveryCode()
	secret, err2 := certs.NewJoinSecret(rand.Reader)
	rotated, err3 := certs.NewJoinSecret(rand.Reader)
	text, err4 := backupfile.NewPublicKey(t.Context(), kek, secret)
	key, err5 := backupfile.ParsePublicKey(text)
	testkit.Check(t, errors.Join(err1, err2, err3, err4, err5))
	const one, two = "00000100000000", "00000200000000"
	for name, test := range map[string]struct {
		clusters, restore, empty, to string
		at, replaces                 string
		newSecret                    bool
		want                         string
	}{
		"first installation":           {want: "fresh"},
		"missing directory":            {to: "missing", want: "cannot be checked"},
		"bare mount point":             {to: ".holdfast-mounted", want: "may not be mounted"},
		"lost disks":                   {clusters: "own", want: "start-empty to '" + one},
		"rotated code":                 {clusters: "rotated", want: "backups of this deployment"},
		"restore":                      {clusters: "rotated", restore: one, newSecret: true, want: "restore history " + one},
		"start empty":                  {clusters: "own", empty: one, want: "fresh"},
		"empty with a rotated code":    {clusters: "rotated", empty: one, want: "no longer used"},
		"empty with a new secret":      {clusters: "own", empty: one, newSecret: true, want: "another join secret"},
		"restore left in place":        {clusters: "own own", restore: one, want: "has no effect"},
		"start-empty left in place":    {clusters: "own own", empty: one, want: "start-empty to '" + two},
		"both values":                  {clusters: "own own", restore: one, empty: two, want: "fresh"},
		"later history is corrupt":     {clusters: "own corrupt", empty: one, want: "has no effect"},
		"only history is corrupt":      {clusters: "released corrupt", empty: one, want: "has no effect"},
		"restore without files":        {restore: one, want: "names a history"},
		"start-empty without files":    {empty: one, want: "names a history"},
		"neighbor":                     {clusters: "foreign", want: "fresh"},
		"later neighbors":              {clusters: "own foreign released", restore: one, want: "restore history " + one},
		"configuration was lost":       {clusters: "foreign", restore: one, want: "restore history " + one},
		"and the history is old":       {clusters: "foreign foreign", restore: one, want: "names a history"},
		"before adoption":              {clusters: "released", want: "may belong"},
		"restore before adoption":      {clusters: "released", restore: one, want: "restore history " + one},
		"released neighbors":           {clusters: "released released", empty: one, want: "fresh"},
		"competing clusters":           {clusters: "current current", want: "production's:\n    history " + two + " of cluster 0000000000000002, which ends at 2026-01-18T00:00:00.000Z, written by db\n    history " + one},
		"both IDs are on one line":     {clusters: "current current", want: "cluster.restore.history to its ID (" + two + " or " + one + ")"},
		"warning precedes the choices": {clusters: "current current", want: "#fail-back)\n  Make one of these changes"},
		"earlier one is chosen":        {clusters: "current current", restore: one, want: "restore history " + one},
		"later one is chosen":          {clusters: "current current", restore: two, want: "restore history " + two},
		"choice left in place":         {clusters: "current restored", restore: one, want: "may be left over"},
		"the hint names the result":    {clusters: "current restored", restore: one, want: "replaces: '" + two + "'"},
		"request is repeated":          {clusters: "current restored", restore: one, replaces: two, want: "restore history " + one},
		"replaces is left in place":    {clusters: "current restored restored", restore: one, replaces: two, want: "replaces: '00000300000000'"},
		"earlier release, any time":    {clusters: "current restored", restore: one, at: "2026-01-19T00:00:00Z", want: "may be left over"},
		"another time":                 {clusters: "current timed", restore: one, at: "2026-01-19T00:00:01Z", want: "of cluster 0000000000000001 at 2026-01-19T00:00:01.000Z"},
		"newest state after a time":    {clusters: "current timed", restore: one, want: "restore history " + one},
		"same time in another zone":    {clusters: "current timed", restore: one, at: "2026-01-19T01:00:00.000+01:00", want: "may be left over"},
		"successor may run":            {clusters: "restored", want: "may still be in use on other hosts"},
		"second init":                  {clusters: "foreign current", want: "its own recovery code: history " + one},
		"restore after second init":    {clusters: "foreign current", restore: one, want: "restore history " + one},
		"foreign choice left in place": {clusters: "foreign restored", restore: one, want: "has no effect"},
		"manual backup":                {clusters: "manual", want: "may belong"},
		"manual backup left behind":    {clusters: "manual", empty: "manual", want: "fresh"},
	} {
		t.Run(name, func(t *testing.T) {
			dir, secret := t.TempDir(), secret
			for i, kind := range strings.Fields(test.clusters) {
				writeBackup(t, dir, i+1, kind, key.Recovery)
			}
			testkit.Check(t, os.Mkdir(filepath.Join(dir, ".holdfast-mounted"), 0o700))
			if test.newSecret {
				secret = rotated
			}
			c := config.Cluster{Backup: config.ClusterBackup{PublicKey: text, To: filepath.Join(dir, test.to)}, StartEmpty: test.empty, Restore: config.ClusterRestore{History: test.restore, At: test.at, Replaces: test.replaces}}
			intent, err := rebuild.CheckDestination(t.Context(), c, secret, "a", "")
			got := intent.String()
			if err != nil {
				got = backupplan.Reason(err)
			}
			if !strings.Contains(got, test.want) {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}

// writeBackup writes a backup of the nth cluster at a destination. The clock runs backward.
func writeBackup(t *testing.T, dir string, n int, kind string, r backupfile.Recovery) {
	t.Helper()
	i := backupfile.Info{
		Kind: backupfile.KindState, Cluster: uint64(n), Index: 1, History: backuptypes.History(n) << 32,
		Time: time.Date(2026, 1, 20-n, 0, 0, 0, 0, time.UTC), Deployments: []string{r.Code}, Founder: uint64(n),
	}
	name := backupfile.Name{Kind: i.Kind, Cluster: i.Cluster, Index: i.Index, Time: i.Time, History: i.History}.String()
	var file bytes.Buffer
	switch kind {
	case "rotated":
		r.Code = "recovery:next"
	case "foreign":
		i.Deployments = []string{"recovery:other"}
	case "current":
		i.Host = "db"
	case "restored":
		i.Host, i.Restored, i.Founder = "db", "00000100000000", 9
	case "timed":
		i.Host, i.Restored, i.RestoredAt = "db", "00000100000000", "2026-01-19T00:00:00Z"
	case "released":
		i.Deployments = nil
	case "manual":
		name = "cluster.backup"
	case "corrupt":
		file.WriteString("x")
	}
	w, err := backupfile.NewWriter(&file, backupfile.Options{Info: i, Recovery: &r, Signer: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))})
	testkit.Check(t, err)
	testkit.Check(t, w.Close())
	testkit.Check(t, os.WriteFile(filepath.Join(dir, name), file.Bytes(), 0o600))
}

// Clusters that started empty from the same files have the same signing key.
func TestRestoreCarriesNothingOverFromEmptyStart(t *testing.T) {
	t.Parallel()
	identity, err1 := backupfile.NewIdentity()
	_, recipient, err2 := backupfile.IdentityKeys(identity)
	dir := t.TempDir()
	store, err3 := blobstore.At(dir, nil)
	testkit.Check(t, errors.Join(err1, err2, err3))
	for n := range 2 {
		writeBackup(t, dir, n+1, "own", backupfile.Recovery{Recipient: recipient})
	}
	plan, err := backupplan.Read(t.Context(), store, "")
	testkit.Check(t, err)
	if len(backupplan.Relate(plan, nil)[0].Later) > 0 {
		t.Error("an unrelated cluster counts as a successor")
	}
}

func TestStrayClusterBeginsNoRivalHistory(t *testing.T) {
	t.Parallel()
	identity, err1 := backupfile.NewIdentity()
	_, recipient, err2 := backupfile.IdentityKeys(identity)
	testkit.Check(t, errors.Join(err1, err2))
	const one = "00000100000000"
	for _, test := range []struct {
		kind, restore, empty string
		refused              bool
	}{{"own", "", "", true}, {"own", one, "", true}, {"own", "", one, false}, {"foreign", "", "", false}, {"manual", "", "", false}} {
		c := config.Cluster{Backup: config.ClusterBackup{To: t.TempDir()}, StartEmpty: test.empty, Restore: config.ClusterRestore{History: test.restore}}
		writeBackup(t, c.Backup.To, 1, test.kind, backupfile.Recovery{Code: "code", Recipient: recipient})
		if err := rebuild.RefuseRival(t.Context(), c, "code", ""); (err != nil) != test.refused {
			t.Errorf("%+v: got %v", test, err)
		}
	}
}
