package simulation

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"holdfast.dev/holdfast/internal/store/storage"
)

// The size of a file decides which bit flips, so the tests in this file check that the files of the
// storage engine do not depend on the order of goroutines.

// engineTest is a member that has only a storage engine.
type engineTest struct {
	*member
	*storage.Engine
	t    *testing.T
	rows int
}

func newEngineTest(t *testing.T) *engineTest {
	m := &member{w: newWorld(plan{Flips: true}, nil, nil), disk: newDisk(), state: dataDir + "/state-1"}
	e, err := m.engine(nil)(m.state)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := e.Close(); err != nil {
			t.Error(err)
		}
	})
	return &engineTest{member: m, Engine: e, t: t}
}

// write applies a batch of n new rows, whose range overlaps that of every other batch.
func (e *engineTest) write(n int) {
	b := e.NewBatch()
	b.Set([]byte("a"), nil)
	for range n {
		e.rows++
		b.Set(fmt.Appendf(nil, "row %d", e.rows), make([]byte, 1000))
	}
	if err := errors.Join(e.Apply(b), b.Close()); err != nil {
		e.t.Fatal(err)
	}
}

func (e *engineTest) flush() {
	if err := e.Flush(); err != nil {
		e.t.Fatal(err)
	}
}

func (e *engineTest) tables() int {
	synctest.Wait()
	names, _ := e.disk.files()
	return len(slices.DeleteFunc(names, func(name string) bool { return !isDataFile(name) }))
}

func TestCompactionWaitsForTheEndOfTheEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const flushes = 6
		e := newEngineTest(t)
		for range flushes {
			e.write(1)
			e.flush()
		}
		if n := e.tables(); n != flushes {
			t.Errorf("the engine has %d tables before the clock advances, want %d", n, flushes)
		}
		<-time.After(time.Microsecond)
		if n := e.tables(); n != 1 {
			t.Errorf("the engine has %d tables after the clock has advanced, want 1", n)
		}
	})
}

func TestLargeStateIsNotFlushedUnasked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := newEngineTest(t)
		for range 16 {
			e.write(1000)
		}
		if n := e.tables(); n != 0 {
			t.Errorf("the engine has flushed %d tables, want none", n)
		}
	})
}

func TestInterruptedTableNeitherDisappearsNorFlips(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &member{w: newWorld(plan{}, nil, nil), disk: newDisk(), state: dataDir + "/state-1"}
		name := m.state + "/000004.sst"
		if err := m.disk.MkdirAll(m.state, 0o700); err != nil {
			t.Fatal(err)
		}
		m.disk.set(&trap{class: opState, kind: trapLate, left: 2, err: syscall.EIO})
		f, err := m.disk.Create(name, "")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := f.Write([]byte("rows")); !errors.Is(err, syscall.EIO) {
			t.Fatalf("the write returned %v, want the error of the trap", err)
		}
		if err := m.disk.Remove(name); err != nil {
			t.Fatal(err)
		}
		m.disk.leave()
		if _, err := m.present().Stat(name); err != nil {
			t.Errorf("the next run does not find the table: %v", err)
		}
		if s, ok := m.w.pickSpot(m, rand.New(rand.NewPCG(1, 1)), false); ok {
			t.Errorf("a bit of %s was picked, want none", s.path)
		}
	})
}

func TestPowerFailureIgnoresTheOrderOfDeletionAndSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const dir = dataDir + "/state-1"
		const table = dir + "/000004.sst"
		sync := func(d *disk, names ...string) (err error) {
			for _, name := range names {
				f, openErr := d.OpenDir(name)
				if openErr != nil {
					return openErr
				}
				err = errors.Join(err, f.Sync())
			}
			return err
		}
		for _, c := range []struct {
			name     string
			steps    func(*disk) error
			restored bool
		}{
			{"sync first", func(d *disk) error { return errors.Join(sync(d, dir), d.Remove(table)) }, true},
			{"deletion first", func(d *disk) error { return errors.Join(d.Remove(table), sync(d, dir)) }, true},
			{"later sync", func(d *disk) error {
				err := d.Remove(table)
				<-time.After(time.Second)
				return errors.Join(err, sync(d, dir))
			}, false},
		} {
			d := newDisk()
			err := d.MkdirAll(dir, 0o700)
			if err == nil {
				_, err = d.Create(table, "")
			}
			if err = errors.Join(err, sync(d, "/", dataDir, dir), c.steps(d)); err != nil {
				t.Fatal(err)
			}
			d = d.copy()
			d.lose(1, 0)
			if _, err := d.Stat(table); (err == nil) != c.restored {
				t.Errorf("%s: the table exists after a power failure: %v, want %v", c.name, err == nil, c.restored)
			}
		}
	})
}
