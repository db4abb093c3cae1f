package diskfaults

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

const documented = "undetected, as documented"

// Blocks and files of a single member are replaced with valid data from another place, time or member.
func TestMisplacedDataIsDetectedOrHarmless(t *testing.T) {
	testkit.Slow(t)
	s := newSweep(t)
	others := disksOfOtherMembers(t)
	older, current := newOriginals(t)

	s.run("files", func(t *testing.T) {
		for _, x := range fileSubstitutions(current, older, others) {
			s.judgeSubstitution(t, current, x)
		}
	})
	s.run("stale-blocks", func(t *testing.T) {
		stale := staleBlocks(current, older)
		if len(stale) == 0 {
			t.Fatal("no block has changed since the older copy")
		}
		for _, x := range stale {
			s.judgeSubstitution(t, current, x)
		}
	})
	for batch := range sample.Pick(3, 30) {
		s.run(fmt.Sprint("blocks-", batch), func(t *testing.T) {
			rng := newRand(t)
			for range 50 {
				for _, x := range blockSubstitutions(current, rng) {
					s.judgeSubstitution(t, current, x)
				}
			}
		})
	}
	s.run("older-directory", func(t *testing.T) {
		if err := boot(t, older.member, older.disk.Clone(), older.known); err != nil {
			t.Errorf("%v, but docs/cluster/disk-failures.md says that a single member serves an older directory", err)
		}
	})

	detected, benign, exceptions := s.detected(), s.total(harmless), s.total(documented)
	record.Figure(s, "misplaced-data", "Of %d substitutions, %d were detected, %d were harmless and %d were documented exceptions.",
		detected+benign+exceptions, detected, benign, exceptions)
}

// disksOfOtherMembers returns the disks of two members of another cluster.
func disksOfOtherMembers(t *testing.T) []*inprocess.Disk {
	c := newCluster(t, 3)
	c.start()
	testkit.Check(t, exercise(c.members[0], newWriter(c.ledger, c.rng)))

	others := c.members[1:]
	for _, m := range others {
		m.Stop()
	}
	c.members[0].Kill()
	return disksOf(others)
}

// substitution replaces the content of a file, and of a second file if the two are exchanged.
type substitution struct {
	kind, detail string
	path         string
	content      []byte
	remove       bool
	exchanged    string // receives the previous content of path
	changesEnd   bool   // the file may have lost its latest records
}

// undetectable reports whether x leaves an older end of the Raft log or the audit log. To a member
// alone, that looks like a power failure, as docs/cluster/disk-failures.md says.
func (x substitution) undetectable() bool {
	class := classOf(x.path)
	return x.changesEnd && (class == logSegment || class == auditSegment)
}

func (o *original) substituted(t *testing.T, x substitution) *inprocess.Disk {
	d := o.disk.Clone()
	if x.remove {
		dir, err := d.Mem.OpenDir(path.Dir(x.path))
		testkit.Check(t, err)
		testkit.Check(t, errors.Join(d.Mem.Remove(x.path), dir.Sync(), dir.Close()))
		return d
	}

	if x.exchanged != "" {
		writeFile(t, d, x.exchanged, readFile(d, x.path))
	}
	writeFile(t, d, x.path, x.content)
	return d
}

func (s *sweep) judgeSubstitution(t *testing.T, o *original, x substitution) {
	if bytes.Equal(x.content, readFile(o.disk, x.path)) {
		return
	}
	if outcome, _ := o.detect(t, o.substituted(t, x), x.path); outcome != "" {
		s.count(outcome, x.kind)
		return
	}

	err := boot(t, o.member, o.substituted(t, x), o.known)
	if err == nil && classOf(x.path) == auditSegment {
		err = errors.New("the audit log does not detect it")
	}
	switch {
	case err == nil:
		s.count(harmless, x.kind)
	case refused(err):
		s.count(detectedAtStart, x.kind)
	case x.undetectable():
		s.count(documented, x.kind+" of "+classOf(x.path))
	default:
		t.Errorf("%s in %s %s: %v", x.kind, x.path, x.detail, err)
	}
}

// staleBlocks gives each block that has changed its older content, as if the disk had lost its writes.
func staleBlocks(current, older *original) (all []substitution) {
	const size = 4096
	for _, f := range current.files {
		now := readFile(current.disk, f.path)
		before := make([]byte, len(now)) // A block that was never written reads as zeros.
		copy(before, readFile(older.disk, f.path))

		for at := int64(0); at < f.used; at += size {
			end := min(at+size, int64(len(now)))
			if bytes.Equal(before[at:end], now[at:end]) {
				continue
			}
			all = append(all, substitution{
				kind:       "stale block",
				detail:     fmt.Sprintf("(at %d of %d)", at, f.used),
				path:       f.path,
				content:    slices.Concat(now[:at], before[at:end], now[end:]),
				changesEnd: end >= f.used,
			})
		}
	}
	return all
}

// blockSubstitutions draws a block. It replaces it with a block of any file, and exchanges it with a
// block of the same file.
func blockSubstitutions(current *original, rng *rand.Rand) []substitution {
	files := slices.DeleteFunc(slices.Clone(current.files), func(f file) bool { return f.used < sectorSize })
	size := oneOf[int64](rng, 512, 512, 4096, 16400)
	drawOffset := func(f file) int64 { return rng.Int64N((f.used+size-1)/size) * size }
	block := func(content []byte, offset int64) []byte {
		end := int64(len(content))
		return content[min(offset, end):min(offset+size, end)]
	}

	target, source := oneOf(rng, files...), oneOf(rng, files...)
	at, from, other := drawOffset(target), drawOffset(source), drawOffset(target)
	content := readFile(current.disk, target.path)
	replace := func(kind string, data []byte) substitution {
		x := substitution{kind: kind, path: target.path, content: slices.Clone(content), changesEnd: at+size >= target.used}
		x.detail = fmt.Sprintf("(%d bytes at %d of %d; source %s at %d; exchange at %d)", size, at, target.used, source.path, from, other)
		copy(x.content[at:], data)
		return x
	}

	all := []substitution{replace("block of another file", block(readFile(current.disk, source.path), from))}
	if first, second := block(content, at), block(content, other); len(first) == len(second) {
		x := replace("exchanged blocks", second)
		copy(x.content[other:], first)
		all = append(all, x)
	}
	return all
}

// fileSubstitutions removes each file, replaces it with its older copy and with the copies of other
// members, and exchanges it with the files of its class. It also brings back removed files.
func fileSubstitutions(current, older *original, others []*inprocess.Disk) (all []substitution) {
	for _, f := range current.files {
		if f.class == lockFile {
			continue
		}

		all = append(all, substitution{kind: "removal", path: f.path, remove: true, changesEnd: true})
		if content := readFile(older.disk, f.path); content != nil {
			all = append(all, substitution{kind: "older copy", path: f.path, content: content, changesEnd: true})
		}
		for _, d := range others {
			if content := readFile(d, f.path); content != nil {
				all = append(all, substitution{kind: "copy of another member", path: f.path, content: content})
			}
		}
		for _, g := range current.files {
			if g.class == f.class && g.path > f.path {
				all = append(all, substitution{kind: "exchanged files", detail: "and " + g.path, path: f.path, content: readFile(current.disk, g.path), exchanged: g.path})
			}
		}
	}

	for _, f := range older.files {
		_, err := current.disk.Mem.Stat(path.Dir(f.path))
		if err == nil && readFile(current.disk, f.path) == nil {
			all = append(all, substitution{kind: "returned file", path: f.path, content: readFile(older.disk, f.path)})
		}
	}
	return all
}
