package kernel

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

const (
	backups  = "/mnt/holdfast/backups"
	leases   = 10
	leaseTTL = 45 // seconds
	year     = 365 * 24 * time.Hour
)

func TestClockStepEndsNoLeaseAndKeepsBackups(t *testing.T) {
	images := imageDir(t)
	t.Parallel()
	g := install(t, images, "ext4")
	// The shortest schedule lets retention delete files after every step.
	g.must("install -d -o holdfast " + backups + "; systemctl restart holdfast; holdfast backup recovery create >/root/code 2>/dev/null")
	g.must("holdfast backup schedule " + backups + " --every 1m --keep 1m --log-every 2s")
	g.await("there is a full backup", func() error {
		if full, _ := g.chain(); len(full) == 0 {
			return errors.New("the destination has none")
		}
		return nil
	})
	g.renewLeases()

	offsets := sample.Pick([]time.Duration{year, 0}, []time.Duration{time.Hour, 0, -time.Hour, 0, year, 0, -year, 0})
	for _, offset := range offsets {
		g.stepClock(offset)
		if offset == 0 {
			g.connect().Close()
			g.await("the status reports no problem", func() error {
				_, err := g.run("holdfast status --check")
				return err
			})
		}
		t.Logf("the member passed with an offset of %s", offset)
	}
	record.Figure(t, "kernel-clock", "In %d steps of the clock by up to a year, none of %d renewed leases ended, and retention kept the newest chain. The member served new connections whenever the clock was right again.",
		len(offsets), leases)
}

// renewLeases attaches a key of the ledger to each of several leases, and renews them until the test
// ends.
func (g *guest) renewLeases() {
	ctx := g.t.Context()
	var wg sync.WaitGroup
	g.t.Cleanup(wg.Wait)
	for i := range leases {
		id := g.putLeased(fmt.Sprint("ledger/leased/", i))
		g.ledger.Put(fmt.Sprint("ledger/leased/", i), "leased")()
		wg.Go(func() {
			for tick := time.Tick(3 * time.Second); ; {
				select {
				case <-ctx.Done():
					return
				case <-tick:
					_, _ = g.client.KeepAliveOnce(ctx, id) // the ledger misses the key of an ended lease
				}
			}
		})
	}
}

func (g *guest) putLeased(key string) clientv3.LeaseID {
	g.t.Helper()
	ctx, cancel := context.WithTimeout(g.t.Context(), patience)
	defer cancel()
	lease, err := g.client.Grant(ctx, leaseTTL)
	if err == nil {
		_, err = g.client.Put(ctx, key, "leased", clientv3.WithLease(lease.ID))
	}
	if err != nil {
		g.fatalf("writing %s with a lease: %v", key, err)
	}
	return lease.ID
}

// stepClock sets the guest's clock to the host's time plus offset. It returns when a lease without
// renewals has expired and retention has deleted the earlier backups, so both have run with that clock.
func (g *guest) stepClock(offset time.Duration) {
	full, reached := g.chain()
	earlier := full[len(full)-1]
	g.putLeased("unrenewed")
	g.must(fmt.Sprint("date -s @", time.Now().Add(offset).Unix()))

	var revision int64
	g.await("retention deletes the backups from before the step", func() error {
		ctx, cancel := context.WithTimeout(g.t.Context(), time.Minute)
		defer cancel()
		resp, err := g.client.Put(ctx, "progress", "")
		if err != nil {
			return err
		}
		revision = resp.Header.Revision
		full, reach := g.chain()
		if reach < reached {
			return testkit.Permanent(fmt.Errorf("the newest chain ends at index %d, want at least %d", reach, reached))
		}
		reached = reach
		if slices.Contains(full, earlier) {
			return fmt.Errorf("the full backups are %v", full)
		}
		if len(full) < 2 {
			return testkit.Permanent(fmt.Errorf("the full backups are %v, want two that span the retention period", full))
		}
		newest, _ := backupfile.ParseName(full[len(full)-1])
		if want := time.Now().Add(offset); newest.Time.Sub(want).Abs() > 30*time.Minute {
			return testkit.Permanent(fmt.Errorf("the newest full backup is dated %s, want about %s", newest.Time, want))
		}
		return nil
	})
	g.await("the backups contain the last write", func() error {
		_, err := g.run(fmt.Sprint("holdfast backup verify ", backups, " --code-file /root/code --min-revision ", revision))
		return err
	})
	g.await("the lease without renewals has expired", func() error {
		ctx, cancel := context.WithTimeout(g.t.Context(), time.Minute)
		defer cancel()
		resp, err := g.client.Get(ctx, "unrenewed")
		if err == nil && resp.Count > 0 {
			return errors.New("its key exists")
		}
		return err
	})
	g.checkWrites()
}

// chain returns the full backups in the order of the log, and the index to which the newest one leads
// without a gap.
func (g *guest) chain() (full []string, reach uint64) {
	for file := range strings.FieldsSeq(g.must("LC_ALL=C ls " + backups)) {
		switch name, ok := backupfile.ParseName(file); {
		case !ok:
		case name.Kind == backupfile.KindState:
			full, reach = append(full, file), name.Index
		case reach > 0 && name.From <= reach:
			reach = name.Index
		}
	}
	return full, reach
}
