package backupcmd

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// TestPruneRefusesNeededFiles prunes the first history of cluster 1.
func TestPruneRefusesNeededFiles(t *testing.T) {
	t.Parallel()
	file := func(kind backupfile.Kind, cluster uint64, history backuptypes.History, index uint64, second int64) blobstore.Object {
		n := backupfile.Name{Kind: kind, Cluster: cluster, History: history, Index: index, Time: time.Unix(second, 0)}
		return blobstore.Object{Name: n.String(), Bytes: 1}
	}
	const full, log = backupfile.KindState, backupfile.KindLog
	for name, c := range map[string]struct {
		files   []blobstore.Object
		refusal string
	}{
		"a later history restores":          {[]blobstore.Object{file(full, 1, 2, 20, 20), file(full, 2, 1, 1, 30)}, ""},
		"the later history has no full one": {[]blobstore.Object{file(log, 1, 2, 20, 20), file(full, 2, 1, 1, 30)}, "no usable full backup"},
		"a former clock was ahead":          {[]blobstore.Object{file(full, 2, 1, 1, 9999), file(full, 2, 1, 2, 5)}, "the newest backups"},
	} {
		plan := backupplan.New(append(c.files, file(full, 1, 1, 10, 10)))
		err := new(pruneFlags).refuseNeeded(t.Context(), plan, backupplan.Relate(plan, nil).Of(1), plan.Cluster(1).Histories[:1])
		if (err == nil) != (c.refusal == "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestPruneRefusesClusterWithoutSuccessor(t *testing.T) {
	t.Parallel()
	var files []blobstore.Object
	for cluster := range uint64(2) {
		n := backupfile.Name{Kind: backupfile.KindState, Cluster: cluster + 1, History: 1, Index: 1, Time: time.Unix(int64(cluster), 0)}
		files = append(files, blobstore.Object{Name: n.String(), Bytes: 1})
	}
	plan := backupplan.New(files)
	for _, c := range plan.Clusters {
		c.Newest().Last().Header = &backupfile.Info{Signer: bytes.Repeat([]byte{byte(c.ID)}, ed25519.PublicKeySize)}
	}
	refusal := func() error {
		return new(pruneFlags).refuseNeeded(t.Context(), plan, backupplan.Relate(plan, nil).Of(1), plan.Cluster(1).Histories)
	}
	if err := refusal(); err == nil || !strings.Contains(err.Error(), "its only backups") {
		t.Errorf("got %v, want a refusal to delete the backups of an unrelated cluster", err)
	}
	plan.Cluster(2).Newest().Last().Header = plan.Cluster(1).Newest().Last().Header
	if err := refusal(); err != nil {
		t.Errorf("got %v for a cluster with a successor", err)
	}
}

func TestPruneAfterFailover(t *testing.T) {
	t.Parallel()
	pruneAfterFailover(t, true, "is the successor of cluster 0000000000000001", "the newest backups")
	pruneAfterFailover(t, false, "compete", "compete")
}

// replaced says whether the previous cluster has learned of the failover. The other arguments are the
// refusals to prune the successor and the previous cluster.
func pruneAfterFailover(t *testing.T, replaced bool, successor, previous string) {
	dir := t.TempDir()
	key, err := age.GenerateHybridIdentity()
	if err != nil {
		t.Fatal(err)
	}
	// Cluster 2 takes over from cluster 1, which then writes another full backup.
	for i, cluster := range []uint64{1, 2, 1} {
		n := backupfile.Name{Kind: backupfile.KindState, Cluster: cluster, Index: 1, Time: time.Unix(int64(i), 0), History: 1}
		var file bytes.Buffer
		w, err := backupfile.NewWriter(&file, backupfile.Options{
			Info:   backupfile.Info{Kind: n.Kind, Cluster: n.Cluster, Index: n.Index, Time: n.Time, History: n.History, Replaced: replaced && i == 2},
			Signer: ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)), Recipients: []age.Recipient{key.Recipient()},
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(w.Close(), os.WriteFile(filepath.Join(dir, n.String()), file.Bytes(), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	for _, step := range []struct {
		flags, refusal string
		left           int
	}{
		{"--cluster 2", successor, 3},
		{"--cluster 1", previous, 3},
		{"--cluster 2 --force --history=", "must not be empty", 3},
		{"--cluster 2 --force", "", 2},
	} {
		root := cmdutil.NewRoot(NewBackup())
		root.SetOut(io.Discard)
		root.SetArgs(append([]string{"backup", "prune", dir, "--yes"}, strings.Fields(step.flags)...))
		err := root.ExecuteContext(t.Context())
		if (err == nil) != (step.refusal == "") || err != nil && !strings.Contains(err.Error(), step.refusal) {
			t.Errorf("%s: %v, want %q", step.flags, err, step.refusal)
		}
		if files, _ := os.ReadDir(dir); len(files) != step.left {
			t.Fatalf("%s leaves %d files, want %d", step.flags, len(files), step.left)
		}
	}
}
