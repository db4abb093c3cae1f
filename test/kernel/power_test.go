package kernel

import (
	"math/rand/v2"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/test/lab/powerfs"
)

func TestPowerFailureLosesNoWrite(t *testing.T) {
	images := imageDir(t)
	t.Parallel()
	kills := sample.Pick(1, 20)

	for _, fs := range sample.Pick([]string{"ext4"}, []string{"ext4", "xfs"}) {
		t.Run(fs, func(t *testing.T) {
			t.Parallel()
			g := install(t, images, fs)
			g.failAfterInstallation()
			g.failDuringRotations(kills)
			g.must("holdfast seal verify")
			writes := g.ledger.Acknowledged()

			g.failWithoutFlushes()
			record.Figure(t, "kernel-power", "On %s, none of %d acknowledged writes was lost in %s during key rotations. The service started unaided every time.",
				fs, writes, record.Count(kills, "power failure"))
		})
	}
}

// failAfterInstallation cuts the power before the kernel has written the package's files by itself.
func (g *guest) failAfterInstallation() {
	stop := g.write(4)
	g.awaitWrites(10)
	g.cutPower(powerfs.Drop)
	stop()
	g.restart("")
	g.checkWrites()
}

func (g *guest) failDuringRotations(kills int) {
	rotations := []string{"holdfast rotate data-keys", "holdfast rotate kek --service", "holdfast rotate secret", "holdfast rotate --all --keep-roots"}
	modes := []powerfs.Mode{powerfs.Drop, powerfs.Tear, powerfs.Scatter}
	// The kill can fall at any point of a command that takes as long as its first run under load.
	took := map[string]time.Duration{}
	for i := range kills {
		rotation, mode := rotations[i%len(rotations)], modes[i%len(modes)]
		stop := g.write(4)
		g.awaitWrites(100)
		if took[rotation] == 0 {
			began := time.Now()
			g.must(rotation)
			took[rotation] = time.Since(began)
		}
		delay := rand.N(took[rotation])
		ended := make(chan error, 1)
		go func() {
			_, err := g.run("while :; do " + rotation + "; done")
			ended <- err
		}()
		select {
		case err := <-ended:
			g.fatalf("a rotation failed: %v", err)
		case <-time.After(delay):
		}
		g.stallFlush()
		unflushed := g.cutPower(mode)
		stop()
		<-ended
		g.t.Logf("kill %d after %.1f s of %q, mode %s, unflushed writes: %t", i+1, delay.Seconds(), rotation, mode, unflushed)
		g.restart("")
		g.checkWrites()
		g.must(rotation) // the manual's remedy for an interrupted rotation
	}
}

// failWithoutFlushes is the control: a disk that ignores flushes must lose acknowledged writes.
func (g *guest) failWithoutFlushes() {
	g.cutPower(powerfs.Drop)
	g.restart(",cache=unsafe")
	stop := g.write(4)
	g.awaitWrites(100)
	g.cutPower(powerfs.Drop)
	stop()
	g.restart("")
	err := g.ledger.Compare(g.stored())
	if err == nil {
		g.t.Fatal("a disk that ignores flushes kept every write, want a loss")
	}
	g.t.Logf("the control lost writes, as it must: %.120s", err)
}

// restart boots the guest with further options for its disk. It runs no command in the guest, so the
// service must start unaided.
func (g *guest) restart(options string) {
	g.t.Helper()
	g.client.Close()
	g.boot("file=" + g.diskFile + options)
	g.client = g.connect()
}

func (g *guest) checkWrites() {
	g.t.Helper()
	if err := g.ledger.Settle(g.stored()); err != nil {
		g.fatalf("%v", err)
	}
}
