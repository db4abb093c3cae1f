package load

import (
	cryptorand "crypto/rand"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

const (
	churnKeys               = 4000
	churnMinSize            = 4 << 10
	churnMaxSize            = 64 << 10
	churnPutsPerTxn         = 16
	churnPutsPerCompaction  = churnKeys / 4
	churnDiskPerLogicalSize = 2.5

	// The number of blob files rises until a compaction merges them. Without that, it would pass
	// this limit after about 9 GiB.
	churnBlobFiles = 1000
)

// diskSample describes a data directory at one moment.
type diskSample struct {
	bytes     int64
	blobFiles int
}

// TestChurnLevelsOff overwrites large values for long enough that compactions reach their limit of
// blob files per table, and copy the values. The gate's sample ends before that, so it checks only
// the disk usage.
func TestChurnLevelsOff(t *testing.T) {
	total := sample.Pick[int64](256<<20, 12<<30)
	random := fixture.Random(t)
	skewed := rand.NewZipf(random, 1.2, 8, churnKeys-1)
	t.Run("uniform", func(t *testing.T) { churn(t, total, func() int { return random.IntN(churnKeys) }) })
	// Values that outlive their neighbors keep old blob files alive.
	t.Run("skewed", func(t *testing.T) { churn(t, total, func() int { return int(skewed.Uint64()) }) })
}

func churn(t *testing.T, total int64, pick func() int) {
	c := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1))
	ctx, client := t.Context(), c.Dial()
	random := rand.New(rand.NewPCG(uint64(sample.Seed()), 4))

	var written, revision int64
	put := func(keys []int) {
		var ops []clientv3.Op
		for _, key := range slices.Compact(slices.Sorted(slices.Values(keys))) {
			value := make([]byte, churnMinSize+random.IntN(churnMaxSize-churnMinSize+1))
			cryptorand.Read(value)
			ops = append(ops, clientv3.OpPut(scattered(key), string(value)))
			written += int64(len(value))
		}
		r, err := client.Txn(ctx).Then(ops...).Commit()
		testkit.Check(t, err)
		revision = r.Header.Revision
	}
	for keys := range slices.Chunk(random.Perm(churnKeys), churnPutsPerTxn) {
		put(keys)
	}

	// Each quarter of the run has its own peaks.
	var peaks [4]diskSample
	var logical int64
	for written = 0; written < total; {
		peak := &peaks[written*4/total]
		for range churnPutsPerCompaction / churnPutsPerTxn {
			keys := make([]int, churnPutsPerTxn)
			for i := range keys {
				keys[i] = pick()
			}
			put(keys)

			now := sampleDisk(c.Members[0].DataDir)
			peak.bytes = max(peak.bytes, now.bytes)
			peak.blobFiles = max(peak.blobFiles, now.blobFiles)
		}

		status, err := client.Status(ctx, client.Endpoints()[0])
		testkit.Check(t, err)
		logical = max(logical, status.DbSizeInUse)
		_, err = client.Compact(ctx, revision)
		testkit.Check(t, err)
	}

	for i, peak := range peaks {
		ratio := float64(peak.bytes) / float64(logical)
		t.Logf("quarter %d: %d blob files, and %.2f times the logical size of %d MiB", i+1, peak.blobFiles, ratio, logical>>20)
		if ratio > churnDiskPerLogicalSize || peak.blobFiles > churnBlobFiles {
			t.Errorf("want at most %d blob files and %v times", churnBlobFiles, churnDiskPerLogicalSize)
		}
	}
}

func sampleDisk(dir string) (s diskSample) {
	_ = filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err != nil || info.IsDir() {
			return nil // A running member deletes files.
		}
		s.bytes += info.Size()
		if strings.HasSuffix(path, ".blob") {
			s.blobFiles++
		}
		return nil
	})
	return s
}
